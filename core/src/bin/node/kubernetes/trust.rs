//! Root runs programs and reads their settings only from places that no other user can change.

use std::fs::{self, Metadata};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use crate::exit::{Exit, Failure};

/// The bit that keeps users from renaming each other's files in a shared directory.
const STICKY: u32 = 0o1000;

/// Checks a path and all directories above it, if this process is root's. The user who has called
/// `sudo` counts as root. Returns whether the path exists: if not, somebody may still create it.
///
/// # Errors
/// With the first place that another user can change, and the way out.
pub(crate) fn check(path: &Path) -> Result<bool, Failure> {
    let (absolute, real) = (std::path::absolute(path), fs::canonicalize(path));
    if !rustix::process::geteuid().is_root() {
        return Ok(real.is_ok());
    }
    let id = |name| std::env::var(name).ok()?.parse().ok();
    let sudoer = (id("SUDO_UID").unwrap_or(0), id("SUDO_GID").unwrap_or(0));
    let mut exists = real.is_ok();
    for place in absolute.iter().chain(&real).flat_map(|it| it.ancestors()) {
        let Ok(found) = fs::symlink_metadata(place) else {
            exists = false;
            continue;
        };
        let is_last = real.as_ref().is_ok_and(|real| real == place);
        if let Some(remedy) = remedy(&Entry::of(&found, is_last), sudoer) {
            let place = place.display();
            let message = format!(
                "another user can change {place}, and could become root through the programs of Kubernetes: use another directory, or check its content and run `{remedy} {place}`"
            );
            return Err(Failure::new(Exit::Usage, message));
        }
    }
    Ok(exists)
}

/// The owner of a directory entry, and who else can replace what is below it.
struct Entry {
    owner: u32,
    /// The group, if it can write.
    writing_group: Option<u32>,
    is_open: bool,
}

impl Entry {
    fn of(found: &Metadata, is_last: bool) -> Self {
        let is_guarded = found.is_symlink() || found.mode() & STICKY != 0 && !is_last;
        let allows = |bit: u32| !is_guarded && found.mode() & bit != 0;
        Self {
            owner: found.uid(),
            writing_group: allows(0o020).then(|| found.gid()),
            is_open: allows(0o002),
        }
    }
}

/// The command that makes an entry safe. `None` if it is safe.
fn remedy(entry: &Entry, (user, group): (u32, u32)) -> Option<&'static str> {
    let has_strangers = entry
        .writing_group
        .is_some_and(|it| ![0, group].contains(&it));
    if ![0, user].contains(&entry.owner) {
        Some("chown root:")
    } else if entry.is_open || has_strangers {
        Some("chmod go-w")
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_root_and_the_caller_of_sudo_may_change_a_directory() {
        for (owner, writing_group, is_open, is_safe) in [
            (0, Some(0), false, true),
            (1000, Some(1000), false, true),
            (1001, None, false, false),
            (0, Some(1001), false, false),
            (0, None, true, false),
        ] {
            let entry = Entry {
                owner,
                writing_group,
                is_open,
            };
            assert_eq!(remedy(&entry, (1000, 1000)).is_none(), is_safe);
        }
    }
}
