//! README, CONTRIBUTING and the pages of docs/ say what is true: their commands work as printed,
//! and the links, paths, identifiers, flags and messages that they name exist.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use test_support::http::{Connection, Request};
use test_support::server::free_address;
use test_support::skip;
use test_support::wait::until;

use crate::devices::commands::without_delay_note;

/// A store that was started as in README, in a directory of its own.
struct Store {
    child: Child,
    port: u16,
    dir: tempfile::TempDir,
}

impl Store {
    fn start(args: &[&str]) -> Store {
        let port = free_address().port();
        let dir = tempfile::tempdir().expect("a directory");
        let child = Command::new(env!("CARGO_BIN_EXE_solder"))
            .args(args)
            .current_dir(&dir)
            .env("SOLDER_LISTEN_CLIENT_URLS", format!("http://127.0.0.1:{port}"))
            .env("SOLDER_ADVERTISE_CLIENT_URLS", format!("http://127.0.0.1:{port}"))
            .env("SOLDER_LISTEN_PEER_URLS", "http://127.0.0.1:0")
            .stderr(Stdio::null())
            .spawn()
            .expect("solder starts");
        let mut store = Store { child, port, dir };
        store.wait_until_ready();
        store
    }

    fn wait_until_ready(&mut self) {
        until("the server is ready", || {
            let ended = self.child.try_wait().expect("it can be asked");
            assert!(ended.is_none(), "the server ended: {ended:?}");
            let connection = Connection::open(([127, 0, 0, 1], self.port).into());
            let answer =
                connection.and_then(|mut connection| connection.call(&Request::get("/readyz")));
            answer.is_ok_and(|answer| answer.status == 200)
        });
    }

    /// The output of a line in a second shell, with `solder` in its path.
    fn run(&self, line: &str) -> String {
        let bin = Path::new(env!("CARGO_BIN_EXE_solder")).parent().expect("it lies somewhere");
        let path = std::env::join_paths(
            [bin.to_path_buf()]
                .into_iter()
                .chain(std::env::split_paths(&std::env::var_os("PATH").unwrap_or_default())),
        );
        let output = Command::new("sh")
            .args(["-c", &line.replace("localhost:2379", &format!("localhost:{}", self.port))])
            .current_dir(&self.dir)
            .env("PATH", path.expect("no colons in it"))
            .env("SOLDER_ENDPOINTS", format!("127.0.0.1:{}", self.port))
            .output()
            .expect("a shell");
        assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8_lossy(&output.stdout).into_owned()
    }
}

impl Drop for Store {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

pub(super) fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

pub(super) fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

fn readme() -> String {
    read(&root().join("README.md"))
}

/// All files below a folder whose names end like this.
pub(super) fn files(folder: &Path, end: &str) -> Vec<PathBuf> {
    let entries =
        fs::read_dir(folder).unwrap_or_else(|error| panic!("{}: {error}", folder.display()));
    let paths = entries.map(|entry| entry.expect("a readable folder").path());
    let found = paths.flat_map(|path| if path.is_dir() { files(&path, end) } else { vec![path] });
    found.filter(|path| path.to_string_lossy().ends_with(end)).collect()
}

/// README, CONTRIBUTING and the pages of docs/, each with its text.
fn pages() -> Vec<(PathBuf, String)> {
    let mut paths = files(&root().join("docs"), ".md");
    paths.push(root().join("README.md"));
    paths.push(root().join("CONTRIBUTING.md"));
    paths.sort();
    paths.into_iter().map(|path| (path.clone(), read(&path))).collect()
}

/// The blocks of one kind in a text.
fn blocks<'a>(text: &'a str, kind: &str) -> Vec<&'a str> {
    let fence = format!("```{kind}\n");
    text.split(fence.as_str())
        .skip(1)
        .map(|rest| rest.split("```").next().unwrap_or_default())
        .map(str::trim_end)
        .collect()
}

/// The lines after a `$`, each with the output below it.
fn lines(block: &str) -> Vec<(&str, String)> {
    let mut lines: Vec<(&str, String)> = Vec::new();
    for line in block.lines() {
        match (line.strip_prefix("$ "), lines.last_mut()) {
            (Some(command), _) => lines.push((command, String::new())),
            (None, Some((_, printed))) => {
                printed.push_str(line);
                printed.push('\n');
            }
            (None, None) => panic!("a line without a command: {line}"),
        }
    }
    lines
}

/// The first command starts a store, and the second runs the whole test suite.
#[test]
fn the_two_commands() {
    let readme = readme();
    let [first, "cargo test"] = blocks(&readme, "sh")[..] else {
        panic!("not two commands, the second `cargo test`: {:?}", blocks(&readme, "sh"))
    };
    let args = first.strip_prefix("cargo run --release -- ").expect("the first runs the tool");
    Store::start(&args.split(' ').collect::<Vec<_>>());
}

/// The board of the README's examples, with the README's lamp and simulated GPIO lines.
fn kitchen_board() -> Store {
    // This command needs a service. `cli::gpio_add` checks that it writes this table.
    assert!(readme().contains("sudo solder gpio add lamp --line GPIO17 --output\n"));
    let lamp = "[devices.lamp]\nline = \"GPIO17\"\ndirection = \"output\"\n";

    let config = tempfile::NamedTempFile::new().expect("a temporary file");
    fs::write(&config, lamp).expect("a writable file");
    let config = config.path().to_str().expect("UTF-8");
    let store = Store::start(&[
        "serve",
        "--name",
        "kitchen",
        "--gpio",
        "simulated",
        "--config-file",
        config,
    ]);

    until("the lamp is published", || !store.run("solder get devices/kitchen/lamp").is_empty());
    store
}

/// Cargo needs the package's name, because the repository has several packages with binaries.
#[test]
fn cargo_install_from_git_names_the_package() {
    let command = concat!("cargo install --locked --git URL ", env!("CARGO_PKG_NAME"));
    assert!(readme().contains(command), "the README lacks `{command}`");
}

/// Each number in the README's performance table is in docs/reference/benchmarks.md.
#[test]
fn headline_figures_are_measured() {
    let (readme, figures) = (readme(), read(&root().join("docs/reference/benchmarks.md")));
    let (_, section) = readme.split_once("## Performance\n\n").expect("a Performance section");
    let rows = section.lines().take_while(|line| line.starts_with('|')).skip(2);
    for row in rows {
        let numbers: Vec<_> =
            row.split('|').skip(2).filter_map(|cell| cell.split_whitespace().next()).collect();
        let has_all =
            |line: &str| numbers.iter().all(|number| line.contains(&format!("| {number}")));
        assert!(
            figures.lines().any(has_all),
            "no row of docs/reference/benchmarks.md has {numbers:?}"
        );
    }
}

/// Every `console` block of a page, in one store.
#[test]
fn console_lines_print_what_the_pages_show() {
    let has_curl = Command::new("curl").arg("--version").output().is_ok();
    if !has_curl {
        skip::missing("the program curl");
    }
    for (path, text) in pages() {
        let blocks = blocks(&text, "console");
        let needs_lamp = cfg!(feature = "gpio") && path == root().join("README.md");
        let start = || if needs_lamp { kitchen_board() } else { Store::start(&["serve"]) };
        let store = (!blocks.is_empty()).then(start);
        for (command, expected) in blocks.into_iter().flat_map(lines) {
            let lacks_gpio = !cfg!(feature = "gpio") && command.starts_with("solder gpio");
            if !lacks_gpio && (has_curl || !command.starts_with("curl")) {
                let store = store.as_ref().expect("there are blocks");
                let printed = store.run(&command.replace("curl ", "curl -sS "));
                assert_eq!(
                    without_delay_note(&printed).trim_end(),
                    expected.trim_end(),
                    "{}: {command}",
                    path.display()
                );
            }
        }
    }
}

/// The targets of `[text](target)`, without those on the web.
fn links(text: &str) -> impl Iterator<Item = &str> {
    let targets = text.split("](").skip(1).filter_map(|rest| rest.split(')').next());
    targets.filter(|target| !target.contains("://"))
}

/// What GitHub makes of the headings of a page, as the part of a link behind the `#`.
fn anchors(text: &str) -> Vec<String> {
    let headings = text
        .lines()
        .filter(|line| line.starts_with('#'))
        .map(|line| line.trim_start_matches('#').trim());
    let kept = |c: &char| c.is_alphanumeric() || matches!(c, ' ' | '-' | '_');
    headings
        .map(|line| line.to_lowercase().chars().filter(kept).collect::<String>().replace(' ', "-"))
        .collect()
}

#[test]
fn links_lead_to_a_file_and_a_heading() {
    for (path, text) in pages() {
        for link in links(&text) {
            let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
            let target = if file.is_empty() {
                path.clone()
            } else {
                path.parent().expect("a folder").join(file)
            };
            assert!(target.exists(), "{}: {link} leads nowhere", path.display());
            let found = anchor.is_empty()
                || anchors(&read(&target)).iter().any(|heading| heading == anchor);
            assert!(found, "{}: {link} names no heading", path.display());
        }
    }
}

/// The pages about the architecture are listed by their overview, all others by README or the
/// index.
#[test]
fn every_page_is_in_a_table() {
    let lists = |index: &str| {
        let path = root().join(index);
        let text = read(&path);
        let folder = path.parent().expect("a folder").to_owned();
        let targets = links(&text).filter_map(|link| link.split('#').next());
        targets.filter_map(|file| fs::canonicalize(folder.join(file)).ok()).collect::<Vec<_>>()
    };
    let listed = ["README.md", "docs/README.md", "docs/internals/architecture/README.md"]
        .map(lists)
        .concat();
    for page in files(&root().join("docs"), ".md") {
        let page = fs::canonicalize(&page).expect("it was found");
        assert!(listed.contains(&page), "{} is in no table", page.display());
    }
}

/// What stands between backticks on one line.
fn code_spans(text: &str) -> impl Iterator<Item = &str> {
    text.lines()
        .filter(|line| !line.starts_with("```"))
        .flat_map(|line| line.split('`').skip(1).step_by(2))
}

#[test]
fn files_that_the_pages_name_exist() {
    let folders =
        ["src/", "tests/", "boards/", "systemd/", "packaging/", "fuzz/", "benches/", "docs/"];
    for (path, text) in pages() {
        for span in
            code_spans(&text).filter(|span| folders.iter().any(|folder| span.starts_with(folder)))
        {
            // A script may have arguments.
            let file = span.split(' ').next().unwrap_or_default();
            assert!(root().join(file).exists(), "{}: {file} does not exist", path.display());
        }
    }
}

/// Identifiers that the pages for contributors cite from other projects.
const FOREIGN_IDENTIFIERS: [&str; 1] = ["mac80211_hwsim"];

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_')
}

/// The CamelCase and snake_case identifiers in a code span, except in paths and file patterns.
fn identifiers(span: &str) -> impl Iterator<Item = &str> {
    let tokens = span.split_whitespace().filter(|token| !token.contains(['/', '*']));
    tokens.flat_map(words).filter(|word| {
        let is_camel_case =
            word.starts_with(char::is_uppercase) && word.contains(char::is_lowercase);
        is_camel_case || word.contains('_')
    })
}

/// The Rust code and the build scripts. Comment lines are omitted, because they can be as outdated
/// as a page.
fn code_without_comments() -> String {
    let mut paths = Vec::new();
    for folder in ["src", "tests"] {
        paths.extend(files(&root().join(folder), ".rs"));
    }
    for folder in [".ci", ".github", "packaging"] {
        paths.extend(files(&root().join(folder), ""));
    }
    paths.retain(|path| !path.ends_with(file!()));

    let mut code = String::new();
    for path in paths {
        let bytes = fs::read(&path).expect("a readable file");
        for line in String::from_utf8_lossy(&bytes).lines().map(str::trim_start) {
            if !line.starts_with("//") && !line.starts_with("# ") {
                code.push_str(line);
                code.push('\n');
            }
        }
    }
    code
}

#[test]
fn identifiers_in_the_pages_for_contributors_exist() {
    let code = code_without_comments();
    let known: BTreeSet<&str> = words(&code).collect();
    let traits: BTreeSet<&str> =
        code.split("trait ").skip(1).filter_map(|rest| words(rest).next()).collect();

    let mut paths = files(&root().join("docs/internals"), ".md");
    paths.push(root().join("CONTRIBUTING.md"));

    let mut missing = Vec::new();
    for path in paths {
        let text = read(&path);
        for span in code_spans(&text) {
            for name in identifiers(span) {
                let exists = if span.strip_prefix("impl ") == Some(name) {
                    traits.contains(name)
                } else if path.ends_with("testing.md") {
                    // This page lists filters for `cargo test`, which are parts of names.
                    known.iter().any(|word| word.contains(name))
                } else {
                    known.contains(name)
                };

                if !exists && !FOREIGN_IDENTIFIERS.contains(&name) {
                    missing.push(format!("{}: {name}", path.display()));
                }
            }
        }
    }
    assert!(missing.is_empty(), "the code has no such identifiers: {missing:#?}");
}

/// Units, scripts and comments refer to pages by their path, and must follow when a page moves.
#[test]
fn pages_that_other_files_name_exist() {
    let mut paths = vec![
        root().join("CONTRIBUTING.md"),
        root().join("Cargo.toml"),
        root().join("benches/figures"),
    ];
    for folder in ["src", "systemd", "packaging", "tests/system", "tests/clients/examples"] {
        paths.extend(files(&root().join(folder), ""));
    }

    let is_path_character = |c: char| c.is_ascii_alphanumeric() || matches!(c, '/' | '-');
    for path in paths {
        let bytes = fs::read(&path).expect("a readable file");
        for rest in String::from_utf8_lossy(&bytes).split("docs/").skip(1) {
            let Some((name, _)) = rest.split_once(".md") else { continue };
            if name.chars().all(is_path_character) {
                let page = format!("docs/{name}.md");
                assert!(root().join(&page).exists(), "{}: {page} does not exist", path.display());
            }
        }
    }
}

/// The flags in a text: `--data-dir` of `--data-dir=DIR`.
fn flags(text: &str) -> BTreeSet<&str> {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '-');
    let is_flag = |word: &&str| {
        word.strip_prefix("--").is_some_and(|name| name.starts_with(|c: char| c.is_alphabetic()))
    };
    words.filter(is_flag).collect()
}

#[test]
fn flags_that_the_pages_name_exist() {
    let dir = tempfile::tempdir().expect("a directory");
    let status = Command::new(env!("CARGO_BIN_EXE_solder"))
        .arg("man")
        .arg(dir.path())
        .status()
        .expect("solder runs");
    assert!(status.success(), "solder man: {status}");
    let manuals: String = files(dir.path(), ".1")
        .iter()
        .map(|path| read(path).replace("\\-", "-").replace("\\fB", " "))
        .collect();
    let known = flags(&manuals);
    let is_of_others = |line: &str| {
        [
            "apt ",
            "cargo ",
            "cross ",
            "exec curl ",
            "Start etcd with",
            "from etcd's",
            "docker ",
            "dpkg-divert ",
            "podman ",
            "gpg ",
            "nm -",
            "tailscale ",
            "systemd-",
            "--etcd-",
            "k3s",
            "maintenance/run.sh ",
            "prometheus.sh ",
            "--leader-elect-",
            "--providers.",
        ]
        .iter()
        .any(|tool| line.contains(tool))
    };
    // The benchmarks name the flags of other programs, and the generated settings page lists
    // etcd's.
    let is_exempt =
        |path: &Path| path.ends_with("benchmarks.md") || path.ends_with("reference/settings.md");
    for (path, text) in pages().iter().filter(|(path, _)| !is_exempt(path)) {
        for line in text.lines().filter(|line| !is_of_others(line)) {
            let unknown: Vec<_> = flags(line).difference(&known).copied().collect();
            assert!(unknown.is_empty(), "{}: no command has {unknown:?}: {line}", path.display());
        }
    }
}

/// The first column of the tables of error messages quotes messages, with `..` for what varies.
#[test]
fn messages_that_are_explained_exist() {
    let sources: String = files(&root().join("src"), ".rs").iter().map(|path| read(path)).collect();
    let text = joined(&sources);
    let guide = read(&root().join("docs/operate/troubleshooting.md"));
    let (_, tables) = guide.split_once("## Error messages").expect("the section");
    for line in tables.lines().filter(|line| line.starts_with("| `")) {
        let message = line.split('`').nth(1).expect("a span");
        for part in message.split("..").map(str::trim).filter(|part| !part.is_empty()) {
            assert!(text.contains(part), "no message says {part:?}");
        }
    }
}

#[test]
fn each_condition_code_has_an_entry() {
    let guide = read(&root().join("docs/operate/troubleshooting.md"));
    let entries: Vec<&str> =
        guide.lines().filter_map(|line| line.strip_prefix("### `")?.strip_suffix('`')).collect();
    let codes: BTreeSet<&str> =
        solder_client::rpc::conditions::ALL.iter().map(|(code, _)| *code).collect();
    assert_eq!(entries.iter().copied().collect::<BTreeSet<_>>(), codes);
    assert_eq!(entries.len(), codes.len());
}

/// Source text with its strings as they are printed: without the breaks behind a backslash.
fn joined(source: &str) -> String {
    let mut parts = source.split("\\\n");
    let first = parts.next().unwrap_or_default().to_owned();
    parts.fold(first, |text, part| text + part.trim_start())
}
