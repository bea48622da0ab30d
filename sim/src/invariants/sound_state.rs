//! A state makes sense by itself: SQLite finds its SQL databases intact, and its copies in memory
//! agree with its database. Nodes audit their states, because only they can read them in time.

use quorate::event::Event;

use super::{Invariant, Seen, Violation};

/// Reports the first audit with a flaw. Later flaws are its victims.
#[derive(Debug, Default)]
pub(super) struct SoundState {
    is_broken: bool,
}

impl Invariant for SoundState {
    fn check(&mut self, seen: &Seen<'_>) -> Result<(), Violation> {
        match *seen.event {
            Event::Audited {
                index,
                after,
                flaw: Some(ref flaw),
            } if !self.is_broken => {
                self.is_broken = true;
                let flaw = flaw.clone();
                Err(Violation::Unsound { index, after, flaw })
            }
            Event::Scanned {
                index,
                outcome: Err(ref flaw),
            } if !seen.ledger.is_excused(seen.host) => Err(Violation::Unsound {
                index,
                after: "the scan of a sound disk at",
                flaw: flaw.clone(),
            }),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::tell;
    use super::*;

    #[test]
    fn first_entry_with_a_flaw_is_named() {
        let story = [4, 5, 6].map(|index| {
            let (after, flaw) = ("the batch up to", (index > 4).then(|| "a flaw".to_owned()));
            (1, Event::Audited { index, after, flaw })
        });
        let broken = tell(SoundState::default(), 3, &story).unwrap_err();
        let expected = "sound state: after the batch up to entry 5, a flaw";
        assert_eq!(broken.to_string(), expected);
    }
}
