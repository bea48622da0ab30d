//! What a client's statement may do. An action or a pragma that is not listed here is refused.

use rusqlite::hooks::{AuthAction, AuthContext};

/// The table of transaction ids. Clients may read it.
const OWN_TABLE: &str = "_quorate_transactions";

/// Pragmas that may have an argument. They read, or change the schema's header or one session.
const PRAGMAS: [&str; 20] = [
    "application_id",
    "busy_timeout",
    "case_sensitive_like",
    "defer_foreign_keys",
    "foreign_key_check",
    "foreign_key_list",
    "foreign_keys",
    "ignore_check_constraints",
    "index_info",
    "index_list",
    "index_xinfo",
    "integrity_check",
    "legacy_alter_table",
    "quick_check",
    "read_uncommitted",
    "recursive_triggers",
    "table_info",
    "table_list",
    "table_xinfo",
    "user_version",
];

/// Pragmas that may only be read.
const READ_PRAGMAS: [&str; 10] = [
    "collation_list",
    "compile_options",
    "database_list",
    "encoding",
    "freelist_count",
    "function_list",
    "journal_mode",
    "page_count",
    "page_size",
    "schema_version",
];

/// Functions and tables that reach behind SQL.
const FORBIDDEN: [&str; 3] = ["load_extension", "fts3_tokenizer", "sqlite_dbpage"];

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
        "journal_mode",
        "optimize",
        "synchronous",
        "user_version",
    ];
    let AuthAction::Pragma {
        pragma_name,
        pragma_value,
    } = context.action
    else {
        return false;
    };
    let name = pragma_name.to_ascii_lowercase();
    let is_query = ["info", "_list", "_check"]
        .iter()
        .any(|end| name.ends_with(end));
    let is_temporary = context.database_name.is_some_and(|it| it != "main");
    let travels = is_among(&crate::portable::SETTINGS, &name)
        || is_among(&OF_THE_FILE, &name) && !is_temporary;
    // Two values of `data_version` can be compared only on one connection.
    name == "data_version" || pragma_value.is_some() && !is_query && !travels
}

/// Whether a client may do this.
pub(crate) fn allows(context: &AuthContext<'_>) -> bool {
    match context.action {
        AuthAction::Pragma {
            pragma_name,
            pragma_value,
        } => {
            is_among(&PRAGMAS, pragma_name)
                || (pragma_value.is_none() && is_among(&READ_PRAGMAS, pragma_name))
        }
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
        } => !table_name.eq_ignore_ascii_case(OWN_TABLE) && !is_among(&FORBIDDEN, table_name),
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
