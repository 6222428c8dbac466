//! `solder import --prefix` reads the configuration of other programs.

use std::fs;
use std::os::unix::fs::symlink;

use tempfile::TempDir;
use test_support::golden::assert_message;
use test_support::{Cli, Server, assert_contains};

use super::{Changes, NO_CHANGES, export_file, run_import_with_flags, stored_keys, stored_value};

/// The exit status.
const INVALID_INPUT: i32 = 3;

struct Fixture {
    server: Server,
    dir: TempDir,
}

impl Fixture {
    fn new() -> Fixture {
        Fixture { server: Server::new().started(), dir: TempDir::new().unwrap() }
    }

    fn cli(&self) -> Cli {
        self.server.cli().current_dir(&self.dir)
    }

    fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        let path = self.dir.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, content).unwrap();
    }

    /// Imports a file or a directory, and checks that exactly these keys are under `app/`.
    #[track_caller]
    fn assert_imports(&self, name: &str, expected: &[(&str, &str)]) {
        self.cli().ok(["import", name, "--prefix", "app/", "--prune"]);

        let key = |name: &str| format!("app/{name}").into_bytes();
        let expected = expected.iter().map(|(name, value)| (key(name), value.as_bytes().to_vec()));
        assert_eq!(stored_keys(&self.server, "app/"), expected.collect(), "{name}");
    }
}

fn utf16(text: &str) -> Vec<u8> {
    format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect()
}

#[test]
fn reads_an_env_file_however_it_was_saved() {
    const FILE: &str = r#"# The database's settings
DB_HOST=nas
export ZIP=007
VERSION = 1.10 # a comment

URL=http://nas/#top?a=b
HASH='$2y$10$abc'
EMPTY=
QUOTED="a \"b\" #c\n"
LITERAL='${HOME} \n'  # kept
PEM="one
two"
"#;
    let expected = [
        ("DB_HOST", "nas"),
        ("ZIP", "007"),
        ("VERSION", "1.10"),
        ("URL", "http://nas/#top?a=b"),
        ("HASH", "$2y$10$abc"),
        ("EMPTY", ""),
        ("QUOTED", "a \"b\" #c\n"),
        ("LITERAL", "${HOME} \\n"),
        ("PEM", "one\ntwo"),
    ];

    let fixture = Fixture::new();
    let windows = FILE.replace('\n', "\r\n");
    for (name, content) in [
        (".env", FILE.as_bytes().to_vec()),
        (".env.local", FILE.trim_end().as_bytes().to_vec()),
        ("app.env.txt", format!("\u{feff}{windows}").into_bytes()),
        ("settings", utf16(&windows)),
    ] {
        fixture.write(name, content);
        fixture.assert_imports(name, &expected);
        fixture.cli().ok("del app/ --prefix");
    }
}

/// python-dotenv and Docker Compose both give these values.
#[test]
fn expands_variables_from_earlier_lines_of_an_env_file() {
    const FILE: &str = r#"HOST=nas
URL=db://${HOST}:${PORT:-5432}/${HOST:-other}
HOST=attic
HOST="${HOST}.local"
TEXT='$HOST'
COPY=${TEXT} costs 5$ or $5
ESCAPES="a\tb \d \\${HOST}"
APOSTROPHE='it\'s'
"#;
    let fixture = Fixture::new();
    fixture.write(".env", FILE);
    fixture.assert_imports(
        ".env",
        &[
            ("HOST", "attic.local"),
            ("URL", "db://nas:5432/nas"),
            ("TEXT", "$HOST"),
            ("COPY", "$HOST costs 5$ or $5"),
            ("ESCAPES", "a\tb \\d \\attic.local"),
            ("APOSTROPHE", "it's"),
        ],
    );

    fixture.write("home.env", "A=${HOME:-unset}\nB='${HOME}'\n");
    let cli = fixture.cli().env("HOME", "/home/pi");
    assert_message("single quotes", &cli.run("import home.env --prefix app/").stderr);
    assert_eq!(stored_value(&fixture.server, "app/A").unwrap(), "unset");
}

#[test]
#[ignore = "slow"]
fn a_long_list_needs_little_memory() {
    let fixture = Fixture::new();
    let items = vec!["1"; 600_000].join(",");
    fixture.write("a.json", format!(r#"{{"list": [{items}]}}"#));
    fixture.write("a.toml", format!("list = [{items}]"));
    fixture.write("consul.json", format!(r#"[{{"key": "a", "flags": [{items}]}}]"#));

    let shell = fixture.cli().shell();
    let import =
        |arguments| shell.run([format!("ulimit -d 40000; solder import {arguments}").as_str()]);
    assert!(import("a.json --prefix app/").is_success());
    assert_contains(&import("a.toml --prefix app/").stderr, "--allow-large-file");
    assert_contains(&import("a.toml").stderr, "--allow-large-file");
    assert_contains(&import("consul.json --prefix app/").stderr, "--allow-large-file");
}

#[test]
fn flattens_json_and_toml_without_converting_values() {
    const JSON: &str = r#"// a comment
        {"db": {"host": "nas\u00e9", "version": 1.10, "id": 12345678901234567890123},
         "debug": false, "rooms": ["a", 1.50], "servers": [{"port": 80}], "no": null}"#;
    const TOML: &str = r#"debug = false # a comment
        rooms = ['a',
 1.50,]
        [db]
        host = 'nasé'
        version = 1.10
        id = 12345678901234567890123
        [[servers]]
        port = 80"#;
    let expected = [
        ("db/host", "nasé"),
        ("db/version", "1.10"),
        ("db/id", "12345678901234567890123"),
        ("debug", "false"),
        ("rooms", r#"["a",1.50]"#),
        ("servers/0/port", "80"),
    ];

    let fixture = Fixture::new();
    for (name, content) in [("a.json", JSON), ("json", JSON), ("a.TOML", TOML), ("toml", TOML)] {
        fixture.write(name, content);
        fixture.assert_imports(name, &expected);
        fixture.cli().ok("del app/ --prefix");
    }
    assert_message("null", &fixture.cli().run("import a.json --prefix app/").stderr);
}

#[test]
fn reads_a_directory_without_its_hidden_files() {
    let fixture = Fixture::new();
    for name in ["conf/port", "conf/tls/ca.pem", "conf/.git/HEAD", "conf/port~"] {
        fixture.write(name, "80\r\n");
    }
    symlink("port", fixture.dir.path().join("conf/link")).unwrap();

    let expected = ["port", "tls/ca.pem", "link"].map(|name| (name, "80\r\n"));
    fixture.assert_imports("conf", &expected);
    assert_message("hidden", &fixture.cli().run("import conf/ --prefix app").stderr);
    assert_message("no prefix", &fixture.cli().fails_with(INVALID_INPUT, "import conf"));

    symlink(".", fixture.dir.path().join("conf/loop")).unwrap();
    assert_contains(
        &fixture.cli().fails_with(INVALID_INPUT, "import conf --prefix app/"),
        "Nothing was changed",
    );
}

#[test]
fn reads_consuls_export_with_or_without_the_prefix() {
    let fixture = Fixture::new();
    for (name, content) in [
        (
            "export.json",
            r#"[{"key":"db/","flags":0,"value":""},{"key":"db/zip","flags":0,"value":"MDA3"}]"#,
        ),
        (
            "api",
            r#"[{"LockIndex":0,"Key":"app/db/zip","Value":"MDA3"},{"Key":"app/","Value":null}]"#,
        ),
    ] {
        fixture.write(name, content);
        fixture.assert_imports(name, &[("db/zip", "007")]);
        fixture.cli().ok("del app/ --prefix");
    }
}

#[test]
fn plans_and_prunes_only_within_the_prefix() {
    let server = Server::new().started();
    let cli = server.cli();
    for key in ["app/A", "app/OLD", "apple/A"] {
        cli.ok(["put", key, "old"]);
    }
    let import = |flags: &str| run_import_with_flags(&cli, "A=1\nB=2\n", flags);
    let changes = Changes { created: 1, updated: 1, deleted: 1 };

    import("--prefix app --prune --dry-run").assert_changes(changes);
    assert_eq!(stored_value(&server, "app/A").unwrap(), "old");
    import("--prefix '' --prune").assert_error("usage");
    import("--prefix 'app/*'").assert_error("usage");

    import("--prefix app --prune").assert_changes(changes);
    import("--prefix app/ --prune").assert_changes(NO_CHANGES);
    assert_eq!(stored_value(&server, "apple/A").unwrap(), "old");
}

#[test]
fn names_the_cause_of_an_unclear_file() {
    let fixture = Fixture::new();
    fixture.cli().ok("put app/kept 1");
    let export = export_file("app/", &[("app/a", "1")]);
    let deep = format!("{}1{}", r#"{"a":"#.repeat(5000), "}".repeat(5000));

    let doubling = format!("A=secret\n{}", "A=${A}${A}\n".repeat(64));

    for (name, content) in [
        ("empty.env", "# nothing\n"),
        ("variable.env", "A=1\nB=${HOME}/secret\n"),
        ("password.env", "A=my$secret\n"),
        ("dollars.env", "A=secret$$\n"),
        ("nested.env", "A=1\nB=${C:-${A}}\n"),
        ("default.env", "A=\nB=${A:-secret}\n"),
        ("single-quoted.env", "A=1\nB='${A}/secret'\n"),
        ("share.env", r"A='\\nas\secret'"),
        ("comment.env", "A= # secret\n"),
        ("backticks.env", "A=`{\nsecret}`\n"),
        ("doubling.env", &doubling),
        ("variable", "B=\"$HOME/secret\"\n"),
        ("backslash.env", "A=\"\\$secret\"\n"),
        ("backslash", "A='\\\\nas'\n"),
        ("unclosed.env", "A=1\nB='secret\nC=3\n"),
        ("after-quote.env", "A=\"a\"secret\n"),
        ("curly.env", "A=“secret”\n"),
        ("no-sign.env", "A='one\ntwo'\nsecret\n"),
        ("ambiguous", "db.port = 1\n"),
        ("app.ini", "[db]\nhost = secret\n"),
        ("zero.toml", "zip = 007\n"),
        ("yaml", "db:\n  host: secret\n"),
        ("twice.json", r#"{"a": {"b": 1}, "a/b": 2}"#),
        ("cut.json", r#"{"a": "secret", "#),
        ("comma.json", r#"{"a": "secret", }"#),
        ("list.json", "[1, 2]"),
        ("consul.json", r#"[{"key": "a", "value": "secret!"}]"#),
        ("deep.json", &deep),
        ("export.toml", &export),
    ] {
        fixture.write(name, content);
        let error = fixture
            .cli()
            .fails_with(INVALID_INPUT, ["import", name, "--prefix", "app/", "--prune"]);
        assert!(!error.contains("secret"), "{error}");
        assert_message(name, &error);
    }

    assert_eq!(stored_keys(&fixture.server, "app/").len(), 1);
    assert_message(
        "without --prefix",
        &fixture.cli().stdin("DB_HOST=nas").fails_with(INVALID_INPUT, "import -"),
    );
}
