//! The status page at `/`, and its data at `/status.json`.
//!
//! The page is one response, made of `page.html`, `page.css` and `page.js`. It loads nothing but
//! its data, which the node provides ([`Backend::overview`]). Names and messages in these data come
//! from other members, and those may lie. So the script writes them only as text, and the content
//! security policy allows no other script.

use std::sync::LazyLock;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::header::{CACHE_CONTROL, CONTENT_SECURITY_POLICY, HeaderValue};
use http::{Method, Response, StatusCode};
use sha2::{Digest as _, Sha256};

use super::backend::Backend;
use super::pages;
use crate::transport::Body;

const PAGE_PATH: &str = "/";
const DATA_PATH: &str = "/status.json";

const STYLE: &str = include_str!("page.css");
const SCRIPT: &str = include_str!("page.js");

static POLICY: LazyLock<HeaderValue> = LazyLock::new(|| {
    let [style, script] = [STYLE, SCRIPT].map(|text| STANDARD.encode(Sha256::digest(text)));
    let policy = format!(
        "default-src 'none'; style-src 'sha256-{style}'; script-src 'sha256-{script}'; \
         connect-src 'self'; img-src data:; base-uri 'none'; frame-ancestors 'none'"
    );
    HeaderValue::try_from(policy).expect("base64 is valid in a header")
});

/// Whether `path` is that of the page or of its data.
pub(super) fn serves(path: &str) -> bool {
    [PAGE_PATH, DATA_PATH].contains(&path)
}

/// Responds to a request for a path that this module [`serves`].
pub(super) async fn serve<B: Backend>(backend: &B, method: &Method, path: &str) -> Response<Body> {
    if method != Method::GET {
        return pages::not_allowed();
    }
    let (kind, content) = match path {
        PAGE_PATH => ("text/html; charset=utf-8", html()),
        _ => match backend.overview().await {
            Some(data) => ("application/json", data),
            None => return pages::not_found(),
        },
    };
    let mut response = pages::page(StatusCode::OK, HeaderValue::from_static(kind), content);
    let headers = response.headers_mut();
    headers.insert(CONTENT_SECURITY_POLICY, POLICY.clone());
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

fn html() -> String {
    include_str!("page.html")
        .replace("<style></style>", &format!("<style>{STYLE}</style>"))
        .replace("<script></script>", &format!("<script>{SCRIPT}</script>"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_page_is_small_and_whole_and_writes_no_markup() {
        let page = html();
        assert!(page.len() < 40_000, "{} bytes", page.len());
        assert!(page.contains(STYLE) && page.contains(SCRIPT));
        for sink in ["innerHTML", "outerHTML", "insertAdjacentHTML", ".write("] {
            assert!(!SCRIPT.contains(sink), "{sink}");
        }
    }
}
