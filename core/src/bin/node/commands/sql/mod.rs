//! `quorate sql`: the SQL databases, through the node on this machine.
//!
//! * `shell`: runs statements; `format`: prints their rows
//! * `stream`: sends one statement; `dot`: the commands that begin with a dot

mod dot;
mod format;
mod shell;
mod stream;

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, Subcommand};
use quorate::proto::admin::{ManageSqlRequest, SqlTask};
use quorate::sql::store::FIRST_TOKEN;

use crate::commands::admin::client::call;
use crate::commands::admin::cluster::Target;
use crate::exit::{Context, Exit, Failure};
use crate::print::say;

/// How long a command waits. The time of a transfer follows the size of its database.
const RESPONSE_LIMIT: Duration = Duration::from_secs(24 * 3600);

/// `quorate sql`
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Create a database, and print its token. The cluster keeps only a hash of the token.
    Create(Database),
    /// Print the name and the bytes of each database.
    List(Target),
    /// Delete a database for good.
    Drop(Database),
    /// Print a new token of a database. An old one of the same name ends at once.
    Token {
        #[command(flatten)]
        database: Database,
        /// The name of the token. A database has up to 32 tokens.
        #[arg(value_name = "NAME", default_value = FIRST_TOKEN)]
        token: String,
        /// The token may only read.
        #[arg(long)]
        read_only: bool,
    },
    /// Print the name and the right of each token of a database.
    Tokens(Database),
    /// End a token of a database.
    Revoke {
        #[command(flatten)]
        database: Database,
        /// The name of the token.
        #[arg(value_name = "NAME")]
        token: String,
    },
    /// Write a database to a new, plain SQLite file. The node's process writes it.
    Export(Transfer),
    /// Create a database from a SQLite file, and print its token. The node's process reads it.
    Import(Transfer),
    /// Run statements: those of the argument, or those from standard input.
    ///
    /// `.tables`, `.schema` and `.dump` work as in `sqlite3`, each with an optional LIKE pattern.
    Shell(shell::Arguments),
}

/// Names a database.
#[derive(Debug, Args)]
pub(crate) struct Database {
    #[command(flatten)]
    target: Target,
    /// The name of the database.
    #[arg(value_name = "DB")]
    name: String,
}

/// Names a database and a file.
#[derive(Debug, Args)]
pub(crate) struct Transfer {
    #[command(flatten)]
    database: Database,
    /// The SQLite file.
    file: PathBuf,
}

pub(crate) fn run(command: &Command) -> Result<(), Failure> {
    let mut request = ManageSqlRequest::default();
    let (task, database, file) = match command {
        Command::Shell(arguments) => return shell::run(arguments),
        Command::List(target) => return manage(target, request),
        Command::Create(database) => (SqlTask::Create, database, None),
        Command::Drop(database) => (SqlTask::Remove, database, None),
        Command::Token {
            database,
            token,
            read_only,
        } => {
            (request.token, request.read_only) = (token.clone(), *read_only);
            (SqlTask::Token, database, None)
        }
        Command::Tokens(database) => (SqlTask::ListTokens, database, None),
        Command::Revoke { database, token } => {
            request.token.clone_from(token);
            (SqlTask::Revoke, database, None)
        }
        Command::Export(it) => (SqlTask::Export, &it.database, Some(it.file.as_path())),
        Command::Import(it) => (SqlTask::Import, &it.database, Some(it.file.as_path())),
    };
    let request = ManageSqlRequest {
        task: task.into(),
        database: database.name.clone(),
        path: file.map(absolute).transpose()?.unwrap_or_default(),
        ..request
    };
    manage(&database.target, request)?;
    match (task, file) {
        (SqlTask::Export, Some(file)) => check_exported(file),
        _ => Ok(()),
    }
}

/// Fails if the caller cannot see the file that the node has written. A node in a container or a
/// sandbox has other files at the same paths.
fn check_exported(file: &Path) -> Result<(), Failure> {
    let what = format!(
        "{} is not visible here, because the node has a file system of its own. Export to a \
         directory that both see, such as /run/quorate for the service",
        file.display()
    );
    std::fs::metadata(file)
        .map(drop)
        .context(Exit::Failed, what)
}

/// The path as the node needs it, whose working directory is another one.
fn absolute(file: &Path) -> Result<String, Failure> {
    let path = std::path::absolute(file).context(Exit::Usage, file.display())?;
    let text = path.into_os_string().into_string();
    text.map_err(|_| Failure::new(Exit::Usage, "the file's path is not UTF-8"))
}

fn manage(target: &Target, request: ManageSqlRequest) -> Result<(), Failure> {
    let mut request = tonic::Request::new(request);
    request.set_timeout(RESPONSE_LIMIT);
    let done = call(&target.data_dir, async |mut node| {
        Ok(node.manage_sql(request).await?.into_inner())
    })?;
    if !done.text.is_empty() {
        say!("{}", done.text);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn export_that_the_caller_cannot_see_is_a_failure() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let file = directory.path().join("shop.db");
        let failure = check_exported(&file).expect_err("no file");
        assert!(failure.to_string().contains("/run/quorate"), "{failure}");
        std::fs::write(&file, "").expect("a writable directory");
        assert!(check_exported(&file).is_ok());
    }
}
