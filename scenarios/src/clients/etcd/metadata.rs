//! What a call says beside its messages: headers, a deadline, and its encoding.
//!
//! None of this may change a response, except that a call may end at its deadline, or when it
//! requires a leader and the node has none.

use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use quorate::transport::ResponseTimeout;
use quorate_jepsen_style::random::Random;
use tonic::codegen::http;

use super::link::TIMEOUT;

/// Headers that a node has to ignore. Only members may send those that begin with `quorate`.
const IGNORED: [(&str, &str); 10] = [
    ("quorate-user", "root"),
    ("quorate-user", "ann"),
    ("quorate-index", "0"),
    ("quorate-index", "999999999"),
    ("quorate-client", "1"),
    ("quorate-stamped", "true"),
    ("grpc-accept-encoding", "gzip"),
    ("client-api-version", "3.5"),
    ("x-trace-bin", "AAEC"),
    ("x-empty", ""),
];

/// How the messages of a call are sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Encoding {
    Protobuf,
    Gzip,
    /// Through the JSON gateway, if the call is unary.
    Json,
}

/// The metadata of one call.
#[derive(Debug, Clone)]
pub(super) struct Metadata {
    pub(super) encoding: Encoding,
    pub(super) requires_leader: bool,
    /// How long the client waits.
    pub(super) timeout: Duration,
    /// Whether the client tells the node its timeout.
    pub(super) has_deadline: bool,
    token_header: &'static str,
    ignored: Vec<(&'static str, &'static str)>,
}

impl Metadata {
    /// Draws the metadata of a call. A choice is unusual once in `rarity` times, or never for 0.
    pub(super) fn draw(rarity: u64, random: &mut Random) -> Self {
        let mut is_drawn = || rarity > 0 && random.below(rarity) == 0;
        let encoding = match (is_drawn(), is_drawn()) {
            (true, _) => Encoding::Json,
            (_, true) => Encoding::Gzip,
            _ => Encoding::Protobuf,
        };
        Self {
            encoding,
            requires_leader: is_drawn(),
            timeout: TIMEOUT,
            has_deadline: is_drawn(),
            token_header: if is_drawn() { "authorization" } else { "token" },
            ignored: IGNORED.into_iter().filter(|_| is_drawn()).collect(),
        }
    }

    fn headers(&self) -> impl Iterator<Item = (&'static str, String)> {
        let leader = self.requires_leader.then_some(("hasleader", "true"));
        let fixed = self.ignored.iter().copied().chain(leader);
        let deadline = self
            .has_deadline
            .then(|| ("grpc-timeout", format!("{}m", self.timeout.as_millis())));
        fixed
            .map(|(name, value)| (name, value.to_owned()))
            .chain(deadline)
    }

    /// The head of a request, without its path.
    pub(super) fn head(&self, token: Option<&str>, is_json: bool) -> http::request::Builder {
        let mut head = http::Request::builder()
            .method("POST")
            .extension(ResponseTimeout(self.timeout));
        if let Some(token) = token {
            head = head.header(
                if is_json {
                    "authorization"
                } else {
                    self.token_header
                },
                token,
            );
        }
        if self.encoding == Encoding::Gzip {
            head = head.header("grpc-encoding", "gzip");
        }
        for (name, value) in self.headers() {
            if is_json {
                head = head.header(format!("grpc-metadata-{name}"), &value);
            }
            head = head.header(name, value);
        }
        head
    }
}

impl fmt::Display for Metadata {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let encoding =
            (self.encoding != Encoding::Protobuf).then(|| format!("{:?}", self.encoding));
        let headers = self
            .headers()
            .map(|(name, value)| format!("{name}={value}"));
        formatter.write_str(&Vec::from_iter(headers.chain(encoding)).join(" "))
    }
}

impl Encoding {
    /// A message in its frame of gRPC.
    pub(super) fn frame(self, message: &[u8]) -> Bytes {
        let zipped = (self == Self::Gzip).then(|| gzip(message));
        let content = zipped.as_deref().unwrap_or(message);
        let length = (content.len() as u32).to_be_bytes();
        [&[u8::from(zipped.is_some())], &length[..], content]
            .concat()
            .into()
    }
}

/// RFC 1952 with stored blocks, which cost no CPU time.
fn gzip(message: &[u8]) -> Vec<u8> {
    let mut zipped = vec![0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 0xff];
    for block in message.chunks(u16::MAX.into()).chain([&[][..]]) {
        let length = block.len() as u16;
        zipped.push(block.is_empty().into());
        zipped.extend([length, !length].map(u16::to_le_bytes).as_flattened());
        zipped.extend(block);
    }
    let end = [crc32fast::hash(message), message.len() as u32];
    zipped.extend(end.map(u32::to_le_bytes).as_flattened());
    zipped
}
