//! An exhaustive check of what changes who may vote: the rollback check, the repair with its fence,
//! and incarnations. `core/docs/raft.md` has the design, and says what this model leaves out.
//!
//! | file | what it holds |
//! |---|---|
//! | `scope.rs` | the bounds of a search, its steps and its properties |
//! | `cluster.rs` | what each step does; the decisions come from `quorate::raft::rollback` |
//! | `process.rs` | a process and its disk |
//! | `log.rs` | a log |
//!
//! Each test searches one scope to its end. It then switches safeguards off, one at a time, and has
//! to find a counterexample in the same scope. `--nocapture` shows these runs. A test named
//! `limit_*` shows what goes wrong beyond a limit of the design, with all safeguards on.

mod cluster;
mod log;
mod process;
mod scope;

use scope::{
    Budget, Fact, ONE_LEADER, ONLY_COPY_STAYS, STATES_EQUAL, Safeguard, Scope, WRITES_STAY,
};
use stateright::{Checker, HasDiscoveries, Model};

/// A search gives up after so many steps, and its test fails.
const MOST_STEPS: usize = 10_000_000;

fn search(scope: Scope, until: HasDiscoveries) -> impl Checker<Scope> {
    let checker = scope
        .checker()
        .finish_when(until)
        .target_state_count(MOST_STEPS);
    checker.spawn_bfs().join()
}

#[track_caller]
fn assert_holds(scope: &Scope) {
    let search = search(scope.clone(), HasDiscoveries::AnyFailures);
    println!("{} states", search.unique_state_count());
    assert!(
        search.is_done() && search.state_count() < MOST_STEPS,
        "the search is not complete"
    );
    search.assert_properties();
}

#[track_caller]
fn assert_breaks(scope: Scope, property: &'static str) {
    let without = scope.without;
    let search = search(scope, HasDiscoveries::AnyOf([property].into()));
    let run = search.assert_any_discovery(property).into_actions();
    println!("without {without:?}, {run:?} breaks \"{property}\"");
}

#[track_caller]
fn assert_needs(scope: &Scope, safeguard: Safeguard, property: &'static str) {
    assert_breaks(
        Scope {
            without: Some(safeguard),
            ..scope.clone()
        },
        property,
    );
}

/// At the start all followers are alike, so members 0 and 1 stand for any member.
fn three(budget: Budget) -> Scope {
    Scope {
        voters: 3,
        budget,
        candidates: &[0, 1, 2],
        damaged: &[0, 1, 2],
        imaged: if budget.images > 0 { &[0, 1] } else { &[] },
        ..Scope::default()
    }
}

#[test]
fn three_voters_with_an_older_image_never_differ_in_silence() {
    let scope = Scope {
        reaches: &[Fact::ImageRefused, Fact::Diverged, Fact::OnlyCopyKept],
        ..three(Budget {
            elections: 2,
            writes: 0,
            damages: 0,
            images: 1,
            fences: 1,
        })
    };
    assert_holds(&scope);
    assert_needs(&scope, Safeguard::Divergence, STATES_EQUAL);
    assert_needs(&scope, Safeguard::SkippedTerms, ONE_LEADER);
    assert_needs(&scope, Safeguard::Outline, ONLY_COPY_STAYS);
}

#[test]
fn three_voters_survive_two_repairs() {
    let scope = Scope {
        reaches: &[Fact::Repaired],
        ..three(Budget {
            elections: 2,
            writes: 0,
            damages: 2,
            images: 0,
            fences: 2,
        })
    };
    assert_holds(&scope);
    assert_needs(&scope, Safeguard::Fence, ONE_LEADER);
    assert_needs(&scope, Safeguard::Fence, WRITES_STAY);
}

#[test]
fn three_voters_with_damage_and_an_older_image_keep_what_a_fence_covers() {
    let scope = Scope {
        reaches: &[Fact::ImageRefused, Fact::Repaired],
        ..three(Budget {
            elections: 1,
            writes: 1,
            damages: 1,
            images: 1,
            fences: 1,
        })
    };
    assert_holds(&scope);
    assert_needs(&scope, Safeguard::FenceDemand, WRITES_STAY);
    assert_needs(&scope, Safeguard::Restriction, WRITES_STAY);
}

fn three_and_a_copy() -> Scope {
    Scope {
        imaged: &[1],
        cloned: Some(1),
        ..three(Budget {
            elections: 2,
            writes: 1,
            damages: 0,
            images: 1,
            fences: 0,
        })
    }
}

#[test]
fn three_voters_keep_a_second_copy_out() {
    let scope = Scope {
        stops_at_limit: true,
        reaches: &[Fact::CopyRefused],
        ..three_and_a_copy()
    };
    assert_holds(&scope);
    assert_needs(&scope, Safeguard::Incarnations, WRITES_STAY);
    assert_needs(&scope, Safeguard::Mark, WRITES_STAY);
}

#[test]
fn copy_of_a_hidden_leader_leaves_no_silent_difference_after_one_election() {
    assert_holds(&Scope {
        imaged: &[0],
        cloned: Some(0),
        reaches: &[Fact::CopyRefused, Fact::Diverged, Fact::OnlyCopyKept],
        ..three(Budget {
            elections: 1,
            writes: 1,
            damages: 0,
            images: 1,
            fences: 1,
        })
    });
}

#[test]
fn limit_copy_of_a_hidden_original_can_give_a_term_two_leaders() {
    assert_breaks(three_and_a_copy(), ONE_LEADER);
}

#[test]
fn five_voters_survive_a_repair_with_votes_in_flight() {
    let scope = Scope {
        voters: 5,
        budget: Budget {
            elections: 1,
            writes: 1,
            damages: 1,
            images: 0,
            fences: 1,
        },
        candidates: &[2],
        damaged: &[0, 1],
        reaches: &[Fact::VoteOutlivedRepair],
        ..Scope::default()
    };
    assert_holds(&scope);
    assert_needs(&scope, Safeguard::FenceVote, WRITES_STAY);
    assert_needs(&scope, Safeguard::FenceEntry, WRITES_STAY);
}

#[test]
fn five_voters_survive_two_repairs_at_once() {
    assert_holds(&Scope {
        voters: 5,
        budget: Budget {
            elections: 1,
            writes: 0,
            damages: 2,
            images: 0,
            fences: 2,
        },
        candidates: &[2],
        damaged: &[1, 3],
        reaches: &[Fact::VoteOutlivedRepair],
        ..Scope::default()
    });
}

fn five_with_an_image() -> Scope {
    Scope {
        voters: 5,
        budget: Budget {
            elections: 2,
            writes: 0,
            damages: 0,
            images: 1,
            fences: 0,
        },
        candidates: &[2, 3],
        imaged: &[1],
        ..Scope::default()
    }
}

#[test]
fn five_voters_survive_an_older_image() {
    assert_holds(&Scope {
        reaches: &[Fact::ImageRefused],
        ..five_with_an_image()
    });
    assert_needs(&five_with_an_image(), Safeguard::SkippedTerms, ONE_LEADER);
}
