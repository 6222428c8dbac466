//! The errors and warnings for invalid or ignored settings of `solder serve`, resolved in this
//! process for a fake host. Their wording is in `errors.golden`, where each entry is labelled with
//! its input.

use test_support::golden;

use super::{ConfigFile, error_for_flags, fake_host_with_env, resolve};

/// Each of these command lines has one mistake.
const INVALID_FLAGS: &[&str] = &[
    // Names and paths.
    "--name=",
    "--name=a/b",
    "--data-dir=",
    "--config-file=",
    // Client URLs.
    "--listen-client-urls=",
    "--listen-client-urls=foo",
    "--listen-client-urls=http://a.example:1",
    "--listen-client-urls=http://127.0.0.1:1,http://127.0.0.1:1",
    "--listen-metrics-urls=https://127.0.0.1:1",
    // Peers and members.
    "--initial-advertise-peer-urls=",
    "--initial-cluster=default=http://localhost:2380,b=http://localhost:2380",
    "--initial-advertise-peer-urls=http://0.0.0.0:1",
    "--listen-peer-urls=https://10.0.0.7:2380",
    "--initial-cluster=b=http://b:1",
    "--initial-cluster=default=http://a:1 --initial-advertise-peer-urls=http://b:1",
    "--initial-cluster=x",
    "--initial-cluster-state=old",
    // Timeouts.
    "--heartbeat-interval=0",
    "--heartbeat-interval=1.5ms",
    // The election timeout (1000 ms by default) must be at least five heartbeats, and at most 50 s.
    "--heartbeat-interval=201",
    "--election-timeout=50001",
    // Limits, units and choices.
    "--quota-backend-bytes=1,5GB",
    "--auto-compaction-mode=x",
    "--auto-compaction-retention=-1h",
    "--auto-compaction-mode=revision --auto-compaction-retention=1h",
    "--max-request-bytes=11MiB",
    "--max-txn-ops=2147483648",
    "--cors=a.example",
    "--log-level=trace",
    "--log-format=xml",
    "--flush-interval=5x",
    "--flush-interval=1ms",
    "--pending-bytes-max=100KiB",
    "--wal-segment-bytes=1MiB",
    "--wal-segment-bytes=2097153",
    "--strict-reconfig-check=perhaps",
    // Profiles and files.
    "--board=rpi-4",
    "--board=./none.toml",
    "--config-file=none.toml",
    // Discovery.
    "--discovery=http://x",
    "--discovery=http://h/0123456789abcdef0123456789abcdef --initial-cluster h8=http://h:2380",
    "--discovery-srv=x",
    // TLS.
    "--cert-file=x",
    "--key-file=x",
    "--client-cert-auth",
    "--cert-file=x --key-file=y --client-cert-auth",
    "--client-cert-file=x",
    "--peer-client-cert-auth",
    // etcd's other flags.
    "--unsafe-no-fsync",
    "--wal-dir=/x",
    "--auth-token=jwt",
    "--enable-v2=x",
];

#[test]
fn rejects_invalid_flags() {
    for args in INVALID_FLAGS {
        golden::assert_message(args, &error_for_flags(args));
    }
}

#[test]
fn an_error_in_a_file_names_the_file_and_line() {
    for text in [
        "\nmax-txn-ops = 'x'",
        "data_dir = '/x'",
        "nmae = 'x'",
        "zzz = 1",
        "config-file = 'x'",
        "client-cert-file = 'x'",
        "name = ",
        "board = 'rpi'",
    ] {
        golden::assert_message(text, &ConfigFile::new(text).error());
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
