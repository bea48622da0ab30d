//! Tests of the command `check` on files.
//!
//! | file | noun |
//! |---|---|
//! | [`command`] | exit codes, JSON lines, limits |
//! | [`histories`] | small histories with their verdicts, and the examples of the documentation |
//! | [`merge`] | `reports merge`: shards of one build and of another |
//! | [`pages`] | what people see: the text of a failure, and the page of a history |

mod command;
mod histories;
mod merge;
mod pages;
