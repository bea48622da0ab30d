//! The unit that is encoded, counted and sent as one frame of a response's body.

use bytes::{BufMut as _, BytesMut};
use prost::Message;

use super::request_budget::HEAD;

/// A message, several messages, or a part of one.
pub trait Outgoing: Send + Sync {
    /// The length on the wire, in bytes.
    fn wire_length(&self) -> usize;

    /// Appends the encoded bytes to `buffer`.
    ///
    /// # Panics
    /// When a message is longer than its head can state, which is 4 GiB.
    fn write_to(&self, buffer: &mut BytesMut);
}

fn write_head(length: u32, buffer: &mut BytesMut) {
    buffer.put_u8(0);
    buffer.put_u32(length);
}

fn write_fields(message: &impl Message, buffer: &mut BytesMut) {
    message.encode(buffer).expect("the buffer grows");
}

impl<M: Message> Outgoing for M {
    fn wire_length(&self) -> usize {
        HEAD + self.encoded_len()
    }

    fn write_to(&self, buffer: &mut BytesMut) {
        // The length is filled in afterwards, which saves a pass over the message.
        write_head(0, buffer);
        let start = buffer.len();
        write_fields(self, buffer);
        let length = u32::try_from(buffer.len() - start).expect("the caller has checked it");
        buffer[start - size_of::<u32>()..start].copy_from_slice(&length.to_be_bytes());
    }
}

/// Messages that are in memory together, so the budget has to count them together.
#[derive(Debug)]
pub struct Fragmented<M> {
    /// All but the last. Usually there are none.
    pub leading: Vec<M>,
    /// The last one.
    pub last: M,
}

impl<M> Fragmented<M> {
    fn messages(&self) -> impl Iterator<Item = &M> {
        self.leading.iter().chain([&self.last])
    }
}

impl<M: Message> Outgoing for Fragmented<M> {
    fn wire_length(&self) -> usize {
        self.messages().map(Outgoing::wire_length).sum()
    }

    fn write_to(&self, buffer: &mut BytesMut) {
        self.messages().for_each(|message| message.write_to(buffer));
    }
}

/// A part of a message that is never in memory as a whole.
#[derive(Debug)]
pub enum Part<M> {
    /// Comes first, and states the encoded length of all other parts together.
    Head(u32),
    /// Some of the fields. Protobuf joins the lists of all parts.
    Fields(M),
}

impl<M: Message> Outgoing for Part<M> {
    fn wire_length(&self) -> usize {
        match self {
            Self::Head(_) => HEAD,
            Self::Fields(fields) => fields.encoded_len(),
        }
    }

    fn write_to(&self, buffer: &mut BytesMut) {
        match self {
            Self::Head(length) => write_head(*length, buffer),
            Self::Fields(fields) => write_fields(fields, buffer),
        }
    }
}
