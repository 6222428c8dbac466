//! How commands parse arguments that people type, or paste from a web page or a word processor.
//!
//! Input with only one sensible meaning is accepted. Other input gets an error that shows the
//! correct form.

use test_support::golden::assert_message;
use test_support::server::free_address;
use test_support::{Cli, Server, assert_contains};

use super::helpers::{EXIT_BAD_ARGUMENTS, EXIT_PARSE_ERROR, txn_input};

#[test]
#[ignore = "slow"]
fn a_value_may_begin_with_a_dash() {
    let server = Server::new().started();
    let cli = server.cli();

    let pem = "-----BEGIN CERTIFICATE-----\nMII\n";
    for value in ["-5", "-0.5 °C", "-", "- a\n- b", "---\na: 1", pem] {
        cli.ok(["put", "temp", value, "--prev-kv"]);
        assert_eq!(cli.ok("get temp --print-value-only"), format!("{value}\n"));
    }

    server.cli().stdin(txn_input("put temp -7\nput --lease 0 other -8 --prev-kv")).ok("txn");
    assert_eq!(cli.ok("get temp"), "temp\n-7\n");
    assert_eq!(cli.ok("get other"), "other\n-8\n");
}

#[test]
fn a_misspelled_flag_is_a_value_only_after_two_dashes() {
    let server = Server::new().started();
    let cli = server.cli();

    for flag in ["--prevkv", "-x"] {
        assert_message(flag, &cli.fails_with(EXIT_PARSE_ERROR, ["put", "temp", flag]));
    }

    // `--` ends the flags.
    cli.ok("put temp -- --prevkv");
    assert_eq!(cli.ok("get temp --print-value-only"), "--prevkv\n");
}

/// Editors replace `--` with an em dash (—) or an en dash (–). If `—prefix` were treated as an
/// ordinary argument, it would be the end of a key range, and `del` would delete that whole range.
#[test]
#[ignore = "slow"]
fn accepts_typographic_dashes_in_flags() {
    let server = Server::new().started();
    let cli = server.cli();
    for key in ["a", "a1", "b"] {
        cli.ok(["put", key, "v", "–-ttl", "1 day"]);
    }

    assert_eq!(cli.ok("get a —prefix --keys-only"), "a\n\na1\n\n");
    server.cli().stdin(txn_input("get a —prefix —count-only")).ok("txn");

    assert_eq!(cli.ok("del a —prefix"), "2\n");
    assert_eq!(server.cli().stdin(txn_input("del a —prefix")).ok("txn"), "SUCCESS\n\n0\n");
    // Only `b` is left. This command also has an en dash in a short flag.
    let remaining = cli.run("get '' --from-key –w json --count-only=no").json();
    assert_eq!(remaining["kvs"].as_array().unwrap().len(), 1);

    let config = cli.ok("check-config —name kitchen –data-dir=/srv/x");
    assert_contains(&config, r#"name = "kitchen""#);
    assert_contains(&config, r#"data-dir = "/srv/x""#);
}

#[test]
fn a_value_keeps_its_typographic_dash() {
    let server = Server::new().started();
    let cli = server.cli();

    // No flag is called `Ann`.
    cli.ok("put b —Ann");
    assert_eq!(cli.ok("get b"), "b\n—Ann\n");

    // After `--`, even the name of a flag stays as it was typed.
    cli.ok("put b -- —prefix");
    assert_eq!(cli.ok("get b"), "b\n—prefix\n");
}

#[test]
fn accepts_durations_in_many_forms() {
    let server = Server::new().started();
    let cli = server.cli();

    // A bare number is in seconds. A lease has whole seconds, so 1.5 s is rounded up.
    for (duration, seconds) in
        [("60", 60), ("10min", 600), ("1 Day", 86_400), ("“1h30m”", 5400), ("1500ms", 2)]
    {
        assert_contains(&cli.ok(["lease", "grant", duration]), &format!(" TTL({seconds}s)\n"));
    }
    cli.ok("put brief v --ttl '2 days'");

    // These two settings are in milliseconds.
    let settings = cli.ok("cluster set --heartbeat-interval=200 --election-timeout=2s");
    assert_contains(&settings, "2000");
}

#[test]
fn accepts_enum_values_in_any_case_and_with_quotes() {
    let server = Server::new().started();
    let cli = server.cli();

    cli.ok("put k v -w JSON");
    // `S` is short for serializable.
    assert_eq!(cli.ok("get k --keys-only=yes --consistency S"), "k\n\n");
    cli.ok("get k --consistency Serializable --sort-by “key”");
}

#[test]
fn accepts_lease_ids_and_revisions_as_pasted() {
    let server = Server::new().started();
    let cli = server.cli();
    let granted = cli.ok("lease grant 100");
    let lease_id = granted.split(' ').nth(1).unwrap();

    for pasted in [format!("0x{lease_id}"), format!(" “{}” ", lease_id.to_uppercase())] {
        cli.ok(["put", "k", "v", "--lease", &pasted]);
        assert_contains(&cli.ok(["lease", "timetolive", &pasted, "--keys"]), "[k]");
    }

    assert_eq!(cli.ok(["compaction", " “2”"]), "compacted revision 2\n");
}

#[test]
fn accepts_any_separator_between_endpoints() {
    let server = Server::new().started();
    server.cli().ok("put k v");
    let up = server.address();
    let down = free_address();

    for list in [
        format!("{down};{up}"),
        format!("{down}, {up}"),
        format!("“{up}”;"),
        format!("{down} {up}"),
    ] {
        assert_eq!(server.cli().ok(["get", "k", "--endpoints", &list]), "k\nv\n", "{list}");
        assert_eq!(Cli::new().env("SOLDER_ENDPOINTS", &list).ok("get k"), "k\nv\n", "{list}");
    }
}

#[test]
fn ignores_blank_environment_variables() {
    let server = Server::new().started();
    server.cli().ok("put k v");

    let cli = server
        .cli()
        .env("SOLDER_WRITE_OUT", " ")
        .env("SOLDER_HEX", " ")
        .env("SOLDER_COMMAND_TIMEOUT", " ")
        .env("SOLDER_DIAL_TIMEOUT", " ");

    assert_eq!(cli.ok("get k"), "k\nv\n");
}

#[test]
fn rejects_invalid_numbers_and_durations() {
    let cli = Cli::new().endpoint(free_address());

    // `EXIT_PARSE_ERROR` means that the argument parser rejects the value. `EXIT_BAD_ARGUMENTS`
    // means that the parser accepts the value, but the command then rejects it.
    for (command, status) in [
        ("lease grant -5", EXIT_BAD_ARGUMENTS),
        ("put k v --ttl 1,5h", EXIT_PARSE_ERROR),
        ("get k --limit 99999999999999999999", EXIT_PARSE_ERROR),
        ("invite --uses -1", EXIT_PARSE_ERROR),
        ("cluster set --size many", EXIT_PARSE_ERROR),
    ] {
        assert_message(command, &cli.fails_with(status, command));
    }
}

#[test]
fn errors_show_the_correct_form() {
    let server = Server::new().started();
    let peer = free_address();

    for command in [
        "get k --order desc",
        "get k -w yaml",
        "get k --command-timeout 0",
        "put k v --ttl 0",
        "get k --endpoints 2379",
        "snapshot save /",
        &format!("member add n --peer-urls {peer}"),
        "check-config --discovery ~/none",
    ] {
        let output = server.cli().run(command);

        assert!(!output.is_success(), "{output:?}");
        assert_message(command, &output.stderr);
    }
}

#[test]
fn an_unknown_member_is_reported_before_an_invalid_url() {
    let server = Server::new().started();
    // No member is called `none`, and the peer URL lacks its scheme.
    let command = format!("member update none --peer-urls {}", free_address());

    assert_eq!(server.cli().error_code(&command), "not-found");
    assert_contains(&server.cli().run(&command).stderr, r#""none""#);
}

#[test]
fn explains_etcdctl_flags_that_solder_lacks() {
    let cli = Cli::new().endpoint(free_address());

    for (command, advice) in [
        ("get k --insecure-transport", "http:// or https://"),
        ("--auth-jwt-token x get k", "solder login"),
        ("get k --bogus", "--bogus"),
    ] {
        assert_contains(&cli.fails_with(EXIT_PARSE_ERROR, command), advice);
    }
}

/// A discovery URL, `http://HOST/TOKEN#SECRET`, lets new boards find each other and form a cluster.
/// An invite URL, in contrast, adds a board to an existing cluster.
#[test]
fn serve_accepts_a_discovery_url_without_its_flag() {
    let cli = Cli::new().endpoint(free_address());
    // The secret is invalid, so the error shows that the URL was parsed as `--discovery`.
    let url = format!("http://{}/0123456789abcdef0123456789abcdef#short", free_address());

    for command in ["serve", "--discovery", "serve --name x"] {
        assert_message(command, &cli.fails(format!("{command} '{url}'")));
    }
}

#[test]
fn join_with_an_invalid_url_creates_no_data_directory() {
    let dir = tempfile::TempDir::new().unwrap();
    let cli = Cli::new().endpoint(free_address()).current_dir(dir.path());

    // The URL is in angle brackets, as it may be when it is pasted from an email.
    let url = format!("<http://{}/0123456789abcdef0123456789abcdef#short>", free_address());
    assert_contains(&cli.fails(["join", &url, "--data-dir", "data"]), "Copy the whole URL");
    cli.fails("join --data-dir data");

    assert!(!dir.path().join("data").exists());
}

/// A script passes an empty prefix if it uses `"$PREFIX"` without setting the variable.
#[test]
fn rejects_an_empty_prefix_for_an_access_token() {
    let server = Server::new().started();

    let stderr = server.cli().fails_with(EXIT_BAD_ARGUMENTS, "access new phone --prefix ''");

    assert_message("error", &stderr);
}
