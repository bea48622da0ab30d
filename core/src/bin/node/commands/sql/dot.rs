//! The shell's commands that begin with a dot. They have the names that `sqlite3` uses.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use quorate::sql::hrana::Value;
use quorate::sql::script;

use super::format::{print_lines, text};
use super::stream::Stream;
use crate::exit::{Exit, Failure};

const HELP: &str = "the commands are .tables, .schema and .dump, each with an optional LIKE pattern. Ctrl-D ends the shell";

/// Runs the command on this line.
pub(super) fn run(stream: &mut Stream<'_>, line: &str) -> Result<(), Failure> {
    let line = line.trim_end_matches(';');
    let (command, pattern) = line.split_once(char::is_whitespace).unwrap_or((line, "%"));
    // A virtual table creates its shadow tables itself.
    let objects = format!(
        "FROM main.sqlite_schema WHERE tbl_name LIKE {} AND name NOT GLOB 'sqlite_*'
        AND tbl_name NOT IN (SELECT name FROM pragma_table_list WHERE type = 'shadow')
        AND tbl_name != '_quorate_transactions'",
        quoted('\'', pattern.trim().trim_matches(['\'', '"']))
    );
    match command {
        ".help" => print_lines([HELP]),
        ".tables" => {
            let sql = format!("SELECT name {objects} AND type IN ('table', 'view') ORDER BY name");
            print_lines(texts(stream, &sql)?)
        }
        ".schema" => schema(stream, &objects),
        ".dump" if stream.in_transaction => dump(stream, &objects),
        ".dump" => {
            texts(stream, "BEGIN TRANSACTION READONLY")?;
            let dumped = dump(stream, &objects);
            dumped.and(texts(stream, "ROLLBACK").map(drop))
        }
        _ => Err(Failure::new(Exit::Failed, HELP)),
    }
}

fn schema(stream: &mut Stream<'_>, objects: &str) -> Result<(), Failure> {
    let all = texts(stream, &format!("SELECT sql {objects} ORDER BY rowid"))?;
    // The text of a view or an index may end inside a comment.
    let ended = |sql: &String| {
        let mut tries = [";", "\n;"].into_iter().map(|end| format!("{sql}{end}"));
        let complete = tries.find(|it| script::split(it).1.is_empty());
        complete.unwrap_or_else(|| format!("{sql}*/;"))
    };
    print_lines(all.iter().map(ended))
}

/// Prints a script that creates the objects again. Triggers come last, so that no row fires them.
fn dump(stream: &mut Stream<'_>, objects: &str) -> Result<(), Failure> {
    print_lines(["PRAGMA foreign_keys=OFF;", "BEGIN TRANSACTION;"])?;
    let tables = format!("{objects} AND type = 'table'");
    schema(stream, &tables)?;
    let virtuals = texts(stream, &format!("SELECT name {tables} AND rootpage = 0"))?;
    let all = texts(stream, "SELECT name FROM pragma_table_list")?;
    let without_rowid = texts(stream, "SELECT name FROM pragma_table_list WHERE wr")?;
    let mut rebuilds = Vec::new();
    for table in texts(stream, &format!("SELECT name {tables} ORDER BY rowid"))? {
        let has = |shadow: &str| all.contains(&format!("{table}_{shadow}"));
        if !virtuals.contains(&table) || has("content") || has("node") {
            // An index of FTS5 refers to rows by their rowids.
            rows(
                stream,
                &table,
                !virtuals.is_empty() && !without_rowid.contains(&table),
            )?;
        } else if has("idx") {
            rebuilds.push(rebuild(stream, &table)?);
        }
    }
    if all.iter().any(|name| name == "sqlite_sequence") {
        let counters = format!(
            "SELECT format('DELETE FROM sqlite_sequence WHERE name = %Q;', name),
                format('INSERT INTO sqlite_sequence VALUES(%Q,%d);', name, seq)
            FROM sqlite_sequence WHERE name IN (SELECT name {tables})"
        );
        print_lines(texts(stream, &counters)?)?;
    }
    schema(stream, &format!("{objects} AND type != 'table'"))?;
    print_lines(rebuilds)?;
    print_lines(["COMMIT;"])
}

fn rows(stream: &mut Stream<'_>, table: &str, with_rowid: bool) -> Result<(), Failure> {
    let stored = format!(
        "SELECT name FROM pragma_table_xinfo({}, 'main') WHERE NOT hidden",
        quoted('\'', table)
    );
    let mut columns: Vec<_> = texts(stream, &stored)?
        .iter()
        .map(|it| quoted('"', it))
        .collect();
    columns.extend(with_rowid.then(|| "_rowid_".to_owned()));
    // A text comes as its bytes, because `quote` ends at a NUL and JSON needs valid UTF-8.
    let exact = |it| format!("iif(typeof({it}) = 'text', CAST({it} AS BLOB), quote({it}))");
    let values: Vec<_> = columns.iter().map(exact).collect();
    let (table, columns) = (quoted('"', table), columns.join(","));
    let insert = |row: &Vec<Value>| {
        let literals: Vec<_> = row.iter().map(literal).collect();
        format!(
            "INSERT INTO {table}({columns}) VALUES({});",
            literals.join(",")
        )
    };
    let sql = format!("SELECT {} FROM main.{table}", values.join(","));
    stream.run(&sql, &mut |_, rows| print_lines(rows.iter().map(insert)))
}

/// The statement that fills an index of FTS5 from the table that has its content.
fn rebuild(stream: &mut Stream<'_>, table: &str) -> Result<String, Failure> {
    let sql = format!(
        "SELECT lower(sql) FROM main.sqlite_schema WHERE name = {}",
        quoted('\'', table)
    );
    let sql = texts(stream, &sql)?
        .concat()
        .replace(|it: char| it.is_whitespace() || "'\"".contains(it), "");
    let table = quoted('"', table);
    if sql.contains("content=,") || sql.contains("content=)") {
        let why = format!("{table} has no content to dump: use `quorate sql export`");
        return Err(Failure::new(Exit::Failed, why));
    }
    Ok(format!("INSERT INTO {table}({table}) VALUES('rebuild');"))
}

/// The literal for a value that [`rows`] has selected.
fn literal(value: &Value) -> String {
    let Value::Blob { base64 } = value else {
        return text(value, "NULL");
    };
    let bytes = STANDARD_NO_PAD
        .decode(base64)
        .expect("the node has encoded the bytes");
    match str::from_utf8(&bytes) {
        Ok(text) if !text.contains(['\0', '\r']) => quoted('\'', text),
        _ => {
            let digits: Vec<_> = bytes.iter().map(|byte| format!("{byte:02X}")).collect();
            format!("CAST(X'{}' AS TEXT)", digits.concat())
        }
    }
}

fn quoted(quote: char, text: &str) -> String {
    format!(
        "{quote}{}{quote}",
        text.replace(quote, &format!("{quote}{quote}"))
    )
}

/// All values of a small result, row after row.
fn texts(stream: &mut Stream<'_>, sql: &str) -> Result<Vec<String>, Failure> {
    let mut all = Vec::new();
    stream.run(sql, &mut |_, rows| {
        all.extend(rows.iter().flatten().map(|value| text(value, "")));
        Ok(())
    })?;
    Ok(all)
}
