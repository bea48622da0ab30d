//! Hooks that only a simulator uses: fault points, planted bugs, lowered limits and events.
//!
//! At a fault point a simulator may delay a task, fail an operation or cut the power. Fault points
//! are placed where the order of events matters and where no fault of a disk or a link would strike
//! by itself. A name is `buggify/` followed by what has just happened.
//!
//! A planted bug is a line that makes the program wrong while the bug is switched on. It shows
//! whether a harness would find the real bug. A name is `bug/` followed by what goes wrong.
//!
//! A limit is the size of a batch, a page or a buffer. A simulator may lower it, so that a small
//! run reaches it. A name is `limit/` followed by what is limited.
//!
//! Only the simulators turn on the feature `buggify`. Without it, all of these compile to nothing,
//! names included. `core/tests/buggify.rs` checks that all points use these macros.

use std::any::Any;

use crate::current;

/// Whether [`observe`] does anything. If not, the caller can skip expensive preparations.
#[inline]
#[must_use]
pub fn is_observed() -> bool {
    cfg!(feature = "buggify") && current().is_observed()
}

/// Reports an event of the current machine. A simulator checks the event against its invariants.
#[inline]
pub fn observe<E: Any>(event: impl FnOnce() -> E) {
    if is_observed() {
        current().observe(&event());
    }
}

/// The function behind [`fault_point!`](crate::fault_point).
#[cfg(feature = "buggify")]
pub async fn pass(point: &'static str) {
    let delay = current().fault_point(point);
    if let Some(delay) = delay {
        delay.await;
    }
}

/// The function behind [`fails!`](crate::fails).
#[cfg(feature = "buggify")]
#[must_use]
pub fn is_failing(point: &'static str) -> bool {
    current().fails(point)
}

/// A point at which a simulator may delay the task or cut the power.
#[cfg(feature = "buggify")]
#[macro_export]
macro_rules! fault_point {
    ($point:literal) => {
        $crate::buggify::pass($point).await
    };
}
/// A point at which a simulator may delay the task or cut the power.
#[cfg(not(feature = "buggify"))]
#[macro_export]
macro_rules! fault_point {
    ($point:literal) => {};
}

/// Whether a simulator makes the operation at this point fail.
#[cfg(feature = "buggify")]
#[macro_export]
macro_rules! fails {
    ($point:literal) => {
        $crate::buggify::is_failing($point)
    };
}
/// Whether a simulator makes the operation at this point fail.
#[cfg(not(feature = "buggify"))]
#[macro_export]
macro_rules! fails {
    ($point:literal) => {
        false
    };
}

#[cfg(feature = "buggify")]
thread_local! {
    static PLANTED: std::cell::RefCell<String> = const { std::cell::RefCell::new(String::new()) };
}

/// Switches on the planted bug of this name for the rest of this thread's life. A simulation has a
/// thread of its own.
#[cfg(feature = "buggify")]
pub fn plant(bug: &str) {
    PLANTED.set(bug.to_owned());
}

/// The function behind [`planted!`](crate::planted).
#[cfg(feature = "buggify")]
#[must_use]
pub fn is_planted(bug: &str) -> bool {
    PLANTED.with_borrow(|planted| planted == bug)
}

/// Whether the planted bug of this name is switched on.
#[cfg(feature = "buggify")]
#[macro_export]
macro_rules! planted {
    ($bug:literal) => {
        $crate::buggify::is_planted($bug)
    };
}
/// Whether the planted bug of this name is switched on.
#[cfg(not(feature = "buggify"))]
#[macro_export]
macro_rules! planted {
    ($bug:literal) => {
        false
    };
}

#[cfg(feature = "buggify")]
thread_local! {
    static LIMITS: std::cell::RefCell<Vec<(&'static str, usize)>> =
        const { std::cell::RefCell::new(Vec::new()) };
}

/// Replaces the limits of these names for the rest of this thread's life.
#[cfg(feature = "buggify")]
pub fn set_limits(limits: Vec<(&'static str, usize)>) {
    LIMITS.set(limits);
}

/// Replaces one limit for the rest of this thread's life, and keeps the others.
#[cfg(feature = "buggify")]
pub fn set_limit(name: &'static str, limit: usize) {
    LIMITS.with_borrow_mut(|limits| limits.insert(0, (name, limit)));
}

/// The function behind [`limit!`](crate::limit).
#[cfg(feature = "buggify")]
#[must_use]
pub fn limit_or(name: &str, usual: usize) -> usize {
    LIMITS.with_borrow(|limits| {
        let found = limits.iter().find(|(known, _)| *known == name);
        found.map_or(usual, |(_, limit)| *limit)
    })
}

/// The usual value of a limit, unless a simulator has set another one.
#[cfg(feature = "buggify")]
#[macro_export]
macro_rules! limit {
    ($name:literal, $usual:expr) => {
        $crate::buggify::limit_or($name, $usual)
    };
}
/// The usual value of a limit, unless a simulator has set another one.
#[cfg(not(feature = "buggify"))]
#[macro_export]
macro_rules! limit {
    ($name:literal, $usual:expr) => {
        $usual
    };
}

/// A shipped build compiles only if the macros expand to nothing there, because a constant can
/// neither wait nor call a runtime.
#[cfg(not(feature = "buggify"))]
const _: () = {
    fault_point!("buggify/nothing.there");
    assert!(!fails!("buggify/nothing.there"));
    assert!(!planted!("bug/nothing.there"));
    assert!(limit!("limit/nothing.there", 1) == 1);
};
