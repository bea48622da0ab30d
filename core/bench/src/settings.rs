//! The settings that all loads share, and their limits.

use super::limits::Limits;
use super::tls::Tls;
use clap::Args;
use quorate_cli::client::{Endpoint, Login, is_loopback};
use quorate_cli::exit::{Exit, Failure};
use std::time::Duration;

/// The most operations of one load.
pub(super) const MAX_TOTAL: u64 = 50_000_000;
/// Enough that flow control of a connection slows no load, and few enough that the cost of
/// accepting connections does not matter.
const USUAL_CONNECTIONS: usize = 16;

/// The settings that all loads share.
#[derive(Clone, Debug, Args)]
pub(super) struct Settings {
    /// Endpoints, separated by commas. With --cacert the connections use TLS.
    #[arg(long, default_value = "127.0.0.1:2379", value_delimiter = ',')]
    pub(super) endpoints: Vec<String>,
    #[command(flatten)]
    pub(super) tls: Tls,
    #[command(flatten)]
    pub(super) login: Login,
    /// Allow endpoints that are not loopback addresses.
    #[arg(long)]
    pub(super) anywhere: bool,
    /// Use only the leader's endpoint.
    #[arg(long)]
    pub(super) leader: bool,
    /// Concurrent clients.
    #[arg(long, default_value_t = 16)]
    pub(super) clients: usize,
    /// Connections, spread over the endpoints; 0 means --clients, at most 16.
    #[arg(long, default_value_t = 0)]
    pub(super) connections: usize,
    /// Stop after this many operations.
    #[arg(long, default_value_t = 100_000)]
    pub(super) total: u64,
    /// Stop after this many seconds.
    #[arg(long, default_value_t = 60)]
    pub(super) seconds: u64,
    /// Bytes of a value.
    #[arg(long, default_value_t = 256)]
    pub(super) value_size: usize,
    /// Bytes of a key. Shorter keys are padded, longer ones stay as they are.
    #[arg(long, default_value_t = 0)]
    pub(super) key_size: usize,
    /// The prefix of every key.
    #[arg(long, default_value = "/load/")]
    pub(super) prefix: String,
    /// The number of different random keys.
    #[arg(long, default_value_t = 100_000)]
    pub(super) key_space: u64,
    /// The seed of every random choice.
    #[arg(long, default_value_t = 1)]
    pub(super) seed: u64,
    /// Threads of the load itself.
    #[arg(long, default_value_t = 2)]
    pub(super) threads: usize,
    /// Time limit of one request, in milliseconds.
    #[arg(long, default_value_t = 10_000)]
    pub(super) timeout_ms: u64,
    /// Process ids of servers on this machine. Their CPU time, memory and written bytes are
    /// reported.
    #[arg(long, value_delimiter = ',')]
    pub(super) server_pids: Vec<u32>,
}

impl Settings {
    /// Validates all settings and reports every error.
    pub(super) fn check(&self) -> Result<(), Failure> {
        let endpoints = self.endpoints.iter().map(|typed| self.endpoint(typed));
        let has_prefix = !self.prefix.is_empty() && self.prefix.is_ascii();
        Limits(endpoints.filter_map(Result::err).collect())
            .within("clients", self.clients as u64, 1, 4096)
            .within("connections", self.connections as u64, 0, 4096)
            .within("total", self.total, 1, MAX_TOTAL)
            .within("seconds", self.seconds, 1, 900)
            .within("value-size", self.value_size as u64, 0, 1 << 20)
            .within("key-size", self.key_size as u64, 0, 64 << 10)
            .require(has_prefix, "--prefix is not empty, and ASCII")
            .require(self.key_space > 0, "--key-space is at least 1")
            .within("threads", self.threads as u64, 1, 64)
            .within("timeout-ms", self.timeout_ms, 1, 600_000)
            .finish()
    }

    fn endpoint(&self, typed: &str) -> Result<Endpoint, String> {
        match self.tls.endpoint(typed)? {
            endpoint if self.anywhere || is_loopback(endpoint.host()) => Ok(endpoint),
            endpoint => Err(format!(
                "{endpoint} is not a loopback address (--anywhere allows it)"
            )),
        }
    }

    /// Parses the endpoints. Fails for one that is malformed or not allowed.
    pub(super) fn endpoints(&self) -> Result<Vec<Endpoint>, Failure> {
        let parsed = self.endpoints.iter().map(|typed| self.endpoint(typed));
        let parsed: Result<_, String> = parsed.collect();
        parsed.map_err(|error| Failure::new(Exit::Usage, error))
    }

    /// The number of connections to open.
    pub(super) fn connections(&self) -> usize {
        match self.connections {
            0 => self.clients.min(USUAL_CONNECTIONS),
            connections => connections,
        }
    }

    /// How long a load lasts at most.
    pub(super) fn duration(&self) -> Duration {
        Duration::from_secs(self.seconds)
    }

    /// The timeout of one request.
    pub(super) fn timeout(&self) -> Duration {
        Duration::from_millis(self.timeout_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::Load;

    fn check(arguments: &[&str]) -> Result<Settings, String> {
        let load = Load::parse("put", &arguments.join(" "));
        Ok(load
            .map_err(|failure| failure.to_string())?
            .settings()
            .clone())
    }

    #[test]
    fn loopback_endpoints_are_accepted() {
        for good in [
            "127.0.0.1:2379",
            "http://127.8.0.1:1",
            "localhost:2379",
            "[::1]:2379",
        ] {
            check(&["--endpoints", good]).unwrap();
        }
    }

    #[test]
    fn other_endpoints_need_a_word_from_the_user() {
        for remote in [
            "10.0.0.1:2379",
            "example.org:2379",
            "0.0.0.0:2379",
            "[::]:1",
        ] {
            assert!(
                check(&["--endpoints", remote])
                    .unwrap_err()
                    .contains("--anywhere"),
                "{remote}"
            );
            check(&["--endpoints", remote, "--anywhere"]).unwrap();
        }
    }

    #[test]
    fn every_error_is_named_at_once() {
        let errors = check(&[
            "--clients",
            "0",
            "--seconds",
            "901",
            "--endpoints",
            "here,127.0.0.1:70000",
        ])
        .unwrap_err();
        for part in [
            "--clients",
            "--seconds",
            "here: an endpoint",
            "70000: the port",
        ] {
            assert!(errors.contains(part), "{part} in {errors}");
        }
    }

    #[test]
    fn a_scheme_has_to_agree_with_the_flags_of_tls() {
        let (plain, secure) = ("--endpoints http://[::1]:1", "--endpoints https://[::1]:1");
        check(&[secure, "--cacert ca"]).unwrap();
        assert!(check(&[secure]).unwrap_err().contains("needs --cacert"));
        assert!(
            check(&[plain, "--cacert ca"])
                .unwrap_err()
                .contains("is https")
        );
        assert!(
            check(&["--cert a --key b"])
                .unwrap_err()
                .contains("--cacert")
        );
    }

    #[test]
    fn few_clients_have_a_connection_each() {
        assert_eq!(check(&["--clients", "3"]).unwrap().connections(), 3);
        assert_eq!(check(&["--clients", "300"]).unwrap().connections(), 16);
    }
}
