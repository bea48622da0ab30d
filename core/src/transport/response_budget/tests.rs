//! The three rules, with a budget of 3,200 bytes. Sleeps take no time here.

use std::task::{Context, Poll, Waker};

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use proptest::prelude::*;

use super::*;

const BUDGET: usize = 3_200;
const CAP: usize = BUDGET / 2;
/// A write deadline that no response misses in a test.
const FAR: Duration = Duration::from_secs(3_600);

fn budget(write_deadline: Duration) -> ResponseBudget {
    ResponseBudget::new(BUDGET, write_deadline)
}

type Reserving<'a> = BoxFuture<'a, Option<Counted>>;

fn reserve<'a>(
    budget: &'a ResponseBudget,
    length: usize,
    client: &Arc<ClientMemory>,
) -> Reserving<'a> {
    let client = Arc::clone(client);
    Box::pin(async move { budget.reserve(length, &client).await })
}

fn poll(reserving: &mut Reserving<'_>) -> Poll<Option<Counted>> {
    reserving.poll_unpin(&mut Context::from_waker(Waker::noop()))
}

#[track_caller]
fn holds(budget: &ResponseBudget, length: usize, client: &Arc<ClientMemory>) -> Counted {
    let reserved = reserve(budget, length, client).now_or_never();
    reserved.expect("no wait").expect("no refusal")
}

#[track_caller]
fn waits<'a>(
    budget: &'a ResponseBudget,
    length: usize,
    client: &Arc<ClientMemory>,
) -> Reserving<'a> {
    let mut reserving = reserve(budget, length, client);
    assert!(poll(&mut reserving).is_pending());
    reserving
}

fn is_refused(budget: &ResponseBudget, length: usize, client: &Arc<ClientMemory>) -> bool {
    matches!(reserve(budget, length, client).now_or_never(), Some(None))
}

fn is_cut(client: &ClientMemory) -> bool {
    client.cut.notified().now_or_never().is_some()
}

#[tokio::test(start_paused = true)]
async fn one_client_that_never_reads_delays_nobody() {
    let (budget, greedy) = (budget(FAR), Arc::default());
    let _held = holds(&budget, 2 * BUDGET, &greedy);
    let _waiting = waits(&budget, CAP, &greedy);
    assert!(is_refused(&budget, 1, &greedy));
    holds(&budget, CAP, &Arc::default());
}

#[tokio::test(start_paused = true)]
async fn full_queue_refuses_no_response_that_finds_memory() {
    let budget = budget(FAR);
    let clients: [Arc<ClientMemory>; 2] = Default::default();
    let _held = clients.each_ref().map(|client| holds(&budget, 1, client));
    let _waiting = clients.each_ref().map(|client| waits(&budget, CAP, client));
    holds(&budget, CAP, &Arc::default());
}

#[tokio::test(start_paused = true)]
async fn small_response_does_not_overtake_a_large_one() {
    let budget = budget(FAR);
    let first = holds(&budget, 1_500, &Arc::default());
    let _second = holds(&budget, 1_500, &Arc::default());
    let mut large = waits(&budget, CAP, &Arc::default());
    let mut small = waits(&budget, 150, &Arc::default());
    drop(first);
    assert!(poll(&mut small).is_pending());
    assert!(matches!(poll(&mut large), Poll::Ready(Some(_))));
    assert!(matches!(poll(&mut small), Poll::Ready(Some(_))));
}

#[tokio::test(start_paused = true)]
async fn nothing_is_revoked_before_its_deadline() {
    let budget = budget(FAR);
    let clients: [Arc<ClientMemory>; 2] = Default::default();
    let _held = clients.each_ref().map(|client| holds(&budget, CAP, client));
    assert!(waits(&budget, 100, &Arc::default()).await.is_none());
    assert!(!clients.iter().any(|client| is_cut(client)));
}

#[tokio::test(start_paused = true)]
async fn the_oldest_responses_are_revoked_and_no_more_than_needed() {
    let budget = budget(Duration::ZERO);
    let clients: [Arc<ClientMemory>; 3] = Default::default();
    let _held = clients.each_ref().map(|it| holds(&budget, 1_000, it));
    budget.shared.revoke_overdue(1_001);
    assert_eq!(clients.each_ref().map(|it| is_cut(it)), [true, true, false]);
}

#[tokio::test(start_paused = true)]
async fn client_at_its_cap_revokes_only_its_own_responses() {
    let budget = budget(Duration::ZERO);
    let [slow, greedy]: [Arc<ClientMemory>; 2] = Default::default();
    let _held = [holds(&budget, 100, &slow), holds(&budget, CAP, &greedy)];
    // Nothing frees the memory here, so the response gives up.
    assert!(reserve(&budget, 100, &greedy).await.is_none());
    assert_eq!([is_cut(&slow), is_cut(&greedy)], [false, true]);
}

proptest! {
    #[test]
    fn bounds_hold_and_everything_comes_back(
        steps in prop::collection::vec((0..4usize, prop_oneof![1..100usize, 1..=CAP], any::<bool>()), 0..100),
    ) {
        let tokio = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
        let tokio = tokio.unwrap();
        let _entered = tokio.enter();
        let budget = budget(FAR);
        let clients: [Arc<ClientMemory>; 4] = Default::default();
        let (mut held, mut waiting) = (Vec::new(), Vec::new());
        for (client, length, is_read) in steps {
            if is_read && !held.is_empty() {
                held.swap_remove(length % held.len());
            }
            waiting.push((length, reserve(&budget, length, &clients[client])));
            waiting.retain_mut(|(length, reserving)| {
                let keep = |counted: Option<Counted>| held.extend(counted.map(|it| (*length, it)));
                poll(reserving).map(keep).is_pending()
            });
            prop_assert!(held.iter().map(|(length, _)| length).sum::<usize>() <= BUDGET);
            prop_assert!(waiting.iter().map(|(length, _)| length).sum::<usize>() <= BUDGET);
        }
        drop((held, waiting));
        prop_assert_eq!(budget.shared.free.available_permits(), BUDGET);
        prop_assert_eq!(budget.shared.queue.available_permits(), BUDGET);
        prop_assert!(clients.iter().all(|client| Arc::strong_count(client) == 1));
    }
}
