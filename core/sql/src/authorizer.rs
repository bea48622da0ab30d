//! What a client's statement may do. An action that is not listed here is refused. A pragma that is
//! not listed has no effect, like one that SQLite does not know.

use rusqlite::hooks::{AuthAction, AuthContext, Authorization};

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

fn is_among(names: &[&str], name: &str) -> bool {
    names.iter().any(|known| known.eq_ignore_ascii_case(name))
}

/// Whether this may change the session's settings or its temporary tables.
pub(crate) fn touches_session(context: &AuthContext<'_>) -> bool {
    matches!(context.action, AuthAction::Pragma { .. }) || context.database_name == Some("temp")
}

/// Whether this leaves something in the session that cannot travel with its client.
pub(crate) fn marks_session(context: &AuthContext<'_>) -> bool {
    const OF_THE_FILE: [&str; 5] = [
        "application_id",
        "incremental_vacuum",
        "optimize",
        "user_version",
        "wal_checkpoint",
    ];
    let AuthAction::Pragma {
        pragma_name,
        pragma_value,
    } = context.action
    else {
        return false;
    };
    let name = pragma_name.to_ascii_lowercase();
    let is_query = script::is_query(&name);
    let is_temporary = context.database_name.is_some_and(|it| it != "main");
    let travels = is_among(&crate::portable::SETTINGS, &name)
        || is_among(&OF_THE_FILE, &name) && !is_temporary;
    // Two values of `data_version` can be compared only on one connection. FTS5 asks too, with the
    // name of the database.
    (name == "data_version" && context.database_name.is_none())
        || pragma_value.is_some() && !is_query && !travels
}

/// Whether this changes the statistics, which each session loads with the schema.
pub(crate) fn changes_statistics(context: &AuthContext<'_>) -> bool {
    matches!(context.action, AuthAction::Insert { table_name } | AuthAction::Update { table_name, .. }
        if table_name == "sqlite_stat1")
}

/// Whether this adds to a schema, or changes it.
pub(crate) fn changes_schema(context: &AuthContext<'_>) -> bool {
    matches!(context.action, AuthAction::Insert { table_name } | AuthAction::Update { table_name, .. }
        if ["sqlite_master", "sqlite_temp_master"].contains(&table_name))
}

/// Whether this creates a trigger. SQLite does not call each one in `temp` temporary.
pub(crate) fn creates_trigger(context: &AuthContext<'_>) -> bool {
    matches!(
        context.action,
        AuthAction::CreateTrigger { .. } | AuthAction::CreateTempTrigger { .. }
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
pub(crate) fn judge(context: &AuthContext<'_>, is_own: bool) -> Authorization {
    use Authorization::{Allow, Deny, Ignore};
    let AuthAction::Pragma {
        pragma_name,
        pragma_value,
    } = context.action
    else {
        return if allows(context, is_own) { Allow } else { Deny };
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

fn allows(context: &AuthContext<'_>, is_own: bool) -> bool {
    match context.action {
        // The copy of `VACUUM`.
        AuthAction::Attach { filename } => is_own && filename.is_empty(),
        AuthAction::CreateIndex { index_name, .. } if is_own_name(index_name) => is_own,
        AuthAction::Function {
            function_name: name,
        }
        | AuthAction::Read {
            table_name: name, ..
        } => !is_among(&FORBIDDEN, name),
        AuthAction::Insert { table_name }
        | AuthAction::Update { table_name, .. }
        | AuthAction::Delete { table_name }
        | AuthAction::CreateTable { table_name }
        | AuthAction::CreateVtable { table_name, .. }
        | AuthAction::DropVtable { table_name, .. }
        | AuthAction::DropTable { table_name }
        | AuthAction::AlterTable { table_name, .. }
        | AuthAction::CreateIndex { table_name, .. }
        | AuthAction::DropIndex { table_name, .. }
        | AuthAction::CreateTrigger { table_name, .. }
        | AuthAction::DropTrigger { table_name, .. }
        | AuthAction::CreateTempTable { table_name }
        | AuthAction::CreateTempIndex { table_name, .. }
        | AuthAction::CreateTempTrigger { table_name, .. }
        | AuthAction::CreateTempView {
            view_name: table_name,
        }
        | AuthAction::CreateView {
            view_name: table_name,
        } => (is_own || !is_own_name(table_name)) && !is_among(&FORBIDDEN, table_name),
        AuthAction::Select
        | AuthAction::Recursive
        | AuthAction::Transaction { .. }
        | AuthAction::Savepoint { .. }
        | AuthAction::DropView { .. }
        | AuthAction::DropTempTable { .. }
        | AuthAction::DropTempIndex { .. }
        | AuthAction::DropTempTrigger { .. }
        | AuthAction::DropTempView { .. }
        | AuthAction::Reindex { .. }
        | AuthAction::Analyze { .. } => true,
        _ => false,
    }
}
