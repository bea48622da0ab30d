//! The built-in add-ons.

use std::net::Ipv4Addr;
use std::ops::RangeInclusive;

use crate::state::Cidr;
use crate::state::kubernetes::Ranges;

/// The add-on that enforces `NetworkPolicy`.
pub(super) const NETWORK_POLICY: &str = "network-policy";
/// The add-on that gives Services their addresses.
pub(super) const LOAD_BALANCER: &str = "load-balancer";

/// The name and the manifest of each built-in add-on.
pub const BUILT_IN: [(&str, &str); 5] = [
    ("storage", include_str!("manifests/storage.yaml")),
    ("metrics", include_str!("manifests/metrics.yaml")),
    ("ingress", include_str!("manifests/ingress.yaml")),
    (LOAD_BALANCER, include_str!("manifests/load-balancer.yaml")),
    (
        NETWORK_POLICY,
        include_str!("manifests/network-policy.yaml"),
    ),
];

/// The images of all built-in add-ons.
pub fn images() -> impl Iterator<Item = &'static str> {
    let lines = BUILT_IN.iter().flat_map(|(_, text)| text.lines());
    lines.filter_map(|line| line.trim_start().strip_prefix("image: "))
}

fn heading(name: &str) -> String {
    format!("# The add-on {name} of Quorate. Keep this line in a changed copy.")
}

/// Checks that a user's manifest does not replace a built-in add-on by accident. An `ingress.yaml`
/// usually holds an Ingress, and not its controller.
pub(super) fn check_own(name: &str, manifest: &str) -> Result<(), String> {
    if BUILT_IN.iter().any(|(known, _)| *known == name) && !manifest.contains(&heading(name)) {
        return Err(format!(
            "{name} is a built-in add-on: rename the file. To change that add-on, edit the output of `quorate enable --print {name}`"
        ));
    }
    Ok(())
}

/// The manifest of a built-in add-on. `addresses` is the argument of the load balancer, and must
/// not contain one of `taken`.
pub(super) fn render(
    name: &str,
    addresses: &str,
    ranges: Ranges,
    taken: &[Ipv4Addr],
) -> Result<String, String> {
    let found = BUILT_IN.iter().find(|(known, _)| *known == name);
    let (_, text) = found.ok_or_else(|| format!("there is no add-on {name:?}"))?;
    let text = heading(name) + "\n" + &text.replace("@SERVICES@", &ranges.services.to_string());
    if name != LOAD_BALANCER {
        return Ok(text);
    }
    let mut pools: Vec<RangeInclusive<Ipv4Addr>> = Vec::new();
    for typed in addresses.split(',') {
        let pool = read_range(typed).ok_or_else(|| {
            format!("{typed:?} is no range of addresses. Give free addresses of the machines' network, as in `quorate enable load-balancer 192.168.1.240-192.168.1.249`")
        })?;
        // The load balancer would respond to ARP for a member, and so cut it off.
        if let Some(address) = taken.iter().find(|it| pool.contains(*it)) {
            return Err(format!(
                "{typed} contains {address}, which the cluster uses"
            ));
        }
        let overlaps =
            |it: &RangeInclusive<_>| it.start() <= pool.end() && pool.start() <= it.end();
        if [ranges.pods, ranges.services]
            .map(Cidr::addresses)
            .iter()
            .chain(&pools)
            .any(overlaps)
        {
            return Err(format!(
                "{typed} overlaps the range of pods or of Services, or another of the given ranges"
            ));
        }
        pools.push(pool);
    }
    let pools = Vec::from_iter(
        pools
            .iter()
            .map(|it| format!("{}-{}", it.start(), it.end())),
    );
    Ok(text.replace("@ADDRESSES@", &pools.join(", ")))
}

/// Reads `ADDRESS`, `FIRST-LAST` or `ADDRESS/BITS`.
#[must_use]
pub fn read_range(text: &str) -> Option<RangeInclusive<Ipv4Addr>> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    let range = match text.parse::<Cidr>() {
        Ok(range) => range.addresses(),
        Err(_) => first.parse().ok()?..=last.parse().ok()?,
    };
    let is_unicast = |it: &Ipv4Addr| matches!(it.octets()[0], 1..=126 | 128..=223);
    (!range.is_empty() && is_unicast(range.start()) && is_unicast(range.end())).then_some(range)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rendered(name: &str, addresses: &str) -> Result<String, String> {
        let [pods, services] = ["10.244.0.0/16", "10.96.0.0/16"].map(|it| it.parse().unwrap());
        render(
            name,
            addresses,
            Ranges {
                pods,
                services,
                api_address: None,
            },
            &[Ipv4Addr::new(10, 0, 0, 1)],
        )
    }

    #[test]
    fn load_balancer_gets_only_free_addresses() {
        let text = rendered(LOAD_BALANCER, "10.0.0.2,10.0.0.8/30").unwrap();
        assert!(text.contains("[10.0.0.2-10.0.0.2, 10.0.0.8-10.0.0.11]"));
        for (typed, reason) in [
            ("", "is no range"),
            ("10.0.0.9-10.0.0.8", "is no range"),
            ("127.0.0.2", "is no range"),
            ("10.0.0.0/24", "contains 10.0.0.1"),
            ("10.95.0.0-10.97.0.0", "overlaps"),
            ("10.0.0.8/30,10.0.0.11", "overlaps"),
        ] {
            assert!(
                rendered(LOAD_BALANCER, typed).unwrap_err().contains(reason),
                "{typed}"
            );
        }
    }

    #[test]
    fn only_its_own_copy_replaces_a_built_in_add_on() {
        assert_eq!(
            check_own("ingress", &rendered("ingress", "").unwrap()),
            Ok(())
        );
        assert_eq!(check_own("shop", "kind: Ingress"), Ok(()));
        assert!(check_own("ingress", "kind: Ingress").is_err());
    }

    #[test]
    fn each_image_is_listed_with_a_fixed_version() {
        let named = BUILT_IN.iter().flat_map(|(_, text)| text.matches("image:"));
        assert_eq!(images().count(), named.count());
        for image in images() {
            assert_eq!(
                image.split_once(':').unwrap().1.split('.').count(),
                3,
                "{image}"
            );
        }
    }
}
