//! Tokens of users who have shown their password.
//!
//! A token says who its owner is, and at which auth revision the password was right. The node that
//! checked the password signs the token with the key of its own certificate. So every node can
//! verify the token, nothing has to be replicated, and no secret is stored.
//!
//! As in etcd, a token lives for [`LIFE`], and longer on a node where it is used again within that
//! time. A node remembers the tokens that it has seen, so it verifies each signature once. A node
//! that has not seen a token, or has restarted, knows nothing of its use. It accepts the token only
//! within [`LIFE`] of its issue, and the client logs in again otherwise.
//!
//! The clocks of members may differ by much more than [`LIFE`]. So a node measures the age of a
//! token by the signer's clock, which it asks for. If the signer has never responded, the node uses
//! its own clock.

use std::collections::BTreeMap;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use parking_lot::Mutex;
use sha2::{Digest as _, Sha256};

use crate::ids::{ClusterId, NodeId};
use crate::membership::{MemberView, Role};
use crate::proto::store::Caller;
use crate::raft::rpc::peers::Peers;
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

/// How long a reading of a signer's clock is used before the signer is asked again.
const READING_LIFE: Duration = Duration::from_secs(60);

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
    /// The last reading of each signer's clock, and when it was taken.
    clocks: Mutex<BTreeMap<NodeId, (Instant, WallTime)>>,
    /// Held while a signer is asked for its clock, so that many clients share one call.
    asking: tokio::sync::Mutex<()>,
}

/// A token with a valid signature.
struct Verified {
    statement: Statement,
    signer: NodeId,
    /// The hash of the signer's key.
    key_hash: Bytes,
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

/// Whether a token that was made at `issued` is accepted at `now`, both by the signer's clock. A
/// reading of that clock lags, so the token may seem to be from the future.
fn is_fresh(issued: WallTime, now: WallTime) -> bool {
    let apart = Duration::from_millis(issued.millis().abs_diff(now.millis()));
    apart < life()
}

fn signed(cluster: ClusterId, statement: &[u8]) -> Vec<u8> {
    [LABEL, &cluster.0.to_be_bytes(), statement].concat()
}

/// The member with this key, if it may sign user tokens. Only members that hold the data may,
/// because they can read everything anyway.
fn signer(view: &MemberView, key_hash: &Bytes) -> Option<NodeId> {
    let mut members = view.members.values();
    let row = members.find(|row| {
        row.key_hash == *key_hash && Role::from_stored(row.role).is_some_and(Role::holds_data)
    });
    row.map(|row| NodeId(row.id))
}

fn verify(view: &MemberView, token: &str) -> Option<Verified> {
    let bytes = URL_SAFE_NO_PAD.decode(token).ok()?;
    let (key, rest) = bytes.split_at_checked(KEY)?;
    let (signature, statement) = rest.split_at_checked(SIGNATURE)?;
    let key = PublicKey::from_slice(key).ok()?;
    let key_hash = stored_hash(key.hash());
    let verified = Verified {
        statement: Statement::decode(statement)?,
        signer: signer(view, &key_hash)?,
        key_hash,
    };
    let is_signed = key.verifies(&signed(view.cluster, statement), signature);
    is_signed.then_some(verified)
}

impl UserTokens {
    pub(crate) fn new() -> Self {
        Self {
            seen: Mutex::default(),
            clocks: Mutex::default(),
            asking: tokio::sync::Mutex::default(),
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

    /// The owner of a token, if it is valid. An unseen token needs [`Self::read_clock`] first.
    pub(crate) fn owner(&self, view: &MemberView, token: &str) -> Option<Caller> {
        let now = runtime::now();
        let mut seen = self.seen.lock();
        if let Some(known) = seen.get_mut(&hash(token)) {
            if known.until <= now || signer(view, &known.signer).is_none() {
                return None;
            }
            known.until = now + life();
            return Some(known.owner.clone());
        }
        drop(seen);
        let verified = verify(view, token)?;
        let Statement { owner, issued } = verified.statement;
        if !is_fresh(issued, self.clock_of(verified.signer, READING_LIFE)?) {
            return None;
        }
        self.remember(token, owner.clone(), verified.key_hash);
        Some(owner)
    }

    /// Reads the clock of a token's signer, unless there is a recent reading. Waits for the signer
    /// for `timeout` at most.
    pub(crate) async fn read_clock(&self, peers: &Peers, token: &str, timeout: Duration) {
        let view = peers.view();
        let Some(Verified { signer, .. }) = verify(&view, token) else {
            return;
        };
        // Half of the life, so that the reading is still valid when the token is judged.
        let is_recent = || self.clock_of(signer, READING_LIFE / 2).is_some();
        if is_recent() {
            return;
        }
        let _asking = self.asking.lock().await;
        if is_recent() {
            return;
        }
        let time = if signer == peers.identity().node {
            Some(runtime::wall())
        } else {
            let report = peers.report(signer, timeout).await;
            report.map(|report| WallTime::from_millis(report.wall_ms))
        };
        let time = time.or_else(|| self.clock_of(signer, Duration::MAX));
        let mut clocks = self.clocks.lock();
        clocks.retain(|node, _| view.members.contains_key(node));
        clocks.insert(signer, (runtime::now(), time.unwrap_or_else(runtime::wall)));
    }

    /// The present time by a signer's clock, if its last reading is younger than `oldest`.
    fn clock_of(&self, signer: NodeId, oldest: Duration) -> Option<WallTime> {
        let (at, time) = self.clocks.lock().get(&signer).copied()?;
        let age = runtime::now() - at;
        (age < oldest).then(|| time + age)
    }

    fn remember(&self, token: &str, owner: Caller, signer: Bytes) {
        let mut seen = self.seen.lock();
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

    /// A node that has read the signer's clock, and found it so far ahead of its own.
    fn knowing(ahead: Duration) -> UserTokens {
        let tokens = UserTokens::new();
        let reading = (runtime::now(), runtime::wall() + ahead);
        tokens.clocks.lock().insert(NodeId(1), reading);
        tokens
    }

    #[test]
    fn the_age_of_an_unseen_token_goes_by_the_clock_of_its_signer() {
        let token = UserTokens::new().issue(ClusterId(1), &key(1), &ann());
        let owner = |tokens: UserTokens| tokens.owner(&view(Role::Voter), &token);
        assert_eq!(owner(knowing(LIFE / 2)), Some(ann()));
        assert_eq!(owner(knowing(LIFE * 2)), None);
        assert_eq!(owner(UserTokens::new()), None, "the clock is not read yet");
    }

    fn ann() -> Caller {
        Caller {
            user: "ann".to_owned(),
            revision: 7,
        }
    }

    #[test]
    fn every_node_knows_the_owner_of_a_token() {
        let (here, elsewhere) = (UserTokens::new(), knowing(Duration::ZERO));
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
            let tokens = knowing(Duration::ZERO);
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
    fn an_unseen_token_is_accepted_only_within_its_life_from_its_issue() {
        let at = |seconds: u64| WallTime::from_millis(seconds * 1_000);
        assert!(is_fresh(at(1_000), at(1_299)));
        assert!(!is_fresh(at(1_000), at(1_300)));
        assert!(is_fresh(at(1_000), at(701)), "the reading lags");
        assert!(!is_fresh(at(1_000), at(700)));
    }

    #[test]
    fn memory_for_tokens_is_bounded() {
        let tokens = UserTokens::new();
        for number in 0..REMEMBERED + 10 {
            tokens.remember(&number.to_string(), ann(), Bytes::new());
        }
        assert_eq!(tokens.seen.lock().len(), REMEMBERED);
    }

    #[test]
    fn a_token_lives_while_it_is_used_and_then_expires() {
        let (tokens, voter) = (UserTokens::new(), view(Role::Voter));
        let token = tokens.issue(ClusterId(1), &key(1), &ann());
        let pass = |time: Duration| {
            for seen in tokens.seen.lock().values_mut() {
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
