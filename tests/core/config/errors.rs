//! The errors and warnings for invalid or ignored settings of `solder serve`, resolved in this
//! process for a fake host. Their wording is in `errors.golden`, where each entry is labelled with
//! its input.

use test_support::golden;

use super::{ConfigFile, fake_host, fake_host_with_env, resolve};

/// Command lines, each with a description of its mistake.
const INVALID_FLAGS: &[(&str, &str)] = &[
    // Names and paths.
    ("--name=", "empty"),
    ("--name=a/b", "contains a slash"),
    ("--data-dir=", "empty"),
    ("--config-file=", "empty"),
    // Client URLs.
    ("--listen-client-urls=", "empty"),
    ("--listen-client-urls=foo", "no scheme"),
    ("--listen-client-urls=http://a.example:1", "not an IP address"),
    ("--listen-client-urls=http://127.0.0.1:1,http://127.0.0.1:1", "duplicate URL"),
    ("--listen-metrics-urls=https://127.0.0.1:1", "HTTPS without a certificate"),
    // Peers and members.
    ("--initial-advertise-peer-urls=", "empty"),
    ("--initial-cluster=default=http://localhost:2380,b=http://localhost:2380", "duplicate URL"),
    (
        "--name=a --initial-advertise-peer-urls=http://0.0.0.0:1 --initial-cluster=a=http://0.0.0.0:1,b=http://b:1",
        "peers cannot connect to 0.0.0.0",
    ),
    ("--listen-peer-urls=https://10.0.0.7:2380", "HTTPS without a certificate"),
    ("--initial-cluster=b=http://b:1", "omits this member, whose name is `default`"),
    (
        "--initial-cluster=default=http://a:1 --initial-advertise-peer-urls=http://b:1",
        "this member's URL differs between the flags",
    ),
    ("--initial-cluster=x", "not NAME=URL"),
    ("--initial-cluster-state=old", "neither `new` nor `existing`"),
    // Timeouts.
    ("--heartbeat-interval=0", "below 1 ms"),
    ("--heartbeat-interval=1.5ms", "not whole milliseconds"),
    ("--heartbeat-interval=201", "above a fifth of the default election timeout, 1000 ms"),
    ("--election-timeout=50001", "above 50 s"),
    // Limits, units and choices.
    ("--quota-backend-bytes=1,5GB", "ambiguous comma"),
    ("--auto-compaction-mode=x", "unknown mode"),
    ("--auto-compaction-retention=-1h", "negative"),
    ("--auto-compaction-mode=revision --auto-compaction-retention=1h", "not a revision count"),
    ("--max-request-bytes=11MiB", "above 10 MiB"),
    ("--max-txn-ops=2147483648", "above i32::MAX"),
    ("--cors=a.example", "no scheme"),
    ("--log-level=trace", "unknown level"),
    ("--log-format=xml", "unknown format"),
    ("--flush-interval=5x", "unknown unit"),
    ("--flush-interval=1ms", "below 10 ms"),
    ("--pending-bytes-max=100KiB", "below 256 KiB"),
    ("--wal-segment-bytes=1MiB", "below 2 MiB"),
    ("--wal-segment-bytes=2097153", "not a multiple of 4096"),
    ("--strict-reconfig-check=perhaps", "not a boolean"),
    // Profiles and files.
    ("--board=rpi-4", "misspelling of `rpi-4b`"),
    ("--board=./none.toml", "no such file"),
    ("--config-file=none.toml", "no such file"),
    // Discovery.
    ("--discovery=http://x", "no token in the URL"),
    (
        "--discovery=http://h/0123456789abcdef0123456789abcdef --initial-cluster h8=http://h:2380",
        "the flags exclude each other",
    ),
    ("--discovery-srv=x", "unsupported etcd setting"),
    // TLS.
    ("--cert-file=x", "needs --key-file"),
    ("--key-file=x", "needs --cert-file"),
    ("--client-cert-auth", "needs --cert-file"),
    ("--cert-file=x --key-file=y --client-cert-auth", "needs --trusted-ca-file"),
    ("--client-cert-file=x", "unsupported etcd setting"),
    ("--peer-client-cert-auth", "needs --peer-cert-file"),
    // etcd's other flags.
    ("--unsafe-no-fsync", "unsupported etcd setting"),
    ("--wal-dir=/x", "unsupported etcd setting"),
    ("--auth-token=jwt", "no sign-method"),
    ("--unsafe-no-fsync=x", "not a boolean"),
];

#[test]
fn rejects_invalid_flags() {
    for (args, mistake) in INVALID_FLAGS {
        let error = resolve(args, &fake_host()).expect_err(&format!("{args}: {mistake}"));
        golden::assert_message(args, &error);
    }
}

#[test]
fn an_error_in_a_file_names_the_file_and_line() {
    for (text, mistake) in [
        ("\nmax-txn-ops = 'x'", "not a number, on line 2"),
        ("data_dir = '/x'", "misspelling of `data-dir`"),
        ("nmae = 'x'", "misspelling of `name`"),
        ("zzz = 1", "unknown key that resembles no other"),
        ("config-file = 'x'", "not allowed inside a config file"),
        ("client-cert-file = 'x'", "unsupported etcd setting"),
        ("name = ", "invalid TOML"),
        ("board = 'rpi'", "unknown profile"),
    ] {
        let file = ConfigFile::new(text);
        let error = resolve(&file.flag(), &fake_host()).expect_err(mistake);
        golden::assert_message(text, &error);
    }
}

#[test]
fn an_error_in_a_variable_names_the_variable() {
    let error = resolve("", &fake_host_with_env("SOLDER_LOG_LEVEL=x")).unwrap_err();

    golden::assert_message("SOLDER_LOG_LEVEL=x", &error);
}

#[test]
fn warns_about_ignored_settings() {
    // These are flags of etcd that Solder accepts without using them.
    let args = "--snapshot-count=5 --logger zap --pre-vote -experimental-compaction-batch-limit 3 \
                --raft-read-timeout 5s";
    // The last two variables are for the client and for the tests, so they cause no warning.
    let variables = "SOLDER_MAX_WALS=3 SOLDER_DATADIR=x SOLDER_ENDPOINTS=x SOLDER_RUNNER=x";

    let settings = resolve(args, &fake_host_with_env(variables)).unwrap();

    golden::assert_message("warnings", &settings.warnings.join("\n"));
}
