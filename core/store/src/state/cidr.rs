//! A range of IPv4 addresses.

use std::fmt;
use std::net::Ipv4Addr;
use std::str::FromStr;

/// A range of IPv4 addresses, as in `10.244.0.0/16`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Cidr {
    base: u32,
    bits: u32,
}

impl Cidr {
    /// The length of the prefix.
    #[must_use]
    pub fn bits(self) -> u32 {
        self.bits
    }

    /// Whether the address is in the range.
    #[must_use]
    pub fn contains(self, address: Ipv4Addr) -> bool {
        u32::from(address) & self.mask() == self.base
    }

    /// Whether an address is in both ranges.
    #[must_use]
    pub fn overlaps(self, other: Self) -> bool {
        self.contains(other.base.into()) || other.contains(self.base.into())
    }

    /// All addresses of the range.
    #[must_use]
    pub fn addresses(self) -> std::ops::RangeInclusive<Ipv4Addr> {
        self.base.into()..=(self.base | !self.mask()).into()
    }

    /// The first address after the network's own.
    #[must_use]
    pub fn first(self) -> Ipv4Addr {
        self.base.saturating_add(1).into()
    }

    /// The last address before the broadcast address.
    #[must_use]
    pub fn last(self) -> Ipv4Addr {
        (self.base | !self.mask()).saturating_sub(1).into()
    }

    /// The /24 with this number, from 0. `None` if the range is too small.
    #[must_use]
    pub fn subnet(self, number: u32) -> Option<Self> {
        let count = 1_u32 << 24_u32.checked_sub(self.bits)?;
        (number < count).then(|| Self {
            base: self.base + (number << 8),
            bits: 24,
        })
    }

    fn mask(self) -> u32 {
        u32::MAX.checked_shl(32 - self.bits).unwrap_or(0)
    }
}

impl FromStr for Cidr {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let read = || {
            let (base, bits) = text.split_once('/')?;
            let range = Self {
                base: base.parse::<Ipv4Addr>().ok()?.into(),
                bits: bits.parse().ok().filter(|bits| *bits <= 32)?,
            };
            (range.base & range.mask() == range.base).then_some(range)
        };
        read().ok_or_else(|| format!("{text:?} is not an IPv4 range such as 10.244.0.0/16"))
    }
}

impl fmt::Display for Cidr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", Ipv4Addr::from(self.base), self.bits)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subnets_stay_inside_their_range() {
        let range: Cidr = "10.244.0.0/23".parse().unwrap();
        assert_eq!(range.subnet(1).unwrap().to_string(), "10.244.1.0/24");
        assert_eq!(range.subnet(2), None);
        assert!(range.overlaps("0.0.0.0/0".parse().unwrap()));
        assert!(!range.overlaps("10.244.2.0/24".parse().unwrap()));
        for wrong in ["10.244.0.1/16", "10.0.0.0/33", "10.0.0.0", "::/0"] {
            assert!(wrong.parse::<Cidr>().is_err(), "{wrong}");
        }
    }
}
