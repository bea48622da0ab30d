//! A node's settings as typed on the command line, in the environment or in a file.
//!
//! The same structure is read three times. A flag wins over an environment variable, a variable
//! over the file, and the file over the default. The defaults are in `config`, which validates
//! everything.

use crate::args::refusals;
use crate::exit::{Context, Exit, Failure};
use crate::kubernetes::{PodNetwork, RunsPods, Timers};
use crate::settings::etcd_settings::{Amount, CompactionMode};
use clap::{Args, ValueEnum};
use serde::Deserialize;
use std::fs;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

/// Every setting is optional here, because any of the three sources may provide it.
#[derive(Clone, Debug, Default, PartialEq, Args, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case", default)]
pub(crate) struct Settings {
    /// The data directory [default: quorate-data]
    #[arg(long, env = "QUORATE_DATA_DIR", value_name = "DIR")]
    pub(crate) data_dir: Option<PathBuf>,
    /// This node's name, unique in its cluster [default: the machine's]
    #[arg(long, env = "QUORATE_NAME")]
    pub(crate) name: Option<String>,
    /// Where clients connect: HOST:PORT, or unix:PATH for a socket that only this user's processes
    /// can open [default: 127.0.0.1:2379]
    #[arg(
        long,
        env = "QUORATE_LISTEN_CLIENT",
        value_name = "HOST:PORT|unix:PATH"
    )]
    pub(crate) listen_client: Option<String>,
    /// Where the other nodes connect [default: 127.0.0.1:2380; from add-node or join on, also port
    /// 2380 at this machine's address in the network]
    #[arg(long, env = "QUORATE_LISTEN_PEER", value_name = "HOST:PORT")]
    pub(crate) listen_peer: Option<String>,
    /// How clients reach this node, the best address first, separated by commas [default: the
    /// listening address]
    #[arg(
        long,
        env = "QUORATE_ADVERTISE_CLIENT",
        value_name = "HOST:PORT",
        value_delimiter = ','
    )]
    pub(crate) advertise_client: Option<Vec<String>>,
    /// Serve clients of other machines in plain text and without authentication. By default they
    /// need TLS and a certificate of `quorate client-cert`
    #[arg(long, env = "QUORATE_INSECURE_CLIENT", num_args = 0..=1, default_missing_value = "true", value_name = "BOOL")]
    pub(crate) insecure_client: Option<bool>,
    /// Serve clients over TLS with this certificate (PEM) instead of one of the cluster. As in
    /// etcd, clients then need a certificate only with --trusted-ca-file or --client-cert-auth.
    /// Changed files are taken without a restart
    #[arg(long, env = "QUORATE_CERT_FILE", value_name = "FILE")]
    pub(crate) cert_file: Option<PathBuf>,
    /// The private key for --cert-file (PEM): RSA, P-256, P-384 or Ed25519
    #[arg(long, env = "QUORATE_KEY_FILE", value_name = "FILE")]
    pub(crate) key_file: Option<PathBuf>,
    /// Require a certificate of one of the CAs in this file (PEM) from clients, instead of one of
    /// `quorate client-cert`
    #[arg(long, env = "QUORATE_TRUSTED_CA_FILE", value_name = "FILE")]
    pub(crate) trusted_ca_file: Option<PathBuf>,
    /// Require TLS and a certificate from clients, also on a loopback address, and take its common
    /// name as their user
    #[arg(long, env = "QUORATE_CLIENT_CERT_AUTH", num_args = 0..=1, default_missing_value = "true", value_name = "BOOL")]
    pub(crate) client_cert_auth: Option<bool>,
    /// Further addresses that serve only the status page, /metrics, /livez, /readyz, /health and
    /// /version, separated by commas: `http://HOST:PORT` for everybody, or https for those whom the
    /// client port accepts
    #[arg(
        long,
        env = "QUORATE_LISTEN_METRICS_URLS",
        value_name = "URL",
        value_delimiter = ','
    )]
    pub(crate) listen_metrics_urls: Option<Vec<String>>,
    /// Where clients of libSQL's protocol reach the SQL databases. Off loopback it has TLS, with
    /// the certificate of the client port [default: nowhere]
    #[arg(long, env = "QUORATE_LISTEN_SQL", value_name = "HOST:PORT")]
    pub(crate) listen_sql: Option<String>,
    /// The most SQL databases [default: 16]
    #[arg(long, env = "QUORATE_SQL_MAX_DATABASES", value_name = "N")]
    pub(crate) sql_max_databases: Option<u64>,
    /// The largest SQL database [default: 1024]
    #[arg(long, env = "QUORATE_SQL_MAX_DATABASE_MIB", value_name = "MIB")]
    pub(crate) sql_max_database_mib: Option<u64>,
    /// The most pages that one SQL transaction changes, in MiB [default: the whole database]
    #[arg(long, env = "QUORATE_SQL_MAX_TRANSACTION_MIB", value_name = "MIB")]
    pub(crate) sql_max_transaction_mib: Option<u64>,
    /// The most steps of SQLite in one statement [default: only time limits it]
    #[arg(long, env = "QUORATE_SQL_MAX_STEPS", value_name = "N")]
    pub(crate) sql_max_steps: Option<u64>,
    /// The largest response to a pipeline of SQL. A cursor has no such limit [default: 10]
    #[arg(long, env = "QUORATE_SQL_MAX_RESPONSE_MIB", value_name = "MIB")]
    pub(crate) sql_max_response_mib: Option<u64>,
    /// The longest pause of a client inside an SQL transaction that writes [default: 5000]
    #[arg(long, env = "QUORATE_SQL_IDLE_MS", value_name = "MS")]
    pub(crate) sql_idle_ms: Option<u64>,
    /// The longest SQL transaction [default: 600000]
    #[arg(long, env = "QUORATE_SQL_TRANSACTION_MS", value_name = "MS")]
    pub(crate) sql_transaction_ms: Option<u64>,
    /// How the other nodes reach this one, the best address first, separated by commas [default:
    /// the listening address]
    #[arg(
        long,
        env = "QUORATE_ADVERTISE_PEER",
        value_name = "HOST:PORT",
        value_delimiter = ','
    )]
    pub(crate) advertise_peer: Option<Vec<String>>,
    /// New addresses of other members, separated by commas: needed on one node when the addresses
    /// of all nodes have changed while they were off
    #[arg(
        long,
        env = "QUORATE_FIND_MEMBERS",
        value_name = "HOST:PORT",
        value_delimiter = ','
    )]
    pub(crate) find_members: Option<Vec<String>>,
    /// The failure domain: nodes with the same name fail together, as in a rack, a room or a site
    /// [default: default]
    #[arg(long, env = "QUORATE_FAILURE_DOMAIN", value_name = "NAME")]
    pub(crate) failure_domain: Option<String>,
    /// The largest number of voters: 1, 3, 5 or 7. Small clusters have fewer. Use the same value on
    /// all nodes [default: 5]
    #[arg(long, env = "QUORATE_VOTERS", value_name = "N")]
    pub(crate) voters: Option<usize>,
    /// The largest number of standbys. A standby holds the data without voting and replaces a lost
    /// voter. Use the same value on all nodes [default: 3]
    #[arg(long, env = "QUORATE_STANDBYS", value_name = "N")]
    pub(crate) standbys: Option<usize>,
    /// Remove members without a vote that were lost for this many hours; 0 never removes any. Use
    /// the same value on all nodes [default: 168]
    #[arg(long, env = "QUORATE_CLEAN_UP_HOURS", value_name = "HOURS")]
    pub(crate) clean_up_hours: Option<u64>,
    /// Also remove voters that were lost for as long [default: false]
    #[arg(long, env = "QUORATE_CLEAN_UP_VOTERS", num_args = 0..=1, default_missing_value = "true", value_name = "BOOL")]
    pub(crate) clean_up_voters: Option<bool>,
    /// The shortest interval of the leader's heartbeats, in milliseconds. On long links and slow
    /// disks the interval grows by itself, up to a second, and all timeouts grow with it. Use the
    /// same value on all nodes [default: 50]
    #[arg(long, env = "QUORATE_HEARTBEAT_MS", value_name = "MS")]
    pub(crate) heartbeat_ms: Option<u64>,
    /// The tokens of users of the etcd API: simple, or jwt with the options of etcd, as in
    /// jwt,sign-method=RS256,pub-key=FILE,priv-key=FILE,ttl=5m. Use the same keys on all nodes
    /// [default: simple]
    #[arg(long, env = "QUORATE_AUTH_TOKEN", value_name = "TYPE")]
    pub(crate) auth_token: Option<String>,
    /// The largest number of client connections, and as many at the SQL port [default: 4096]
    #[arg(long, env = "QUORATE_MAX_CLIENT_CONNECTIONS", value_name = "N")]
    pub(crate) max_client_connections: Option<u32>,
    /// Reject writes once the database reaches this size, in bytes, until an operator ends the
    /// alarm. 0 is the default and a negative number is no limit [default: 2147483648]
    #[arg(
        long,
        env = "QUORATE_QUOTA_BACKEND_BYTES",
        value_name = "BYTES",
        allow_negative_numbers = true
    )]
    pub(crate) quota_backend_bytes: Option<i64>,
    /// The meaning of --auto-compaction-retention [default: periodic]
    #[arg(
        long,
        env = "QUORATE_AUTO_COMPACTION_MODE",
        value_enum,
        value_name = "MODE"
    )]
    pub(crate) auto_compaction_mode: Option<CompactionMode>,
    /// Compact all but this much history: hours, a time such as 30m, or a number of revisions. With
    /// 0 only clients compact. Use the same value on all nodes [default: 0]
    #[arg(long, env = "QUORATE_AUTO_COMPACTION_RETENTION", value_name = "AMOUNT")]
    pub(crate) auto_compaction_retention: Option<Amount>,
    /// How often an idle watcher hears of progress, if it asks for that [default: 10m]
    #[arg(
        long,
        alias = "experimental-watch-progress-notify-interval",
        env = "QUORATE_WATCH_PROGRESS_NOTIFY_INTERVAL",
        value_name = "TIME"
    )]
    #[serde(alias = "experimental-watch-progress-notify-interval")]
    pub(crate) watch_progress_notify_interval: Option<Amount>,
    /// The largest write that this node takes, up to 33554432. A spare has the limits of the member
    /// to which it forwards [default: 1572864]
    #[arg(long, env = "QUORATE_MAX_REQUEST_BYTES", value_name = "BYTES")]
    pub(crate) max_request_bytes: Option<usize>,
    /// The most operations of a transaction that this node takes, up to 131072 [default: 128]
    #[arg(long, env = "QUORATE_MAX_TXN_OPS", value_name = "N")]
    pub(crate) max_txn_ops: Option<usize>,
    /// Reject writes while less than this is free on the disk, in MiB [default: 64]
    #[arg(long, env = "QUORATE_MIN_FREE_MIB", value_name = "MIB")]
    pub(crate) min_free_mib: Option<u64>,
    /// How long a stopping node waits for requests in progress, in milliseconds [default: 3000]
    #[arg(long, env = "QUORATE_DRAIN_MS", value_name = "MS")]
    pub(crate) drain_ms: Option<u64>,
    /// The log level, or levels by module as in info,quorate=debug [default: info,openraft=off]
    #[arg(long, env = "QUORATE_LOG_LEVEL", value_name = "LEVEL")]
    pub(crate) log_level: Option<String>,
    /// The format of a log line [default: text]
    #[arg(long, env = "QUORATE_LOG_FORMAT", value_enum)]
    pub(crate) log_format: Option<LogFormat>,
    /// Run Kubernetes beside the store. The cluster remembers this, so `join` and later starts need
    /// no flag
    #[arg(long, env = "QUORATE_KUBERNETES", num_args = 0..=1, default_missing_value = "true", value_name = "BOOL")]
    pub(crate) kubernetes: Option<bool>,
    /// The folder with the programs of Kubernetes. It is searched before kubernetes/bin in the data
    /// directory, and before PATH [default: as before]
    #[arg(long, env = "QUORATE_KUBERNETES_DIR", value_name = "DIR")]
    pub(crate) kubernetes_dir: Option<PathBuf>,
    /// Download missing programs of Kubernetes as `quorate kubernetes fetch` does [default: ask in
    /// a terminal, otherwise false]
    #[arg(long, env = "QUORATE_FETCH", num_args = 0..=1, require_equals = true, default_missing_value = "true", value_name = "BOOL")]
    pub(crate) fetch: Option<bool>,
    /// Whether this node runs pods [default: as before, or as the other members, or yes]
    #[arg(long, env = "QUORATE_PODS", value_enum)]
    pub(crate) pods: Option<RunsPods>,
    /// The address of this node's API server and kubelet [default: that of the peer port, or of the
    /// default route]
    #[arg(long, env = "QUORATE_NODE_IP", value_name = "IP")]
    pub(crate) node_ip: Option<Ipv4Addr>,
    /// The port of this node's API server. The next port is the balancer's, on loopback [default:
    /// as before, or 6443]
    #[arg(long, env = "QUORATE_API_PORT", value_name = "PORT")]
    pub(crate) api_port: Option<u16>,
    /// A further argument for a program on this machine, as in kubelet:--max-pods=200. Repeat the
    /// flag for more. `quorate kubernetes set --arg` is for all machines
    #[arg(long, env = "QUORATE_ARG", value_name = "PROGRAM:--FLAG=VALUE")]
    pub(crate) arg: Option<Vec<String>>,
    /// The labels with which this machine's Node is created, separated by commas [default: as
    /// before]
    #[arg(
        long,
        env = "QUORATE_NODE_LABELS",
        value_name = "KEY=VALUE",
        value_delimiter = ','
    )]
    pub(crate) node_labels: Option<Vec<String>>,
    /// The taints with which this machine's Node is created, separated by commas [default: as
    /// before]
    #[arg(
        long,
        env = "QUORATE_NODE_TAINTS",
        value_name = "KEY=VALUE:EFFECT",
        value_delimiter = ','
    )]
    pub(crate) node_taints: Option<Vec<String>>,
    /// Whether a new Kubernetes encrypts its Secrets. A restore then needs the output of `quorate
    /// kubernetes secrets-key` [default: true]
    #[arg(long, env = "QUORATE_ENCRYPT_SECRETS", num_args = 0..=1, default_missing_value = "true", value_name = "BOOL")]
    pub(crate) encrypt_secrets: Option<bool>,
    /// The addresses of pods in a new Kubernetes. Each member gets a /24 [default: 10.244.0.0/16]
    #[arg(long, env = "QUORATE_POD_RANGE", value_name = "CIDR")]
    pub(crate) pod_range: Option<String>,
    /// The addresses of Services in a new Kubernetes [default: 10.96.0.0/16]
    #[arg(long, env = "QUORATE_SERVICE_RANGE", value_name = "CIDR")]
    pub(crate) service_range: Option<String>,
    /// Who connects the pods of a new Kubernetes [default: bridge]
    #[arg(long, env = "QUORATE_POD_NETWORK", value_enum)]
    pub(crate) pod_network: Option<PodNetwork>,
    /// How soon a new Kubernetes moves the pods of a failed machine [default: fast]
    #[arg(long, env = "QUORATE_KUBERNETES_TIMERS", value_enum)]
    pub(crate) kubernetes_timers: Option<Timers>,
    /// Further names and addresses of the API servers, separated by commas. Each start adds those
    /// that the cluster lacks
    #[arg(
        long,
        env = "QUORATE_API_NAMES",
        value_name = "NAME",
        value_delimiter = ','
    )]
    pub(crate) api_names: Option<Vec<String>>,
    /// A free IPv4 address of the control planes' network, which follows a ready API server
    #[arg(long, env = "QUORATE_API_ADDRESS", value_name = "IP")]
    pub(crate) api_address: Option<String>,
}

/// The format of a log line.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum LogFormat {
    /// Text for people.
    #[value(alias = "console")]
    #[serde(alias = "console")]
    Text,
    /// One JSON object per line.
    Json,
}

impl Settings {
    /// Reads a TOML file of settings. An unknown key is an error.
    pub(crate) fn from_file(path: &Path) -> Result<Self, Failure> {
        let what = format!("reading {}", path.display());
        let text = fs::read_to_string(path).context(Exit::Usage, &what)?;
        let keys: toml::Table = toml::from_str(&text).context(Exit::Usage, &what)?;
        let refusals = refusals(keys.keys().map(String::as_str));
        if !refusals.is_empty() {
            return Err(Failure::usage(&refusals)).context(Exit::Usage, &what);
        }
        toml::from_str(&text).context(Exit::Usage, &what)
    }

    /// Fills the settings that are missing here from `those`.
    pub(crate) fn or(self, those: Settings) -> Self {
        Self {
            data_dir: self.data_dir.or(those.data_dir),
            name: self.name.or(those.name),
            listen_client: self.listen_client.or(those.listen_client),
            listen_peer: self.listen_peer.or(those.listen_peer),
            advertise_client: self.advertise_client.or(those.advertise_client),
            insecure_client: self.insecure_client.or(those.insecure_client),
            cert_file: self.cert_file.or(those.cert_file),
            key_file: self.key_file.or(those.key_file),
            trusted_ca_file: self.trusted_ca_file.or(those.trusted_ca_file),
            client_cert_auth: self.client_cert_auth.or(those.client_cert_auth),
            listen_metrics_urls: self.listen_metrics_urls.or(those.listen_metrics_urls),
            listen_sql: self.listen_sql.or(those.listen_sql),
            sql_max_databases: self.sql_max_databases.or(those.sql_max_databases),
            sql_max_database_mib: self.sql_max_database_mib.or(those.sql_max_database_mib),
            sql_max_transaction_mib: self
                .sql_max_transaction_mib
                .or(those.sql_max_transaction_mib),
            sql_max_response_mib: self.sql_max_response_mib.or(those.sql_max_response_mib),
            sql_max_steps: self.sql_max_steps.or(those.sql_max_steps),
            sql_idle_ms: self.sql_idle_ms.or(those.sql_idle_ms),
            sql_transaction_ms: self.sql_transaction_ms.or(those.sql_transaction_ms),
            advertise_peer: self.advertise_peer.or(those.advertise_peer),
            find_members: self.find_members.or(those.find_members),
            failure_domain: self.failure_domain.or(those.failure_domain),
            voters: self.voters.or(those.voters),
            standbys: self.standbys.or(those.standbys),
            clean_up_hours: self.clean_up_hours.or(those.clean_up_hours),
            clean_up_voters: self.clean_up_voters.or(those.clean_up_voters),
            heartbeat_ms: self.heartbeat_ms.or(those.heartbeat_ms),
            auth_token: self.auth_token.or(those.auth_token),
            max_client_connections: self.max_client_connections.or(those.max_client_connections),
            quota_backend_bytes: self.quota_backend_bytes.or(those.quota_backend_bytes),
            auto_compaction_mode: self.auto_compaction_mode.or(those.auto_compaction_mode),
            auto_compaction_retention: self
                .auto_compaction_retention
                .or(those.auto_compaction_retention),
            watch_progress_notify_interval: self
                .watch_progress_notify_interval
                .or(those.watch_progress_notify_interval),
            max_request_bytes: self.max_request_bytes.or(those.max_request_bytes),
            max_txn_ops: self.max_txn_ops.or(those.max_txn_ops),
            min_free_mib: self.min_free_mib.or(those.min_free_mib),
            drain_ms: self.drain_ms.or(those.drain_ms),
            log_level: self.log_level.or(those.log_level),
            log_format: self.log_format.or(those.log_format),
            kubernetes: self.kubernetes.or(those.kubernetes),
            kubernetes_dir: self.kubernetes_dir.or(those.kubernetes_dir),
            fetch: self.fetch.or(those.fetch),
            pods: self.pods.or(those.pods),
            node_ip: self.node_ip.or(those.node_ip),
            api_port: self.api_port.or(those.api_port),
            arg: self.arg.or(those.arg),
            node_labels: self.node_labels.or(those.node_labels),
            node_taints: self.node_taints.or(those.node_taints),
            encrypt_secrets: self.encrypt_secrets.or(those.encrypt_secrets),
            pod_range: self.pod_range.or(those.pod_range),
            service_range: self.service_range.or(those.service_range),
            pod_network: self.pod_network.or(those.pod_network),
            kubernetes_timers: self.kubernetes_timers.or(those.kubernetes_timers),
            api_names: self.api_names.or(those.api_names),
            api_address: self.api_address.or(those.api_address),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(text: &str) -> Result<Settings, String> {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("quorate.toml");
        fs::write(&path, text).unwrap();
        Settings::from_file(&path).map_err(|failure| failure.to_string())
    }

    #[test]
    fn what_was_typed_wins_over_the_file() {
        let typed = Settings {
            name: Some("typed".into()),
            ..Settings::default()
        };
        let file = file("name = 'file'\ndrain-ms = 5\nlog-format = 'json'").unwrap();
        let settings = typed.or(file);
        assert_eq!(settings.name.as_deref(), Some("typed"));
        assert_eq!(settings.drain_ms, Some(5));
        assert_eq!(settings.log_format, Some(LogFormat::Json));
    }

    #[test]
    fn an_unknown_key_in_the_file_is_named() {
        let error = file("data-directory = 'x'").unwrap_err();
        assert!(error.contains("data-directory"), "{error}");
        assert!(error.contains("quorate.toml"), "{error}");
    }
}
