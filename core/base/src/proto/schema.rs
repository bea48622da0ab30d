//! The methods and messages of the etcd API as data: what there is to call, and how a message is
//! written as JSON.
//!
//! The tables are generated from the protobuf files, like the types.

/// A method of a gRPC service.
pub struct Method {
    /// The path of its calls, `/package.Service/Method`.
    pub path: &'static str,
    /// How many messages both sides send.
    pub shape: Shape,
    /// What the client sends.
    pub request: &'static MessageType,
    /// What the server sends.
    pub response: &'static MessageType,
}

/// How many messages the two sides of a call send.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shape {
    /// One each.
    Unary,
    /// One request, and any number of responses.
    ServerStream,
    /// Any number of requests, and one response.
    ClientStream,
    /// Any number each.
    BidiStream,
}

/// A message type. It has no `Debug`, because message types may be recursive.
pub struct MessageType {
    /// Its fields, by number.
    pub fields: &'static [Field],
}

/// A field of a message.
pub struct Field {
    /// The field's number.
    pub number: u32,
    /// Its name in the protobuf file.
    pub name: &'static str,
    /// Its other name in JSON.
    pub json_name: &'static str,
    /// The name of the `oneof` that the field belongs to. A message has at most one field of a
    /// `oneof`.
    pub choice: Option<&'static str>,
    /// Whether it may have several values.
    pub is_repeated: bool,
    /// The type of a field's values.
    pub kind: Kind,
}

/// The type of a field's values.
#[derive(Clone, Copy)]
pub enum Kind {
    /// Yes or no.
    Bool,
    /// A signed number of 64 bits.
    Int64,
    /// A number of 64 bits.
    Uint64,
    /// A number of 32 bits.
    Uint32,
    /// Text.
    String,
    /// Any bytes.
    Bytes,
    /// One of some names, each with its number.
    Enum(&'static [(&'static str, i32)]),
    /// A message.
    Message(&'static MessageType),
}

include!("../../../proto/generated/schema.rs");

impl Method {
    /// The index in [`METHODS`] of the method with this path.
    #[must_use]
    pub fn find(path: &str) -> Option<usize> {
        METHODS
            .binary_search_by(|method| method.path.cmp(path))
            .ok()
    }

    /// The names of its service and of the method itself.
    #[must_use]
    pub fn names(&self) -> (&'static str, &'static str) {
        let names = self.path[1..].split_once('/');
        names.expect("a path has two parts")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_method_is_found_by_its_path() {
        assert!(METHODS.len() > 30);
        for (place, method) in METHODS.iter().enumerate() {
            assert_eq!(Method::find(method.path), Some(place));
        }
        assert_eq!(Method::find("/etcdserverpb.KV/Nothing"), None);
        let range = &METHODS[Method::find("/etcdserverpb.KV/Range").unwrap()];
        assert_eq!(range.names(), ("etcdserverpb.KV", "Range"));
    }
}
