//! Root runs programs and reads their settings only from places that no other user can change.

use std::fs::{self, Metadata};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use crate::exit::{Context, Exit, Failure};

/// The bit that keeps users from renaming each other's files in a shared directory.
const STICKY: u32 = 0o1000;
/// The most links that the kernel follows in a path.
const MOST_LINKS: usize = 40;

/// Checks a path and every directory and link on the way to it, if this process is root's. The user
/// who has called `sudo` counts as root. Returns whether the path exists: if not, somebody may
/// still create it.
///
/// # Errors
/// With the first place that another user can change, and the way out.
pub(crate) fn check(path: &Path) -> Result<bool, Failure> {
    if !rustix::process::geteuid().is_root() {
        return Ok(path.exists());
    }
    let id = |name| std::env::var(name).ok()?.parse().ok();
    walk(
        path,
        (id("SUDO_UID").unwrap_or(0), id("SUDO_GID").unwrap_or(0)),
    )
}

/// Resolves a path as the kernel does. A link may lead to another link in an open directory, which
/// neither the path nor its canonical form shows.
fn walk(path: &Path, sudoer: (u32, u32)) -> Result<bool, Failure> {
    let parts = |path: &Path| Vec::from_iter(path.iter().rev().map(ToOwned::to_owned));
    let mut rest = parts(&std::path::absolute(path).context(Exit::Usage, path.display())?);
    let (mut place, mut links) = (PathBuf::new(), 0);
    while let Some(part) = rest.pop() {
        place.push(part);
        let Some(found) = fs::symlink_metadata(&place)
            .ok()
            .filter(|_| links <= MOST_LINKS)
        else {
            return Ok(false);
        };
        if let Some(remedy) = remedy(&Entry::of(&found, rest.is_empty()), sudoer) {
            let (path, place) = (path.display(), place.display());
            let message = format!(
                "another user can change {path}, and could become root through Kubernetes: use another place, or check the content and run `{remedy} {place}`"
            );
            return Err(Failure::new(Exit::Usage, message));
        }
        if let Ok(target) = fs::read_link(&place) {
            place.pop();
            rest.extend(parts(&target));
            links += 1;
        }
    }
    Ok(true)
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
        Some("chown -h root:")
    } else if entry.is_open || has_strangers {
        Some("chmod go-w")
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt as _, symlink};

    use super::*;

    #[test]
    fn the_file_and_each_link_on_the_way_to_it_are_checked() {
        let home = tempfile::tempdir().unwrap();
        let at = |name| home.path().join(name);
        fs::create_dir(at("between")).unwrap();
        fs::write(at("file"), "").unwrap();
        symlink("../file", at("between/link")).unwrap();
        symlink(at("between/link"), at("program")).unwrap();
        symlink("loop", at("loop")).unwrap();
        let me = fs::metadata(at("file"))
            .map(|it| (it.uid(), it.gid()))
            .unwrap();
        assert!(!walk(&at("loop"), me).unwrap());
        for open in ["file", "between"] {
            assert!(walk(&at("program"), me).unwrap());
            fs::set_permissions(at(open), fs::Permissions::from_mode(0o777)).unwrap();
            let refusal = walk(&at("program"), me).unwrap_err().to_string();
            assert!(refusal.ends_with(&format!("/{open}`")), "{refusal}");
            fs::set_permissions(at(open), fs::Permissions::from_mode(0o755)).unwrap();
        }
    }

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
