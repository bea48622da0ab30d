//! The Cluster service: the members.
//!
//! A machine joins with a key of its own and with a token, which etcd's `MemberAdd` does not have.
//! Members announce their own addresses, and the cluster assigns the roles. So three of these calls
//! return an error that explains how it is done here. As in etcd, a client that may use the client
//! port may remove a member.

use tonic::Status;

use super::backend::Backend;
use super::convert::header;
use crate::etcd_error::EtcdError;
use crate::ids::{NodeId, Revision};
use crate::proto::etcdserverpb::{
    Member, MemberAddRequest, MemberAddResponse, MemberListRequest, MemberListResponse,
    MemberPromoteRequest, MemberPromoteResponse, MemberRemoveRequest, MemberRemoveResponse,
    MemberUpdateRequest, MemberUpdateResponse,
};

/// How a machine becomes a member.
const HOW_TO_JOIN: &str = "etcdserver: a new member needs a token: run `quorate add-node` on a member, and the line that it prints on the new machine";

/// How a member changes its addresses.
const HOW_TO_MOVE: &str =
    "etcdserver: a member tells its own addresses: start it with `--advertise-peer`";

/// How a member gets a vote.
const HOW_TO_VOTE: &str = "etcdserver: the cluster assigns the roles: this member votes when another voter is lost, or when more votes are wanted";

pub(super) async fn member_list<B: Backend>(
    backend: &B,
    request: MemberListRequest,
) -> Result<MemberListResponse, Status> {
    if request.linearizable {
        backend.read_barrier().await.map_err(EtcdError::from)?;
    }
    Ok(MemberListResponse {
        members: backend.members().await?,
        // etcd returns no revision here.
        header: header(backend, Revision(0)),
    })
}

pub(super) async fn member_add<B: Backend>(
    backend: &B,
    request: MemberAddRequest,
) -> Result<MemberAddResponse, Status> {
    check_urls(&request.peer_ur_ls)?;
    let members = backend.members().await?;
    let mut known = members.iter().flat_map(|member| &member.peer_ur_ls);
    if known.any(|url| request.peer_ur_ls.contains(url)) {
        return Err(EtcdError::PeerUrlExists.into());
    }
    Err(Status::failed_precondition(HOW_TO_JOIN))
}

/// Removes a member from the cluster, and returns when the removal is done. The member's vote goes
/// to another member first, which may take longer than the client waits. The removal continues in
/// that case.
pub(super) async fn member_remove<B: Backend>(
    backend: &B,
    request: MemberRemoveRequest,
) -> Result<MemberRemoveResponse, Status> {
    let (_, others) = find(backend, request.id).await?;
    if others.is_empty() {
        return Err(EtcdError::MemberNotEnoughStarted.into());
    }
    backend.remove_member(NodeId(request.id)).await?;
    Ok(MemberRemoveResponse {
        header: header(backend, Revision(0)),
        members: others,
    })
}

pub(super) async fn member_update<B: Backend>(
    backend: &B,
    request: MemberUpdateRequest,
) -> Result<MemberUpdateResponse, Status> {
    let (member, mut members) = find(backend, request.id).await?;
    check_urls(&request.peer_ur_ls)?;
    if member.peer_ur_ls != request.peer_ur_ls {
        return Err(Status::failed_precondition(HOW_TO_MOVE));
    }
    members.push(member);
    members.sort_by_key(|member| member.id);
    Ok(MemberUpdateResponse {
        header: header(backend, Revision(0)),
        members,
    })
}

pub(super) async fn member_promote<B: Backend>(
    backend: &B,
    request: MemberPromoteRequest,
) -> Result<MemberPromoteResponse, Status> {
    let (member, _) = find(backend, request.id).await?;
    Err(if member.is_learner {
        Status::failed_precondition(HOW_TO_VOTE)
    } else {
        EtcdError::MemberNotLearner.into()
    })
}

/// The member with this id, and the others.
async fn find<B: Backend>(backend: &B, id: u64) -> Result<(Member, Vec<Member>), Status> {
    backend.read_barrier().await.map_err(EtcdError::from)?;
    let mut members = backend.members().await?;
    let place = members.iter().position(|member| member.id == id);
    let place = place.ok_or(EtcdError::MemberNotFound)?;
    Ok((members.remove(place), members))
}

/// Checks URLs as etcd does: there is one at least, each has a scheme, a host and a port, and no
/// path.
fn check_urls(urls: &[String]) -> Result<(), EtcdError> {
    let is_good = |url: &String| {
        let parts = url.split_once("://");
        parts.is_some_and(|(scheme, address)| {
            let port = address.rsplit_once(':').map(|(_, port)| port);
            ["http", "https", "unix", "unixs"].contains(&scheme)
                && port.is_some_and(|port| port.parse::<u16>().is_ok())
        })
    };
    if urls.is_empty() || !urls.iter().all(is_good) {
        return Err(EtcdError::MemberBadUrls);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_have_a_scheme_and_a_port() {
        let check = |urls: &[&str]| {
            let urls: Vec<String> = urls.iter().map(|url| (*url).to_owned()).collect();
            check_urls(&urls).is_ok()
        };
        assert!(check(&["http://10.0.0.1:2380", "https://[::1]:2380"]));
        for wrong in [
            &[][..],
            &["10.0.0.1:2380"],
            &["http://one"],
            &["http://one:1/path"],
        ] {
            assert!(!check(wrong), "{wrong:?}");
        }
    }
}
