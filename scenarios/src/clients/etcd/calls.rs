//! Each request as a call of etcd's API. No call is ever repeated.

use std::time::Duration;

use prost::Message as _;
use quorate::proto::authpb::Permission;
use quorate::proto::authpb::permission::Type;
use quorate::proto::etcdserverpb::alarm_request::AlarmAction;
use quorate::proto::etcdserverpb::{self as pb, response_op};
use quorate::proto::{health, v3electionpb as election, v3lockpb as lock};
use quorate::runtime;
use quorate_jepsen_style::check::etcd::{
    Access, Admin, Header, Keys, Op, Place, Plain, Request, Response,
};
use sha2::{Digest as _, Sha256};
use tonic::Status;

use super::link::{Line, decode, once};
use super::messages::{self, bytes, header, key_value, text};

/// The id of a member that does not exist.
const NOBODY: u64 = 1;
/// A call of `Observe` ends when no leader has changed for so long, or after so many changes.
const OBSERVES: (Duration, usize) = (Duration::from_millis(700), 4);

type Reply = Result<(Header, Response), Status>;

/// A method, its encoded request, and how its responses are read.
struct Method(&'static str, Vec<u8>, fn(&[bytes::Bytes]) -> Reply);

/// A method whose response has a header and what `$body` makes of the rest.
macro_rules! method {
    ($name:literal, $request:expr) => {
        // Every response begins with its header, and the decoder skips other fields.
        method!($name, $request, |_got: pb::CompactionResponse| {
            Response::Done
        })
    };
    ($name:literal, $request:expr, |$got:ident: $response:ty| $body:expr) => {
        Method($name, $request.encode_to_vec(), |responses| {
            let $got: $response = decode(responses)?;
            Ok((header($got.header), $body))
        })
    };
}

/// What a call has brought beside its response.
#[derive(Default)]
pub(super) struct Extra {
    pub(super) token: String,
    /// The client URLs of members.
    pub(super) urls: Vec<(String, i64)>,
}

/// Makes one call.
///
/// # Panics
/// For a watch or a renewal, which are streams that their clients drive.
pub(super) async fn perform(line: Line<'_>, request: &Request, extra: &mut Extra) -> Reply {
    if let Request::Observe(name) = request {
        return observe(line, name).await;
    }
    let Method(name, encoded, read) = method(request);
    let responses = line.all(name, encoded).await?;
    match request {
        Request::Admin(Admin::Login(..)) => {
            extra.token = decode::<pb::AuthenticateResponse>(&responses)?.token;
        }
        Request::Plain(Plain::Members) => {
            for member in decode::<pb::MemberListResponse>(&responses)?.members {
                let id = member.id.cast_signed();
                extra
                    .urls
                    .extend(member.client_ur_ls.into_iter().map(|url| (url, id)));
            }
        }
        _ => {}
    }
    read(&responses)
}

fn method(request: &Request) -> Method {
    match request {
        Request::Kv(op) => kv(op),
        Request::Stream(range) => Method(
            "KV/RangeStream",
            // A stream takes a sort target only without an order, which means ascending.
            pb::RangeRequest {
                sort_order: 0,
                ..messages::range(range)
            }
            .encode_to_vec(),
            |pieces| {
                let whole = decode::<pb::RangeStreamResponse>(pieces)?.range_response;
                Ok(messages::response(&response_op::Response::ResponseRange(
                    whole.unwrap_or_default(),
                )))
            },
        ),
        &Request::Compact(revision, physical) => {
            method!("KV/Compact", pb::CompactionRequest { revision, physical })
        }
        &Request::Grant(id, ttl) => method!(
            "Lease/LeaseGrant",
            pb::LeaseGrantRequest { ttl, id },
            |got: pb::LeaseGrantResponse| Response::Lease(got.id, got.ttl)
        ),
        &Request::Revoke(id) => method!("Lease/LeaseRevoke", pb::LeaseRevokeRequest { id }),
        &Request::TimeToLive(id) => {
            let request = pb::LeaseTimeToLiveRequest { id, keys: true };
            method!(
                "Lease/LeaseTimeToLive",
                request,
                |got: pb::LeaseTimeToLiveResponse| {
                    let keys = got.keys.iter().map(|key| text(key)).collect();
                    Response::TimeToLive(got.ttl, got.granted_ttl, keys)
                }
            )
        }
        Request::Leases => method!("Lease/LeaseLeases", (), |got: pb::LeaseLeasesResponse| {
            Response::Ids(got.leases.iter().map(|lease| lease.id).collect())
        }),
        Request::Lock(place) => {
            let request = lock::LockRequest {
                name: bytes(&place.name),
                lease: place.lease,
            };
            method!("v3lockpb.Lock/Lock", request, |got: lock::LockResponse| {
                Response::Place(text(&got.key), 0)
            })
        }
        Request::Unlock(place) => method!(
            "v3lockpb.Lock/Unlock",
            lock::UnlockRequest {
                key: bytes(&place.key())
            }
        ),
        Request::Campaign(place) => {
            let request = election::CampaignRequest {
                name: bytes(&place.name),
                lease: place.lease,
                value: bytes(&place.value),
            };
            method!(
                "v3electionpb.Election/Campaign",
                request,
                |got: election::CampaignResponse| {
                    let leader = got.leader.unwrap_or_default();
                    Response::Place(text(&leader.key), leader.rev)
                }
            )
        }
        Request::Proclaim(place) => {
            let request = election::ProclaimRequest {
                leader: leader(place),
                value: bytes(&place.value),
            };
            method!("v3electionpb.Election/Proclaim", request)
        }
        Request::Resign(place) => method!(
            "v3electionpb.Election/Resign",
            election::ResignRequest {
                leader: leader(place)
            }
        ),
        Request::Leader(name) => {
            let request = election::LeaderRequest { name: bytes(name) };
            method!(
                "v3electionpb.Election/Leader",
                request,
                |got: election::LeaderResponse| {
                    Response::Leaders(got.kv.iter().map(key_value).collect())
                }
            )
        }
        Request::Status => method!("Maintenance/Status", (), |got: pb::StatusResponse| {
            Response::Status(got.leader.cast_signed(), got.errors)
        }),
        &Request::HashKeys(revision) => method!(
            "Maintenance/HashKV",
            pb::HashKvRequest { revision },
            |got: pb::HashKvResponse| {
                Response::Hash(got.hash, got.hash_revision, got.compact_revision)
            }
        ),
        Request::MoveLeader(id) => method!(
            "Maintenance/MoveLeader",
            pb::MoveLeaderRequest {
                target_id: id.cast_unsigned()
            }
        ),
        Request::Disarm(member) => alarm(AlarmAction::Deactivate, member.cast_unsigned()),
        Request::Plain(call) => plain(*call),
        Request::Admin(call) => admin(call),
        Request::Watch(_) | Request::Renew(_) | Request::Observe(_) => {
            unreachable!("a stream has a caller of its own")
        }
    }
}

fn kv(op: &Op) -> Method {
    use response_op::Response::{ResponseDeleteRange, ResponsePut, ResponseRange, ResponseTxn};
    macro_rules! op {
        ($name:literal, $request:expr, $variant:ident) => {
            Method($name, $request.encode_to_vec(), |got| {
                Ok(messages::response(&$variant(decode(got)?)))
            })
        };
    }
    match op {
        Op::Get(range) => op!("KV/Range", messages::range(range), ResponseRange),
        Op::Put(put) => op!("KV/Put", messages::put(put), ResponsePut),
        Op::Delete(delete) => op!(
            "KV/DeleteRange",
            messages::delete(delete),
            ResponseDeleteRange
        ),
        Op::Txn(txn) => op!("KV/Txn", messages::txn(txn), ResponseTxn),
    }
}

fn leader(place: &Place) -> Option<election::LeaderKey> {
    Some(election::LeaderKey {
        name: bytes(&place.name),
        key: bytes(&place.key()),
        rev: place.created,
        lease: place.lease,
    })
}

async fn observe(line: Line<'_>, name: &str) -> Reply {
    let request = election::LeaderRequest { name: bytes(name) }.encode_to_vec();
    let mut leaders = Vec::new();
    let line = Line {
        is_long: true,
        ..line
    };
    // etcd sends the head of the response only with the first leader.
    if let Ok(stream) = runtime::timeout(
        OBSERVES.0,
        line.open("v3electionpb.Election/Observe", once(request)),
    )
    .await
    {
        let mut stream = stream?;
        while leaders.len() < OBSERVES.1
            && let Ok(next) = runtime::timeout(OBSERVES.0, stream.message()).await
            && let Some(next) = next?
        {
            leaders.extend(
                decode::<election::LeaderResponse>(&[next])?
                    .kv
                    .as_ref()
                    .map(key_value),
            );
        }
    }
    Ok((Header::default(), Response::Leaders(leaders)))
}

fn alarm(action: AlarmAction, member_id: u64) -> Method {
    let request = pb::AlarmRequest {
        action: action.into(),
        member_id,
        alarm: pb::AlarmType::Nospace.into(),
    };
    method!("Maintenance/Alarm", request)
}

fn plain(call: Plain) -> Method {
    let urls = |url: &str| vec![url.to_owned()];
    match call {
        Plain::Members => method!("Cluster/MemberList", (), |got: pb::MemberListResponse| {
            Response::Ids(
                got.members
                    .iter()
                    .map(|member| member.id.cast_signed())
                    .collect(),
            )
        }),
        Plain::Alarms => method!("Maintenance/Alarm", (), |got: pb::AlarmResponse| {
            Response::Ids(
                got.alarms
                    .iter()
                    .map(|alarm| alarm.member_id.cast_signed())
                    .collect(),
            )
        }),
        Plain::Arm => alarm(AlarmAction::Activate, NOBODY),
        Plain::Disarm => alarm(AlarmAction::Deactivate, NOBODY),
        Plain::Defragment => method!("Maintenance/Defragment", ()),
        Plain::Hash => method!("Maintenance/Hash", ()),
        Plain::Snapshot => Method("Maintenance/Snapshot", Vec::new(), |pieces| {
            let mut file = Vec::new();
            for piece in pieces.chunks(1) {
                file.extend_from_slice(&decode::<pb::SnapshotResponse>(piece)?.blob);
            }
            let (content, sum) = file.split_at(file.len().saturating_sub(32));
            Ok((
                Header::default(),
                Response::Flag(Sha256::digest(content)[..] == *sum),
            ))
        }),
        Plain::Health => Method("grpc.health.v1.Health/Check", Vec::new(), |got| {
            let status = decode::<health::HealthCheckResponse>(got)?.status();
            Ok((
                Header::default(),
                Response::Flag(status == health::health_check_response::ServingStatus::Serving),
            ))
        }),
        Plain::AddBadMember => method!(
            "Cluster/MemberAdd",
            pb::MemberAddRequest {
                peer_ur_ls: urls("no url"),
                is_learner: true
            }
        ),
        Plain::RemoveNoMember => method!(
            "Cluster/MemberRemove",
            pb::MemberRemoveRequest { id: NOBODY }
        ),
        Plain::UpdateNoMember => method!(
            "Cluster/MemberUpdate",
            pb::MemberUpdateRequest {
                id: NOBODY,
                peer_ur_ls: urls("https://192.0.2.1:1")
            }
        ),
        Plain::PromoteNoMember => method!(
            "Cluster/MemberPromote",
            pb::MemberPromoteRequest { id: NOBODY }
        ),
        Plain::BadDowngrade => method!(
            "Maintenance/Downgrade",
            pb::DowngradeRequest {
                action: 0,
                version: "none".to_owned()
            }
        ),
    }
}

const ACCESS: [(Access, Type); 3] = [
    (Access::Read, Type::Read),
    (Access::Write, Type::Write),
    (Access::Both, Type::Readwrite),
];

fn admin(call: &Admin) -> Method {
    match call.clone() {
        Admin::Enable => method!("Auth/AuthEnable", ()),
        Admin::Disable => method!("Auth/AuthDisable", ()),
        Admin::IsEnabled => method!("Auth/AuthStatus", (), |got: pb::AuthStatusResponse| {
            Response::Flag(got.enabled)
        }),
        Admin::Login(name, password) => method!(
            "Auth/Authenticate",
            pb::AuthenticateRequest { name, password }
        ),
        Admin::AddUser(name, password) => method!(
            "Auth/UserAdd",
            pb::AuthUserAddRequest {
                name,
                password,
                ..Default::default()
            }
        ),
        Admin::SetPassword(name, password) => method!(
            "Auth/UserChangePassword",
            pb::AuthUserChangePasswordRequest {
                name,
                password,
                ..Default::default()
            }
        ),
        Admin::DeleteUser(name) => method!("Auth/UserDelete", pb::AuthUserDeleteRequest { name }),
        Admin::GetUser(name) => method!(
            "Auth/UserGet",
            pb::AuthUserGetRequest { name },
            |got: pb::AuthUserGetResponse| Response::Names(got.roles)
        ),
        Admin::ListUsers => method!("Auth/UserList", (), |got: pb::AuthUserListResponse| {
            Response::Names(got.users)
        }),
        Admin::GrantRole(user, role) => method!(
            "Auth/UserGrantRole",
            pb::AuthUserGrantRoleRequest { user, role }
        ),
        Admin::RevokeRole(name, role) => method!(
            "Auth/UserRevokeRole",
            pb::AuthUserRevokeRoleRequest { name, role }
        ),
        Admin::AddRole(name) => method!("Auth/RoleAdd", pb::AuthRoleAddRequest { name }),
        Admin::DeleteRole(role) => method!("Auth/RoleDelete", pb::AuthRoleDeleteRequest { role }),
        Admin::GetRole(role) => method!(
            "Auth/RoleGet",
            pb::AuthRoleGetRequest { role },
            |got: pb::AuthRoleGetResponse| {
                let permissions = got.perm.iter().filter_map(|one| {
                    let (access, _) = ACCESS
                        .into_iter()
                        .find(|(_, kind)| *kind == one.perm_type())?;
                    Some((Keys::between(text(&one.key), text(&one.range_end)), access))
                });
                Response::Permissions(permissions.collect())
            }
        ),
        Admin::ListRoles => method!("Auth/RoleList", (), |got: pb::AuthRoleListResponse| {
            Response::Names(got.roles)
        }),
        Admin::Permit(name, keys, access) => {
            let kind = ACCESS.into_iter().find(|(known, _)| *known == access);
            let perm = kind.map(|(_, kind)| Permission {
                perm_type: kind.into(),
                key: bytes(&keys.key),
                range_end: bytes(&keys.end),
            });
            method!(
                "Auth/RoleGrantPermission",
                pb::AuthRoleGrantPermissionRequest { name, perm }
            )
        }
        Admin::Forbid(role, keys) => {
            let request = pb::AuthRoleRevokePermissionRequest {
                role,
                key: bytes(&keys.key),
                range_end: bytes(&keys.end),
            };
            method!("Auth/RoleRevokePermission", request)
        }
    }
}
