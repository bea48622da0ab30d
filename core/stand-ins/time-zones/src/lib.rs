//! An empty crate in the place of `chrono-tz`.
//!
//! openraft depends on `display-more`, which names `chrono-tz` in its manifest and never calls it.
//! The original compiles a database of all time zones, and eleven crates that generate it. This
//! crate can go when `display-more` no longer names the original.
