//! How the flags of `solder serve` are parsed into values, and what the defaults are.
//!
//! Most flags come from etcd, which is written in Go. No shell processes the flags here, so they
//! keep their quotes. `--board` selects a set of defaults for one kind of hardware.

use std::time::Duration;

use clap::error::ErrorKind;
use solder_base::logging;
use solder_engine::options::AutoCompaction;
use test_support::assert_contains;

use super::{parser, settings_for_flags};

#[test]
fn accepts_the_flag_syntax_of_go() {
    for args in
        ["--name x", "--name=x", "-name x", "-name=x", "--name y --name x", "--name=y -name x"]
    {
        assert_eq!(settings_for_flags(args).name, "x", "{args}");
    }

    for (args, expected) in [
        ("", true),
        ("--strict-reconfig-check", true),
        ("--strict-reconfig-check=false", false),
        ("-strict-reconfig-check=F", false),
        ("--strict-reconfig-check=0 --strict-reconfig-check=1", true),
    ] {
        assert_eq!(settings_for_flags(args).cluster.strict_reconfig_check, expected, "{args}");
    }

    // A negative number is a value, not a flag. As in etcd, a negative quota means no quota.
    assert_eq!(settings_for_flags("--quota-backend-bytes -1").store.quota_bytes, None);
}

#[test]
fn suggests_the_correct_flag_for_a_typo() {
    let error = parser().try_get_matches_from(["solder", "--nmae", "x"]).err().unwrap();

    assert_eq!(error.kind(), ErrorKind::UnknownArgument);
    assert_contains(&error.to_string(), "'--nmae'");
    assert_contains(&error.to_string(), "'--name'");
}

#[test]
fn parses_listen_addresses() {
    for (args, expected) in [
        ("", vec!["127.0.0.1:2379"]),
        ("--listen-client-urls http://localhost:0,http://[::1]:7", vec!["127.0.0.1:0", "[::1]:7"]),
    ] {
        let addresses = settings_for_flags(args).clients.listen_client;
        let addresses: Vec<String> = addresses.iter().map(ToString::to_string).collect();
        assert_eq!(addresses, expected, "{args}");
    }
}

#[test]
fn advertised_client_urls_default_to_the_listen_urls() {
    for (args, expected) in [
        ("", "http://localhost:2379"),
        ("--listen-client-urls http://10.0.0.7:1", "http://10.0.0.7:1"),
        ("--listen-client-urls http://0.0.0.0:1,http://[::]:1", "http://0.0.0.0:1 http://[::]:1"),
        // The loopback address is left out if there are others.
        (
            "--listen-client-urls http://127.0.0.1:1,http://10.0.0.7:1,http://:1",
            "http://10.0.0.7:1 http://0.0.0.0:1",
        ),
        // etcd accepts this too.
        ("--advertise-client-urls http://0.0.0.0:1", "http://0.0.0.0:1"),
        ("--advertise-client-urls http://a:1,http://b:1", "http://a:1 http://b:1"),
    ] {
        assert_eq!(
            settings_for_flags(args).clients.advertise_client_urls.join(" "),
            expected,
            "{args}"
        );
    }
}

#[test]
fn advertised_peer_urls_default_to_the_initial_cluster() {
    for (args, expected) in [
        ("", "http://localhost:2380"),
        ("--initial-cluster default=http://a:1", "http://a:1"),
        (
            "--initial-cluster default=http://b:1,default=http://a:1 \
             --initial-advertise-peer-urls http://a:1,http://b:1",
            "http://a:1 http://b:1",
        ),
    ] {
        assert_eq!(
            settings_for_flags(args).peers.advertise_peer_urls.join(" "),
            expected,
            "{args}"
        );
    }
}

#[test]
fn parses_auto_compaction() {
    let hours = |count: u64| Some(AutoCompaction::Periodic(Duration::from_secs(count * 3600)));

    for (args, expected) in [
        ("", None),
        ("--auto-compaction-retention=0", None),
        ("--auto-compaction-retention=0s", None),
        // As in etcd, a plain number is in hours.
        ("--auto-compaction-retention=2", hours(2)),
        ("--auto-compaction-retention=1h", hours(1)),
        ("--auto-compaction-mode=revision", None),
        (
            "--auto-compaction-mode=revision --auto-compaction-retention=1000",
            Some(AutoCompaction::Revisions(1000)),
        ),
        ("--board=rpi-5", hours(1)),
        ("--board=rpi-5 --auto-compaction-retention=0", None),
    ] {
        assert_eq!(settings_for_flags(args).store.auto_compaction, expected, "{args}");
    }
}

#[test]
fn splits_lists_at_commas() {
    assert_eq!(
        settings_for_flags("--cors http://a,https://b:1").api.cors,
        ["http://a", "https://b:1"]
    );
    assert_eq!(settings_for_flags("--host-whitelist a,b").api.host_whitelist, ["a", "b"]);
}

#[test]
fn parses_the_watch_progress_interval() {
    // 0 selects the default of ten minutes.
    let default = settings_for_flags("--watch-progress-notify-interval 0");
    assert_eq!(default.api.watch_progress_interval, Duration::from_secs(600));

    let old_name = settings_for_flags("--experimental-watch-progress-notify-interval 5s");
    assert_eq!(old_name.api.watch_progress_interval, Duration::from_secs(5));
}

#[test]
fn parses_log_options() {
    // Solder has no log level above "error", so etcd's `fatal` turns the log off.
    let settings = settings_for_flags("--log-level=fatal --log-format=json");

    let expected = logging::Options { level: log::LevelFilter::Off, format: logging::Format::Json };
    assert_eq!(settings.log, expected);
}

#[test]
fn accepts_other_units_letter_case_and_quotes() {
    for (args, plain) in [
        (
            "--heartbeat-interval=100ms --election-timeout=2S",
            "--heartbeat-interval=100 --election-timeout=2000",
        ),
        ("--flush-interval=10min --replace-after=1D", "--flush-interval=10m --replace-after=24h"),
        ("--flush-interval=90", "--flush-interval=1m30s"),
        (
            "--auto-compaction-retention=1 --auto-compaction-mode=PERIODIC",
            "--auto-compaction-retention=1h",
        ),
        (
            "--quota-backend-bytes=64MB --db-map-bytes=1.5GB",
            "--quota-backend-bytes=64MiB --db-map-bytes=1536MiB",
        ),
        // All size units are powers of 1024. "TBW" is terabytes written, the rating of an SD card.
        ("--quota-backend-bytes=64m", "--quota-backend-bytes=67108864"),
        ("--card-endurance=30TBW", "--card-endurance=30000000000000"),
        (
            "--strict-reconfig-check=No --discovery-public=ON",
            "--strict-reconfig-check=false --discovery-public",
        ),
        ("--log-level=INFO --board=RPI-4B", "--log-level=info --board=rpi-4b"),
        ("--listen-client-urls=“HTTP://127.0.0.1:1”", "--listen-client-urls=http://127.0.0.1:1"),
        (
            "--initial-cluster=a=“http://a:1”,b='http://b:1' --name=„a“",
            "--initial-cluster=a=http://a:1,b=http://b:1 --name=a",
        ),
    ] {
        assert_eq!(settings_for_flags(args), settings_for_flags(plain), "{args}");
    }
}

#[test]
fn stating_a_default_changes_nothing() {
    for args in [
        "--force-new-cluster=false --unsafe-no-fsync=false --client-cert-auth=false \
         --auto-tls=f --enable-v2=false",
        "--wal-dir= --discovery= --cert-file= --trusted-ca-file= --peer-cert-file= \
         --proxy=off --auth-token=simple",
        "--initial-cluster-state=new --initial-cluster-token=etcd-cluster",
        "--listen-peer-urls http://localhost:2380 --quota-backend-bytes=2147483648",
    ] {
        assert_eq!(settings_for_flags(args), settings_for_flags(""), "{args}");
    }
}
