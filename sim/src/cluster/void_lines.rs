//! Join lines that must admit nobody.

use std::sync::Arc;
use std::time::Duration;

use quorate::join::JoinLine;
use quorate::node::{NodeHandle, Wipe, join};
use quorate::proto::join::RoleWanted;
use quorate::proto::store::TokenRevoke;
use quorate::proto::store::command::Body;
use quorate::runtime;
use rand::seq::IndexedRandom as _;

use super::Cluster;
use super::requests::TIMEOUT;
use super::service::invitation;
use crate::engine::Engine;
use crate::intruders::INTRUDERS;
use crate::liveness::NotYet;
use crate::trace::Place;
use crate::world::World as _;

/// The life of a line that expires.
const SHORT_LIFE: Duration = Duration::from_millis(200);

/// Why a line does not admit a machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Flaw {
    Revoked,
    OtherName,
    SpareOnly,
    Expired,
}

impl<E: Engine> Cluster<'_, E> {
    /// Lets a machine try to join with a line whose flaw the seed draws. The cluster must have
    /// converged. The count `void-line-refused` shows that the attempt was made.
    ///
    /// # Errors
    /// When the machine is admitted, or is not refused for its token.
    pub fn refuses_void_line(&mut self) -> Result<(), NotYet> {
        let mut flaws = vec![Flaw::Revoked, Flaw::OtherName, Flaw::SpareOnly];
        // After a clock was ahead, the cluster's time stands until the clocks have caught up.
        let fired = self.world.fired();
        if self.options.clocks.is_empty() && !fired.keys().any(|name| name.starts_with("clock-")) {
            flaws.extend([Flaw::Expired; 3]);
        }
        let mut rng = self.world.seed().labelled("void line").rng();
        let Some((&flaw, (leader, node))) = flaws.choose(&mut rng).zip(self.leading_node()) else {
            return Ok(());
        };
        let made = self.world.run(leader, TIMEOUT, void_line(node, flaw));
        let Some(line) = made.flatten() else {
            return Err(NotYet::Unchanged(leader, "made a join line"));
        };
        let config = self.intruder_config();
        self.start_intruders();
        let joins = async move {
            let joined = join(&config, line, RoleWanted::Any, Wipe::Refuse, TIMEOUT).await;
            joined.map(drop).map_err(|error| error.to_string())
        };
        match self.world.run(INTRUDERS, TIMEOUT * 2, Box::pin(joins)) {
            Some(Ok(())) => return Err(NotYet::AdmitsVoidLine(leader, format!("{flaw:?}"))),
            Some(Err(why)) if why.contains("token") => {
                self.world.count(Place::World, "void-line-refused", why);
            }
            _ => {
                return Err(NotYet::Unchanged(
                    leader,
                    "refused a void line for its token",
                ));
            }
        }
        Ok(())
    }
}

async fn void_line(node: Arc<NodeHandle>, flaw: Flaw) -> Option<JoinLine> {
    let mut invitation = invitation(1, String::new());
    match flaw {
        Flaw::OtherName => "another".clone_into(&mut invitation.name),
        Flaw::SpareOnly => invitation.role = RoleWanted::Spare,
        Flaw::Expired => invitation.ttl = SHORT_LIFE,
        Flaw::Revoked => {}
    }
    let (line, token) = node.invite(invitation).await.ok()?;
    match flaw {
        Flaw::Revoked => {
            let revoke = Body::TokenRevoke(TokenRevoke { id: token.id });
            node.replica().command(revoke).await.ok()?;
        }
        Flaw::Expired => runtime::sleep(SHORT_LIFE * 5).await,
        Flaw::OtherName | Flaw::SpareOnly => {}
    }
    Some(line)
}
