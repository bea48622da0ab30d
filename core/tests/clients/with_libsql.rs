//! Drives the crate `libsql`. Arguments: the URL and the token.

#[tokio::main]
async fn main() -> Result<(), libsql::Error> {
    let arguments: Vec<_> = std::env::args().collect();
    let builder = libsql::Builder::new_remote(arguments[1].clone(), arguments[2].clone());
    let connection = builder.build().await?.connect()?;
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
