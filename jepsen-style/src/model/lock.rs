//! A lock with fencing tokens: `acquire` (response: the token of the grant), `release`, and `use`
//! of a token at the resource that the lock protects (response: whether the resource accepted it).
//!
//! There are two kinds of locks. A lock that is held until its release never has two holders. A
//! lock that expires may seem held to a client that was paused. In that case the tokens protect the
//! resource: each grant has a larger token than all earlier grants, and the resource rejects a
//! token that is smaller than one it has seen.

use std::collections::BTreeSet;

use super::Model;
use crate::history::{History, Operation, Outcome, Process, Value};

/// A lock with fencing tokens.
#[derive(Debug, Clone, Copy)]
pub struct Lock {
    ends: Ends,
}

/// How a grant ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ends {
    /// Only by a release of the holder.
    ByRelease,
    /// By release, or by expiry at any moment.
    ByExpiry,
}

impl Lock {
    /// A lock whose grants end as `ends` says.
    pub fn ending(ends: Ends) -> Self {
        Self { ends }
    }
}

/// The state of the lock and the resource.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct State {
    holder: Option<Process>,
    granted: i64,
    seen: i64,
}

/// A call of the lock or the resource.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Call {
    /// The lock was granted with this token. `None` means that the token is not known.
    Acquire(Process, Option<i64>),
    /// The lock was released.
    Release(Process),
    /// This token was used at the resource. `None` means that the result is not known.
    Use(i64, Option<bool>),
}

impl Model for Lock {
    type State = State;
    type Call = Call;

    fn init(&self) -> State {
        State {
            holder: None,
            granted: -1,
            seen: 0,
        }
    }

    fn call(&self, operation: &Operation) -> Result<Option<Call>, String> {
        super::check_shapes(operation)?;
        let process = operation.process;
        Ok(Some(match operation.function.as_str() {
            // Locks without fencing return no token.
            "acquire" => Call::Acquire(process, operation.output.as_integer()),
            "release" => Call::Release(process),
            "use" => {
                let number = operation
                    .input
                    .as_integer()
                    .ok_or("use needs the token of a grant")?;
                Call::Use(
                    number,
                    operation
                        .is_ok()
                        .then_some(operation.output != Value::Bool(false)),
                )
            }
            other => {
                return Err(format!(
                    "a lock has the functions acquire, release and use, not {other}"
                ));
            }
        }))
    }

    fn step(&self, state: &State, call: &Call) -> Option<State> {
        let mut after = state.clone();
        match call {
            Call::Acquire(process, number) => {
                let number = number.unwrap_or(state.granted.saturating_add(1));
                let is_free = state.holder.is_none() || self.ends == Ends::ByExpiry;
                if !is_free || number <= state.granted {
                    return None;
                }
                after.holder = Some(*process);
                after.granted = number;
            }
            Call::Release(process) if state.holder == Some(*process) => after.holder = None,
            // An expired grant may be released without effect.
            Call::Release(_) if self.ends == Ends::ByExpiry => {}
            Call::Release(_) => return None,
            Call::Use(number, accepted) => {
                let fresh = *number >= state.seen;
                if accepted.is_some_and(|accepted| accepted != fresh) {
                    return None;
                }
                after.seen = state.seen.max(*number);
            }
        }
        Some(after)
    }

    fn object<'a>(&self, operation: &'a Operation) -> Option<&'a Value> {
        Some(&operation.key)
    }

    fn has_evidence(&self, history: &History) -> Result<bool, String> {
        let (mut tokens, mut granted, mut found) = (BTreeSet::new(), BTreeSet::new(), false);
        for one in history.clients().filter(|it| it.outcome != Outcome::Failed) {
            let is_granted = |token| tokens.contains(&(&one.key, token));
            match self.call(one)? {
                Some(Call::Acquire(_, token)) => {
                    tokens.insert((&one.key, token));
                    // Only a second grant can be wrong, and after an expiry only its token.
                    let counts = one.is_ok() && (token.is_some() || self.ends == Ends::ByRelease);
                    found |= counts && !granted.insert(&one.key);
                }
                Some(Call::Use(token, _)) if !is_granted(Some(token)) && !is_granted(None) => {
                    return Err(format!("{one}: no earlier acquire got this token"));
                }
                call => found |= matches!(call, Some(Call::Use(_, Some(_)))),
            }
        }
        Ok(found)
    }

    fn is_read_only(&self, call: &Call) -> bool {
        matches!(call, Call::Use(_, Some(false)))
    }

    fn describe(&self, state: &State) -> String {
        let holder = state
            .holder
            .map_or_else(|| "free".to_owned(), |process| format!("held by {process}"));
        format!(
            "{holder}, next token above {}, last seen at the resource {}",
            state.granted, state.seen
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE: Process = Process::Client(1);
    const OTHER: Process = Process::Client(2);

    /// The state after all of `calls`, or `None` if one of them is impossible.
    fn after(ends: Ends, calls: &[Call]) -> Option<State> {
        let lock = Lock::ending(ends);
        calls
            .iter()
            .try_fold(lock.init(), |state, call| lock.step(&state, call))
    }

    fn acquired(process: Process, number: i64) -> Call {
        Call::Acquire(process, Some(number))
    }

    #[test]
    fn tokens_of_grants_increase() {
        for ends in [Ends::ByRelease, Ends::ByExpiry] {
            let again = |number| {
                [
                    acquired(ONE, 3),
                    Call::Release(ONE),
                    acquired(OTHER, number),
                ]
            };
            assert!(after(ends, &again(4)).is_some());
            assert!(after(ends, &again(9)).is_some());
            assert!(after(ends, &again(3)).is_none());
            assert!(after(ends, &again(2)).is_none());
        }
    }

    #[test]
    fn a_grant_of_unknown_outcome_gets_the_next_token() {
        let unseen = [
            acquired(ONE, 3),
            Call::Release(ONE),
            Call::Acquire(OTHER, None),
        ];
        let state = after(Ends::ByRelease, &unseen);
        assert_eq!(state.map(|state| state.granted), Some(4));
    }

    #[test]
    fn only_its_holder_releases_a_lock_that_does_not_expire() {
        let by_another = [acquired(ONE, 1), Call::Release(OTHER)];
        assert!(after(Ends::ByRelease, &by_another).is_none());
        assert!(after(Ends::ByRelease, &[Call::Release(ONE)]).is_none());
        // An expired grant may be released without effect on the present holder.
        let state = after(Ends::ByExpiry, &by_another);
        assert_eq!(state.and_then(|state| state.holder), Some(ONE));
    }

    #[test]
    fn a_lock_that_is_held_is_not_granted_unless_it_may_have_expired() {
        let both = [acquired(ONE, 1), acquired(OTHER, 2)];
        assert!(after(Ends::ByRelease, &both).is_none());
        assert!(after(Ends::ByExpiry, &both).is_some());
    }

    #[test]
    fn the_resource_rejects_a_smaller_token_than_it_has_seen() {
        let used = |number, accepted| Call::Use(number, Some(accepted));
        let ends = Ends::ByExpiry;
        assert!(after(ends, &[used(2, true), used(2, true), used(3, true)]).is_some());
        assert!(after(ends, &[used(2, true), used(1, false)]).is_some());
        assert!(after(ends, &[used(2, true), used(1, true)]).is_none());
        assert!(after(ends, &[used(2, true), used(2, false)]).is_none());
        // A use of unknown outcome may have been accepted, and then it counts.
        assert!(after(ends, &[Call::Use(5, None), used(4, true)]).is_none());
    }
}
