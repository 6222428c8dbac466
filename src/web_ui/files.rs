//! Serves the static files of `assets`.

use ring::digest::{SHA256, digest};
use solder_base::types::hex;

use super::{Closed, Exchange, ResponseHead, status, text};
use crate::assets::StaticFile;

/// The part of a file's hash that is its `ETag`. It only has to tell versions of one file apart.
const ETAG_HASH_BYTES: usize = 8;

/// Allows scripts and styles only from this server, and forbids frames and form submissions.
/// Requests may also go to other boards, so that the web UI can check whether they respond.
const SECURITY_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; \
    connect-src 'self' https:; img-src 'self'; manifest-src 'self'; form-action 'none'; \
    frame-ancestors 'none'; base-uri 'none'";

/// Returns whether a browser is requesting the web UI at `/`. Other clients get the same response
/// there as from etcd.
pub(crate) fn is_requested(exchange: &Exchange<'_>) -> bool {
    exchange.path() == "/" && exchange.header("accept").is_some_and(accepts_html)
}

fn accepts_html(accept: &[u8]) -> bool {
    const HTML: &[u8] = b"text/html";
    accept.windows(HTML.len()).any(|part| part.eq_ignore_ascii_case(HTML))
}

pub(super) async fn send(file: &StaticFile, exchange: &mut Exchange<'_>) -> Result<(), Closed> {
    if !matches!(exchange.method(), "GET" | "HEAD") {
        return text::method_not_allowed(exchange, "GET, HEAD").await;
    }

    let hash = digest(&SHA256, file.bytes);
    let tag = format!("\"{}\"", hex(&hash.as_ref()[..ETAG_HASH_BYTES]));
    let is_cached = exchange.header("if-none-match") == Some(tag.as_bytes());
    let headers = &[
        ("Cache-Control", "no-cache"),
        ("Content-Encoding", "gzip"),
        ("Content-Security-Policy", SECURITY_POLICY),
        ("Cross-Origin-Opener-Policy", "same-origin"),
        ("Referrer-Policy", "no-referrer"),
        ("X-Content-Type-Options", "nosniff"),
        ("Vary", "Accept"),
        ("ETag", &tag),
    ];

    // `reply` omits the body of a 304.
    let head = if is_cached {
        ResponseHead { status: status::NOT_MODIFIED, content_type: "", headers }
    } else {
        ResponseHead { status: status::OK, content_type: file.content_type, headers }
    };
    exchange.reply(head, file.bytes).await
}
