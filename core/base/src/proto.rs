//! The generated protobuf types: etcd's wire format and our own for what is stored and replicated.
//!
//! `core/proto` holds the protobuf files and the code that `cargo run -p quorate-protobuf`
//! generates from them.
#![allow(
    missing_docs,
    clippy::all,
    clippy::pedantic,
    clippy::allow_attributes_without_reason,
    unreachable_pub,
    unused_qualifications,
    reason = "generated code"
)]

use std::fmt;

mod keys;
pub mod schema;

/// Keys and events as etcd's clients see them.
pub mod mvccpb {
    include!("../../proto/generated/mvccpb.rs");
}
/// Permissions of etcd's users.
pub mod authpb {
    include!("../../proto/generated/authpb.rs");
}
/// The etcd v3 services and messages.
pub mod etcdserverpb {
    include!("../../proto/generated/etcdserverpb.rs");
}
/// Locks.
pub mod v3lockpb {
    include!("../../proto/generated/v3lockpb.rs");
}
/// Elections.
pub mod v3electionpb {
    include!("../../proto/generated/v3electionpb.rs");
}
/// The packages of gRPC itself, nested as their names are.
pub mod grpc {
    pub mod health {
        pub mod v1 {
            include!("../../proto/generated/grpc.health.v1.rs");
        }
    }
}
/// The health protocol of gRPC.
pub use grpc::health::v1 as health;
/// Our own packages, nested as their names are.
pub mod quorate {
    pub mod admin {
        pub mod v1 {
            include!("../../proto/generated/quorate.admin.v1.rs");
        }
    }
    pub mod store {
        pub mod v1 {
            include!("../../proto/generated/quorate.store.v1.rs");
        }
    }
    pub mod join {
        pub mod v1 {
            include!("../../proto/generated/quorate.join.v1.rs");
        }
    }
    pub mod peer {
        pub mod v1 {
            include!("../../proto/generated/quorate.peer.v1.rs");
        }
    }
}
/// The calls of the admin socket.
pub use quorate::admin::v1 as admin;
/// How a node becomes a member.
pub use quorate::join::v1 as join;
/// The calls between members.
pub use quorate::peer::v1 as peer;
/// The stored and replicated messages.
pub use quorate::store::v1 as store;

/// Omits the join lines, because they hold the token.
impl fmt::Debug for admin::AddNodeReply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AddNodeReply")
            .field("token_id", &self.token_id)
            .field("expires_at_ms", &self.expires_at_ms)
            .field("uses", &self.uses)
            .field("addresses", &self.addresses)
            .finish_non_exhaustive()
    }
}

/// Omits the seed, which is the cluster's signing key.
impl fmt::Debug for join::SignerHandOver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SignerHandOver").finish_non_exhaustive()
    }
}

/// Shows messages without their password, its hash, their token or their private keys.
macro_rules! named_only {
    ($($message:ty: $field:ident,)+) => {
        $(impl fmt::Debug for $message {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.debug_struct(stringify!($message))
                    .field(stringify!($field), &self.$field)
                    .finish_non_exhaustive()
            }
        })+
    };
}

named_only! {
    etcdserverpb::AuthenticateRequest: name,
    etcdserverpb::AuthenticateResponse: header,
    etcdserverpb::AuthUserAddRequest: name,
    etcdserverpb::AuthUserChangePasswordRequest: name,
    join::KubernetesSecrets: public,
    store::UserAdd: name,
    store::PasswordChange: name,
    store::User: name,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_holds_a_secret_is_shown_without_it() {
        let reply = admin::AddNodeReply {
            line: "SECRET".to_owned(),
            token_id: "shown".to_owned(),
            alternatives: vec!["SECRET".to_owned()],
            ..admin::AddNodeReply::default()
        };
        let text = format!("{reply:?}");
        assert!(text.contains("shown") && !text.contains("SECRET"), "{text}");
        let signer = join::SignerHandOver {
            seed: b"SECRET".to_vec().into(),
            ..join::SignerHandOver::default()
        };
        assert!(!format!("{signer:?}").contains("SECRET"));
        let login = etcdserverpb::AuthenticateRequest {
            name: "shown".to_owned(),
            password: "SECRET".to_owned(),
        };
        let text = format!("{login:?}");
        assert!(text.contains("shown") && !text.contains("SECRET"), "{text}");
    }
}
