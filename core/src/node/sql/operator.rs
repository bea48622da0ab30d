//! Creates, lists, drops, exports and imports databases.

use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use sha2::{Digest as _, Sha256};

use super::engine::Engine;
use super::streams::random_text;
use crate::proto::admin::{ManageSqlRequest, SqlTask};
use crate::proto::store::sql_command::Action;
use crate::proto::store::{SqlCreate, SqlDatabase, SqlNothing, SqlToken};
use crate::runtime;
use crate::sql::file::{self, Import};
use crate::sql::{PAGE_BYTES, SqlError, store};
use crate::state::{Rejection, SqlView};

/// Carries out a command, and returns what the operator reads.
pub(super) async fn manage(
    engine: Arc<Engine>,
    request: ManageSqlRequest,
) -> Result<String, SqlError> {
    let (name, path) = (request.database.as_str(), PathBuf::from(&request.path));
    engine.catch_up().await?;
    match request.task() {
        SqlTask::List => {
            let line = |database: &SqlDatabase| {
                let bytes = u64::from(database.pages) * PAGE_BYTES as u64;
                format!("{}\t{bytes}", database.name)
            };
            let lines: Vec<_> = engine.databases().await?.iter().map(line).collect();
            Ok(lines.join("\n"))
        }
        SqlTask::Create => {
            let (token, hash) = token(name);
            create(&engine, name, hash).await?;
            Ok(token)
        }
        SqlTask::Token => {
            let (token, hash) = token(name);
            set_token(&engine, &request, hash).await?;
            Ok(token)
        }
        SqlTask::Revoke => {
            set_token(&engine, &request, Bytes::new()).await?;
            Ok(format!("the token {} of {name} is revoked", request.token))
        }
        SqlTask::ListTokens => {
            let line = |it: SqlToken| it.name + if it.read_only { "\tread" } else { "\twrite" };
            let view = find(&engine, name).await?;
            let lines: Vec<_> = store::tokens(view.database()).map(line).collect();
            Ok(lines.join("\n"))
        }
        SqlTask::Remove => {
            remove(&engine, name).await?;
            Ok(format!("{name} is dropped"))
        }
        SqlTask::Export => {
            let view = find(&engine, name).await?;
            runtime::blocking(move || file::export(&*view, &*runtime::disk(), &path)).await?;
            Ok(format!("{name} is in {}", request.path))
        }
        SqlTask::Import => {
            let limits = engine.limits;
            let opened = runtime::blocking(move || Import::open(&*runtime::disk(), &path, limits));
            let import = opened.await?;
            // No token opens the database before it is complete.
            create(&engine, name, Bytes::new()).await?;
            if let Err(error) = fill(&engine, name, import).await {
                return Err(match remove(&engine, name).await {
                    Ok(()) => error,
                    Err(_) => SqlError::unavailable(format!("{error}. Drop {name}, and try again")),
                });
            }
            let (token, hash) = token(name);
            engine.propose(name, Action::TokenHash(hash)).await?;
            Ok(token)
        }
    }
}

/// The database of this name, which has to exist.
pub(super) async fn find(engine: &Engine, name: &str) -> Result<Arc<SqlView>, SqlError> {
    let view = engine.view(name).await?;
    view.ok_or_else(|| SqlError::fatal("REFUSED", Rejection::SqlUnknown))
}

/// A new token, and its hash. The log has only the hash.
fn token(name: &str) -> (String, Bytes) {
    let token = format!("{name}.{}", random_text());
    let hash = Bytes::copy_from_slice(&Sha256::digest(&token));
    (token, hash)
}

/// Gives the token that `request` names a new hash. An empty hash revokes the token.
async fn set_token(
    engine: &Engine,
    request: &ManageSqlRequest,
    hash: Bytes,
) -> Result<(), SqlError> {
    let (name, read_only) = (request.token.clone(), request.read_only);
    check_name("token", &name)?;
    let database = find(engine, &request.database).await?.database().clone();
    let refused = |why: &str| Err(SqlError::fatal("REFUSED", why));
    let old = store::tokens(&database).find(|token| token.name == name);
    match old {
        None if hash.is_empty() => refused("the database has no token of this name"),
        None if store::tokens(&database).count() >= store::MOST_TOKENS => {
            refused("the database has too many tokens: revoke one")
        }
        // A forgotten flag must not let a reader write, nor a forgotten name stop the writers.
        Some(old) if !hash.is_empty() && old.read_only != read_only => {
            refused("the token of this name has other rights: take another name, or revoke it")
        }
        _ => {
            let token = SqlToken {
                name,
                hash,
                read_only,
            };
            engine.propose(&database.name, Action::Token(token)).await
        }
    }
}

fn check_name(kind: &str, name: &str) -> Result<(), SqlError> {
    if store::is_name(name) {
        return Ok(());
    }
    let why = format!("a {kind}'s name has 1 to 63 lower-case letters, digits, '-' and '_'");
    Err(SqlError::fatal("REFUSED", why))
}

async fn create(engine: &Engine, name: &str, token_hash: Bytes) -> Result<(), SqlError> {
    check_name("database", name)?;
    if engine.databases().await?.len() >= engine.limits.databases {
        let why = "there are too many databases: see --sql-max-databases";
        return Err(SqlError::fatal("REFUSED", why));
    }
    let id = runtime::random();
    let create = Action::Create(SqlCreate { id, token_hash });
    engine.propose(name, create).await
}

async fn remove(engine: &Engine, name: &str) -> Result<(), SqlError> {
    engine.propose(name, Action::Remove(SqlNothing {})).await
}

/// Sends a file as one change.
async fn fill(engine: &Engine, name: &str, import: Arc<Import>) -> Result<(), SqlError> {
    let empty = find(engine, name).await?.database().clone();
    if empty.pages > 0 {
        return Err(SqlError::fatal(
            "REFUSED",
            "a shell has written to the new database",
        ));
    }
    for number in 0.. {
        let (import, empty) = (Arc::clone(&import), empty.clone());
        let part = runtime::blocking(move || import.part(&empty, number)).await?;
        let is_last = !part.more;
        engine.propose_part(name, part).await?;
        if is_last {
            break;
        }
    }
    Ok(())
}
