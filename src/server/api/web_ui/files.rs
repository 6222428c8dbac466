//! Serves the web UI's static files. Their sources are in `src/server/web`, and the build script
//! compresses them. The scripts are ES modules, which the browser loads starting from `main.js`.

use ring::digest::{SHA256, digest};
use solder_base::types::hex;

use super::{Closed, Exchange, ResponseHead, status, text};

pub(super) struct StaticFile {
    path: &'static str,
    content_type: &'static str,
    /// The contents, compressed with gzip.
    bytes: &'static [u8],
}

/// Embeds the file with this name, to be served at `/page/NAME`.
macro_rules! embed {
    ($name:literal, $content_type:expr) => {
        StaticFile {
            path: concat!("/", $name),
            content_type: $content_type,
            bytes: include_bytes!(concat!(env!("OUT_DIR"), "/", $name, ".gz")),
        }
    };
}

/// The part of a file's hash that is its `ETag`. It only has to tell versions of one file apart.
const ETAG_HASH_BYTES: usize = 8;

const CSS: &str = "text/css; charset=utf-8";
const JAVASCRIPT: &str = "text/javascript; charset=utf-8";

static FILES: &[StaticFile] = &[
    StaticFile { path: "/", ..embed!("index.html", "text/html; charset=utf-8") },
    embed!("style.css", CSS),
    embed!("dark.css", CSS),
    embed!("icon.svg", "image/svg+xml"),
    embed!("app.webmanifest", "application/manifest+json"),
    embed!("access.js", JAVASCRIPT),
    embed!("automations.js", JAVASCRIPT),
    embed!("boards.js", JAVASCRIPT),
    embed!("classes.js", JAVASCRIPT),
    embed!("combine.js", JAVASCRIPT),
    embed!("conditions.js", JAVASCRIPT),
    embed!("device.js", JAVASCRIPT),
    embed!("dom.js", JAVASCRIPT),
    embed!("failover.js", JAVASCRIPT),
    embed!("format.js", JAVASCRIPT),
    embed!("forms.js", JAVASCRIPT),
    embed!("gates.js", JAVASCRIPT),
    embed!("history.js", JAVASCRIPT),
    embed!("home.js", JAVASCRIPT),
    embed!("key.js", JAVASCRIPT),
    embed!("keys.js", JAVASCRIPT),
    embed!("main.js", JAVASCRIPT),
    embed!("output.js", JAVASCRIPT),
    embed!("plot.js", JAVASCRIPT),
    embed!("priorities.js", JAVASCRIPT),
    embed!("rules.js", JAVASCRIPT),
    embed!("search.js", JAVASCRIPT),
    embed!("server.js", JAVASCRIPT),
    embed!("services.js", JAVASCRIPT),
    embed!("state.js", JAVASCRIPT),
];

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

pub(super) fn find(path: &str) -> Option<&'static StaticFile> {
    FILES.iter().find(|file| file.path == path)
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

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::{fs, io};

    use flate2::read::GzDecoder;

    use super::*;

    fn decompress(file: &StaticFile) -> String {
        io::read_to_string(GzDecoder::new(file.bytes)).expect("compressed text")
    }

    #[test]
    fn every_source_file_is_embedded_unchanged() {
        let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("web");
        for entry in fs::read_dir(&dir).expect("readable") {
            let name = entry.expect("readable").file_name().into_string().expect("UTF-8");
            let source = fs::read_to_string(dir.join(&name)).expect("text");

            let path = if name == "index.html" { "/".to_owned() } else { format!("/{name}") };
            let file = find(&path).unwrap_or_else(|| panic!("add {name} to FILES"));
            assert_eq!(decompress(file), source, "{name}");
        }
    }

    #[test]
    fn files_use_no_other_server_and_never_interpret_text() {
        let forbidden = [
            "http://",
            "https://",
            "innerHTML",
            "outerHTML",
            "insertAdjacentHTML",
            "document.write",
            "eval(",
        ];

        for file in FILES {
            let text = decompress(file).replace("http://www.w3.org/2000/svg", "");
            for word in forbidden {
                assert!(!text.contains(word), "{} contains {word}", file.path);
            }
        }
    }
}
