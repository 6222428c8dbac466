//! The web UI's pages, scripts and styles. Their sources are in `assets/`, and the build script
//! compresses them. The scripts are ES modules, which the browser loads starting from `main.js`.

pub(crate) struct StaticFile {
    path: &'static str,
    pub(crate) content_type: &'static str,
    /// The contents, compressed with gzip.
    pub(crate) bytes: &'static [u8],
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
    embed!("commands.js", JAVASCRIPT),
    embed!("conditions.js", JAVASCRIPT),
    embed!("device.js", JAVASCRIPT),
    embed!("dialogs.js", JAVASCRIPT),
    embed!("diff.js", JAVASCRIPT),
    embed!("dom.js", JAVASCRIPT),
    embed!("failover.js", JAVASCRIPT),
    embed!("format.js", JAVASCRIPT),
    embed!("forms.js", JAVASCRIPT),
    embed!("gate-editor.js", JAVASCRIPT),
    embed!("gates.js", JAVASCRIPT),
    embed!("gestures.js", JAVASCRIPT),
    embed!("history.js", JAVASCRIPT),
    embed!("home.js", JAVASCRIPT),
    embed!("key-history.js", JAVASCRIPT),
    embed!("key.js", JAVASCRIPT),
    embed!("keys.js", JAVASCRIPT),
    embed!("main.js", JAVASCRIPT),
    embed!("number.js", JAVASCRIPT),
    embed!("output.js", JAVASCRIPT),
    embed!("plot.js", JAVASCRIPT),
    embed!("priorities.js", JAVASCRIPT),
    embed!("problems.js", JAVASCRIPT),
    embed!("queries.js", JAVASCRIPT),
    embed!("readings.js", JAVASCRIPT),
    embed!("render.js", JAVASCRIPT),
    embed!("rule-editor.js", JAVASCRIPT),
    embed!("rules.js", JAVASCRIPT),
    embed!("search.js", JAVASCRIPT),
    embed!("server.js", JAVASCRIPT),
    embed!("services.js", JAVASCRIPT),
    embed!("state.js", JAVASCRIPT),
    embed!("stream.js", JAVASCRIPT),
];

/// Returns the file at a path below `/page`, such as `/main.js`.
pub(crate) fn find(path: &str) -> Option<&'static StaticFile> {
    FILES.iter().find(|file| file.path == path)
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
        let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("assets");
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
