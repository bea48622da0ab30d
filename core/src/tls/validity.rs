//! The dates of a certificate, and when to renew it.

use std::time::Duration;

use rustls::pki_types::CertificateDer;
use time::OffsetDateTime;

use super::TlsError;
use super::name::parse;
use crate::runtime::WallTime;

/// Certificates are valid from this long before they are issued, because the clocks of two nodes
/// may differ.
pub const BACK_DATED: Duration = Duration::from_secs(3_600);

/// The beginning of June 2025. This program did not exist before, so an earlier clock is wrong.
pub const PROGRAM_BEGAN: WallTime = WallTime::from_millis(1_748_736_000_000);

/// How long a node's certificate is valid. The removal of a node does not depend on expiry.
pub const NODE_LIFE: Duration = Duration::from_secs(365 * 24 * 3_600);

/// How long the CA's own certificate is valid.
pub const AUTHORITY_LIFE: Duration = Duration::from_secs(20 * 365 * 24 * 3_600);

/// The dates between which a certificate is valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Validity {
    /// The first valid moment.
    pub not_before: WallTime,
    /// The last valid moment.
    pub not_after: WallTime,
}

impl Validity {
    /// A span of `life` that begins now, less [`BACK_DATED`].
    #[must_use]
    pub fn starting(now: WallTime, life: Duration) -> Self {
        Self {
            not_before: now - BACK_DATED,
            not_after: now + life,
        }
    }

    /// The dates of the node's certificate that replaces this one at `now`.
    ///
    /// If this one has expired, the machine was off for months, or its clock is ahead. The new
    /// certificate then keeps the old beginning, so that it does not make a corrected clock look
    /// wrong.
    #[must_use]
    pub fn renewed(self, now: WallTime) -> Self {
        let usual = Self::starting(now, NODE_LIFE);
        match now > self.not_after {
            true => Self {
                not_before: self.not_before,
                ..usual
            },
            false => usual,
        }
    }

    /// The dates of a certificate.
    pub fn of(certificate: &CertificateDer<'_>) -> Result<Self, TlsError> {
        let millis = |seconds: i64| {
            WallTime::from_millis(u64::try_from(seconds).unwrap_or(0).saturating_mul(1_000))
        };
        let parsed = parse(certificate)?;
        let validity = parsed.validity();
        Ok(Self {
            not_before: millis(validity.not_before.timestamp()),
            not_after: millis(validity.not_after.timestamp()),
        })
    }

    /// Why the certificate is not valid yet at `now`. None if it is. The signer's clock is then
    /// ahead by more than [`BACK_DATED`].
    #[must_use]
    pub fn not_good_yet(&self, now: WallTime) -> Option<String> {
        (now < self.not_before).then(|| {
            let ahead = self.not_before.millis() - now.millis();
            let minutes = (Duration::from_millis(ahead) + BACK_DATED).as_secs() / 60;
            format!(
                "the clock of the node that signs certificates is {minutes} minutes ahead of this machine's: set the one that is wrong"
            )
        })
    }

    /// The moment when a third of its life is left, or of the usual life if that is shorter.
    #[must_use]
    pub fn renewal_due(&self) -> WallTime {
        let life = self
            .not_after
            .millis()
            .saturating_sub(self.not_before.millis());
        self.not_after - Duration::from_millis(life).min(NODE_LIFE + BACK_DATED) / 3
    }

    /// Whether the certificate should be replaced now. A certificate that is not valid yet, or is
    /// valid for too long, was issued while a clock was ahead.
    #[must_use]
    pub fn needs_renewal(&self, now: WallTime) -> bool {
        now >= self.renewal_due()
            || now < self.not_before
            || now + NODE_LIFE + BACK_DATED < self.not_after
    }

    /// Describes for an operator until when the certificate is valid, and what happens then.
    #[must_use]
    pub fn in_words(&self, now: WallTime) -> String {
        let (expires, due) = (self.not_after, self.renewal_due());
        if now > expires {
            format!(
                "expired at {expires}: clients refuse this node until it has renewed itself, \
                 which needs a leader. Check this machine's clock if that does not happen"
            )
        } else if now < self.not_before {
            format!("not good before {}: a clock is wrong", self.not_before)
        } else if now > due {
            format!("good until {expires}; its renewal has been due since {due}")
        } else {
            format!("good until {expires}; it renews itself from {due} on")
        }
    }

    pub(super) fn apply(self, parameters: &mut rcgen::CertificateParams) {
        parameters.not_before = date(self.not_before);
        parameters.not_after = date(self.not_after);
    }
}

/// Certificates store whole seconds, and years of four digits.
fn date(time: WallTime) -> OffsetDateTime {
    const LAST: i64 = 253_402_300_799;
    let seconds = i64::try_from(time.seconds()).unwrap_or(LAST).min(LAST);
    OffsetDateTime::from_unix_timestamp(seconds).expect("between 1970 and 9999")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn renewal_is_due_at_two_thirds() {
        let now = WallTime::from_millis(1_000_000_000_000);
        let validity = Validity::starting(now, Duration::from_secs(8 * 3_600));
        assert_eq!(validity.not_before, now - Duration::from_secs(3_600));
        let due = now + Duration::from_secs(5 * 3_600);
        assert!(validity.needs_renewal(due));
        assert!(!validity.needs_renewal(due - Duration::from_millis(1)));
        assert!(!validity.needs_renewal(validity.not_before));
        assert!(validity.needs_renewal(validity.not_before - Duration::from_millis(1)));
    }

    #[test]
    fn the_operator_is_told_what_becomes_of_it() {
        let now = WallTime::from_millis(1_764_000_000_000);
        let validity = Validity::starting(now, Duration::from_secs(8 * 3_600));
        let hours = |hours: u64| validity.in_words(now + Duration::from_secs(hours * 3_600));
        assert_eq!(
            hours(0),
            "good until 2025-11-25T00:00:00Z; it renews itself from 2025-11-24T21:00:00Z on"
        );
        assert!(hours(7).contains("due since 2025-11-24T21:00:00Z"));
        assert!(hours(9).starts_with("expired at 2025-11-25T00:00:00Z"));
        let late = validity.in_words(now - Duration::from_secs(2 * 3_600));
        assert!(late.contains("a clock is wrong"), "{late}");
    }

    #[test]
    fn no_time_is_out_of_range() {
        assert_eq!(date(WallTime::from_millis(u64::MAX)).year(), 9999);
        assert_eq!(date(WallTime::from_millis(0)).year(), 1970);
    }
}
