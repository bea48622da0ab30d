//! The limit on open files (`RLIMIT_NOFILE`), and how many connections fit into it.
//!
//! A process without free file descriptors can open neither a database nor a connection to a
//! member. The usual soft limit of 1,024 exists for programs older than `poll`. A service may raise
//! it.

use quorate::node::MAX_PEER_CONNECTIONS;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Descriptors for the segments of the log, the database, its readers and the runtime.
const OWN: u64 = 128;

/// Raises the soft limit to the hard limit. Returns how many of the `asked` client connections fit.
/// The SQL port takes as many again.
pub(crate) fn room_for(asked: u32, has_sql_port: bool) -> u32 {
    let ports = 1 + u32::from(has_sql_port);
    let room = room_within(raise(), asked.saturating_mul(ports)).div_ceil(ports);
    if room < asked {
        tracing::warn!(
            room,
            asked,
            "the limit on open files (RLIMIT_NOFILE) leaves room for fewer connections of clients than configured"
        );
    }
    room
}

/// Returns the new limit, or `None` if there is no limit.
fn raise() -> Option<u64> {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let highest = Rlimit {
        current: maximum,
        maximum,
    };
    match setrlimit(Resource::Nofile, highest) {
        Ok(()) => maximum,
        Err(error) => {
            tracing::debug!(%error, "the limit on open files could not be raised");
            current
        }
    }
}

/// Members come first, but clients get at least half of what is left.
fn room_within(limit: Option<u64>, asked: u32) -> u32 {
    let Some(limit) = limit else {
        return asked;
    };
    let left = limit.saturating_sub(OWN);
    let room = left - u64::from(MAX_PEER_CONNECTIONS).min(left / 2);
    asked.min(u32::try_from(room).unwrap_or(u32::MAX)).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_get_what_the_node_and_its_members_leave() {
        assert_eq!(room_within(None, 4_096), 4_096);
        assert_eq!(room_within(Some(1 << 20), 4_096), 4_096);
        assert_eq!(room_within(Some(4_096), 4_096), 4_096 - 128 - 1_024);
        assert_eq!(room_within(Some(1_024), 4_096), 448);
        assert_eq!(room_within(Some(64), 4_096), 1);
    }

    #[test]
    fn the_limit_is_raised_as_far_as_it_goes() {
        raise();
        let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
        assert_eq!(current, maximum);
    }
}
