//! Keeps a client's schema away from the tables in which FTS5 and R*Tree store their data.
//!
//! A module writes these *shadow tables* with statements of its own. A foreign key, an index or a
//! trigger adds code to those statements, which can enter the module again. FTS5 then crashes.

use std::collections::BTreeSet;

use rusqlite::Connection;

use crate::heap;

/// Each module, with the endings of the names of its tables.
const MODULES: [(&str, &[&str]); 2] = [
    ("fts5", &["config", "content", "data", "docsize", "idx"]),
    ("rtree", &["node", "parent", "rowid"]),
];

/// The first shadow table in `schema` that takes part in a foreign key, an index or a trigger.
/// This uses no table `pragma_…`, because a client's table could hide that.
pub(crate) fn first_entangled(
    connection: &Connection,
    schema: &str,
) -> rusqlite::Result<Option<String>> {
    let all = format!(
        "SELECT type = 'table', lower(tbl_name), iif(type = 'table' AND rootpage = 0, lower(sql), '')
        FROM {schema}.sqlite_schema WHERE sql NOT NULL
        UNION ALL SELECT 0, lower(tbl_name), '' FROM temp.sqlite_schema WHERE type = 'trigger'"
    );
    let mut all = connection.prepare(&all)?;
    let all = all.query_map([], |row| {
        heap::granted(|| <(bool, String, String)>::try_from(row))
    })?;
    let (all, mut shadows) = (all.collect::<Result<Vec<_>, _>>()?, BTreeSet::new());
    for (_, name, sql) in &all {
        let endings = MODULES
            .iter()
            .filter(|it| sql.contains(it.0))
            .flat_map(|it| it.1);
        shadows.extend(endings.map(|ending| format!("{name}_{ending}")));
    }
    let mut entangled = BTreeSet::new();
    for (is_table, name, _) in all.into_iter().filter(|_| !shadows.is_empty()) {
        if is_table {
            connection.pragma(Some(schema), "foreign_key_list", name.as_str(), |key| {
                entangled.extend([
                    name.clone(),
                    heap::granted(|| key.get::<_, String>("table"))?.to_ascii_lowercase(),
                ]);
                Ok(())
            })?;
        } else {
            entangled.insert(name);
        }
    }
    Ok(entangled.intersection(&shadows).next().cloned())
}
