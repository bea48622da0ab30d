//! The rules for the replicated facts about Kubernetes: settings, public keys and seats.
//!
//! A member starts its programs only when the state has its seat. The log orders all seats, so two
//! members that start at once cannot break a rule together.

use std::net::Ipv4Addr;

use super::cidr::Cidr;
use crate::proto::store::kubernetes_change::Change;
use crate::proto::store::{Kubernetes, KubernetesSettings, Member, Rollout, RolloutPhase, Seat};

/// The feature level of the commands about Kubernetes.
pub const FEATURE_LEVEL: u32 = 3;
/// The feature level of rollouts, of encryption, and of the settings that came with them.
pub const ROLLOUT_LEVEL: u32 = 6;
/// How many minor versions a kubelet may be older than an API server.
const KUBELET_LAG: u32 = 3;

/// The address ranges of a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ranges {
    /// The addresses of pods.
    pub pods: Cidr,
    /// The addresses of Services.
    pub services: Cidr,
    /// The address that follows a ready control plane.
    pub api_address: Option<Ipv4Addr>,
}

impl Ranges {
    /// Reads the ranges of the settings.
    ///
    /// # Errors
    /// When a range is invalid or both overlap. The text names the flag.
    pub fn of(settings: &KubernetesSettings) -> Result<Self, String> {
        let read = |flag: &str, text: &str, bits: std::ops::RangeInclusive<u32>| {
            let range: Cidr = text.parse().map_err(|error| format!("{flag}: {error}"))?;
            if !bits.contains(&range.bits()) {
                let (widest, narrowest) = bits.into_inner();
                return Err(format!("{flag} {text}: use /{widest} to /{narrowest}"));
            }
            Ok(range)
        };
        let pods = read("--pod-range", &settings.pod_range, 8..=24)?;
        let services = read("--service-range", &settings.service_range, 12..=28)?;
        if pods.overlaps(services) {
            return Err(format!(
                "--pod-range {pods} and --service-range {services} overlap: change one of them"
            ));
        }
        let is_usable = |it: &Ipv4Addr| {
            let is_unicast = matches!(it.octets()[0], 1..=126 | 128..224) && !it.is_link_local();
            is_unicast && !pods.contains(*it) && !services.contains(*it)
        };
        let typed = &settings.api_address;
        let api_address = typed.parse().ok().filter(is_usable);
        if api_address.is_none() && !typed.is_empty() {
            return Err(format!(
                "--api-address {typed}: give a free IPv4 address of the control planes' network"
            ));
        }
        Ok(Self {
            pods,
            services,
            api_address,
        })
    }

    /// Checks that a machine's address is outside both ranges, and is not the API address.
    ///
    /// # Errors
    /// With the range that contains it.
    pub fn exclude(self, address: Ipv4Addr) -> Result<(), String> {
        if self.api_address == Some(address) {
            return Err(format!(
                "--api-address {address} is the address of a machine: give a free address"
            ));
        }
        let ranges = [
            ("--pod-range", self.pods),
            ("--service-range", self.services),
        ];
        match ranges.iter().find(|(_, range)| range.contains(address)) {
            Some((flag, range)) => Err(format!(
                "the machine's address {address} is in {flag} {range}: give the machine another address, or create the cluster with another range"
            )),
            None => Ok(()),
        }
    }
}

/// Checks that Kubernetes accepts `name` for a Node.
///
/// # Errors
/// With the rule.
pub fn check_name(name: &str) -> Result<(), String> {
    let is_label = |label: &str| {
        let allowed = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-');
        let is_framed = !label.is_empty() && !label.starts_with('-') && !label.ends_with('-');
        is_framed && label.bytes().all(allowed)
    };
    if name.len() <= 253 && name.split('.').all(is_label) {
        return Ok(());
    }
    Err(format!(
        "{name:?} is not a name that Kubernetes accepts: use small letters, digits, and dashes or dots between them"
    ))
}

/// Checks the rules of version skew for a seat that joins `seats` or replaces one of them.
///
/// # Errors
/// With the rule that the seat breaks, and the way out.
pub fn check_versions(seats: &[Seat], seat: &Seat) -> Result<(), String> {
    let api = seat.api_minor;
    let mut servers = seats.iter().map(|it| it.api_minor).filter(|it| *it != 0);
    // The member's own earlier seat counts here, because an upgrade may not skip a version.
    if let Some(far) = servers.find(|other| api != 0 && other.abs_diff(api) > 1) {
        return Err(format!(
            "kube-apiserver 1.{api} is too far from the cluster's 1.{far}: install 1.{far}, and upgrade all control planes by one minor version at a time"
        ));
    }
    let others = seats.iter().filter(|other| other.node != seat.node);
    let pairs = others.flat_map(|it| [(api, it.kubelet_minor), (it.api_minor, seat.kubelet_minor)]);
    for (api, kubelet) in pairs.chain([(api, seat.kubelet_minor)]) {
        if api == 0 || kubelet == 0 {
            continue;
        }
        if kubelet > api {
            return Err(format!(
                "a kubelet 1.{kubelet} would be newer than a kube-apiserver 1.{api}: upgrade the programs of all control planes first, and kubelet and kube-proxy afterwards"
            ));
        }
        if api - kubelet > KUBELET_LAG {
            return Err(format!(
                "a kubelet 1.{kubelet} would be more than {KUBELET_LAG} minor versions older than a kube-apiserver 1.{api}: upgrade that kubelet first, or remove its node"
            ));
        }
    }
    Ok(())
}

/// The seat that `member` gets when it asks for `asked`.
///
/// # Errors
/// With the rule that the seat breaks, and the way out.
pub fn grant(kubernetes: &Kubernetes, member: &Member, asked: Seat) -> Result<Seat, String> {
    let settings = kubernetes.settings.as_ref();
    let ranges = Ranges::of(settings.ok_or("the cluster has no Kubernetes")?)?;
    let (seats, address) = (&kubernetes.seats, Ipv4Addr::from(asked.address));
    check_name(&member.name)?;
    ranges.exclude(address)?;
    if address.is_unspecified() || address.is_multicast() || asked.api_port > u32::from(u16::MAX) {
        return Err(format!("{address} is not an address of a machine"));
    }
    // A worker gets a server's certificate for its address, so it must not name another's.
    if member.spare_only {
        if asked.api_minor != 0 {
            return Err("a worker runs no API server".to_owned());
        }
        let is_taken = |other: &Seat| other.node != member.id && other.address == asked.address;
        if address.is_loopback() || address.is_link_local() || seats.iter().any(is_taken) {
            return Err(format!(
                "a worker cannot use the address {address}, which is local or another member's: give --node-ip, or remove that member"
            ));
        }
    }
    let own = seats.iter().find(|seat| seat.node == member.id);
    let is_free = |number: &u32| seats.iter().all(|seat| seat.subnet != *number);
    let subnet = match own {
        Some(own) => own.subnet,
        None => (0..u32::MAX).find(is_free).unwrap_or(u32::MAX),
    };
    if ranges.pods.subnet(subnet).is_none() {
        return Err(format!(
            "the pod range {} has no free /24: remove a member",
            ranges.pods
        ));
    }
    let seat = Seat {
        node: member.id,
        subnet,
        ..asked
    };
    check_versions(seats, &seat)?;
    Ok(seat)
}

/// The feature level of a change. An older member would drop the fields that it does not know.
pub(super) fn feature_level(change: Option<&Change>) -> u32 {
    match change {
        Some(Change::Enable(it)) if it.arguments.is_empty() && it.api_address.is_empty() => {
            FEATURE_LEVEL
        }
        Some(Change::Keys(_) | Change::Seat(_)) | None => FEATURE_LEVEL,
        Some(_) => ROLLOUT_LEVEL,
    }
}

/// Checks that `new` may replace the settings of the cluster.
///
/// # Errors
/// With the rule that they break.
pub fn check_settings(kubernetes: &Kubernetes, new: &KubernetesSettings) -> Result<(), String> {
    let fixed = |it: &KubernetesSettings| {
        (
            it.pod_range.clone(),
            it.service_range.clone(),
            it.foreign_network,
        )
    };
    if kubernetes.settings.as_ref().map(fixed) != Some(fixed(new)) {
        return Err("--pod-range, --service-range and --pod-network cannot change after the first start: leave them out".to_owned());
    }
    let ranges = Ranges::of(new)?;
    kubernetes
        .seats
        .iter()
        .try_for_each(|seat| ranges.exclude(seat.address.into()))
}

/// Takes the next step of a rollout.
///
/// # Errors
/// When another step came first, or the settings are invalid.
pub fn roll(kubernetes: &mut Kubernetes, mut next: Rollout) -> Result<(), &'static str> {
    let last = kubernetes.rollout.clone().unwrap_or_default();
    if next.step != last.step + 1 {
        return Err("the settings of Kubernetes were changed meanwhile");
    }
    // The way back stays open, also if a new seat has made the settings invalid.
    let is_back = next.settings == last.settings
        && matches!(next.phase(), RolloutPhase::Back | RolloutPhase::Undone);
    if !is_back
        && next
            .settings
            .as_ref()
            .is_none_or(|it| check_settings(kubernetes, it).is_err())
    {
        return Err("the settings of Kubernetes are invalid");
    }
    if next.phase() == RolloutPhase::Done {
        std::mem::swap(&mut kubernetes.settings, &mut next.settings);
    }
    kubernetes.rollout = Some(next);
    Ok(())
}

/// Applies a change. A rejected change leaves `kubernetes` as it was.
pub(super) fn change(
    kubernetes: &mut Kubernetes,
    change: &Change,
    members: &[Member],
) -> Result<(), &'static str> {
    match change {
        Change::Enable(_) if kubernetes.settings.is_some() => {}
        Change::Enable(settings) => {
            Ranges::of(settings).map_err(|_| "the ranges of Kubernetes are invalid")?;
            kubernetes.settings = Some(settings.clone());
        }
        Change::Keys(keys) => {
            let current = kubernetes.keys.as_ref().map_or(0, |keys| keys.generation);
            if kubernetes.settings.is_none() || keys.generation != current + 1 {
                return Err("the keys of Kubernetes were replaced meanwhile");
            }
            kubernetes.keys = Some(keys.clone());
        }
        Change::Rollout(next) => roll(kubernetes, next.clone())?,
        Change::Encryption(next) => {
            let last = kubernetes.encryption.clone().unwrap_or_default();
            if kubernetes.settings.is_none() || last.in_use || next.step != last.step + 1 {
                return Err("the key of the Secrets was chosen meanwhile");
            }
            let next = kubernetes.encryption.insert(next.clone());
            next.is_saved = last.is_saved && last.key_name == next.key_name;
        }
        Change::KeySaved(name) => {
            let named = kubernetes
                .encryption
                .as_mut()
                .filter(|it| it.key_name == *name);
            named.ok_or("the Secrets have another key")?.is_saved = true;
        }
        Change::Seat(asked) => {
            let member = members.iter().find(|member| member.id == asked.node);
            let seat = grant(kubernetes, member.ok_or("a seat of no member")?, *asked);
            let seat = seat.map_err(|_| "the seat conflicts with another one")?;
            kubernetes.seats.retain(|other| other.node != seat.node);
            kubernetes.seats.push(seat);
            kubernetes.seats.sort_by_key(|seat| seat.node);
        }
    }
    Ok(())
}

/// Frees the seat of a removed member.
pub(super) fn forget(kubernetes: &mut Kubernetes, member: &Member) {
    kubernetes.seats.retain(|seat| seat.node != member.id);
    if let Some(keys) = &mut kubernetes.keys {
        keys.exposed |= !member.spare_only;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proto::store::{Encryption, KubernetesKeys};

    /// Member 4 is a worker.
    fn member(id: u64) -> Member {
        Member {
            id,
            name: format!("m{id}"),
            spare_only: id == 4,
            ..Member::default()
        }
    }

    fn seat(node: u8, api_minor: u32, kubelet_minor: u32) -> Seat {
        Seat {
            node: node.into(),
            address: Ipv4Addr::new(192, 0, 2, node).into(),
            api_minor,
            kubelet_minor,
            ..Seat::default()
        }
    }

    fn apply(kubernetes: &mut Kubernetes, asked: &Change) -> bool {
        change(kubernetes, asked, &[1, 2, 3, 4].map(member)).is_ok()
    }

    fn cluster() -> Kubernetes {
        let settings = KubernetesSettings {
            pod_range: "10.244.0.0/16".to_owned(),
            service_range: "10.96.0.0/16".to_owned(),
            ..KubernetesSettings::default()
        };
        let mut kubernetes = Kubernetes::default();
        assert!(apply(&mut kubernetes, &Change::Enable(settings)));
        for node in [1, 2] {
            assert!(apply(&mut kubernetes, &Change::Seat(seat(node, 34, 34))));
        }
        kubernetes
    }

    #[test]
    fn upgrade_takes_control_planes_first_and_skips_no_version() {
        let mut kubernetes = cluster();
        for (asked, is_granted) in [
            (seat(1, 36, 34), false),
            (seat(1, 35, 35), false),
            (seat(4, 0, 30), false),
            (seat(1, 35, 34), true),
            (seat(4, 0, 35), false),
            (seat(2, 35, 35), true),
            (seat(4, 0, 32), true),
            (seat(2, 36, 35), false),
        ] {
            let granted = apply(&mut kubernetes, &Change::Seat(asked));
            assert_eq!(granted, is_granted, "{asked:?}");
        }
    }

    #[test]
    fn worker_gets_no_address_of_an_api_server() {
        let kubernetes = cluster();
        assert!(grant(&kubernetes, &member(4), seat(4, 0, 34)).is_ok());
        assert!(grant(&kubernetes, &member(4), seat(4, 34, 34)).is_err());
        for address in [
            "127.0.0.1",
            "10.96.0.1",
            "10.244.0.9",
            "192.0.2.1",
            "0.0.0.0",
        ] {
            let asked = Seat {
                address: address.parse::<Ipv4Addr>().unwrap().into(),
                ..seat(4, 0, 34)
            };
            assert!(grant(&kubernetes, &member(4), asked).is_err(), "{address}");
        }
    }

    #[test]
    fn key_of_the_secrets_is_replaced_only_before_its_use() {
        let mut kubernetes = cluster();
        let steps = [
            (1, "a", false),
            (1, "b", false),
            (2, "c", true),
            (3, "d", true),
        ];
        let taken = steps.map(|(step, name, in_use)| {
            let next = Encryption {
                step,
                key_name: name.to_owned(),
                in_use,
                is_saved: false,
            };
            apply(&mut kubernetes, &Change::Encryption(next))
        });
        assert_eq!(taken, [true, false, true, false]);
    }

    #[test]
    fn removal_frees_the_subnet_and_exposes_the_keys() {
        let mut kubernetes = cluster();
        let keys = Change::Keys(KubernetesKeys {
            generation: 1,
            ..KubernetesKeys::default()
        });
        assert!(apply(&mut kubernetes, &keys));
        assert!(!apply(&mut kubernetes, &keys));
        forget(&mut kubernetes, &member(4));
        assert!(!kubernetes.keys.as_ref().unwrap().exposed);
        forget(&mut kubernetes, &member(1));
        assert!(kubernetes.keys.as_ref().unwrap().exposed);
        let granted = grant(&kubernetes, &member(3), seat(3, 34, 34));
        assert_eq!(granted.unwrap().subnet, 0);
    }

    #[test]
    fn api_address_is_no_address_of_a_machine_or_a_range() {
        let seats_a_worker = |address: &str| {
            let mut kubernetes = cluster();
            kubernetes.settings.as_mut().unwrap().api_address = address.to_owned();
            grant(&kubernetes, &member(4), seat(4, 0, 34)).is_ok()
        };
        assert!(seats_a_worker("192.0.2.100"));
        for address in ["192.0.2.4", "10.96.0.9", "127.0.0.2", "224.0.0.1", "api"] {
            assert!(!seats_a_worker(address), "{address}");
        }
    }

    #[test]
    fn names_are_those_of_nodes() {
        assert!(check_name("m-1.lan").is_ok());
        for name in ["", "M1", "m_1", "-m", "m..lan"] {
            assert!(check_name(name).is_err(), "{name}");
        }
    }
}
