//! Calls through the JSON gateway. The conversions are the harness's own, so that the judge of the
//! gRPC calls also judges those of the node.

use std::future::poll_fn;
use std::pin::Pin;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use prost::encoding::{WireType, decode_key, decode_varint, encode_key, encode_varint};
use quorate::proto::schema::{Field, Kind, METHODS, MessageType, Method};
use quorate::transport::Channel;
use serde_json::{Map, Value};
use tonic::codegen::{Body as _, Service as _, http};
use tonic::{Code, Status};

/// The unary methods, each with its path in etcd's gateway.
const ROUTES: [(&str, &str); 38] = [
    ("KV/Range", "kv/range"),
    ("KV/Put", "kv/put"),
    ("KV/DeleteRange", "kv/deleterange"),
    ("KV/Txn", "kv/txn"),
    ("KV/Compact", "kv/compaction"),
    ("Lease/LeaseGrant", "lease/grant"),
    ("Lease/LeaseRevoke", "lease/revoke"),
    ("Lease/LeaseTimeToLive", "lease/timetolive"),
    ("Lease/LeaseLeases", "lease/leases"),
    ("Lock/Lock", "lock/lock"),
    ("Lock/Unlock", "lock/unlock"),
    ("Election/Campaign", "election/campaign"),
    ("Election/Proclaim", "election/proclaim"),
    ("Election/Resign", "election/resign"),
    ("Election/Leader", "election/leader"),
    ("Maintenance/Status", "maintenance/status"),
    ("Maintenance/Alarm", "maintenance/alarm"),
    ("Maintenance/HashKV", "maintenance/hashkv"),
    ("Maintenance/MoveLeader", "maintenance/transfer-leadership"),
    ("Cluster/MemberList", "cluster/member/list"),
    ("Cluster/MemberAdd", "cluster/member/add"),
    ("Cluster/MemberRemove", "cluster/member/remove"),
    ("Auth/AuthEnable", "auth/enable"),
    ("Auth/AuthDisable", "auth/disable"),
    ("Auth/AuthStatus", "auth/status"),
    ("Auth/Authenticate", "auth/authenticate"),
    ("Auth/UserAdd", "auth/user/add"),
    ("Auth/UserGet", "auth/user/get"),
    ("Auth/UserList", "auth/user/list"),
    ("Auth/UserDelete", "auth/user/delete"),
    ("Auth/UserChangePassword", "auth/user/changepw"),
    ("Auth/UserGrantRole", "auth/user/grant"),
    ("Auth/UserRevokeRole", "auth/user/revoke"),
    ("Auth/RoleAdd", "auth/role/add"),
    ("Auth/RoleGet", "auth/role/get"),
    ("Auth/RoleDelete", "auth/role/delete"),
    ("Auth/RoleGrantPermission", "auth/role/grant"),
    ("Auth/RoleRevokePermission", "auth/role/revoke"),
];

/// A method, and its path in the gateway.
pub(super) struct Route(&'static Method, &'static str);

impl Route {
    /// The route of a method such as `KV/Put` or `v3lockpb.Lock/Lock`, if it has one.
    pub(super) fn of(method: &str) -> Option<Self> {
        let name = method.rsplit('.').next()?;
        let (_, path) = ROUTES.iter().find(|(known, _)| *known == name)?;
        let is_named = |known: &&Method| known.path.rsplit('.').next() == Some(name);
        Some(Self(METHODS.iter().find(is_named)?, path))
    }

    /// Makes a call with an encoded request, and returns the encoded response.
    pub(super) async fn call(
        self,
        mut channel: Channel,
        head: http::request::Builder,
        request: Vec<u8>,
    ) -> Result<Bytes, Status> {
        let Self(method, path) = self;
        let object = to_json(&request, method.request).expect("the request is well encoded");
        let request = head
            .uri(format!("/v3/{path}"))
            .body(tonic::body::Body::new(object.to_string()));
        let request = request.expect("a token is text");
        let (head, mut body) = channel.call(request).await?.into_parts();
        let mut text = Vec::new();
        while let Some(frame) = poll_fn(|context| Pin::new(&mut body).poll_frame(context)).await {
            text.extend_from_slice(&frame?.into_data().unwrap_or_default());
        }
        // A node drops the text of an error while too many such texts wait to be read.
        if text.is_empty() && [503, 504].contains(&head.status.as_u16()) {
            return Err(Status::unavailable(head.status.to_string()));
        }
        let malformed = || {
            let text = String::from_utf8_lossy(&text);
            Status::internal(format!("the gateway sent {}: {text}", head.status))
        };
        let object: Value = serde_json::from_slice(&text).map_err(|_| malformed())?;
        if !head.status.is_success() {
            return Err(error(&object).unwrap_or_else(malformed));
        }
        let response = from_json(&object, method.response).ok_or_else(malformed)?;
        Ok(response.into())
    }
}

fn error(object: &Value) -> Option<Status> {
    let code = Code::from_i32(object["code"].as_i64()?.try_into().ok()?);
    Some(Status::new(code, object["message"].as_str()?))
}

/// An encoded message without packed fields as an object. Half of the objects have the fields'
/// other names.
fn to_json(mut message: &[u8], kind: &MessageType) -> Option<Value> {
    let (mut object, has_other_names) = (Map::new(), message.len().is_multiple_of(2));
    while !message.is_empty() {
        let (tag, wire_type) = decode_key(&mut message).ok()?;
        let field = kind.fields.iter().find(|field| field.number == tag)?;
        let number = decode_varint(&mut message).ok()?;
        let length = match wire_type {
            WireType::LengthDelimited => usize::try_from(number).ok()?,
            _ => 0,
        };
        let content = message.split_off(..length)?;
        let value: Value = match field.kind {
            Kind::Bool => (number != 0).into(),
            Kind::Int64 => number.cast_signed().to_string().into(),
            Kind::Uint64 => number.to_string().into(),
            Kind::Uint32 => number.into(),
            Kind::String => String::from_utf8_lossy(content).into(),
            Kind::Bytes => STANDARD.encode(content).into(),
            Kind::Enum(names) => {
                let mut names = names.iter();
                let (name, _) = names.find(|(_, known)| u64::try_from(*known) == Ok(number))?;
                (*name).into()
            }
            Kind::Message(inner) => to_json(content, inner)?,
        };
        let name = if has_other_names {
            field.json_name
        } else {
            field.name
        };
        if field.is_repeated {
            let list = object.entry(name).or_insert(Value::Array(Vec::new()));
            list.as_array_mut()?.push(value);
        } else {
            object.insert(name.to_owned(), value);
        }
    }
    Some(object.into())
}

/// Encodes an object. `None` unless it has exactly the form in which etcd writes it.
fn from_json(object: &Value, kind: &MessageType) -> Option<Vec<u8>> {
    let mut message = Vec::new();
    for (name, value) in object.as_object()? {
        let field = kind.fields.iter().find(|field| field.name == name)?;
        let values = if field.is_repeated {
            value.as_array()?.as_slice()
        } else {
            std::slice::from_ref(value)
        };
        for value in values {
            encode(value, field, &mut message)?;
        }
    }
    Some(message)
}

fn encode(value: &Value, field: &Field, message: &mut Vec<u8>) -> Option<()> {
    let text = value.as_str();
    let (number, content) = match field.kind {
        Kind::Bool => (value.as_bool()?.into(), None),
        Kind::Int64 => (text?.parse::<i64>().ok()?.cast_unsigned(), None),
        Kind::Uint64 => (text?.parse().ok()?, None),
        Kind::Uint32 => (value.as_u64()?, None),
        Kind::Enum(names) => {
            let (_, number) = names.iter().find(|(name, _)| Some(*name) == text)?;
            (u64::try_from(*number).ok()?, None)
        }
        Kind::String => (0, Some(text?.as_bytes().to_vec())),
        Kind::Bytes => (0, Some(STANDARD.decode(text?).ok()?)),
        Kind::Message(inner) => (0, Some(from_json(value, inner)?)),
    };
    if let Some(content) = content {
        encode_key(field.number, WireType::LengthDelimited, message);
        encode_varint(content.len() as u64, message);
        message.extend(content);
    } else {
        encode_key(field.number, WireType::Varint, message);
        encode_varint(number, message);
    }
    Some(())
}
