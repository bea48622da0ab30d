//! Detects HTTP/2 or HTTP/1.1 by the first bytes of a connection.
//!
//! gRPC clients speak HTTP/2 from the first byte. `curl` and kubelet probes speak HTTP/1.1 to the
//! health pages of the same port. An HTTP/2 connection without negotiation begins with 24 fixed
//! bytes that no HTTP/1.1 request can begin with.

use std::io::{self, Cursor};

use tokio::io::AsyncReadExt as _;

use super::authority::with_valid_first_authority;
use crate::runtime::Stream;

const HTTP2: &[u8; 24] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// The protocol of a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Protocol {
    Http1,
    Http2,
}

/// Reads until the protocol is known. The returned stream yields those bytes again, and its first
/// request has a valid `:authority`.
pub(super) async fn detect(mut stream: impl Stream) -> io::Result<(Protocol, impl Stream)> {
    let mut read = [0; HTTP2.len()];
    let mut end = 0;
    let protocol = loop {
        if end == HTTP2.len() {
            break Protocol::Http2;
        }
        match stream.read(&mut read[end..]).await? {
            0 => return Err(io::ErrorKind::UnexpectedEof.into()),
            count => end += count,
        }
        if read[..end] != HTTP2[..end] {
            break Protocol::Http1;
        }
    };
    let (reader, writer) = tokio::io::split(stream);
    let reader = Cursor::new(read[..end].to_vec()).chain(reader);
    let reader = with_valid_first_authority(reader);
    Ok((protocol, tokio::io::join(reader, writer)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::AsyncWriteExt as _;

    async fn told(sent: &[&[u8]]) -> (Protocol, Vec<u8>) {
        let (mut near, far) = tokio::io::duplex(1);
        let sent = sent.concat();
        let sending = async move { near.write_all(&sent).await.unwrap() };
        let telling = async {
            let (protocol, mut stream) = detect(far).await.unwrap();
            let mut all = Vec::new();
            stream.read_to_end(&mut all).await.unwrap();
            (protocol, all)
        };
        // Both run at once, because the pipe holds a single byte.
        tokio::join!(sending, telling).1
    }

    #[tokio::test]
    async fn protocol_is_told_and_no_byte_is_lost() {
        let http2 = told(&[HTTP2, b"frames"]).await;
        assert_eq!(http2, (Protocol::Http2, [HTTP2, &b"frames"[..]].concat()));
        for http1 in [
            &b"GET / HTTP/1.1\r\n\r\n"[..],
            b"PRI * HTTP/1.1\r\n\r\n",
            b"PUT / HTTP/1.1\r\n\r\n",
        ] {
            assert_eq!(told(&[http1]).await, (Protocol::Http1, http1.to_vec()));
        }
    }

    #[tokio::test]
    async fn silence_is_no_protocol() {
        for sent in [&b""[..], b"PRI * HTTP/2"] {
            let (mut near, far) = tokio::io::duplex(64);
            near.write_all(sent).await.unwrap();
            drop(near);
            assert!(detect(far).await.is_err());
        }
    }
}
