//! Serves the web UI's static files, which the build script has compressed and embedded.

use ring::digest::{SHA256, digest};
use solder_base::types::hex;

use super::{Closed, Exchange, ResponseHead, status, text};

pub(super) struct StaticFile {
    path: &'static str,
    content_type: &'static str,
    bytes: &'static [u8],
}

/// The file with this name in `files/`.
macro_rules! file {
    ($path:literal, $content_type:expr, $name:literal) => {
        StaticFile {
            path: $path,
            content_type: $content_type,
            bytes: include_bytes!(concat!(env!("OUT_DIR"), "/", $name, ".gz")),
        }
    };
}

const CSS_TYPE: &str = "text/css; charset=utf-8";

static FILES: &[StaticFile] = &[
    file!("/", "text/html; charset=utf-8", "index.html"),
    file!("/style.css", CSS_TYPE, "style.css"),
    file!("/dark.css", CSS_TYPE, "dark.css"),
    file!("/icon.svg", "image/svg+xml", "icon.svg"),
    file!("/app.webmanifest", "application/manifest+json", "app.webmanifest"),
    file!("/main.js", "text/javascript; charset=utf-8", "main.js"),
];

/// Allows scripts and styles only from this server, and forbids frames and form submissions.
/// Requests may also go to other boards, so that the web UI can check whether they respond.
const SECURITY_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self' https:; img-src 'self'; \
                      manifest-src 'self'; form-action 'none'; \
                      frame-ancestors 'none'; base-uri 'none'";

/// Returns whether a browser is requesting the web UI at `/`. Other clients get the same response
/// there as from etcd.
pub(crate) fn is_requested(exchange: &Exchange<'_>) -> bool {
    const HTML: &[u8] = b"text/html";
    let accepts =
        |accept: &[u8]| accept.windows(HTML.len()).any(|part| part.eq_ignore_ascii_case(HTML));
    exchange.path() == "/" && exchange.header("accept").is_some_and(accepts)
}

pub(super) fn find(path: &str) -> Option<&'static StaticFile> {
    FILES.iter().find(|file| file.path == path)
}

pub(super) async fn send(file: &StaticFile, exchange: &mut Exchange<'_>) -> Result<(), Closed> {
    if !matches!(exchange.method(), "GET" | "HEAD") {
        return text::method_not_allowed(exchange, "GET, HEAD").await;
    }
    let tag = format!("\"{}\"", hex(&digest(&SHA256, file.bytes).as_ref()[..8]));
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
    let (status, content_type) =
        if is_cached { (status::NOT_MODIFIED, "") } else { (status::OK, file.content_type) };
    exchange.reply(ResponseHead { status, content_type, headers }, file.bytes).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_page_is_small_and_needs_no_other_server() {
        let folder = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("api/page/files");
        let sources = std::fs::read_dir(folder)
            .expect("readable")
            .map(|entry| entry.expect("readable").path());
        for path in sources {
            let text = std::fs::read_to_string(&path).expect("text");
            let text = text.replace("http://www.w3.org/2000/svg", "");
            for foreign in [
                "http://",
                "https://",
                "innerHTML",
                "outerHTML",
                "insertAdjacentHTML",
                "document.write",
                "eval(",
            ] {
                assert!(!text.contains(foreign), "{} has {foreign}", path.display());
            }
        }
        let packed = FILES.iter().map(|file| file.bytes.len()).sum::<usize>();
        assert!(packed < 30 << 10, "{packed} bytes");
        // A gzip stream ends with the uncompressed size.
        let size =
            |file: &StaticFile| u32::from_le_bytes(*file.bytes.last_chunk().expect("a trailer"));
        let unpacked = FILES.iter().map(size).sum::<u32>();
        assert!(unpacked < 100_000, "{unpacked} bytes");
    }
}
