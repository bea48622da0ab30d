// Drives database/sql with its default pool, which opens a connection for each concurrent call.
// Arguments: the URL and the token.
package main

import (
	"database/sql"
	"log"
	"os"
	"sync"

	_ "github.com/tursodatabase/libsql-client-go/libsql"
)

const writers = 300

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func main() {
	db := must(sql.Open("libsql", os.Args[1]+"?authToken="+os.Args[2]))
	must(db.Exec("CREATE TABLE t (x)"))
	var all sync.WaitGroup
	for range writers {
		all.Go(func() {
			must(db.Exec("INSERT INTO t VALUES (?)", 1))
			transaction := must(db.Begin())
			must(transaction.Exec("INSERT INTO t VALUES (?)", 2))
			must(0, transaction.Commit())
		})
	}
	all.Wait()
	var sum int
	must(0, db.QueryRow("SELECT sum(x) FROM t").Scan(&sum))
	if sum != 3*writers {
		log.Fatal("the sum is ", sum)
	}
}
