//! The paths that clients may use, and the checks at the entry of the client port.
//!
//! The dispatch and the forwarding of a spare both read [`Endpoint`], which comes from the table of
//! [`paths`]. So a spare passes on nothing that a node with data would not serve to a client.
//!
//! A browser sends requests for any page that its user visits, also to loopback addresses, where
//! the API may need no authentication. Three checks keep such a page out:
//!
//! * A request with the header `Origin` is refused. etcd allows it.
//! * gRPC needs HTTP/2 and its own content type. A page can send neither without TLS.
//! * Without TLS, an HTTP/1 request has to name this node in `Host`. A page whose DNS name was
//!   pointed at this node (DNS rebinding) sends no `Origin` with a GET, but it sends that name.
//!   A POST may also have a name without a dot, such as that of a container: nobody can register
//!   such a name, and a page sends `Origin` with every POST.

use std::net::IpAddr;

use http::header::{HOST, ORIGIN, UPGRADE};
use http::uri::Authority;
use http::{HeaderValue, Method as Verb, Response, Version};
use tonic::Status;

use super::{MAX_HEADER_BYTES, gateway, pages};
use crate::etcd_error::EtcdError;
use crate::paths::{self, Callers};
use crate::transport::grpc::{is_grpc, unknown_method};
use crate::transport::{Body, Request};

/// The most headers of a request. A full `HeaderMap` panics when a further header is added.
const MOST_HEADERS: usize = 1_024;

/// The part of the API that a request is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Endpoint {
    /// A gRPC method of etcd.
    Grpc,
    /// The same methods as JSON.
    Json,
    /// A page about the node's health or version.
    Page,
    /// The page for Prometheus, or the status page.
    Metrics,
}

impl Endpoint {
    /// The endpoint of a request, or `None` if the API does not have it.
    #[must_use]
    pub fn of(request: &Request) -> Option<Self> {
        let path = request.uri().path();
        match paths::callers(path) {
            Some(Callers::Api(..)) => is_grpc(request).then_some(Self::Grpc),
            Some(Callers::Page) => Some(Self::Page),
            Some(Callers::Metrics) => Some(Self::Metrics),
            Some(Callers::Strangers | Callers::Nodes(_)) => None,
            None => paths::behind_json(path).map(|_| Self::Json),
        }
    }

    /// The response that refuses a request with too many headers, or with headers that exceed the
    /// limit once a spare has encoded them again. The member would end the spare's connection, and
    /// with it the calls of all other clients.
    #[must_use]
    pub fn refuse_large_headers(self, request: &Request) -> Option<Response<Body>> {
        let headers = request.headers();
        let mut bytes = encoded_bytes(request.uri().path().as_bytes());
        bytes += encoded_bytes(request.uri().query().unwrap_or_default().as_bytes());
        for (name, value) in headers {
            bytes += encoded_bytes(name.as_str().as_bytes()) + encoded_bytes(value.as_bytes());
        }
        if headers.len() <= MOST_HEADERS && bytes <= MAX_HEADER_BYTES as usize {
            return None;
        }
        let status = Status::from(EtcdError::RequestTooLarge);
        Some(match self {
            Self::Grpc => status.into_http(),
            _ => gateway::refuse(&status),
        })
    }

    /// Translates a gRPC error from the forwarding of a request to `path` into the request's own
    /// protocol. Such an error has the HTTP status 200, which other clients would take for success.
    #[must_use]
    pub fn translate(self, path: &str, response: Response<Body>) -> Response<Body> {
        if self == Self::Grpc {
            return response;
        }
        match Status::from_header_map(response.headers()) {
            None => response,
            // A restart of this process would not help.
            Some(_) if path.starts_with("/livez") => Response::new(Body::page("ok\n")),
            Some(status) => gateway::refuse(&status),
        }
    }
}

/// An upper bound for the length of `text` in HPACK's Huffman code, which h2 always uses.
fn encoded_bytes(text: &[u8]) -> usize {
    let is_common = |byte: &&u8| byte.is_ascii_alphanumeric() || b" %-./:=_".contains(*byte);
    let common = text.iter().filter(is_common).count();
    common + 4 * (text.len() - common)
}

/// The response to a request that has no [`Endpoint`], in the protocol of the request.
#[must_use]
pub fn not_found(request: &Request) -> Response<Body> {
    match request.uri().path() {
        path if is_grpc(request) => unknown_method(path).into_http(),
        path if gateway::is_below_prefix(path) => gateway::refuse(&Status::not_found("Not Found")),
        _ => pages::not_found(),
    }
}

/// The values of `Host` that a listener accepts over HTTP/1.
#[derive(Clone, Debug)]
pub enum AllowedHosts {
    /// All. TLS proves the node's name, or no browser can reach the listener.
    Any,
    /// These DNS names, `localhost`, and every IP address.
    Only(Vec<String>),
}

impl AllowedHosts {
    /// The response that refuses a request, if a web page may have sent the request.
    #[must_use]
    pub fn refuse_web_page(&self, request: &Request) -> Option<Response<Body>> {
        let host = request.headers().get(HOST);
        let is_local = |host: &HeaderValue| !host.as_bytes().contains(&b'.');
        let needs_origin =
            request.method() == Verb::POST || request.headers().contains_key(UPGRADE);
        let is_foreign = |host| !(self.has(host) || needs_origin && is_local(host));
        let why = if request.headers().contains_key(ORIGIN) {
            "requests of web pages are refused: a page could use the API in its visitor's name"
        } else if request.version() < Version::HTTP_2 && host.is_some_and(is_foreign) {
            "this node does not know the name in the header Host: use an IP address, or add the name to --advertise-client"
        } else {
            return None;
        };
        Some(gateway::refuse(&Status::permission_denied(why)))
    }

    fn has(&self, host: &HeaderValue) -> bool {
        let Self::Only(names) = self else {
            return true;
        };
        Authority::try_from(host.as_bytes()).is_ok_and(|authority| {
            let host = authority.host().trim_matches(['[', ']']);
            let mut names = names.iter().map(String::as_str).chain(["localhost"]);
            host.parse::<IpAddr>().is_ok() || names.any(|name| name.eq_ignore_ascii_case(host))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_is_an_address_or_a_name_of_this_node() {
        let hosts = AllowedHosts::Only(vec!["store.example".to_owned()]);
        let table = [
            ("127.0.0.1:2379", true),
            ("[::1]:2379", true),
            ("10.0.0.1", true),
            ("LOCALHOST:2379", true),
            ("store.example:2379", true),
            ("page.example:2379", false),
            ("localhost.page.example", false),
            ("127.0.0.1.page.example", false),
            ("", false),
        ];
        for (host, expected) in table {
            let host = HeaderValue::from_static(host);
            assert_eq!(hosts.has(&host), expected, "{host:?}");
            assert!(AllowedHosts::Any.has(&host));
        }
    }

    #[test]
    fn headers_that_a_spare_could_not_forward_are_refused() {
        let is_refused = |count: usize, value: &[u8]| {
            let mut request = Request::new(crate::transport::RequestBody::empty());
            let value = HeaderValue::from_bytes(value).unwrap();
            for _ in 0..count {
                request.headers_mut().append("name", value.clone());
            }
            Endpoint::Grpc.refuse_large_headers(&request).is_some()
        };
        let (common, rare) = (vec![b'x'; 900_000], vec![0xff_u8; 900_000]);
        assert!(!is_refused(1, &common));
        assert!(is_refused(1, &rare));
        assert!(!is_refused(MOST_HEADERS, b"x"));
        assert!(is_refused(MOST_HEADERS + 1, b"x"));
    }
}
