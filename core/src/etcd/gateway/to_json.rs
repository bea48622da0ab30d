//! An encoded message as a JSON object, in pieces.
//!
//! As in etcd, fields have their names from the protobuf file, bytes are base64, numbers of 64 bits
//! are strings, and fields that are zero are left out. The encoded message already omits them.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::{Buf as _, Bytes};
use prost::encoding::{WireType, decode_key, decode_varint};
use tonic::Status;

use crate::proto::schema::{Field, Kind, MessageType};

/// A piece is cut when it has this size. One large value makes a larger piece.
const PIECE_BYTES: usize = 64 * 1024;

/// Converts a message to JSON piece by piece.
pub(super) struct JsonText {
    /// The message, or its present part. A part has whole fields.
    message: Bytes,
    /// The bytes of the parts that are still to come.
    missing: usize,
    /// Where the next field begins.
    at: usize,
    /// The message and its nested messages whose end is not yet written, the outermost first.
    open: Vec<Open>,
    /// The text before the first piece.
    before: String,
    /// The text after the last piece.
    behind: &'static str,
}

/// An object that was begun.
struct Open {
    kind: &'static MessageType,
    end: usize,
    is_empty: bool,
    /// The number of the field whose list was begun.
    list: Option<u32>,
}

impl Open {
    const fn new(kind: &'static MessageType, end: usize) -> Self {
        Self {
            kind,
            end,
            is_empty: true,
            list: None,
        }
    }

    /// Writes the text that precedes a value.
    fn begin_value(&mut self, field: &Field, text: &mut String) {
        if self.list == Some(field.number) {
            return text.push(',');
        }
        self.end_list(text);
        if !std::mem::replace(&mut self.is_empty, false) {
            text.push(',');
        }
        text.push('"');
        text.push_str(field.name);
        text.push_str("\":");
        if field.is_repeated {
            text.push('[');
            self.list = Some(field.number);
        }
    }

    fn end_list(&mut self, text: &mut String) {
        if self.list.take().is_some() {
            text.push(']');
        }
    }
}

impl JsonText {
    /// Takes the first message from `framed`, or its beginning. The JSON text is written between
    /// `before` and `behind`.
    pub(super) fn new(
        framed: &mut Bytes,
        kind: &'static MessageType,
        before: &'static str,
        behind: &'static str,
    ) -> Self {
        let _is_compressed = framed.try_get_u8();
        let length = framed.try_get_u32().unwrap_or_default() as usize;
        let message = framed.split_to(length.min(framed.len()));
        Self {
            open: vec![Open::new(kind, message.len())],
            missing: length - message.len(),
            message,
            at: 0,
            before: format!("{before}{{"),
            behind,
        }
    }

    /// Whether all of it was written.
    pub(super) fn is_done(&self) -> bool {
        self.open.is_empty()
    }

    /// Whether the text cannot go on without the next part of the message.
    pub(super) fn needs_part(&self) -> bool {
        self.missing > 0 && self.open.len() == 1 && self.at == self.message.len()
    }

    /// Takes the next part of the message.
    pub(super) fn go_on_with(&mut self, part: Bytes) {
        if let Some(outermost) = self.open.first_mut() {
            outermost.end = part.len();
        }
        self.missing = self.missing.saturating_sub(part.len());
        (self.message, self.at) = (part, 0);
    }

    /// The next piece.
    ///
    /// # Errors
    /// When the message is damaged, which only a bug can cause.
    pub(super) fn next_piece(&mut self) -> Result<Bytes, Status> {
        let mut text = std::mem::take(&mut self.before);
        while text.len() < PIECE_BYTES
            && !self.needs_part()
            && let Some(open) = self.open.last_mut()
        {
            if self.at < open.end {
                self.write_field(&mut text)
                    .map_err(|error| Status::internal(error.to_string()))?;
                continue;
            }
            open.end_list(&mut text);
            text.push('}');
            self.open.pop();
            if self.open.is_empty() {
                text.push_str(self.behind);
            }
        }
        if self.needs_part() {
            // Releases this part, because the next part may be waiting for its memory.
            self.go_on_with(Bytes::new());
        }
        Ok(text.into())
    }

    fn write_field(&mut self, text: &mut String) -> Result<(), prost::DecodeError> {
        let Some(open) = self.open.last_mut() else {
            return Ok(());
        };
        let end = open.end;
        let mut rest = &self.message[self.at..end];
        let (number, wire_type) = decode_key(&mut rest)?;
        let value = match wire_type {
            WireType::LengthDelimited => {
                let length = usize::try_from(decode_varint(&mut rest)?).unwrap_or(usize::MAX);
                // A length beyond the end would be a bug of the encoder, and the text ends early.
                let (value, behind) = rest.split_at(length.min(rest.len()));
                rest = behind;
                value
            }
            _ => {
                let value = rest;
                decode_varint(&mut rest)?;
                &value[..value.len() - rest.len()]
            }
        };
        self.at = end - rest.len();
        let Some(field) = open.kind.fields.iter().find(|field| field.number == number) else {
            return Ok(());
        };
        match field.kind {
            Kind::Message(kind) => {
                open.begin_value(field, text);
                text.push('{');
                let value_end = self.at;
                self.at -= value.len();
                self.open.push(Open::new(kind, value_end));
            }
            Kind::Bytes => {
                open.begin_value(field, text);
                text.push('"');
                STANDARD.encode_string(value, text);
                text.push('"');
            }
            Kind::String => {
                open.begin_value(field, text);
                let value = String::from_utf8_lossy(value);
                text.push_str(&serde_json::Value::from(value).to_string());
            }
            // A packed list of numbers is one field.
            scalar => {
                let mut values = value;
                while values.has_remaining() {
                    let value = decode_varint(&mut values)?;
                    open.begin_value(field, text);
                    text.push_str(&scalar_text(scalar, value));
                }
            }
        }
        Ok(())
    }
}

fn scalar_text(kind: Kind, value: u64) -> String {
    match kind {
        Kind::Bool => (value != 0).to_string(),
        Kind::Int64 => format!("\"{}\"", value.cast_signed()),
        Kind::Enum(values) => {
            // An enum has 32 bits, which are encoded as 64.
            let number = value.cast_signed() as i32;
            match values.iter().find(|(_, known)| *known == number) {
                Some((name, _)) => format!("\"{name}\""),
                None => number.to_string(),
            }
        }
        Kind::Uint32 => value.to_string(),
        _ => format!("\"{value}\""),
    }
}

#[cfg(test)]
mod tests {
    use prost::Message;

    use super::*;
    use crate::proto::etcdserverpb::{
        AlarmMember, AlarmResponse, HashResponse, Member, MemberListResponse, PutResponse,
        RangeResponse, ResponseHeader, ResponseOp, TxnResponse, WatchResponse, response_op,
    };
    use crate::proto::mvccpb::KeyValue;
    use crate::proto::schema::{METHODS, Method};
    use crate::transport::Outgoing as _;

    /// The text and the number of its pieces.
    fn text(path: &str, message: &impl Message) -> (String, usize) {
        let method = &METHODS[Method::find(path).unwrap()];
        let mut framed = bytes::BytesMut::new();
        message.write_to(&mut framed);
        let mut json = JsonText::new(&mut framed.freeze(), method.response, "", "\n");
        let (mut text, mut pieces) = (Vec::new(), 0);
        while !json.is_done() {
            text.extend_from_slice(&json.next_piece().unwrap());
            pieces += 1;
        }
        (String::from_utf8(text).unwrap(), pieces)
    }

    fn kv(key: &'static str) -> KeyValue {
        KeyValue {
            key: key.into(),
            create_revision: 2,
            lease: -1,
            ..KeyValue::default()
        }
    }

    #[test]
    fn messages_are_written_as_etcd_writes_them() {
        let header = Some(ResponseHeader {
            cluster_id: u64::MAX,
            revision: 3,
            ..ResponseHeader::default()
        });
        let range = RangeResponse {
            header,
            kvs: vec![kv("a"), kv("b")],
            more: true,
            count: 2,
        };
        let expected = concat!(
            r#"{"header":{"cluster_id":"18446744073709551615","revision":"3"},"#,
            r#""kvs":[{"key":"YQ==","create_revision":"2","lease":"-1"},"#,
            r#"{"key":"Yg==","create_revision":"2","lease":"-1"}],"more":true,"count":"2"}"#,
            "\n"
        );
        assert_eq!(text("/etcdserverpb.KV/Range", &range).0, expected);
        let alarms = AlarmResponse {
            header: None,
            alarms: vec![AlarmMember {
                member_id: 7,
                alarm: 1,
            }],
        };
        let expected = "{\"alarms\":[{\"memberID\":\"7\",\"alarm\":\"NOSPACE\"}]}\n";
        assert_eq!(text("/etcdserverpb.Maintenance/Alarm", &alarms).0, expected);
        let hash = HashResponse {
            header: None,
            hash: 9,
        };
        let hash = text("/etcdserverpb.Maintenance/Hash", &hash).0;
        assert_eq!(hash, "{\"hash\":9}\n");
        let list = MemberListResponse {
            header: None,
            members: vec![Member {
                name: "a \"b\"".to_owned(),
                peer_ur_ls: vec!["x".to_owned(), "y".to_owned()],
                ..Member::default()
            }],
        };
        let expected = "{\"members\":[{\"name\":\"a \\\"b\\\"\",\"peerURLs\":[\"x\",\"y\"]}]}\n";
        let list = text("/etcdserverpb.Cluster/MemberList", &list).0;
        assert_eq!(list, expected);
        let watch = text("/etcdserverpb.Watch/Watch", &WatchResponse::default());
        assert_eq!(watch.0, "{}\n");
    }

    #[test]
    fn empty_messages_in_a_list_are_kept() {
        let put = response_op::Response::ResponsePut(PutResponse::default());
        let txn = TxnResponse {
            header: None,
            succeeded: false,
            responses: vec![
                ResponseOp {
                    response: Some(put),
                },
                ResponseOp { response: None },
            ],
        };
        let expected = "{\"responses\":[{\"response_put\":{}},{}]}\n";
        assert_eq!(text("/etcdserverpb.KV/Txn", &txn).0, expected);
    }

    #[test]
    fn large_message_comes_in_pieces_that_make_one_object() {
        let range = RangeResponse {
            kvs: vec![kv("key"); 5_000],
            ..RangeResponse::default()
        };
        let (text, pieces) = text("/etcdserverpb.KV/Range", &range);
        assert!(pieces > 3, "{pieces} pieces");
        let value: serde_json::Value = serde_json::from_str(&text).unwrap();
        assert_eq!(value["kvs"].as_array().unwrap().len(), 5_000);
    }
}
