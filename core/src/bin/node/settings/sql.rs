//! The settings of a node's SQL databases.

use std::ops::RangeInclusive;
use std::time::Duration;

use quorate::node::config::{SqlAddress, SqlConfig};
use quorate::sql::store::MOST_DATABASES;

use crate::client::is_loopback;
use crate::settings::Settings;

/// Checks the settings, and adds what is wrong with them to `errors`.
pub(crate) fn check(settings: &Settings, errors: &mut Vec<String>) -> SqlConfig {
    let mut within = |flag: &str, typed: Option<u64>, range: RangeInclusive<u64>| {
        if typed.is_some_and(|typed| !range.contains(&typed)) {
            errors.push(format!("{flag} is {} to {}", range.start(), range.end()));
            return None;
        }
        typed
    };
    let mut config = SqlConfig::default();
    let limits = &mut config.limits;
    let most = MOST_DATABASES as u64;
    if let Some(count) = within("--sql-max-databases", settings.sql_max_databases, 0..=most) {
        limits.databases = count as usize;
    }
    if let Some(mib) = within(
        "--sql-max-database-mib",
        settings.sql_max_database_mib,
        1..=65_536,
    ) {
        limits.database_bytes = mib << 20;
    }
    if let Some(mib) = within(
        "--sql-max-transaction-mib",
        settings.sql_max_transaction_mib,
        1..=65_536,
    ) {
        limits.transaction_bytes = mib << 20;
    }
    if let Some(steps) = within("--sql-max-steps", settings.sql_max_steps, 1000..=1 << 40) {
        limits.steps = steps;
    }
    if let Some(mib) = within(
        "--sql-max-response-mib",
        settings.sql_max_response_mib,
        1..=256,
    ) {
        limits.response_bytes = (mib as usize) << 20;
    }
    if let Some(ms) = within("--sql-idle-ms", settings.sql_idle_ms, 1..=3_600_000) {
        limits.idle = Duration::from_millis(ms);
    }
    if let Some(ms) = within(
        "--sql-transaction-ms",
        settings.sql_transaction_ms,
        1..=3_600_000,
    ) {
        limits.transaction_time = Duration::from_millis(ms);
    }
    config.listen = settings.listen_sql.clone().map(|address| {
        let is_local = address
            .rsplit_once(':')
            .is_some_and(|(host, _)| is_loopback(host));
        let is_secure = !is_local && settings.insecure_client != Some(true);
        SqlAddress { address, is_secure }
    });
    config
}
