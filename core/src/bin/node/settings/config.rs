//! The validated settings of a node. All defaults are here.

use crate::client::is_loopback;
use crate::exit::Failure;
use crate::machine::own_address;
use crate::settings::client_tls;
use crate::settings::{LogFormat, Settings};
use crate::settings::{auth_token, etcd_settings};
use quorate::membership::{Policy, may_be_claimed};
use quorate::node::config::{ClientAccess, FindAddress, MetricsAddress, NodeConfig};
use quorate::node::jwt::Jwt;
use quorate::raft::timing::config::{DEFAULT_HEARTBEAT, Timing};
use quorate::runtime::tokio::socket_path;
use quorate::tls::client_port::{Callers, ClientTls};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tracing_subscriber::filter::Targets;

const MIB: u64 = 1 << 20;
/// The data directory if no setting names one.
pub(crate) const DEFAULT_DATA_DIR: &str = "quorate-data";
const DEFAULT_LISTEN_CLIENT: &str = "127.0.0.1:2379";
const DEFAULT_LISTEN_PEER: &str = "127.0.0.1:2380";
const DEFAULT_FAILURE_DOMAIN: &str = "default";
const DEFAULT_MAX_CLIENT_CONNECTIONS: u32 = 4096;
const DEFAULT_MIN_FREE_MIB: u64 = 64;
/// As in etcd.
const DEFAULT_QUOTA_BYTES: u64 = 2 << 30;
const DEFAULT_DRAIN: Duration = Duration::from_secs(3);
/// Freed when the disk is full, so that requests in flight still fit.
const RESERVE_BYTES: u64 = 32 * MIB;
/// The library openraft logs each failed heartbeat, and each write after an error of the disk. We
/// log such a condition once.
const DEFAULT_LOG_LEVEL: &str = "info,openraft=off";
const LONGEST_NAME: usize = 63;
/// The kernel's limit of 108 bytes, less the terminating zero.
const LONGEST_SOCKET_PATH: usize = 107;

/// A node's configuration and how it logs.
#[derive(Debug)]
pub(crate) struct Config {
    pub(crate) node: NodeConfig,
    pub(crate) log: Log,
    /// Serves clients of other machines without authentication.
    pub(crate) insecure_client: bool,
}

/// Log level and format.
#[derive(Debug)]
pub(crate) struct Log {
    pub(crate) filter: Targets,
    pub(crate) format: LogFormat,
}

impl Config {
    /// Checks every setting and names every error.
    pub(crate) fn check(settings: Settings) -> Result<Self, Failure> {
        let mut errors = Errors::default();
        let policy = errors.policy(&settings);
        let sql = crate::settings::sql::check(&settings, &mut errors.0);
        let retention = etcd_settings::retention(&settings).map_err(|error| errors.0.push(error));
        let api = etcd_settings::api(&settings).map_err(|all| errors.0.extend(all));
        let tls = client_tls::check(&settings).unwrap_or_else(|error| {
            errors.require(false, error);
            None
        });
        let name = settings.name.unwrap_or_else(|| match settings.kubernetes {
            // The name of a Node has no capitals and no underscores.
            Some(true) => machine_name().to_lowercase().replace('_', "-"),
            _ => machine_name(),
        });
        let name = errors.name("--name", name);
        let failure_domain = settings
            .failure_domain
            .unwrap_or_else(|| DEFAULT_FAILURE_DOMAIN.into());
        let failure_domain = errors.name("--failure-domain", failure_domain);
        let listen = |typed: Option<String>, usual: &str| typed.unwrap_or_else(|| usual.into());
        let listen_client = listen(settings.listen_client, DEFAULT_LISTEN_CLIENT);
        let has_no_address = settings.listen_peer.is_none() && settings.advertise_peer.is_none();
        let find_address = has_no_address.then_some::<FindAddress>(own_address::find);
        let listen_peer = listen(settings.listen_peer, DEFAULT_LISTEN_PEER);
        errors.require(
            listen_client != listen_peer,
            "--listen-client and --listen-peer are the same",
        );
        let socket = socket_path(&listen_client);
        let client = match socket {
            Some(path) => {
                errors.socket("--listen-client", path);
                None
            }
            None => errors.address("--listen-client", &listen_client),
        };
        let peer = errors.address("--listen-peer", &listen_peer);
        let insecure = settings.insecure_client.unwrap_or(false);
        let local = client.as_ref().is_some_and(|(host, _)| is_loopback(host));
        errors.require(
            tls.is_none() || socket.is_none() && !insecure,
            "the settings of TLS do not go with --insecure-client or with a socket",
        );
        let (client_access, scheme) = match tls {
            _ if socket.is_some() => (ClientAccess::SameUser, ""),
            Some(tls) => (ClientAccess::Tls(tls), "https://"),
            None if local => (ClientAccess::Anyone, ""),
            None if insecure => (ClientAccess::Anyone, "http://"),
            None => (ClientAccess::Tls(ClientTls::default()), "https://"),
        };
        if let Some(listen) = &sql.listen {
            errors.address("--listen-sql", &listen.address);
            errors.require(
                !listen.is_secure || matches!(client_access, ClientAccess::Tls(_)),
                "--listen-sql shows the certificate of the client port, so --listen-client needs TLS too",
            );
        }
        let urls = settings.listen_metrics_urls.iter().flatten();
        let listen_metrics = urls
            .map(|url| errors.metrics(url, &client_access))
            .collect();
        errors.require(
            socket.is_none() || settings.advertise_client.is_none(),
            "--advertise-client makes no sense with a socket: only this machine's clients reach it",
        );
        let advertise_client = errors.advertised("client", settings.advertise_client, client);
        let advertise_client = advertise_client
            .into_iter()
            .map(|address| format!("{scheme}{address}"))
            .collect();
        let is_open = match &client_access {
            ClientAccess::Anyone => true,
            ClientAccess::Tls(tls) => tls.callers == Callers::Anyone,
            ClientAccess::SameUser => false,
        };
        let advertise_peer = errors.advertised("peer", settings.advertise_peer, peer);
        let find_members = settings.find_members.unwrap_or_default();
        for address in &find_members {
            errors.address("--find-members", address);
        }
        let heartbeat = settings
            .heartbeat_ms
            .map_or(DEFAULT_HEARTBEAT, Duration::from_millis);
        let beats = Duration::from_millis(5)..=Duration::from_secs(10);
        errors.require(beats.contains(&heartbeat), "--heartbeat-ms is 5 to 10000");
        let jwt = settings.auth_token.and_then(|typed| errors.jwt(&typed));
        let connections = settings
            .max_client_connections
            .unwrap_or(DEFAULT_MAX_CLIENT_CONNECTIONS);
        errors.require(connections > 0, "--max-client-connections is at least 1");
        let min_free_mib = settings.min_free_mib.unwrap_or(DEFAULT_MIN_FREE_MIB);
        errors.require(
            min_free_mib <= 1 << 30,
            "--min-free-mib is at most 1073741824",
        );
        let drain = settings
            .drain_ms
            .map_or(DEFAULT_DRAIN, Duration::from_millis);
        errors.require(
            drain <= Duration::from_secs(600),
            "--drain-ms is at most 600000",
        );
        let log = errors.log(settings.log_level, settings.log_format);
        errors.none()?;
        let node = NodeConfig {
            data_dir: settings
                .data_dir
                .unwrap_or_else(|| PathBuf::from(DEFAULT_DATA_DIR)),
            name,
            listen_client,
            listen_metrics,
            sql,
            listen_peer,
            advertise_peer,
            find_address,
            find_members,
            advertise_client,
            failure_domain,
            client_access,
            closes_under_kubernetes: is_open,
            policy,
            timing: Timing::new(heartbeat),
            jwt,
            max_client_connections: connections,
            // As in etcd: 0 is the default, and a negative number is no limit.
            quota_bytes: match settings.quota_backend_bytes.unwrap_or_default() {
                0 => Some(DEFAULT_QUOTA_BYTES),
                bytes => u64::try_from(bytes).ok(),
            },
            retention: retention.unwrap_or_default(),
            api: api.unwrap_or_default(),
            min_free_bytes: min_free_mib * MIB,
            reserve_bytes: RESERVE_BYTES,
            drain,
        };
        Ok(Self {
            node,
            log,
            insecure_client: is_open && !local,
        })
    }
}

/// Collects the errors found so far.
#[derive(Default)]
struct Errors(Vec<String>);

impl Errors {
    fn require(&mut self, holds: bool, rule: impl Into<String>) {
        if !holds {
            self.0.push(rule.into());
        }
    }

    fn none(self) -> Result<(), Failure> {
        if self.0.is_empty() {
            Ok(())
        } else {
            Err(Failure::usage(&self.0))
        }
    }

    /// The goals of the role planner.
    fn policy(&mut self, settings: &Settings) -> Policy {
        let mut policy = Policy::production();
        if let Some(most) = settings.voters {
            self.require(
                matches!(most, 1 | 3 | 5 | 7),
                format!("--voters {most}: 1, 3, 5 or 7, for an even number survives no more than the odd one below it"),
            );
            policy.voters_by_members = [1, 1, 3, 3, 5, 5, 7]
                .map(|wanted: usize| wanted.min(most))
                .to_vec();
        }
        if let Some(standbys) = settings.standbys {
            self.require(standbys <= 100, "--standbys is at most 100");
            policy.standbys = standbys;
        }
        if let Some(hours) = settings.clean_up_hours {
            self.require(hours <= 24 * 365, "--clean-up-hours is at most a year's");
            policy.clean_up.grace = (hours > 0).then(|| Duration::from_secs(hours * 3600));
        }
        policy.clean_up.voters = settings.clean_up_voters.unwrap_or(policy.clean_up.voters);
        policy
    }

    fn name(&mut self, flag: &str, name: String) -> String {
        let allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
        let fits = (1..=LONGEST_NAME).contains(&name.len()) && name.bytes().all(allowed);
        let rule = format!(
            "{flag} {name:?}: 1 to {LONGEST_NAME} letters, digits, dots, dashes, underscores"
        );
        self.require(fits, rule);
        name
    }

    /// Checks the path of a Unix socket for clients on this machine. The address is not advertised,
    /// because other machines cannot use it.
    fn socket(&mut self, flag: &str, path: &Path) {
        let shown = path.display();
        let length = path.as_os_str().len();
        self.require(length > 0, format!("{flag} unix: a path follows"));
        self.require(
            length <= LONGEST_SOCKET_PATH,
            format!("{flag} unix:{shown}: a socket's path has {LONGEST_SOCKET_PATH} bytes at most"),
        );
    }

    /// The host and port of an address that others can dial or that can be listened on.
    fn address(&mut self, flag: &str, address: &str) -> Option<(String, u16)> {
        let parts = address.rsplit_once(':');
        let host_and_port =
            parts.and_then(|(host, port)| Some((host.to_owned(), port.parse().ok()?)));
        let good = host_and_port.filter(|(host, port): &(String, u16)| {
            let bare = host.trim_start_matches('[').trim_end_matches(']');
            // Without brackets, the last group of an IPv6 address would be read as the port.
            let bracketed = !bare.contains(':') || (host.starts_with('[') && host.ends_with(']'));
            !bare.is_empty() && bracketed && *port != 0 && !host.contains('/')
        });
        if let Some((_, port)) = good.as_ref().filter(|(host, _)| host == "*") {
            self.require(
                false,
                format!("{flag} {address:?}: for all addresses write 0.0.0.0:{port}, or [::]:{port} with IPv6"),
            );
            return None;
        }
        self.require(
            good.is_some(),
            format!("{flag} {address:?}: an address is HOST:PORT"),
        );
        good
    }

    /// One URL of `--listen-metrics-urls`, beside a client port with this access.
    fn metrics(&mut self, url: &str, clients: &ClientAccess) -> MetricsAddress {
        const FLAG: &str = "--listen-metrics-urls";
        let (scheme, address) = url.split_once("://").unwrap_or(("", url));
        let is_secure = scheme == "https";
        self.require(
            is_secure || scheme == "http",
            format!("{FLAG} {url:?}: a URL begins with http:// or https://"),
        );
        self.require(
            !is_secure || matches!(clients, ClientAccess::Tls(_)),
            format!("{FLAG} {url:?}: https needs TLS at the client port"),
        );
        let address = address.trim_end_matches('/').to_owned();
        self.address(FLAG, &address);
        MetricsAddress { address, is_secure }
    }

    /// The addresses that other nodes are told: the configured ones, or the listening address.
    fn advertised(
        &mut self,
        whom: &str,
        typed: Option<Vec<String>>,
        listen: Option<(String, u16)>,
    ) -> Vec<String> {
        let flag = format!("--advertise-{whom}");
        if let Some(addresses) = typed {
            self.require(
                !addresses.is_empty(),
                format!("{flag}: at least one address"),
            );
            for address in &addresses {
                if let Some((host, _)) = self.address(&flag, address) {
                    let rule =
                        format!("{flag} {address:?}: other nodes cannot dial a wildcard address");
                    self.require(!is_everywhere(&host), rule);
                    self.claimable(&flag, address);
                }
            }
            return addresses;
        }
        // An invalid listening address has been reported already.
        let Some((host, port)) = listen else {
            return Vec::new();
        };
        let rule = format!(
            "{flag} is needed with --listen-{whom} on all addresses: others must know which to dial"
        );
        self.require(!is_everywhere(&host), rule);
        let address = format!("{host}:{port}");
        self.claimable(&format!("--listen-{whom}"), &address);
        vec![address]
    }

    /// Rejects an address that the cluster would reject later, with only a log line to say so.
    fn claimable(&mut self, flag: &str, address: &str) {
        self.require(
            may_be_claimed(address),
            format!("{flag} {address:?}: a host is a name, an IPv4 address or an IPv6 address in brackets, and no name under quorate.internal"),
        );
    }

    /// The keys of JSON Web Tokens, if user tokens are configured as JWTs.
    fn jwt(&mut self, typed: &str) -> Option<Arc<Jwt>> {
        match auth_token::parse(typed) {
            Ok(jwt) => jwt.map(Arc::new),
            Err(error) => {
                self.require(false, format!("--auth-token {typed:?}: {error}"));
                None
            }
        }
    }

    fn log(&mut self, level: Option<String>, format: Option<LogFormat>) -> Log {
        let level = level.unwrap_or_else(|| DEFAULT_LOG_LEVEL.into());
        let filter = level.parse::<Targets>().unwrap_or_else(|error| {
            self.require(false, format!("--log-level {level:?}: {error}"));
            Targets::default()
        });
        let format = format.unwrap_or(LogFormat::Text);
        Log { filter, format }
    }
}

fn is_everywhere(host: &str) -> bool {
    let bare = host.trim_start_matches('[').trim_end_matches(']');
    bare.parse::<IpAddr>().is_ok_and(|ip| ip.is_unspecified())
}

/// The host name without its domain.
fn machine_name() -> String {
    let name = rustix::system::uname();
    let name = name.nodename().to_string_lossy();
    name.split('.').next().unwrap_or_default().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(change: impl FnOnce(&mut Settings)) -> Result<Config, String> {
        let mut settings = Settings {
            name: Some("one".into()),
            ..Settings::default()
        };
        change(&mut settings);
        Config::check(settings).map_err(|failure| failure.to_string())
    }

    #[test]
    fn defaults_are_what_the_help_says() {
        let node = check(|_| ()).unwrap().node;
        assert_eq!(node.data_dir, PathBuf::from("quorate-data"));
        assert_eq!(node.listen_client, "127.0.0.1:2379");
        assert_eq!(node.advertise_client, ["127.0.0.1:2379"]);
        assert_eq!(node.advertise_peer, ["127.0.0.1:2380"]);
        assert_eq!(node.timing, Timing::default());
        assert_eq!(node.min_free_bytes, 64 << 20);
        assert_eq!(node.quota_bytes, Some(2 << 30));
    }

    #[test]
    fn only_a_node_without_a_peer_address_finds_one() {
        let finds = |config: Result<Config, String>| config.unwrap().node.find_address.is_some();
        let typed = || "127.0.0.1:2380".to_owned();
        assert!(finds(check(|_| ())));
        assert!(!finds(check(|it| it.listen_peer = Some(typed()))));
        assert!(!finds(check(|it| it.advertise_peer = Some(vec![typed()]))));
    }

    #[test]
    fn a_negative_quota_is_none() {
        let quota = |bytes| {
            let config = check(|settings| settings.quota_backend_bytes = Some(bytes));
            config.unwrap().node.quota_bytes
        };
        assert_eq!(
            [quota(0), quota(9), quota(-1)],
            [Some(2 << 30), Some(9), None]
        );
    }

    #[test]
    fn every_error_is_named_at_once() {
        let error = check(|settings| {
            settings.name = Some("two words".into());
            settings.listen_client = Some("nowhere".into());
            settings.heartbeat_ms = Some(1);
            settings.log_level = Some("quorate=loud".into());
        });
        let error = error.unwrap_err();
        for part in ["--name", "--listen-client", "--heartbeat-ms", "--log-level"] {
            assert!(error.contains(part), "{part} in {error}");
        }
    }

    #[test]
    fn the_number_of_voters_is_odd_and_grows_with_the_cluster() {
        let with = |voters| check(|settings: &mut Settings| settings.voters = Some(voters));
        let wanted = |voters| {
            let policy = with(voters).unwrap().node.policy;
            assert!(policy.problems().is_empty());
            [1, 3, 5, 9].map(|members| policy.voters_wanted(members))
        };
        assert_eq!(wanted(3), [1, 3, 3, 3]);
        assert_eq!(wanted(7), [1, 3, 5, 7]);
        assert!(with(4).is_err());
    }

    #[test]
    fn clients_of_other_machines_need_a_certificate_by_default() {
        let at = |listen: &str, insecure| {
            let checked = check(|settings: &mut Settings| {
                settings.listen_client = Some(listen.into());
                settings.insecure_client = Some(insecure);
            });
            let node = checked.unwrap().node;
            (node.client_access, node.advertise_client[0].clone())
        };
        use ClientAccess::{Anyone, Tls};
        for local in ["127.0.0.1:1", "localhost:1", "[::1]:1"] {
            assert_eq!(at(local, false), (Anyone, local.into()));
        }
        assert_eq!(
            at("10.0.0.1:1", false),
            (Tls(ClientTls::default()), "https://10.0.0.1:1".into())
        );
        assert_eq!(at("10.0.0.1:1", true), (Anyone, "http://10.0.0.1:1".into()));
    }

    #[test]
    fn a_socket_of_this_machine_needs_no_certificate_and_is_not_advertised() {
        let at = |listen: &str| {
            check(|settings: &mut Settings| settings.listen_client = Some(listen.into()))
        };
        for listen in ["unix:/run/quorate.socket", "unix:///run/quorate.socket"] {
            let node = at(listen).unwrap().node;
            assert_eq!(node.client_access, ClientAccess::SameUser);
            assert!(node.advertise_client.is_empty());
        }
        assert!(at("unix:").unwrap_err().contains("a path follows"));
        let long = format!("unix:/{}", "x".repeat(LONGEST_SOCKET_PATH));
        assert!(at(&long).unwrap_err().contains("107 bytes"));
        let told = check(|settings: &mut Settings| {
            settings.listen_client = Some("unix:/run/quorate.socket".into());
            settings.advertise_client = Some(vec!["10.0.0.1:2379".into()]);
        });
        assert!(told.unwrap_err().contains("--advertise-client"));
    }

    #[test]
    fn star_for_all_addresses_is_answered_with_what_to_write() {
        let error = check(|settings| settings.listen_peer = Some("*:2380".into())).unwrap_err();
        assert!(error.starts_with("--listen-peer \"*:2380\""), "{error}");
        assert!(error.contains("0.0.0.0:2380"), "{error}");
        assert!(!error.contains("--advertise-peer"), "{error}");
    }

    #[test]
    fn listening_everywhere_needs_an_address_to_advertise() {
        for everywhere in ["0.0.0.0:2380", "[::]:2380"] {
            let listen = |settings: &mut Settings| settings.listen_peer = Some(everywhere.into());
            assert!(
                check(listen)
                    .unwrap_err()
                    .contains("--advertise-peer is needed")
            );
            let both = |settings: &mut Settings| {
                listen(settings);
                settings.advertise_peer = Some(vec!["10.0.0.1:2380".into()]);
            };
            assert_eq!(check(both).unwrap().node.advertise_peer, ["10.0.0.1:2380"]);
            let itself =
                |settings: &mut Settings| settings.advertise_peer = Some(vec![everywhere.into()]);
            assert!(
                check(itself)
                    .unwrap_err()
                    .contains("cannot dial a wildcard")
            );
        }
    }

    #[test]
    fn what_the_cluster_would_not_take_is_refused_at_the_start() {
        for bad in ["10.0.0.300:1", "a b:1", "x.quorate.internal:1"] {
            let typed = |settings: &mut Settings| {
                settings.advertise_client = Some(vec![bad.into()]);
            };
            assert!(
                check(typed).unwrap_err().contains("--advertise-client"),
                "{bad}"
            );
            let derived = |settings: &mut Settings| settings.listen_peer = Some(bad.into());
            assert!(
                check(derived).unwrap_err().contains("--listen-peer"),
                "{bad}"
            );
        }
    }

    #[test]
    fn addresses_have_a_host_and_a_port() {
        for good in ["host:1", "10.0.0.1:65535", "[::1]:2379"] {
            check(|settings| settings.listen_client = Some(good.into())).unwrap();
        }
        for bad in [
            "",
            ":1",
            "host",
            "host:0",
            "host:65536",
            "::1",
            "http://host:1",
            "fe80::1:2379",
        ] {
            let error = check(|settings| settings.listen_client = Some(bad.into()));
            assert!(error.is_err(), "{bad}");
        }
    }

    #[test]
    fn clients_and_nodes_are_not_served_at_one_address() {
        let same = |settings: &mut Settings| settings.listen_peer = Some("127.0.0.1:2379".into());
        assert!(check(same).unwrap_err().contains("are the same"));
    }
}
