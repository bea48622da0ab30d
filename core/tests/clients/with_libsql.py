"""Drives Python's client of libSQL. Arguments: the URL and the token."""

import sys

import libsql

connection = libsql.connect(sys.argv[1], auth_token=sys.argv[2])
connection.execute("CREATE TABLE t (x)")
for value, end in [(4, connection.commit), (8, connection.rollback)]:
    connection.execute("INSERT INTO t VALUES (?)", (value,))
    end()
assert connection.execute("SELECT sum(x) FROM t").fetchone() == (4,)
