//! The server's side of a WebSocket (RFC 6455).
//!
//! tungstenite checks, unmasks and joins the frames. This file reads them one at a time, so that a
//! message gets its memory before its bytes arrive, and an idle socket keeps no buffer.

use std::io::{self, Cursor, Read, Write};
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Weak};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::header::{
    CONNECTION, SEC_WEBSOCKET_ACCEPT, SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_PROTOCOL,
    SEC_WEBSOCKET_VERSION, UPGRADE,
};
use http::{HeaderMap, StatusCode};
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufWriter};
use tokio::sync::Mutex;
use tungstenite::Message;
use tungstenite::protocol::frame::FrameHeader;
use tungstenite::protocol::frame::coding::{Control, Data, OpCode};
use tungstenite::protocol::{Role, WebSocketConfig, WebSocketContext};

use super::{Body, Permit, Response};
use crate::runtime::{self, BoxFuture, Stream};

/// The response to a handshake hashes the client's key with this text (section 1.3).
const KEY_SUFFIX: &[u8] = b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11";
/// The largest payload of a control frame (section 5.5).
const CONTROL_BYTES: usize = 125;

/// In a response: what serves the connection afterwards. Its second argument completes when the
/// socket should finish its requests and close.
pub(super) type Upgrade =
    Arc<dyn Fn(WebSocket, BoxFuture<'static, ()>) -> BoxFuture<'static, ()> + Send + Sync>;

/// An open WebSocket. Several tasks may send while one receives.
pub struct WebSocket {
    reader: Mutex<Box<dyn AsyncRead + Send + Unpin>>,
    writer: Mutex<Box<dyn AsyncWrite + Send + Unpin>>,
    activity: Weak<AtomicU64>,
}

impl WebSocket {
    /// The response to a handshake, after which `serve` gets the socket and the signal to close it.
    /// `None` if the headers are no valid handshake.
    pub fn accept(
        headers: &HeaderMap,
        protocol: Option<&str>,
        serve: impl Fn(Self, BoxFuture<'static, ()>) -> BoxFuture<'static, ()> + Send + Sync + 'static,
    ) -> Option<Response> {
        let is_websocket = headers
            .get(UPGRADE)?
            .as_bytes()
            .eq_ignore_ascii_case(b"websocket");
        if !is_websocket || headers.get(SEC_WEBSOCKET_VERSION)? != "13" {
            return None;
        }
        let key = [headers.get(SEC_WEBSOCKET_KEY)?.as_bytes(), KEY_SUFFIX].concat();
        let proof = STANDARD.encode(digest(&SHA1_FOR_LEGACY_USE_ONLY, &key));
        let mut response = http::Response::builder()
            .status(StatusCode::SWITCHING_PROTOCOLS)
            .header(CONNECTION, "Upgrade")
            .header(UPGRADE, "websocket")
            .header(SEC_WEBSOCKET_ACCEPT, proof)
            .extension::<Upgrade>(Arc::new(serve));
        if let Some(protocol) = protocol {
            response = response.header(SEC_WEBSOCKET_PROTOCOL, protocol);
        }
        response.body(Body::default()).ok()
    }

    /// `read` has the bytes that arrived together with the handshake.
    pub(super) fn new(stream: impl Stream, read: Bytes, activity: Weak<AtomicU64>) -> Self {
        let (reader, writer) = tokio::io::split(stream);
        let reader = tokio::io::AsyncReadExt::chain(Cursor::new(read), reader);
        Self {
            reader: Mutex::new(Box::new(reader)),
            writer: Mutex::new(Box::new(writer)),
            activity,
        }
    }

    /// The connection has a request in progress for as long as the result lives.
    pub fn busy(&self) -> impl Send + Sync + use<> {
        self.activity.upgrade()
    }

    /// Receives a text of at most `most` bytes, and responds to pings meanwhile. `reserve` gets the
    /// most bytes that the text can have. The text then has to arrive within `timeout`.
    /// After this future is dropped, the socket can only send.
    ///
    /// # Errors
    /// When the socket is closed, or the client breaks the protocol or a limit.
    pub async fn receive<F: Future<Output = Permit>>(
        &self,
        (most, timeout): (usize, Duration),
        reserve: impl FnOnce(usize) -> F,
    ) -> io::Result<(Bytes, Permit)> {
        let config = WebSocketConfig::default().read_buffer_size(4 << 10);
        let mut context = WebSocketContext::new(Role::Server, Some(config));
        let mut head = self.head(most).await?;
        while head.is_control {
            self.frame(&mut context, head).await?;
            head = self.head(most).await?;
        }
        let mut left = if head.is_final { head.length } else { most };
        let mut memory = reserve(left).await;
        let frames = async {
            loop {
                left -= if head.is_control { 0 } else { head.length };
                if let Some(text) = self.frame(&mut context, head).await? {
                    memory.shrink(left);
                    return Ok((text, memory));
                }
                head = self.head(left).await?;
            }
        };
        runtime::timeout(timeout, frames)
            .await
            .map_err(|_| io::ErrorKind::TimedOut)?
    }

    /// Reads the head of a control frame, or of a frame with at most `most` bytes of data.
    async fn head(&self, most: usize) -> io::Result<Head> {
        let mut reader = self.reader.lock().await;
        // The head of a masked frame has 6, 8 or 14 bytes.
        let mut bytes = vec![0; 6];
        reader.read_exact(&mut bytes).await?;
        loop {
            let parsed = FrameHeader::parse(&mut Cursor::new(&bytes)).map_err(io::Error::other)?;
            let Some((header, length)) = parsed else {
                bytes.extend(reader.read_u16().await?.to_be_bytes());
                continue;
            };
            let is_control = matches!(header.opcode, OpCode::Control(_));
            if length > if is_control { CONTROL_BYTES } else { most } as u64 {
                return Err(io::Error::other("the message is too long"));
            }
            let (length, is_final) = (length as usize, header.is_final);
            return Ok(Head {
                bytes,
                length,
                is_control,
                is_final,
            });
        }
    }

    /// Reads the rest of a frame. Returns the text that the frame completes.
    async fn frame(&self, context: &mut WebSocketContext, head: Head) -> io::Result<Option<Bytes>> {
        let (start, mut bytes) = (head.bytes.len(), head.bytes);
        bytes.resize(start + head.length, 0);
        self.reader
            .lock()
            .await
            .read_exact(&mut bytes[start..])
            .await?;
        match context.read(&mut OneFrame(&bytes)) {
            Ok(Message::Text(text)) => return Ok(Some(Bytes::copy_from_slice(text.as_bytes()))),
            Ok(Message::Ping(data)) => self.write(OpCode::Control(Control::Pong), &[data]).await?,
            Ok(Message::Pong(_)) | Err(tungstenite::Error::Io(_)) => {}
            Ok(Message::Close(_)) => return Err(io::ErrorKind::ConnectionAborted.into()),
            Ok(_) => return Err(io::Error::other("only text messages are served")),
            Err(error) => return Err(io::Error::other(error)),
        }
        Ok(None)
    }

    /// Sends these parts as one text. The receiving task notices a broken connection.
    pub async fn send(&self, parts: &[Bytes]) {
        let _ = self.write(OpCode::Data(Data::Text), parts).await;
    }

    /// Sends the last frame, with the error that has ended the socket if there is one.
    pub async fn close(&self, error: Option<io::Error>) {
        // The codes are those of section 7.4.1.
        let (code, mut reason): (u16, _) = match error {
            None => (1001, String::new()),
            Some(error) if error.kind() == io::ErrorKind::ConnectionAborted => {
                (1000, String::new())
            }
            Some(error) => (1008, error.to_string()),
        };
        reason.truncate(reason.floor_char_boundary(CONTROL_BYTES - 2));
        let parts = [code.to_be_bytes().to_vec().into(), reason.into()];
        let _ = self.write(OpCode::Control(Control::Close), &parts).await;
        let _ = self.writer.lock().await.shutdown().await;
        // Unread bytes would reset the connection, and the client could lose its last responses.
        let _ = tokio::io::copy(&mut *self.reader.lock().await, &mut tokio::io::sink()).await;
    }

    async fn write(&self, opcode: OpCode, parts: &[Bytes]) -> io::Result<()> {
        let header = FrameHeader {
            opcode,
            ..FrameHeader::default()
        };
        let (mut head, length) = (Vec::new(), parts.iter().map(|it| it.len() as u64).sum());
        header.format(length, &mut head).map_err(io::Error::other)?;
        let mut writer = self.writer.lock().await;
        let mut writer = BufWriter::new(&mut *writer);
        writer.write_all(&head).await?;
        for part in parts {
            writer.write_all(part).await?;
        }
        writer.flush().await
    }
}

struct Head {
    bytes: Vec<u8>,
    /// The bytes of the payload.
    length: usize,
    is_control: bool,
    is_final: bool,
}

/// What tungstenite takes for the connection. Its own pongs are discarded.
struct OneFrame<'a>(&'a [u8]);

impl Read for OneFrame<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self.0 {
            [] => Err(io::ErrorKind::WouldBlock.into()),
            _ => Read::read(&mut self.0, buffer),
        }
    }
}

impl Write for OneFrame<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
