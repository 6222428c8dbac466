//! `solder render TEMPLATE OUTPUT`, which fills a Jinja template with keys and services, and keeps
//! the output file up to date. `tests/system/render.sh` tests it with real programs and power cuts.

mod environment;
mod manual;
mod output_file;
mod templates;
mod untrusted;

use std::fs;
use std::path::PathBuf;

use tempfile::TempDir;
use test_support::{Cli, Server, files};

/// A server named `kitchen`, and a directory in which commands run. The template is the file
/// `in.j2` in that directory.
struct RenderFixture {
    server: Server,
    dir: TempDir,
}

impl RenderFixture {
    fn new() -> RenderFixture {
        let server = Server::new().args("--name=kitchen").started();
        RenderFixture { server, dir: TempDir::new().unwrap() }
    }

    fn with_template(template: &str) -> RenderFixture {
        let fixture = RenderFixture::new();
        fixture.write_file("in.j2", template);
        fixture
    }

    fn cli(&self) -> Cli {
        self.server.cli().current_dir(&self.dir)
    }

    fn put_key(&self, key: &str, value: &str) {
        self.server.client().put(key.as_bytes(), value.as_bytes()).unwrap();
    }

    /// Renders a template to standard output, and returns the text.
    #[track_caller]
    fn render(&self, template: &str) -> String {
        self.write_file("in.j2", template);
        self.cli().ok("render in.j2 -")
    }

    /// Renders a template that must fail, and returns the error message.
    #[track_caller]
    fn render_error(&self, template: &str) -> String {
        self.write_file("in.j2", template);
        let output = self.cli().run("render in.j2 -");
        assert!(!output.is_success(), "{template}: {output:?}");
        output.stderr
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn write_file(&self, name: &str, text: &str) {
        fs::write(self.path(name), text).unwrap();
    }

    /// Returns the content of a file, or an empty string if it does not exist.
    fn read_file_or_empty(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap_or_default()
    }

    /// Returns the sorted names of all files in the directory.
    fn file_names(&self) -> Vec<String> {
        files::file_names(self.dir.path())
    }
}
