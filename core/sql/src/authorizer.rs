//! What a client's statement may do. An action that is not listed here is refused. A pragma that is
//! not listed has no effect, like one that SQLite does not know.

use rusqlite::ffi;
use rusqlite::hooks::Authorization;

use crate::script;

/// The table of transaction ids. Clients may read it.
const OWN_TABLE: &str = "_quorate_transactions";

/// Pragmas that may have an argument. They read, or change the schema's header or one session.
const PRAGMAS: &[&str] = &[
    "analysis_limit",
    "application_id",
    "auto_vacuum",
    "automatic_index",
    "busy_timeout",
    "case_sensitive_like",
    "defer_foreign_keys",
    "foreign_key_check",
    "foreign_key_list",
    "foreign_keys",
    "ignore_check_constraints",
    "incremental_vacuum",
    "index_info",
    "index_list",
    "index_xinfo",
    "integrity_check",
    "legacy_alter_table",
    "max_page_count",
    "optimize",
    "query_only",
    "quick_check",
    "read_uncommitted",
    "recursive_triggers",
    "reverse_unordered_selects",
    "table_info",
    "table_list",
    "table_xinfo",
    "user_version",
    "wal_checkpoint",
];

/// Pragmas that can be read, and that have no effect with an argument.
const READ_PRAGMAS: &[&str] = &[
    "cell_size_check",
    "checkpoint_fullfsync",
    "collation_list",
    "compile_options",
    "count_changes",
    "data_version",
    "database_list",
    "encoding",
    "freelist_count",
    "full_column_names",
    "fullfsync",
    "function_list",
    "module_list",
    "page_count",
    "page_size",
    "pragma_list",
    "schema_version",
    "short_column_names",
    "synchronous",
    "temp_store",
    "trusted_schema",
    "writable_schema",
];

/// The same, but SQLite responds to an argument with the value that holds afterwards.
pub(crate) const ECHOED_PRAGMAS: &[&str] = &[
    "journal_mode",
    "journal_size_limit",
    "locking_mode",
    "secure_delete",
    "threads",
    "wal_autocheckpoint",
];

/// Pragmas about the whole process.
const PROCESS_PRAGMAS: &[&str] = &["hard_heap_limit", "soft_heap_limit", "temp_store_directory"];

/// Pragmas that the session sets. No table `pragma_…` can pass them an argument.
const OWN_PRAGMAS: &[&str] = &[
    "cache_size",
    "journal_mode",
    "schema_version",
    "writable_schema",
];

/// Functions and tables that reach behind SQL, or that make a `SELECT` write.
const FORBIDDEN: [&str; 3] = ["load_extension", "pragma_optimize", "sqlite_dbpage"];

/// The arguments of `sqlite3_set_authorizer`'s callback. The code says what the first two name.
pub(crate) struct Action<'a> {
    pub(crate) code: std::ffi::c_int,
    pub(crate) first: Option<&'a str>,
    pub(crate) second: Option<&'a str>,
    pub(crate) database: Option<&'a str>,
    /// The trigger or view whose code acts.
    pub(crate) accessor: Option<&'a str>,
}

impl Action<'_> {
    /// The name and the argument of a pragma.
    fn pragma(&self) -> Option<(&str, Option<&str>)> {
        (self.code == ffi::SQLITE_PRAGMA).then_some((self.first?, self.second))
    }

    /// Whether this inserts into one of these tables, or updates it.
    fn writes(&self, tables: &[&str]) -> bool {
        matches!(self.code, ffi::SQLITE_INSERT | ffi::SQLITE_UPDATE)
            && self.first.is_some_and(|it| tables.contains(&it))
    }
}

fn is_among(names: &[&str], name: &str) -> bool {
    names.iter().any(|known| known.eq_ignore_ascii_case(name))
}

/// Whether this may change the session's settings or its temporary tables.
pub(crate) fn touches_session(action: &Action<'_>) -> bool {
    action.pragma().is_some() || action.database == Some("temp")
}

/// Whether this leaves something in the session that cannot travel with its client.
pub(crate) fn marks_session(action: &Action<'_>) -> bool {
    const OF_THE_FILE: [&str; 5] = [
        "application_id",
        "incremental_vacuum",
        "optimize",
        "user_version",
        "wal_checkpoint",
    ];
    let Some((pragma_name, pragma_value)) = action.pragma() else {
        return false;
    };
    let name = pragma_name.to_ascii_lowercase();
    let is_query = script::is_query(&name);
    let is_temporary = action.database.is_some_and(|it| it != "main");
    let travels = is_among(&crate::portable::SETTINGS, &name)
        || is_among(&OF_THE_FILE, &name) && !is_temporary;
    // Two values of `data_version` can be compared only on one connection. FTS5 asks too, with the
    // name of the database.
    (name == "data_version" && action.database.is_none())
        || pragma_value.is_some() && !is_query && !travels
}

/// Whether this changes the statistics, which each session loads with the schema.
pub(crate) fn changes_statistics(action: &Action<'_>) -> bool {
    action.writes(&["sqlite_stat1"])
}

/// Whether this adds to a schema, or changes it.
pub(crate) fn changes_schema(action: &Action<'_>) -> bool {
    action.writes(&["sqlite_master", "sqlite_temp_master"])
}

/// Whether this creates a trigger. SQLite does not call each one in `temp` temporary.
pub(crate) fn creates_trigger(action: &Action<'_>) -> bool {
    matches!(
        action.code,
        ffi::SQLITE_CREATE_TRIGGER | ffi::SQLITE_CREATE_TEMP_TRIGGER
    )
}

/// Whether a statement renames a table to our own. SQLite tells the authorizer no new name.
pub(crate) fn takes_own_name(sql: &str) -> bool {
    let mut words = script::names(sql).map(|it| it.0.to_ascii_lowercase());
    let is_rename = words.next().is_some_and(|it| it == "alter");
    is_rename && {
        let words: Vec<_> = words.take(7).collect();
        words
            .windows(3)
            .any(|it| it[..2] == ["rename", "to"] && is_own_name(&it[2]))
    }
}

/// Whether this is the name of our table or of its index.
fn is_own_name(name: &str) -> bool {
    name.get(..OWN_TABLE.len())
        .is_some_and(|it| it.eq_ignore_ascii_case(OWN_TABLE))
}

/// Judges an action. A statement that `is_own` gets only what the session needs on top of a
/// client's rights, because a client's trigger can run further statements inside it.
pub(crate) fn judge(action: &Action<'_>, is_own: bool) -> Authorization {
    use Authorization::{Allow, Deny, Ignore};
    let Some((pragma_name, pragma_value)) = action.pragma() else {
        return if allows(action, is_own) { Allow } else { Deny };
    };
    let is = |names| is_among(names, pragma_name);
    match pragma_value {
        _ if is(PRAGMAS) => Allow,
        _ if is(PROCESS_PRAGMAS) => Deny,
        None if is(READ_PRAGMAS) || is(ECHOED_PRAGMAS) => Allow,
        None if is(OWN_PRAGMAS) => Deny,
        Some(_) if is_own && is(OWN_PRAGMAS) => Allow,
        Some(_) if is(&["schema_version", "writable_schema"]) => Deny,
        _ => Ignore,
    }
}

fn allows(action: &Action<'_>, is_own: bool) -> bool {
    let may_use = |name: &str| !is_among(&FORBIDDEN, name);
    let may_change = |table: &str| (is_own || !is_own_name(table)) && may_use(table);
    match action.code {
        // The copy of `VACUUM`.
        ffi::SQLITE_ATTACH => is_own && action.first == Some(""),
        ffi::SQLITE_CREATE_INDEX if action.first.is_some_and(is_own_name) => is_own,
        ffi::SQLITE_FUNCTION => action.second.is_some_and(may_use),
        ffi::SQLITE_READ => action.first.is_some_and(may_use),
        ffi::SQLITE_INSERT
        | ffi::SQLITE_UPDATE
        | ffi::SQLITE_DELETE
        | ffi::SQLITE_CREATE_TABLE
        | ffi::SQLITE_CREATE_VTABLE
        | ffi::SQLITE_DROP_VTABLE
        | ffi::SQLITE_DROP_TABLE
        | ffi::SQLITE_CREATE_TEMP_TABLE
        | ffi::SQLITE_CREATE_TEMP_VIEW
        | ffi::SQLITE_CREATE_VIEW => action.first.is_some_and(may_change),
        ffi::SQLITE_ALTER_TABLE
        | ffi::SQLITE_CREATE_INDEX
        | ffi::SQLITE_DROP_INDEX
        | ffi::SQLITE_CREATE_TRIGGER
        | ffi::SQLITE_DROP_TRIGGER
        | ffi::SQLITE_CREATE_TEMP_INDEX
        | ffi::SQLITE_CREATE_TEMP_TRIGGER => action.second.is_some_and(may_change),
        ffi::SQLITE_SELECT
        | ffi::SQLITE_RECURSIVE
        | ffi::SQLITE_TRANSACTION
        | ffi::SQLITE_SAVEPOINT
        | ffi::SQLITE_DROP_VIEW
        | ffi::SQLITE_DROP_TEMP_TABLE
        | ffi::SQLITE_DROP_TEMP_INDEX
        | ffi::SQLITE_DROP_TEMP_TRIGGER
        | ffi::SQLITE_DROP_TEMP_VIEW
        | ffi::SQLITE_REINDEX
        | ffi::SQLITE_ANALYZE => true,
        _ => false,
    }
}
