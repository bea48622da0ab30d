//! Tokens of users who have shown their password.
//!
//! A token says who its owner is, and at which auth revision the password was right. The node that
//! checked the password signs the token with the key of its own certificate. So every node can
//! verify the token, nothing has to be replicated, and no secret is stored.
//!
//! As in etcd, a token lives for [`LIFE`], and longer on a node where it is used again within that
//! time. A node remembers the tokens that it has seen, so it verifies each signature once. A node
//! that sees a token for the first time has only the signer's clock to go by. Unlike etcd, such a
//! node accepts a token that is older by up to [`clock_skew::LIMIT`].

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use sha2::{Digest as _, Sha256};

use crate::ids::ClusterId;
use crate::join::clock_skew;
use crate::membership::{MemberView, Role};
use crate::proto::store::Caller;
use crate::runtime::{self, Instant, WallTime};
use crate::tls::peer::stored_hash;
use crate::tls::{PrivateKey, PublicKey};

/// How long an unused token stays valid, as in etcd.
const LIFE: Duration = Duration::from_secs(300);

/// [`LIFE`], unless a simulator has shortened it.
fn life() -> Duration {
    let seconds = runtime::limit!("limit/token.seconds", LIFE.as_secs() as usize);
    Duration::from_secs(seconds as u64)
}

/// The most tokens that a node remembers. A further token evicts the least recently used one.
const REMEMBERED: usize = 10_000;

/// The prefix of the signed bytes, so that no other signature of a node is valid for a token.
const LABEL: &[u8] = b"quorate user token 1";

/// The bytes of a public key, and of a signature.
const KEY: usize = 32;
const SIGNATURE: usize = 64;

/// The tokens that were used on this node lately, by their hash: a lookup then takes the same time
/// whichever part of a wrong token is right.
pub(crate) struct UserTokens {
    seen: Mutex<BTreeMap<[u8; 32], Seen>>,
}

struct Seen {
    owner: Caller,
    /// The hash of the signer's key, as in the member table.
    signer: Bytes,
    until: Instant,
}

/// The statement in a token.
struct Statement {
    owner: Caller,
    issued: WallTime,
}

impl Statement {
    /// The time and the revision in eight bytes each, then the name.
    fn encode(&self) -> Vec<u8> {
        let numbers = [self.issued.millis(), self.owner.revision];
        let numbers = numbers.map(u64::to_be_bytes);
        [numbers.as_flattened(), self.owner.user.as_bytes()].concat()
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let (issued, bytes) = bytes.split_first_chunk()?;
        let (revision, user) = bytes.split_first_chunk()?;
        Some(Self {
            owner: Caller {
                user: String::from_utf8(user.to_vec()).ok()?,
                revision: u64::from_be_bytes(*revision),
            },
            issued: WallTime::from_millis(u64::from_be_bytes(*issued)),
        })
    }
}

/// Whether a token that was made at `issued` is accepted at `now`. The clocks of two nodes may
/// differ by as much as a cluster accepts, in either direction.
fn is_fresh(issued: WallTime, now: WallTime) -> bool {
    let apart = Duration::from_millis(issued.millis().abs_diff(now.millis()));
    apart <= LIFE + clock_skew::LIMIT
}

fn signed(cluster: ClusterId, statement: &[u8]) -> Vec<u8> {
    [LABEL, &cluster.0.to_be_bytes(), statement].concat()
}

/// Whether the member with this key may sign user tokens. Only members that hold the data may,
/// because they can read everything anyway.
fn may_sign(view: &MemberView, key_hash: &Bytes) -> bool {
    let mut members = view.members.values();
    members.any(|row| {
        row.key_hash == *key_hash && Role::from_stored(row.role).is_some_and(Role::holds_data)
    })
}

impl UserTokens {
    pub(crate) fn new() -> Self {
        Self {
            seen: Mutex::default(),
        }
    }

    /// Makes a token.
    pub(crate) fn issue(&self, cluster: ClusterId, key: &PrivateKey, owner: &Caller) -> String {
        let statement = Statement {
            owner: owner.clone(),
            issued: runtime::wall(),
        };
        let statement = statement.encode();
        let signature = key.sign(&signed(cluster, &statement));
        let token = [&key.public().0[..], &signature, &statement].concat();
        let token = URL_SAFE_NO_PAD.encode(token);
        self.remember(&token, owner.clone(), stored_hash(key.public().hash()));
        token
    }

    /// The owner of a token, if it is valid.
    pub(crate) fn owner(&self, view: &MemberView, token: &str) -> Option<Caller> {
        let now = runtime::now();
        let mut seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = seen.get_mut(&hash(token)) {
            if known.until <= now || !may_sign(view, &known.signer) {
                return None;
            }
            known.until = now + life();
            return Some(known.owner.clone());
        }
        drop(seen);
        let bytes = URL_SAFE_NO_PAD.decode(token).ok()?;
        let (key, rest) = bytes.split_at_checked(KEY)?;
        let (signature, statement) = rest.split_at_checked(SIGNATURE)?;
        let Statement { owner, issued } = Statement::decode(statement)?;
        if !is_fresh(issued, runtime::wall()) {
            return None;
        }
        let key = PublicKey::from_slice(key).ok()?;
        let signer = stored_hash(key.hash());
        let is_signed =
            may_sign(view, &signer) && key.verifies(&signed(view.cluster, statement), signature);
        if !is_signed {
            return None;
        }
        self.remember(token, owner.clone(), signer);
        Some(owner)
    }

    fn remember(&self, token: &str, owner: Caller, signer: Bytes) {
        let mut seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner);
        if seen.len() >= REMEMBERED {
            let now = runtime::now();
            seen.retain(|_, known| known.until > now);
        }
        if seen.len() >= REMEMBERED {
            let oldest = seen.iter().min_by_key(|(_, known)| known.until);
            if let Some(oldest) = oldest.map(|(hash, _)| *hash) {
                seen.remove(&oldest);
            }
        }
        let until = runtime::now() + life();
        let known = Seen {
            owner,
            signer,
            until,
        };
        seen.insert(hash(token), known);
    }
}

fn hash(token: &str) -> [u8; 32] {
    Sha256::digest(token).into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::{Epoch, LogIndex, NodeId};
    use crate::proto::store::Member;

    fn key(node: u8) -> PrivateKey {
        PrivateKey::from_seed([node; 32])
    }

    /// A cluster with one member, whose role is `role`.
    fn view(role: Role) -> MemberView {
        let mut view = MemberView::empty(ClusterId(1), Epoch(1), Vec::new());
        view.index = LogIndex(1);
        let member = Member {
            id: 1,
            role: role.to_stored().into(),
            key_hash: stored_hash(key(1).public().hash()),
            ..Member::default()
        };
        view.members.insert(NodeId(1), member);
        view
    }

    fn ann() -> Caller {
        Caller {
            user: "ann".to_owned(),
            revision: 7,
        }
    }

    #[test]
    fn every_node_knows_the_owner_of_a_token() {
        let (here, elsewhere) = (UserTokens::new(), UserTokens::new());
        let token = here.issue(ClusterId(1), &key(1), &ann());
        let voter = view(Role::Voter);
        let tokens: [&UserTokens; 2] = [&here, &elsewhere];
        for tokens in tokens {
            // Once by its signature, and once from memory.
            assert_eq!(tokens.owner(&voter, &token), Some(ann()));
            assert_eq!(tokens.owner(&voter, &token), Some(ann()));
        }
        // Its signer was demoted.
        assert_eq!(elsewhere.owner(&view(Role::Spare), &token), None);
    }

    #[test]
    fn a_token_that_no_member_with_data_signed_is_not_valid() {
        let tokens = UserTokens::new();
        let fresh = |token: &str| {
            let tokens = UserTokens::new();
            tokens.owner(&view(Role::Voter), token)
        };
        let token = tokens.issue(ClusterId(1), &key(1), &ann());
        assert_eq!(fresh(&token), Some(ann()));
        for place in (0..token.len()).step_by(7) {
            let mut changed = token.clone().into_bytes();
            changed[place] = if changed[place] == b'A' { b'B' } else { b'A' };
            assert_eq!(
                fresh(std::str::from_utf8(&changed).unwrap()),
                None,
                "{place}"
            );
        }
        assert_eq!(fresh(&tokens.issue(ClusterId(1), &key(2), &ann())), None);
        assert_eq!(fresh(&tokens.issue(ClusterId(2), &key(1), &ann())), None);
        for token in ["", "A", "simple.7", &token[..20]] {
            assert_eq!(fresh(token), None);
        }
    }

    #[test]
    fn clocks_may_differ_as_much_as_a_cluster_accepts() {
        let at = |minutes: u64| WallTime::from_millis(minutes * 60_000);
        assert!(is_fresh(at(100), at(60)), "the signer's clock is ahead");
        assert!(is_fresh(at(100), at(140)), "the signer's clock is behind");
        assert!(!is_fresh(at(100), at(30)));
        assert!(!is_fresh(at(100), at(170)));
    }

    #[test]
    fn memory_for_tokens_is_bounded() {
        let tokens = UserTokens::new();
        for number in 0..REMEMBERED + 10 {
            tokens.remember(&number.to_string(), ann(), Bytes::new());
        }
        assert_eq!(tokens.seen.lock().unwrap().len(), REMEMBERED);
    }

    #[test]
    fn a_token_lives_while_it_is_used_and_then_expires() {
        let (tokens, voter) = (UserTokens::new(), view(Role::Voter));
        let token = tokens.issue(ClusterId(1), &key(1), &ann());
        let pass = |time: Duration| {
            for seen in tokens.seen.lock().unwrap().values_mut() {
                seen.until -= time;
            }
        };
        for _ in 0..4 {
            pass(LIFE / 2);
            assert_eq!(tokens.owner(&voter, &token), Some(ann()));
        }
        pass(LIFE);
        assert_eq!(tokens.owner(&voter, &token), None);
    }
}
