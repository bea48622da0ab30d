//! The ledger's rules, with a budget of 3,200 bytes. The reserve has 800, and a modest client 100.

use proptest::prelude::*;
use tokio::sync::oneshot::error::TryRecvError;

use super::*;

const BUDGET: usize = 3_200;
const UNREAD_SWEEPS: u32 = 40;

fn ledger() -> Ledger {
    Ledger::new(BUDGET, UNREAD_SWEEPS)
}

#[track_caller]
fn holds(ledger: &mut Ledger, length: usize, client: &Arc<Holding>) -> Ticket {
    let (ticket, turn) = ledger.enter(length, client);
    assert!(turn.is_none(), "it has to wait");
    ticket
}

#[track_caller]
fn waits(ledger: &mut Ledger, length: usize, client: &Arc<Holding>) -> Turn {
    ledger.enter(length, client).1.expect("it has to wait")
}

/// Sweeps until a client is cut. Returns the number of sweeps, and the clients.
fn sweeps_to_a_cut(ledger: &mut Ledger, mut between: impl FnMut()) -> (u32, Vec<Arc<Holding>>) {
    let sweeps = (1..100).map(|sweeps| {
        between();
        (sweeps, ledger.sweep())
    });
    let mut cuts = sweeps.filter(|(_, cut)| !cut.is_empty());
    cuts.next().expect("somebody is cut")
}

#[test]
fn modest_client_does_not_wait_for_a_greedy_one() {
    let (mut ledger, greedy) = (ledger(), Arc::default());
    holds(&mut ledger, 2 * BUDGET, &greedy);
    let _turn = waits(&mut ledger, 10, &greedy);
    for _ in 0..MODEST_CLIENTS {
        holds(&mut ledger, 100, &Arc::default());
    }
    let _turn = waits(&mut ledger, 1, &Arc::default());
}

#[test]
fn client_with_the_fewest_bytes_goes_first_and_the_newest_among_equals() {
    let (mut ledger, greedy) = (ledger(), Arc::default());
    let first = holds(&mut ledger, 1_000, &greedy);
    holds(&mut ledger, 2_200, &greedy);
    let mut turns =
        [Arc::default(), Arc::default(), greedy].map(|client| waits(&mut ledger, 1_000, &client));
    ledger.leave(first);
    let served = turns.each_mut().map(|turn| turn.try_recv().is_ok());
    assert_eq!(served, [false, true, false]);
}

fn is_dropped(turn: &mut Turn) -> bool {
    turn.try_recv() == Err(TryRecvError::Closed)
}

/// Responses of so many clients, each with one of 200 bytes.
fn crowd(ledger: &mut Ledger, clients: usize) -> Vec<(Ticket, Option<Turn>)> {
    let responses = (0..clients).map(|_| ledger.enter(200, &Arc::default()));
    responses.collect()
}

#[test]
fn full_queue_drops_a_response_of_the_greedy_client_and_not_an_older_one() {
    let (mut ledger, greedy) = (ledger(), Arc::default());
    holds(&mut ledger, BUDGET, &greedy);
    let mut other = waits(&mut ledger, BUDGET, &Arc::default());
    let mut turns = [BUDGET; WAITING_BUDGETS].map(|length| waits(&mut ledger, length, &greedy));
    assert_eq!(other.try_recv(), Err(TryRecvError::Empty));
    // Client's bytes times age, in budgets: 1 * 4 for the other, then 2 * 3, 3 * 2, 4 * 1, 5 * 0.
    // Among equals the larger ticket is dropped.
    let dropped = turns.each_mut().map(is_dropped);
    assert_eq!(dropped, [false, true, false, false]);
}

#[test]
fn crowd_that_fills_the_queue_drops_neither_an_old_small_response_nor_a_new_large_one() {
    let mut ledger = ledger();
    for _ in 0..MODEST_CLIENTS {
        holds(&mut ledger, 100, &Arc::default());
    }
    holds(&mut ledger, BUDGET, &Arc::default());
    let mut small = waits(&mut ledger, 20, &Arc::default());
    let _crowd = crowd(&mut ledger, 100);
    let mut large = waits(&mut ledger, BUDGET, &Arc::default());
    for _ in 0..10 {
        drop(ledger.enter(10, &Arc::default()));
    }
    assert!(!is_dropped(&mut small) && !is_dropped(&mut large));
}

#[test]
fn large_response_does_not_wait_until_a_whole_crowd_is_cut() {
    let mut ledger = ledger();
    let crowd = crowd(&mut ledger, 60);
    let mut large = waits(&mut ledger, 1_000, &Arc::default());
    for _ in 0..STARVING_SWEEPS {
        ledger.sweep();
    }
    for (ticket, _) in &crowd[..5] {
        ledger.leave(*ticket);
    }
    assert_eq!(large.try_recv(), Ok(()));
}

#[test]
fn client_that_reads_nothing_is_cut_and_an_older_one_that_reads_is_not() {
    let mut ledger = ledger();
    let [reading, stalled, later]: [Arc<Holding>; 3] = Default::default();
    for client in [&reading, &stalled, &later] {
        holds(&mut ledger, 1_000, client);
    }
    let _turn = waits(&mut ledger, 1_000, &Arc::default());
    let (sweeps, cut) = sweeps_to_a_cut(&mut ledger, || reading.read_bytes.increment());
    assert_eq!((sweeps, cut.len()), (STALLED_SWEEPS, 1));
    assert!(Arc::ptr_eq(&cut[0], &stalled));
}

#[test]
fn client_that_reads_too_slowly_is_cut_later() {
    let (mut ledger, slow) = (ledger(), Arc::<Holding>::default());
    holds(&mut ledger, BUDGET, &slow);
    let _turn = waits(&mut ledger, 1_000, &Arc::default());
    let (sweeps, _) = sweeps_to_a_cut(&mut ledger, || slow.read_bytes.increment());
    assert_eq!(sweeps, UNREAD_SWEEPS + 1);
}

#[test]
fn nobody_is_cut_for_memory_that_no_waiting_response_may_use() {
    let (mut ledger, greedy) = (ledger(), Arc::default());
    holds(&mut ledger, 100, &Arc::default());
    holds(&mut ledger, BUDGET, &greedy);
    let _turn = waits(&mut ledger, 1_000, &Arc::default());
    let (_, cut) = sweeps_to_a_cut(&mut ledger, || ());
    assert!(matches!(&cut[..], [only] if Arc::ptr_eq(only, &greedy)));
}

#[test]
fn small_responses_do_not_overtake_a_large_one_for_ever() {
    let mut ledger = ledger();
    let mut small = holds(&mut ledger, 200, &Arc::default());
    let mut large = waits(&mut ledger, BUDGET, &Arc::default());
    for _ in 0..STARVING_SWEEPS {
        assert_eq!(large.try_recv(), Err(TryRecvError::Empty));
        assert!(ledger.sweep().is_empty());
        let (next, _) = ledger.enter(200, &Arc::default());
        ledger.leave(std::mem::replace(&mut small, next));
    }
    assert_eq!(large.try_recv(), Ok(()));
}

#[test]
fn large_responses_do_not_overtake_a_smaller_one_for_ever() {
    let mut ledger = ledger();
    let mut held = holds(&mut ledger, BUDGET, &Arc::default());
    let mut smaller = waits(&mut ledger, 1_000, &Arc::default());
    for _ in 0..STARVED_SWEEPS / STARVING_SWEEPS {
        assert_eq!(smaller.try_recv(), Err(TryRecvError::Empty));
        let (next, _turn) = ledger.enter(BUDGET, &Arc::default());
        for _ in 0..STARVING_SWEEPS {
            ledger.sweep();
        }
        ledger.leave(std::mem::replace(&mut held, next));
    }
    assert_eq!(smaller.try_recv(), Ok(()));
}

proptest! {
    #[test]
    fn bounds_hold_and_everything_comes_back(
        steps in prop::collection::vec((0..4usize, prop_oneof![1..100usize, 1..4_000usize], any::<bool>()), 0..200),
    ) {
        let mut ledger = ledger();
        let clients: [Arc<Holding>; 4] = Default::default();
        let mut tickets = Vec::new();
        for (client, length, leaves) in steps {
            tickets.push(ledger.enter(length, &clients[client]).0);
            if leaves {
                ledger.leave(tickets.swap_remove(length % tickets.len()));
            } else {
                ledger.sweep();
            }
            prop_assert!(ledger.common_bytes <= BUDGET);
            prop_assert!(ledger.reserve_bytes <= BUDGET / RESERVE_PART);
            prop_assert!(ledger.waiting_bytes <= BUDGET * WAITING_BUDGETS);
            prop_assert_eq!(ledger.next_that_fits(), None);
        }
        for ticket in tickets {
            ledger.leave(ticket);
        }
        prop_assert_eq!(ledger.common_bytes + ledger.reserve_bytes + ledger.waiting_bytes, 0);
        prop_assert!(clients.iter().all(|client| client.responses.load(Ordering::Relaxed) == 0));
    }
}
