//! The flags of etcd that do not exist here, and what to use instead.

/// Names of flags, and the advice for them. A `*` stands for any end of a name.
const INSTEAD: &[(&str, &str)] = &[
    (
        "config-file",
        "use --config with a TOML file whose keys are the flags of `quorate start --help`",
    ),
    (
        "listen-client-urls listen-client-http-urls",
        "use --listen-client HOST:PORT, which serves gRPC and HTTP",
    ),
    ("listen-peer-urls", "use --listen-peer HOST:PORT"),
    ("advertise-client-urls", "use --advertise-client HOST:PORT"),
    (
        "initial-advertise-peer-urls",
        "use --advertise-peer HOST:PORT",
    ),
    (
        "initial-cluster* discovery*",
        "run `quorate start` on the first node, and `quorate add-node` there prints the command for each other node",
    ),
    ("force-new-cluster", "use `quorate recover`"),
    (
        "heartbeat-interval election-timeout raft-read-timeout raft-write-timeout",
        "use --heartbeat-ms, from which the other timeouts follow",
    ),
    (
        "initial-election-tick-advance pre-vote strict-reconfig-check",
        "leave it out: elections and changes of members need no setting",
    ),
    ("max-learners", "use --standbys"),
    ("wal-dir", "use --data-dir, which holds the log too"),
    (
        "snapshot-count snapshot-catchup-entries max-snapshots max-wals",
        "leave it out: a node shortens its log by itself, and `etcdctl snapshot save` makes backups",
    ),
    (
        "backend-* memory-mlock compaction-batch-limit compaction-sleep-interval",
        "leave it out: the storage is SQLite and needs no tuning. See --quota-backend-bytes and --auto-compaction-retention",
    ),
    (
        "bootstrap-defrag-threshold-megabytes",
        "use `etcdctl defrag`, which stops no client",
    ),
    (
        "unsafe-no-fsync",
        "leave it out: the log is always synced. For tests, put --data-dir on a tmpfs",
    ),
    ("max-concurrent-streams", "use --max-client-connections"),
    (
        "grpc-keepalive-* socket-reuse-*",
        "leave it out: keepalive and the options of sockets are fixed",
    ),
    (
        "enable-grpc-gateway",
        "leave it out: the JSON API is always served at --listen-client",
    ),
    (
        "enable-v2* v2-deprecation proxy*",
        "leave it out: only the v3 API is served. A node that joins with --role spare acts as a proxy",
    ),
    (
        "feature-gates enable-lease-checkpoint* txn-mode-write-with-shared-buffer stop-grpc-service-on-defrag",
        "leave it out: there are no optional features, and leases always have checkpoints",
    ),
    (
        "corrupt-check-time initial-corrupt-check compact-hash-check-*",
        "leave it out: every read verifies checksums, and `etcdctl endpoint hashkv --cluster` compares the members",
    ),
    (
        "downgrade-check-time",
        "leave it out: there are no downgrades",
    ),
    (
        "peer-* client-cert-file client-key-file self-signed-cert-validity",
        "leave it out: members always use mutual TLS with certificates of the cluster, which `quorate join` provides",
    ),
    (
        "auto-tls",
        "leave it out: on a network address, --listen-client uses TLS with a certificate of the cluster. See `quorate client-cert`",
    ),
    (
        "client-crl-file client-cert-allowed-hostname",
        "use --trusted-ca-file with a CA that signs only for the permitted clients, or `etcdctl auth enable`",
    ),
    (
        "cipher-suites tls-min-version tls-max-version",
        "leave it out: the versions and ciphers of TLS are fixed",
    ),
    (
        "cors",
        "leave it out: requests of web pages are always refused. Use a reverse proxy for them",
    ),
    (
        "host-whitelist",
        "use --advertise-client, whose names are accepted as Host",
    ),
    (
        "bcrypt-cost",
        "leave it out: the cost is etcd's default of 10",
    ),
    (
        "auth-token-ttl",
        "use --auth-token jwt,ttl=… with a key; simple tokens last five minutes",
    ),
    (
        "metrics enable-pprof enable-distributed-tracing distributed-tracing-* warning-*",
        "leave it out: /metrics always has the histograms of all calls",
    ),
    (
        "logger log-outputs enable-log-rotation log-rotation-config-json debug log-package-levels",
        "use --log-level and --log-format. The log goes to standard error, for the service manager to keep",
    ),
];

/// The error message for an unknown flag or key of a file, if etcd has it. `name` has no dashes in
/// front.
pub(crate) fn refusal(name: &str) -> Option<String> {
    let stable = name.strip_prefix("experimental-").unwrap_or(name);
    let matches = |pattern: &str| match pattern.strip_suffix('*') {
        Some(beginning) => stable.starts_with(beginning),
        None => stable == pattern,
    };
    let found = INSTEAD
        .iter()
        .find(|(names, _)| names.split(' ').any(matches));
    let (_, advice) = found?;
    Some(format!(
        "--{name} is a flag of etcd that Quorate does not have: {advice}"
    ))
}
