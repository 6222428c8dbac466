//! Arguments as users type them.

use super::board::Board;

#[test]
fn values_that_begin_with_a_dash() {
    let board = Board::new();
    let pem = "-----BEGIN CERTIFICATE-----\nMII\n";
    for value in ["-5", "-0.5 °C", "-", "- a\n- b", "---\na: 1", pem] {
        board.ok(&["put", "temp", value, "--prev-kv"]);
        assert_eq!(board.ok(&["get", "temp", "--print-value-only"]), format!("{value}\n"));
    }
    assert_eq!(board.feed(&["txn"], b"\nput temp -7\nput --lease 0 other -8 --prev-kv\n\n\n").0, 0);
    assert_eq!(board.ok(&["get", "temp"]) + &board.ok(&["get", "other"]), "temp\n-7\nother\n-8\n");
    // A misspelt flag is not taken for a value.
    for flag in ["--prevkv", "-x"] {
        let (status, _, errors) = board.run(&["put", "temp", flag]);
        assert!(
            status == 2 && errors.contains(&format!("unexpected argument '{flag}'")),
            "{errors}"
        );
    }
    board.ok(&["put", "temp", "--", "--prevkv"]);
    assert_eq!(board.ok(&["get", "temp", "--print-value-only"]), "--prevkv\n");
}

#[test]
fn times_and_enum_values_in_any_form() {
    let board = Board::new();
    for (time, seconds) in
        [("60", 60), ("10min", 600), ("1 Day", 86_400), ("“1h30m”", 5400), ("1500ms", 2)]
    {
        let granted = board.ok(&["lease", "grant", time]);
        assert!(
            granted.ends_with(&format!(" granted with TTL({seconds}s)\n")),
            "{time}: {granted}"
        );
    }
    let (status, _, errors) = board.run(&["lease", "grant", "-5"]);
    let expected =
        "Error: bad TTL (\"-5\" is negative: write for example 500ms, 10s, 1h30m or 2 days)\n";
    assert_eq!((status, errors.as_str()), (128, expected));
    board.ok(&["put", "brief", "v", "--ttl", "2 days", "-w", "JSON"]);
    let set = ["cluster", "set", "--heartbeat-interval=200", "--election-timeout=2s"];
    let told = board.ok(&set);
    assert!(told.contains("2000"), "{told}");
    assert_eq!(board.ok(&["get", "brief", "--keys-only=yes", "--consistency", "S"]), "brief\n\n");
    for (arguments, expected) in [
        (
            &["put", "k", "v", "--ttl", "1,5h"][..],
            "'--ttl <TIME>': \"1,5h\" has an ambiguous comma",
        ),
        (
            &["get", "k", "--limit", "99999999999999999999"],
            "'--limit <N>': 99999999999999999999 is too large",
        ),
        (&["invite", "--uses", "-1"], "'--uses <N>': -1 is too small. The minimum is 0"),
        (
            &["cluster", "set", "--size", "many"],
            "'--size <N>': \"many\" is not a whole number from 1 to 9",
        ),
    ] {
        let (status, _, errors) = board.run(arguments);
        assert!(status == 2 && errors.contains(expected), "{errors}");
    }
}

#[test]
fn a_url_for_joining_needs_no_flag() {
    let board = Board::new();
    let url = "http://127.0.0.1:1/0123456789abcdef0123456789abcdef#short";
    for arguments in [&["serve", url][..], &["--discovery", url], &["serve", "--name", "x", url]] {
        let (status, _, errors) = board.run(arguments);
        let expected =
            "Error: --discovery: the URL's secret (after #) is not 32 hexadecimal digits";
        assert!(status == 1 && errors.starts_with(expected), "{arguments:?}: {errors}");
    }
    let (status, _, errors) = board.run(&["join", &format!("<{url}>")]);
    assert!(status == 2 && errors.contains("\n  solder serve --discovery 'URL'\n"), "{errors}");
}

/// As a value, `—prefix` would be the end of a range, and `del` would delete it.
#[test]
fn flags_whose_dashes_an_editor_has_changed() {
    let board = Board::new();
    for key in ["a", "a1", "b"] {
        board.ok(&["put", key, "v", "–-ttl", "1 day"]);
    }
    assert_eq!(board.ok(&["get", "a", "—prefix", "--keys-only"]), "a\n\na1\n\n");
    assert_eq!(board.feed(&["txn"], "\nget a —prefix —count-only\n\n\n".as_bytes()).0, 0);
    assert_eq!(board.ok(&["del", "a", "—prefix"]), "2\n");
    assert_eq!(board.feed(&["txn"], "\ndel a —prefix\n\n\n".as_bytes()).1, "SUCCESS\n\n0\n");
    assert_eq!(
        board
            .ok(&["get", "", "--from-key", "–w", "json", "--count-only=no"])
            .matches("\"key\"")
            .count(),
        1
    );
    // What is no flag's name is a value, and so is all behind `--`.
    board.ok(&["put", "b", "—Ann"]);
    assert_eq!(board.ok(&["get", "b"]), "b\n—Ann\n");
    board.ok(&["put", "b", "--", "—prefix"]);
    assert_eq!(board.ok(&["get", "b"]), "b\n—prefix\n");
    let told = board.ok(&["check-config", "—name", "kitchen", "–data-dir=/srv/x"]);
    assert!(
        told.contains("name = \"kitchen\"") && told.contains("data-dir = \"/srv/x\""),
        "{told}"
    );
}

#[test]
fn words_that_are_read_or_refused_with_the_right_ones() {
    let board = Board::new();
    let granted = board.ok(&["lease", "grant", "100"]);
    let id = granted.split(' ').nth(1).expect("an id");
    for written in [format!("0x{id}"), format!(" “{}” ", id.to_uppercase())] {
        board.ok(&["put", "k", "v", "--lease", &written]);
        assert!(
            board.ok(&["lease", "timetolive", &written, "--keys"]).contains("[k]"),
            "{written}"
        );
    }
    board.ok(&["get", "k", "--consistency", "Serializable", "--sort-by", "“key”"]);
    for (arguments, expected) in [
        (&["get", "k", "--order", "desc"][..], "bad sort order desc. Use ASCEND or DESCEND"),
        (
            &["get", "k", "-w", "yaml"],
            "unsupported output format. Use simple, json, table or fields",
        ),
        (&["get", "k", "--command-timeout", "0"], "greater than zero, for example 10s"),
        (&["put", "k", "v", "--ttl", "0"], "greater than zero, for example 10s"),
        (&["get", "k", "--endpoints", "2379"], "\"2379\" is not an endpoint: write host:port"),
        (
            &["snapshot", "save", "/"],
            "/ is a directory. Pass a file name, such as /solder.snapshot",
        ),
        (
            &["member", "update", "none", "--peer-urls", "127.0.0.1:1"],
            "no member is named \"none\"",
        ),
        (
            &["member", "add", "n", "--peer-urls", "127.0.0.1:1"],
            "colon. Use a URL such as http://192.168.1.20:2380",
        ),
        (
            &["check-config", "--discovery", "~/none"],
            "--discovery: \"~/none\" is neither a URL nor an existing file",
        ),
        (&["join"], "\n  solder serve --discovery 'URL'\n"),
    ] {
        let (status, _, errors) = board.run(arguments);
        assert!(status != 0 && errors.contains(expected), "{arguments:?}: {errors}");
    }
    assert_eq!(board.ok(&["compaction", " “2”"]), "compacted revision 2\n");
    let mut command = board.command(&["get", "k"]);
    for variable in
        ["SOLDER_WRITE_OUT", "SOLDER_HEX", "SOLDER_COMMAND_TIMEOUT", "SOLDER_DIAL_TIMEOUT"]
    {
        command.env(variable, " ");
    }
    let ended = command.output().expect("it ends");
    assert_eq!(String::from_utf8_lossy(&ended.stdout), "k\nv\n", "{ended:?}");
}

#[test]
fn settings_that_looked_right_and_did_nothing() {
    let board = Board::new();
    let directory = tempfile::TempDir::new().expect("a temporary directory");
    let path = directory.path().join("solder.toml");
    let path = path.to_str().expect("plain letters");
    for (text, expected) in [
        ("data-dir = /srv/x\t# the card\n", "data-dir = \"/srv/x\""),
        ("data-dir = /srv/x;\n", "data-dir = \"/srv/x\""),
        ("data-dir = \"/srv/x\",\nname = x ; y", "name = \"x\""),
        ("data-dir: /srv/x\n", "data-dir = \"/srv/x\""),
        ("data-dir = $HOME/x\n", "data-dir = \"/home/ann/x\""),
        ("flush-interval = 1.5\n", "flush-interval = \"1s500ms\""),
        (
            "listen-client-urls = http://LocalHost:1 http://10.0.0.7:1; http://10.0.0.8:1\n",
            "[\"http://LocalHost:1\", \"http://10.0.0.7:1\", \"http://10.0.0.8:1\"]",
        ),
        ("cors = HTTP://Lamp:3000/\n", "cors = [\"HTTP://Lamp:3000/\"]"),
        (
            "host-whitelist = *.local\n",
            "line 1: host-whitelist: \"*.local\" matches no host, because patterns",
        ),
    ] {
        std::fs::write(path, text).expect("room");
        let mut command = board.command(&["check-config", "--config-file", path]);
        let ended = command.env("HOME", "/home/ann").output().expect("it ends");
        let told = String::from_utf8_lossy(&ended.stdout);
        assert!(told.contains(expected), "{text}: {ended:?}");
    }
    let told = board.ok(&["check-config", "--strict-reconfig-check", "No"]);
    assert!(told.contains("strict-reconfig-check = false"), "{told}");
    let ended = board.command(&["check-config"]).env("solder_name", "x").output().expect("it ends");
    assert!(
        String::from_utf8_lossy(&ended.stdout).contains("did you mean SOLDER_NAME?"),
        "{ended:?}"
    );
}

/// `"$PREFIX"` in a script, where nothing has set the variable.
#[test]
fn an_empty_prefix_is_no_limit_for_an_access() {
    let board = Board::new();
    let (status, output, errors) = board.run(&["access", "new", "phone", "--prefix", ""]);
    assert_eq!((status, output.as_str()), (128, ""));
    assert!(errors.contains("--prefix is empty, so the token could access all keys"), "{errors}");
    board.ok(&["put", "k", "v"]);
    assert_eq!(board.ok(&["del", "", "--prefix"]), "1\n", "scripts are not asked");
}

#[test]
fn endpoints_as_a_list_of_settings() {
    let board = Board::new();
    board.ok(&["put", "k", "v"]);
    for list in ["127.0.0.1:1;ADDRESS", "127.0.0.1:1, ADDRESS", "“ADDRESS”;", "127.0.0.1:1 ADDRESS"]
    {
        let list = list.replace("ADDRESS", &board.0.address().to_string());
        assert_eq!(board.ok(&["get", "k", "--endpoints", &list]), "k\nv\n", "{list}");
        let ended =
            board.command(&["get", "k"]).env("SOLDER_ENDPOINTS", &list).output().expect("it ends");
        assert_eq!(String::from_utf8_lossy(&ended.stdout), "k\nv\n", "{list}: {ended:?}");
    }
}

#[test]
fn a_value_that_is_too_large_is_called_so() {
    let board = Board::new();
    let value = "x".repeat(12_000_000);
    let (status, _, errors) = board.feed(&["put", "k"], value.as_bytes());
    assert_eq!(status, 1);
    // The answer may arrive before all is sent.
    let is_known = errors.contains("too large (12 MB). The limit for a request is 1.6 MB");
    assert!(is_known || errors.contains("request is too large"), "{errors}");
}

#[test]
fn variables_of_etcd_are_named() {
    let board = Board::new();
    let mut command = board.command(&["check-config"]);
    command
        .env("ETCD_NAME", "hall")
        .env("ETCD_UNSUPPORTED_ARCH", "arm64")
        .env("ETCDCTL_ENDPOINTS", "x");
    let told = String::from_utf8_lossy(&command.output().expect("it ends").stdout).into_owned();
    assert!(told.contains("# warning: ETCD_NAME is ignored. Use SOLDER_NAME"), "{told}");
    assert_eq!(told.matches("# warning: ").count(), 1, "{told}");
}
