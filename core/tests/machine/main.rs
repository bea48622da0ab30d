//! The shipped binary on machines with full or damaged disks, and with addresses that move.
//!
//! Some of these tests mount files for one process alone, in a namespace. Where the system does not
//! allow that, they are reported as ignored and not as passed. That is why they have their own test
//! harness.

#![expect(
    clippy::disallowed_methods,
    reason = "these tests run real processes on real files"
)]
#![allow(
    clippy::unwrap_used,
    reason = "what is unwrapped outside of a test function is unwrapped for one"
)]

mod addresses;
mod disk;
mod names;
#[path = "../ports/mod.rs"]
mod ports;
mod process;

use std::process::{Command, ExitCode, Stdio};

use libtest_mimic::{Arguments, Trial};

fn main() -> ExitCode {
    let arguments = Arguments::from_args();
    let can_mount = namespaces_are_allowed();
    if !can_mount {
        eprintln!(
            "NOTHING CAN BE MOUNTED HERE: this system does not let a process mount a file system of its own, so the tests of full disks and of moving names are ignored."
        );
    }
    macro_rules! trials {
        ($($module:ident::$name:ident),+ $(,)?) => {
            [$(Trial::test(stringify!($name), || {
                tokio::runtime::Builder::new_current_thread()
                    .enable_all()
                    .build()?
                    .block_on($module::$name());
                Ok(())
            })),+]
        };
    }
    let mounting = trials![
        disk::a_nearly_full_disk_stops_writes_and_only_until_there_is_room,
        disk::a_disk_that_is_full_to_the_last_byte_loses_nothing_and_is_recovered_from,
        disk::a_node_starts_on_a_full_disk_and_takes_no_writes_before_there_is_room,
        disk::a_directory_on_a_file_system_that_cannot_be_written_is_named,
        disk::a_disk_that_the_store_has_filled_is_emptied_by_compaction_and_deletion,
        names::members_that_all_move_find_one_another_by_their_names,
    ]
    .map(|trial| trial.with_ignored_flag(!can_mount));
    let can_connect = addresses::are_allowed();
    let connecting = trials![
        addresses::nodes_without_flags_open_their_port_when_asked_and_follow_a_new_address,
    ]
    .map(|trial| trial.with_ignored_flag(!can_connect));
    let others = trials![
        disk::a_damaged_database_is_refused_by_name_and_left_as_it_is,
        disk::damage_met_while_running_is_said_and_nothing_is_made_anew,
        disk::a_missing_state_is_refused_and_not_made_anew,
        disk::a_directory_that_cannot_be_written_is_named,
    ];
    let trials = mounting
        .into_iter()
        .chain(connecting)
        .chain(others)
        .collect();
    libtest_mimic::run(&arguments, trials).exit_code()
}

/// Whether a process may mount a file system of its own here.
fn namespaces_are_allowed() -> bool {
    let tried = Command::new("unshare")
        .args(["--user", "--map-root-user", "--mount", "sh", "-c"])
        .arg("mount -t tmpfs none /mnt")
        .stderr(Stdio::null())
        .status();
    tried.is_ok_and(|status| status.success())
}
