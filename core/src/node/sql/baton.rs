//! Batons: the texts by which a client continues its stream.
//!
//! A stream with little state travels inside its baton, and any node continues it at any time.
//! Every other baton is a secret name of a stream that waits on one node, and works once. Its first
//! letter tells the other nodes what the stream holds.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::{Deserialize, Serialize};

use super::streams::random_text;
use crate::sql::{Portable, Risk};

/// What a waiting stream holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(super) enum Holding {
    /// Temporary tables, stored texts or rare settings, and no transaction.
    State = b's',
    /// A transaction that has read nothing yet.
    Begun = b'b',
    Snapshot = b'r',
    Turn = b'w',
    /// A cursor, after which the stream may hold anything.
    Cursor = b'c',
    /// A cursor that changes nothing, on a stream without changes.
    Query = b'q',
    /// The last rows of a cursor. Its client goes on with a [`Traveller`].
    Rows = b'd',
}

impl Holding {
    pub(super) fn of(baton: &str) -> Option<Self> {
        let all = [
            Self::State,
            Self::Begun,
            Self::Snapshot,
            Self::Turn,
            Self::Cursor,
            Self::Query,
            Self::Rows,
        ];
        all.into_iter()
            .find(|it| baton.starts_with(char::from(*it as u8)))
    }

    /// Whether the stream has a cursor, and goes on under the same baton after it.
    pub(super) fn outlives_cursor(self) -> bool {
        matches!(self, Self::Cursor | Self::Query)
    }

    pub(super) fn new_baton(self) -> String {
        format!("{}{}", char::from(self as u8), random_text())
    }

    pub(super) fn risk(self) -> Risk {
        Risk {
            is_open: matches!(self, Self::Begun | Self::Snapshot | Self::Turn),
            has_changes: matches!(self, Self::Turn | Self::Cursor),
        }
    }
}

/// All of a stream that no node keeps.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Traveller {
    /// The id of the database.
    pub(super) database: u64,
    pub(super) state: Portable,
    /// The transaction id that is not used yet.
    pub(super) id: Option<String>,
}

impl Traveller {
    const SIGN: char = 'p';
    const LONGEST: usize = 2 << 10;

    pub(super) fn of(baton: &str) -> Option<Self> {
        let text = baton
            .strip_prefix(Self::SIGN)
            .filter(|it| it.len() <= Self::LONGEST)?;
        serde_json::from_slice(&URL_SAFE_NO_PAD.decode(text).ok()?).ok()
    }

    pub(super) fn baton(&self) -> String {
        let json = serde_json::to_vec(self).expect("it has no maps");
        format!("{}{}", Self::SIGN, URL_SAFE_NO_PAD.encode(json))
    }
}
