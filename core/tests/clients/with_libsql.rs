//! Drives the crate `libsql`. Arguments: a script of sqllogictest or none, the URL and the token.

use libsql::{Builder, Connection, Error, Value};
use sqllogictest::{AsyncDB, DBOutput, DefaultColumnType, Runner};

#[tokio::main]
async fn main() -> Result<(), Error> {
    let mut arguments: Vec<_> = std::env::args().skip(1).collect();
    let (token, url) = (arguments.pop(), arguments.pop());
    let builder = Builder::new_remote(url.expect("a URL"), token.expect("a token"));
    let database = builder.build().await?;
    let Some(script) = arguments.pop() else {
        return everyday_calls(&database.connect()?).await;
    };
    let mut runner = Runner::new(|| async { database.connect().map(Remote) });
    if let Err(error) = runner.run_file_async(script).await {
        panic!("{error}");
    }
    Ok(())
}

async fn everyday_calls(connection: &Connection) -> Result<(), Error> {
    connection.execute_batch("CREATE TABLE t (x)").await?;
    let kept = connection.transaction().await?;
    assert_eq!(kept.execute("INSERT INTO t VALUES (?1)", [4]).await?, 1);
    kept.commit().await?;
    let undone = connection.transaction().await?;
    undone.execute("INSERT INTO t VALUES (8)", ()).await?;
    undone.rollback().await?;
    let mut rows = connection.query("SELECT sum(x) FROM t", ()).await?;
    assert_eq!(rows.next().await?.expect("a row").get::<i64>(0)?, 4);
    Ok(())
}

struct Remote(Connection);

#[async_trait::async_trait]
impl AsyncDB for Remote {
    type Error = Error;
    type ColumnType = DefaultColumnType;

    async fn run(&mut self, sql: &str) -> Result<DBOutput<DefaultColumnType>, Error> {
        let is_query = ["SELECT", "WITH", "PRAGMA"].iter().any(|word| sql.starts_with(word));
        if !is_query && !sql.contains("RETURNING") {
            return self.0.execute(sql, ()).await.map(DBOutput::StatementComplete);
        }
        let mut found = self.0.query(sql, ()).await?;
        let (columns, mut rows) = (found.column_count(), Vec::new());
        while let Some(row) = found.next().await? {
            let values = (0..columns).map(|column| row.get_value(column).map(text));
            rows.push(values.collect::<Result<_, _>>()?);
        }
        let types = vec![DefaultColumnType::Any; columns as usize];
        Ok(DBOutput::Rows { types, rows })
    }

    async fn shutdown(&mut self) {}
}

fn text(value: Value) -> String {
    match value {
        Value::Null => "NULL".to_owned(),
        Value::Integer(number) => number.to_string(),
        Value::Real(number) => format!("{number:?}"),
        Value::Text(text) => text,
        Value::Blob(bytes) => format!("{bytes:02x?}"),
    }
}
