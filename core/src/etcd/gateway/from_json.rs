//! A JSON object as an encoded message.
//!
//! The text is read once and never becomes a tree, so a request takes no more memory than its text.
//! As in etcd, a field may have its name from the protobuf file or the one in camel case, numbers
//! may be strings, unknown names are ignored, and `null` means that a field is not set.

use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::GeneralPurpose;
use base64::engine::{DecodePaddingMode, GeneralPurposeConfig};
use prost::encoding::{WireType, encode_key, encode_varint};
use serde::de::{
    DeserializeSeed, Deserializer, Error as _, IgnoredAny, MapAccess, SeqAccess, Visitor,
};

use crate::proto::schema::{Field, Kind, MessageType};

const PADDING_OR_NOT: GeneralPurposeConfig =
    GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent);
const STANDARD: GeneralPurpose = GeneralPurpose::new(&base64::alphabet::STANDARD, PADDING_OR_NOT);
const URL_SAFE: GeneralPurpose = GeneralPurpose::new(&base64::alphabet::URL_SAFE, PADDING_OR_NOT);

/// Encodes the object that `text` holds.
pub(super) fn encode(
    text: &[u8],
    kind: &'static MessageType,
) -> Result<Vec<u8>, serde_json::Error> {
    let mut message = Vec::new();
    let object = Object {
        kind,
        message: &mut message,
    };
    object.deserialize(&mut serde_json::Deserializer::from_slice(text))?;
    Ok(message)
}

/// Appends the fields of an object to a message.
struct Object<'a> {
    kind: &'static MessageType,
    message: &'a mut Vec<u8>,
}

impl<'de> DeserializeSeed<'de> for Object<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_map(self)
    }
}

impl<'de> Visitor<'de> for Object<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<(), A::Error> {
        let mut seen: Vec<&Field> = Vec::new();
        while let Some(field) = fields.next_key_seed(FieldName(self.kind))? {
            let Some(field) = field else {
                fields.next_value::<IgnoredAny>()?;
                continue;
            };
            let same = |other: &&Field| {
                other.number == field.number
                    || field.choice.is_some() && other.choice == field.choice
            };
            let value = Value {
                field,
                in_list: false,
                message: &mut *self.message,
            };
            if fields.next_value_seed(value)? == Set::Yes {
                if seen.iter().any(same) {
                    let name = field.choice.unwrap_or(field.name);
                    return Err(A::Error::custom(format_args!("{name} is set twice")));
                }
                seen.push(field);
            }
        }
        Ok(())
    }
}

/// Finds the field for a name.
struct FieldName(&'static MessageType);

impl<'de> DeserializeSeed<'de> for FieldName {
    type Value = Option<&'static Field>;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Self::Value, D::Error> {
        deserializer.deserialize_identifier(self)
    }
}

impl Visitor<'_> for FieldName {
    type Value = Option<&'static Field>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a name")
    }

    fn visit_str<E>(self, name: &str) -> Result<Self::Value, E> {
        let mut fields = self.0.fields.iter();
        Ok(fields.find(|field| field.name == name || field.json_name == name))
    }
}

/// Whether a field has got a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Set {
    Yes,
    /// The value is `null`, or an unknown value of an enum.
    No,
}

/// Appends the value of a field to a message.
struct Value<'a> {
    field: &'static Field,
    /// Whether this is one value of several.
    in_list: bool,
    message: &'a mut Vec<u8>,
}

impl Value<'_> {
    fn check_single<E: serde::de::Error>(&self) -> Result<(), E> {
        if self.field.is_repeated && !self.in_list {
            let name = self.field.name;
            return Err(E::custom(format_args!("{name} has to be a list")));
        }
        Ok(())
    }

    fn mismatch<T, E: serde::de::Error>(&self, found: &dyn fmt::Display) -> Result<T, E> {
        let name = self.field.name;
        Err(E::custom(format_args!("invalid value for {name}: {found}")))
    }

    fn put_varint(self, value: u64) -> Set {
        encode_key(self.field.number, WireType::Varint, self.message);
        encode_varint(value, self.message);
        Set::Yes
    }

    fn put_bytes(self, value: &[u8]) -> Set {
        encode_key(self.field.number, WireType::LengthDelimited, self.message);
        encode_varint(value.len() as u64, self.message);
        self.message.extend_from_slice(value);
        Set::Yes
    }

    fn put_number<E: serde::de::Error>(self, number: i128) -> Result<Set, E> {
        self.check_single::<E>()?;
        // A negative number is encoded as the 64 bits of its two's complement.
        let encoded = match self.field.kind {
            Kind::Int64 => i64::try_from(number).ok().map(i64::cast_unsigned),
            Kind::Enum(_) => i32::try_from(number)
                .ok()
                .map(|number| i64::from(number).cast_unsigned()),
            Kind::Uint64 => u64::try_from(number).ok(),
            Kind::Uint32 => u32::try_from(number).ok().map(u64::from),
            Kind::Bool | Kind::String | Kind::Bytes | Kind::Message(_) => None,
        };
        match encoded {
            Some(encoded) => Ok(self.put_varint(encoded)),
            None => self.mismatch(&number),
        }
    }
}

impl<'de> DeserializeSeed<'de> for Value<'_> {
    type Value = Set;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Set, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Value<'_> {
    type Value = Set;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a value for {}", self.field.name)
    }

    fn visit_unit<E: serde::de::Error>(self) -> Result<Set, E> {
        if self.in_list {
            return self.mismatch(&"null");
        }
        Ok(Set::No)
    }

    fn visit_bool<E: serde::de::Error>(self, value: bool) -> Result<Set, E> {
        self.check_single::<E>()?;
        match self.field.kind {
            Kind::Bool => Ok(self.put_varint(u64::from(value))),
            _ => self.mismatch(&value),
        }
    }

    fn visit_u64<E: serde::de::Error>(self, value: u64) -> Result<Set, E> {
        self.put_number(value.into())
    }

    fn visit_i64<E: serde::de::Error>(self, value: i64) -> Result<Set, E> {
        self.put_number(value.into())
    }

    /// Whole numbers may be written as `1e3` or `5.0`.
    fn visit_f64<E: serde::de::Error>(self, value: f64) -> Result<Set, E> {
        let is_whole = value.fract() == 0.0 && value.abs() < 2_f64.powi(64);
        if !is_whole {
            return self.mismatch(&value);
        }
        self.put_number(value as i128)
    }

    fn visit_str<E: serde::de::Error>(self, value: &str) -> Result<Set, E> {
        self.check_single::<E>()?;
        match self.field.kind {
            Kind::String => Ok(self.put_bytes(value.as_bytes())),
            Kind::Bytes => {
                let is_url_safe = value.contains(['-', '_']);
                let engine = if is_url_safe { URL_SAFE } else { STANDARD };
                match engine.decode(value) {
                    Ok(bytes) => Ok(self.put_bytes(&bytes)),
                    Err(error) => self.mismatch(&format_args!("no base64: {error}")),
                }
            }
            Kind::Enum(values) => match values.iter().find(|(name, _)| *name == value) {
                Some((_, number)) => self.put_number((*number).into()),
                None => Ok(Set::No),
            },
            Kind::Int64 | Kind::Uint64 | Kind::Uint32 => match value.parse::<i128>() {
                Ok(number) => self.put_number(number),
                Err(_) => self.mismatch(&format_args!("{value:?}")),
            },
            Kind::Bool | Kind::Message(_) => self.mismatch(&format_args!("{value:?}")),
        }
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut values: A) -> Result<Set, A::Error> {
        if !self.field.is_repeated || self.in_list {
            return self.mismatch(&"a list");
        }
        loop {
            let value = Value {
                field: self.field,
                in_list: true,
                message: &mut *self.message,
            };
            if values.next_element_seed(value)?.is_none() {
                return Ok(Set::Yes);
            }
        }
    }

    fn visit_map<A: MapAccess<'de>>(self, fields: A) -> Result<Set, A::Error> {
        self.check_single::<A::Error>()?;
        let Kind::Message(kind) = self.field.kind else {
            return self.mismatch(&"an object");
        };
        let mut message = Vec::new();
        let object = Object {
            kind,
            message: &mut message,
        };
        object.visit_map(fields)?;
        Ok(self.put_bytes(&message))
    }
}

#[cfg(test)]
mod tests {
    use prost::Message;

    use super::*;
    use crate::proto::etcdserverpb::watch_create_request::FilterType;
    use crate::proto::etcdserverpb::{
        PutRequest, RangeRequest, TxnRequest, WatchRequest, range_request, request_op,
        watch_request,
    };
    use crate::proto::schema::{METHODS, Method};

    fn decode<M: Message + Default>(path: &str, text: &str) -> Result<M, String> {
        let method = &METHODS[Method::find(path).unwrap()];
        let message = encode(text.as_bytes(), method.request).map_err(|error| error.to_string())?;
        Ok(M::decode(&message[..]).unwrap())
    }

    fn range(text: &str) -> Result<RangeRequest, String> {
        decode("/etcdserverpb.KV/Range", text)
    }

    #[test]
    fn fields_have_two_names_and_numbers_two_forms() {
        let expected = RangeRequest {
            key: "key".into(),
            range_end: vec![0xff, 0xfe].into(),
            limit: 7,
            revision: -2,
            sort_order: range_request::SortOrder::Descend.into(),
            serializable: true,
            ..RangeRequest::default()
        };
        for text in [
            r#"{"key":"a2V5","range_end":"//4=","limit":"7","revision":-2,"sort_order":"DESCEND","serializable":true}"#,
            r#"{"key":"a2V5","rangeEnd":"__4","limit":7.0,"revision":"-2","sortOrder":2,"serializable":true,"limits":[{}],"count_only":null}"#,
        ] {
            assert_eq!(range(text), Ok(expected.clone()), "{text}");
        }
    }

    #[test]
    fn messages_nest_and_lists_keep_their_order() {
        let text = r#"{"compare":[{"key":"YQ==","target":"CREATE","create_revision":"0"}],
            "success":[{"request_put":{"key":"YQ==","value":"MQ=="}},{"requestRange":{"key":"Yg=="}}]}"#;
        let txn: TxnRequest = decode("/etcdserverpb.KV/Txn", text).unwrap();
        assert_eq!((txn.compare.len(), txn.failure.len()), (1, 0));
        assert!(txn.compare[0].target_union.is_some());
        let put = PutRequest {
            key: "a".into(),
            value: "1".into(),
            ..PutRequest::default()
        };
        let first = txn.success[0].request.clone();
        assert_eq!(first, Some(request_op::Request::RequestPut(put)));
        let text = r#"{"create_request":{"filters":["NODELETE",0]}}"#;
        let watch: WatchRequest = decode("/etcdserverpb.Watch/Watch", text).unwrap();
        let Some(watch_request::RequestUnion::CreateRequest(create)) = watch.request_union else {
            panic!("{watch:?}");
        };
        let filters = [FilterType::Nodelete, FilterType::Noput];
        assert_eq!(create.filters, filters.map(i32::from));
    }

    #[test]
    fn what_does_not_fit_is_refused_by_its_name() {
        let table = [
            (r#"{"key":"§"}"#, "key"),
            (r#"{"key":7}"#, "key"),
            (r#"{"key":["YQ=="]}"#, "key"),
            (r#"{"key":"YQ==","key":"Yg=="}"#, "key is set twice"),
            (r#"{"limit":"seven"}"#, "limit"),
            (r#"{"limit":1.5}"#, "limit"),
            (r#"{"limit":9223372036854775808}"#, "limit"),
            (r#"{"serializable":"true"}"#, "serializable"),
            (r#"{"limit":{}}"#, "limit"),
            (r#"{"limit":1"#, "EOF"),
        ];
        for (text, expected) in table {
            let error = range(text).unwrap_err();
            assert!(error.contains(expected), "{text}: {error}");
        }
        let text = r#"{"compare":[{"version":"1","value":"YQ=="}]}"#;
        let error = decode::<TxnRequest>("/etcdserverpb.KV/Txn", text).unwrap_err();
        assert!(error.contains("target_union is set twice"), "{error}");
        let deep = format!("{}{}", r#"{"success":[{"request_txn":"#.repeat(100), "{}");
        assert!(decode::<TxnRequest>("/etcdserverpb.KV/Txn", &deep).is_err());
    }
}
