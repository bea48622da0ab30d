//! Why a step has failed. The tasks repeat every failed step, so that a repair needs no restart.
//! The variant says whether the repetition alone can help.

use tonic::{Code, Status};

use crate::tls::TlsError;

/// A failed step, with a line for people.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// A leader, a member or a program is not ready. A retry may succeed.
    #[error("{0}")]
    Transient(String),
    /// A file, a setting or the machine is wrong. Retries fail until the operator acts.
    #[error("{0}")]
    NeedsOperator(String),
}

impl Error {
    pub(super) fn transient(reason: impl std::fmt::Display) -> Self {
        Self::Transient(reason.to_string())
    }

    /// The same variant with another line.
    #[must_use]
    pub fn reworded(self, reword: impl FnOnce(String) -> String) -> Self {
        match self {
            Self::Transient(line) => Self::Transient(reword(line)),
            Self::NeedsOperator(line) => Self::NeedsOperator(reword(line)),
        }
    }
}

impl From<TlsError> for Error {
    fn from(error: TlsError) -> Self {
        Self::NeedsOperator(error.to_string())
    }
}

/// The code tells a member or a command whether to retry.
impl From<Error> for Status {
    fn from(error: Error) -> Self {
        match error {
            Error::Transient(line) => Self::unavailable(line),
            Error::NeedsOperator(line) => Self::failed_precondition(line),
        }
    }
}

impl From<Status> for Error {
    fn from(status: Status) -> Self {
        match status.code() {
            Code::FailedPrecondition => Self::NeedsOperator(status.message().to_owned()),
            _ => Self::transient(status.message()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn caller_of_a_member_learns_whether_to_retry() {
        for variant in [Error::Transient, Error::NeedsOperator] {
            let received = Error::from(Status::from(variant("why".to_owned())));
            assert_eq!(
                received.reworded(|line| line + "?"),
                variant("why?".to_owned())
            );
        }
        assert_eq!(
            Error::from(Status::deadline_exceeded("late")),
            Error::transient("late")
        );
    }
}
