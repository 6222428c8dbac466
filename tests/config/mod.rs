//! Settings: their priority, refused ones with their messages, and `solder check-config`.

use std::fs;
use std::path::Path;
use std::time::Duration;

use clap::Parser;
use solder_base::logging;
use solder_node::board::AutoCompaction;
use solder_server::config::{self, DiskSpace, Flags, HostInfo, Profile, Settings};
use tempfile::TempDir;
use test_support::{golden, program};

mod as_etcd;
mod devices;
mod drop_ins;
mod service;
mod services;
mod state_directory;
mod yaml;

#[derive(Parser)]
struct Line {
    #[command(flatten)]
    flags: Flags,
}

/// Parses a command line: words separated by blanks, without quotes.
fn flags(line: &str) -> Flags {
    let words = ["solder", "serve"].into_iter().chain(line.split_whitespace());
    let mut words = config::normalize_args(words.map(Into::into));
    words.remove(1);
    Line::try_parse_from(words).unwrap_or_else(|error| panic!("{line}: {error}")).flags
}

/// A machine with these environment variables.
fn machine(variables: &str) -> HostInfo {
    let variables =
        variables.split_whitespace().map(|pair| pair.split_once('=').expect("NAME=value"));
    HostInfo {
        environment: variables.map(|(name, value)| (name.to_string(), value.to_string())).collect(),
        current_dir: "/srv".into(),
        hostname: "board".into(),
        model: Some("Raspberry Pi 4 Model B Rev 1.4".into()),
        memory_bytes: Some(4 << 30),
        arch: "aarch64".into(),
        word_bits: 64,
        disk_space: |_| Some(DiskSpace { free_bytes: 100 << 30, database_bytes: 0 }),
    }
}

fn resolve(line: &str, surroundings: &HostInfo) -> Result<Settings, String> {
    config::resolve(&flags(line), surroundings).map_err(|error| error.to_string())
}

fn settings(line: &str) -> Settings {
    resolve(line, &machine("")).unwrap_or_else(|error| panic!("{line}: {error}"))
}

fn refusal(line: &str) -> String {
    resolve(line, &machine("")).expect_err(line)
}

fn file(directory: &TempDir, text: &str) -> String {
    let path = directory.path().join("solder.toml");
    fs::write(&path, text).expect("room");
    path.display().to_string()
}

#[test]
fn settings_by_priority() {
    let directory = TempDir::new().expect("a temporary directory");
    let path = file(&directory, "heartbeat-interval = 30\nboard = \"rpi-zero-w\"\n");
    let other = TempDir::new().expect("another");
    let empty = file(&other, "");
    for (line, variables, expected) in [
        (String::new(), "", 100),
        ("--board rpi-zero-w".into(), "", 500),
        (format!("--config-file {empty} --board rpi-zero-w"), "", 500),
        (format!("--config-file {path}"), "", 30),
        (format!("--config-file {path}"), "SOLDER_HEARTBEAT_INTERVAL=20", 20),
        (format!("--config-file {path}"), "SOLDER_HEARTBEAT_INTERVAL=", 30),
        (
            format!("--config-file {path} --heartbeat-interval 10"),
            "SOLDER_HEARTBEAT_INTERVAL=20",
            10,
        ),
        (String::new(), "SOLDER_BOARD=rpi-zero-w", 500),
        (format!("--config-file {path} --board none"), "", 30),
    ] {
        let settings = resolve(&line, &machine(variables)).expect(&line);
        let heartbeat = settings.peers.heartbeat_interval.as_millis();
        assert_eq!(heartbeat, expected, "{line} {variables}");
    }
    let by_variable =
        resolve("", &machine(&format!("SOLDER_CONFIG_FILE={path}"))).expect("readable");
    assert_eq!(
        (by_variable.board.profile.as_deref(), by_variable.peers.heartbeat_interval.as_millis()),
        (Some("rpi-zero-w"), 30)
    );
    let by_systemd = machine(&format!("CONFIGURATION_DIRECTORY={}", directory.path().display()));
    assert_eq!(resolve("", &by_systemd).expect("readable"), by_variable);
    assert_eq!(
        resolve("", &machine("CONFIGURATION_DIRECTORY=/nowhere")).expect("optional"),
        settings("")
    );
}

/// The ways in which Go programs accept flags.
#[test]
fn flags_in_the_forms_of_go() {
    for line in
        ["--name x", "--name=x", "-name x", "-name=x", "--name y --name x", "--name=y -name x"]
    {
        assert_eq!(settings(line).name, "x", "{line}");
    }
    for (line, expected) in [
        ("", true),
        ("--strict-reconfig-check", true),
        ("--strict-reconfig-check=false", false),
        ("-strict-reconfig-check=F", false),
        ("--strict-reconfig-check=0 --strict-reconfig-check=1", true),
    ] {
        assert_eq!(settings(line).cluster.strict_reconfig_check, expected, "{line}");
    }
    assert_eq!(settings("--quota-backend-bytes -1").store.quota_bytes, None);
    let unknown =
        Line::try_parse_from(["solder", "--nmae", "x"]).err().expect("refused").to_string();
    assert!(
        unknown.contains("unexpected argument '--nmae' found") && unknown.contains("'--name'"),
        "{unknown}"
    );
}

/// The server's settings. Those that are not named here are in `config.golden`.
#[test]
fn texts_are_parsed_to_values() {
    let of = |line: &str| settings(line);
    assert_eq!(of("").data_dir, Path::new("/srv/default.solder"));
    assert_eq!(of("--name a").data_dir, Path::new("/srv/a.solder"));
    assert_eq!(of("--data-dir d").data_dir, Path::new("/srv/d"));
    assert_eq!(of("--data-dir /d").data_dir, Path::new("/d"));
    let by_systemd = resolve("", &machine("STATE_DIRECTORY=/var/lib/solder")).expect("fine");
    assert_eq!(by_systemd.data_dir, Path::new("/var/lib/solder"));

    let addresses = |line| {
        of(line).clients.listen_client.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ")
    };
    assert_eq!(addresses(""), "127.0.0.1:2379");
    assert_eq!(
        addresses("--listen-client-urls http://localhost:0,http://[::1]:7"),
        "127.0.0.1:0 [::1]:7"
    );

    let advertised = |line| of(line).clients.advertise_client_urls.join(" ");
    assert_eq!(advertised(""), "http://localhost:2379");
    assert_eq!(advertised("--listen-client-urls http://10.0.0.7:1"), "http://10.0.0.7:1");
    assert_eq!(
        advertised("--listen-client-urls http://0.0.0.0:1,http://[::]:1"),
        "http://0.0.0.0:1 http://[::]:1"
    );
    assert_eq!(
        advertised("--listen-client-urls http://127.0.0.1:1,http://10.0.0.7:1,http://:1"),
        "http://10.0.0.7:1 http://0.0.0.0:1"
    );
    assert_eq!(
        advertised("--advertise-client-urls http://0.0.0.0:1"),
        "http://0.0.0.0:1",
        "as etcd takes it"
    );
    assert_eq!(
        advertised("--advertise-client-urls http://a:1,http://b:1"),
        "http://a:1 http://b:1"
    );

    let peers = |line| of(line).peers.advertise_peer_urls.join(" ");
    assert_eq!(peers(""), "http://localhost:2380");
    assert_eq!(peers("--initial-cluster default=http://a:1"), "http://a:1");
    let both = "--initial-cluster default=http://b:1,default=http://a:1 --initial-advertise-peer-urls http://a:1,http://b:1";
    assert_eq!(peers(both), "http://a:1 http://b:1");

    let hours = |hours: u64| Some(AutoCompaction::Periodic(Duration::from_secs(3600 * hours)));
    for (line, expected) in [
        ("", None),
        ("--auto-compaction-retention=0", None),
        ("--auto-compaction-retention=0s", None),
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
        assert_eq!(of(line).store.auto_compaction, expected, "{line}");
    }
    assert_eq!(of("--cors http://a,https://b:1").api.cors, ["http://a", "https://b:1"]);
    assert_eq!(of("--host-whitelist a,b").api.host_whitelist, ["a", "b"]);
    assert_eq!(
        of("--watch-progress-notify-interval 0").api.watch_progress_interval,
        Duration::from_secs(600)
    );
    assert_eq!(
        of("--experimental-watch-progress-notify-interval 5s").api.watch_progress_interval,
        Duration::from_secs(5)
    );
    let log = of("--log-level=fatal --log-format=json").log;
    assert_eq!(
        log,
        logging::Options { level: log::LevelFilter::Off, format: logging::Format::Json }
    );
}

/// Each of these forms has the same meaning as the plain one.
#[test]
fn values_in_the_forms_that_users_type() {
    for (line, plain) in [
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
        ("--quota-backend-bytes=64m", "--quota-backend-bytes=67108864"),
        ("--card-endurance=30TBW", "--card-endurance=32985348833280"),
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
        assert_eq!(settings(line), settings(plain), "{line}");
    }
    let home = machine("HOME=/home/ann SOLDER_DATA_DIR=~/solder SOLDER_NAME=\"a\"");
    let settings = resolve("", &home).expect("fine");
    assert_eq!(
        (settings.data_dir.as_path(), settings.name.as_str()),
        (Path::new("/home/ann/solder"), "a")
    );
    assert_eq!(resolve("--data-dir=~/d", &home).expect("fine").data_dir, Path::new("/home/ann/d"));
    let error = resolve("--data-dir=~bob/d", &home).expect_err("another user's");
    assert!(error.starts_with("--data-dir: ~bob/d: only ~/ and $HOME/ are expanded"), "{error}");
}

/// The same file, as various editors save it.
#[test]
fn settings_files_of_various_editors() {
    let plain = "# Küche\nname = \"küche\"\nflush-interval = \"10m\"\nlisten-client-urls = [\"http://127.0.0.1:1\", \"http://127.0.0.1:2\"]\n";
    let directory = TempDir::new().expect("a temporary directory");
    let path = directory.path().join("solder.toml");
    let line = format!("--config-file {}", path.display());
    let read = |bytes: &[u8]| {
        fs::write(&path, bytes).expect("room");
        resolve(&line, &machine(""))
    };
    let expected = read(plain.as_bytes()).expect("plain");
    let windows = format!("\u{feff}{}", plain.replace('\n', "\r\n"));
    let utf16 = |to_bytes: fn(u16) -> [u8; 2]| {
        windows.encode_utf16().flat_map(to_bytes).collect::<Vec<u8>>()
    };
    for saved in [
        windows.clone().into_bytes(),
        utf16(u16::to_le_bytes),
        utf16(u16::to_be_bytes),
        plain.replace('\n', "\r").into_bytes(),
        plain.trim_end().as_bytes().to_vec(),
        plain.replace("\"küche\"", "“küche”").replace("\"10m\"", "10 min # soon").into_bytes(),
        plain
            .replace("name =", "Name\u{a0}=")
            .replace("[\"", "[ „")
            .replace("1\",", "1“,")
            .into_bytes(),
        format!("```toml\n{plain}```\n").into_bytes(),
    ] {
        assert_eq!(read(&saved).as_ref(), Ok(&expected), "{}", String::from_utf8_lossy(&saved));
    }
    let error = read(b"\nname = \"K\xfcche\"\n").expect_err("cp1252");
    assert!(
        error.ends_with("line 2: invalid UTF-8 after \"name = \\\"K\". Save the file as UTF-8"),
        "{error}"
    );
}

#[test]
fn a_url_to_join_by_may_be_in_a_file() {
    let directory = TempDir::new().expect("a temporary directory");
    let url = "http://10.0.0.9/0123456789abcdef0123456789abcdef#ffeeddccbbaa99887766554433221100";
    let expected = settings(&format!("--discovery {url}"));
    let path = file(&directory, &format!("\u{feff}<{url}>\r\n"));
    for value in [path, url.replace('#', "%23"), format!("“{url}”")] {
        let line = format!("--discovery {value}");
        assert_eq!(settings(&line), expected, "{value}");
        let told = config::check(&flags(&line), &machine("")).expect("fine");
        assert!(
            !told.contains("ffeedd") && told.contains("discovery = \"http://10.0.0.9/0123"),
            "{told}"
        );
    }
}

/// Earlier versions created a folder with the name `~`. Its data is found.
#[test]
fn data_in_a_folder_named_tilde_is_found() {
    let directory = TempDir::new().expect("a temporary directory");
    let here = |variables| HostInfo { current_dir: directory.path().into(), ..machine(variables) };
    for (variables, before) in
        [("HOME=/home/ann SOLDER_DATA_DIR=~/d", "~/d"), ("SOLDER_NAME=\"a\"", "\"a\".solder")]
    {
        let fresh = resolve("", &here(variables)).expect("fine");
        fs::create_dir_all(directory.path().join(before).join("db")).expect("room");
        let settings = resolve("", &here(variables)).expect("fine");
        assert_ne!(fresh.data_dir, settings.data_dir);
        assert_eq!(settings.data_dir, directory.path().join(before));
        assert!(
            settings.warnings[0].contains("an older version resolved this setting"),
            "{:?}",
            settings.warnings
        );
    }
    fs::create_dir_all(directory.path().join("~old/db")).expect("room");
    let kept = resolve("--data-dir=~old", &here("")).expect("its data is there");
    assert_eq!(kept.data_dir, directory.path().join("~old"));
}

/// A discovery service reads the same settings from the same places, but has other defaults.
#[test]
fn discovery_alone() {
    let alone = |given: &[(&'static str, &str)], variables: &str| {
        let given = given.iter().map(|(name, text)| (*name, Some(text.to_string())));
        config::resolve(&Flags::for_discovery(given), &machine(variables)).expect("fine")
    };
    let plain = alone(&[], "");
    assert!(plain.api.discovery_only && plain.api.discovery_public);
    assert_eq!(plain.data_dir, Path::new("/srv/solder-discovery"));
    assert_eq!(plain.clients.listen_client, ["[::]:2379".parse().expect("an address")]);
    assert_eq!(plain.clients.advertise_client_urls, ["http://[::]:2379"]);
    assert!(plain.peers.listen_peer.is_empty());
    assert_eq!(
        plain.store.auto_compaction,
        Some(AutoCompaction::Periodic(Duration::from_secs(3600)))
    );
    let told = alone(
        &[("data-dir", "d"), ("listen-client-urls", "http://127.0.0.1:1")],
        "SOLDER_DISCOVERY_PUBLIC=false SOLDER_AUTO_COMPACTION_RETENTION=2h",
    );
    assert!(told.api.discovery_only && !told.api.discovery_public);
    assert_eq!((told.data_dir, told.clients.listen_client.len()), ("/srv/d".into(), 1));
    assert_eq!(told.clients.advertise_client_urls, ["http://127.0.0.1:1"]);
    assert_eq!(
        told.store.auto_compaction,
        Some(AutoCompaction::Periodic(Duration::from_secs(7200)))
    );
    assert_eq!(alone(&[], "STATE_DIRECTORY=/var/lib/x").data_dir, Path::new("/var/lib/x"));
    let member = settings("");
    assert!(!member.api.discovery_only && !member.api.discovery_public);
    assert!(settings("--discovery-public").api.discovery_public);
}

/// The rule itself is tested in its module. Here it matters which settings it uses.
#[test]
fn quota_and_map() {
    const MIB: u64 = 1 << 20;
    for (line, word_bits, quota, map) in [
        ("", 64, 2048 * MIB, 16_384 * MIB),
        ("", 32, 512 * MIB, 1024 * MIB),
        ("--quota-backend-bytes=0", 32, 512 * MIB, 1024 * MIB),
        ("--quota-backend-bytes=64MiB", 32, 64 * MIB, 1024 * MIB),
        ("--quota-backend-bytes=17179869184", 64, 16_384 * MIB, 32_768 * MIB),
        ("--db-map-bytes=1GiB", 64, 512 * MIB, 1024 * MIB),
        ("--board=rpi-zero-w", 32, 128 * MIB, 512 * MIB),
        ("--board=rpi-zero-w --quota-backend-bytes=400MiB", 32, 400 * MIB, 800 * MIB),
        ("--board=rpi-zero-w --quota-backend-bytes=0", 32, 256 * MIB, 512 * MIB),
        ("--board=rpi-zero-w --db-map-bytes=128MiB", 32, 64 * MIB, 128 * MIB),
        ("--board=rpi-4b", 64, 2048 * MIB, 4096 * MIB),
        ("--board=rpi-4b", 32, 512 * MIB, 1024 * MIB),
    ] {
        let settings = resolve(line, &HostInfo { word_bits, ..machine("") }).expect(line);
        let found = (settings.store.quota_bytes, settings.resources.db_map_bytes_max);
        assert_eq!(found, (Some(quota), map), "{line} with {word_bits} bits");
    }
    let small_disk = HostInfo {
        disk_space: |data_dir| {
            assert_eq!(data_dir, Path::new("/srv/default.solder"));
            Some(DiskSpace { free_bytes: 100 << 20, database_bytes: 20 << 20 })
        },
        ..machine("")
    };
    assert_eq!(
        resolve("--board=rpi-4b", &small_disk).expect("fine").store.quota_bytes,
        Some(60 * MIB)
    );
    assert_eq!(resolve("", &small_disk).expect("fine").store.quota_bytes, Some(2048 * MIB));
    let too_much = HostInfo { word_bits: 32, ..machine("") };
    assert_eq!(
        resolve("--quota-backend-bytes=2147483648", &too_much).expect_err("32 bits"),
        "--quota-backend-bytes: 2147483648 is more than half of db-map-bytes. The maximum is 536870912"
    );
    assert_eq!(
        resolve("--db-map-bytes=2GiB", &too_much).expect_err("32 bits"),
        "--db-map-bytes: 2147483648 is too large for this board's address space. The maximum is 1073741824"
    );
}

#[test]
fn invalid_settings_and_their_messages() {
    for (line, expected) in [
        ("--name=", "--name: a member needs a name"),
        ("--name=a/b", "--name: \"a/b\" must not contain '/'"),
        ("--data-dir=", "--data-dir: empty"),
        ("--config-file=", "--config-file: empty"),
        (
            "--listen-client-urls=",
            "--listen-client-urls: at least one URL is required to serve clients",
        ),
        (
            "--listen-client-urls=foo",
            "--listen-client-urls: URL scheme must be http or https: foo: write for example http://192.168.1.20:2379",
        ),
        (
            "--listen-client-urls=http://a.example:1",
            "--listen-client-urls: expected IP in URL for binding (http://a.example:1): use one of this board's addresses, or 0.0.0.0 for all",
        ),
        (
            "--listen-client-urls=http://127.0.0.1:1,http://127.0.0.1:1",
            "--listen-client-urls: http://127.0.0.1:1 is listed twice",
        ),
        (
            "--listen-metrics-urls=https://127.0.0.1:1",
            "--listen-metrics-urls: client TLS key/cert (--cert-file, --key-file) must be provided for metrics secure url",
        ),
        (
            "--initial-advertise-peer-urls=",
            "--initial-advertise-peer-urls: at least one URL is required",
        ),
        (
            "--initial-cluster=default=http://localhost:2380,b=http://localhost:2380",
            "--initial-cluster: http://localhost:2380 is listed twice",
        ),
        (
            "--initial-advertise-peer-urls=http://0.0.0.0:1",
            "--initial-advertise-peer-urls: other members cannot connect to http://0.0.0.0:1. Use a specific address",
        ),
        (
            "--listen-peer-urls=https://10.0.0.7:2380",
            "https://10.0.0.7:2380 needs --peer-cert-file, --peer-key-file and --peer-trusted-ca-file, because TLS peers authenticate \
             each other",
        ),
        (
            "--initial-cluster=b=http://b:1",
            "--initial-cluster: couldn't find local name \"default\" in the initial cluster configuration. --name must be one of b",
        ),
        (
            "--initial-cluster=default=http://a:1 --initial-advertise-peer-urls=http://b:1",
            "--initial-cluster: this member's URLs do not match --initial-advertise-peer-urls",
        ),
        ("--initial-cluster=x", "--initial-cluster: \"x\" does not have the form NAME=URL"),
        (
            "--initial-cluster-state=old",
            "--initial-cluster-state: \"old\" is not one of new, existing",
        ),
        ("--heartbeat-interval=0", "--heartbeat-interval: 0 is too small. The minimum is 1"),
        (
            "--heartbeat-interval=1.5ms",
            "--heartbeat-interval: \"1.5ms\" is not a whole number of milliseconds",
        ),
        (
            "--heartbeat-interval=201",
            "--election-timeout[1000ms] should be at least as 5 times as --heartbeat-interval[201ms]",
        ),
        (
            "--election-timeout=50001",
            "--election-timeout: 50001 is too large. The maximum is 50000",
        ),
        (
            "--quota-backend-bytes=1,5GB",
            "--quota-backend-bytes: \"1,5GB\" has an ambiguous comma: write for example 64MB or 1.5GB",
        ),
        (
            "--auto-compaction-mode=x",
            "--auto-compaction-mode: \"x\" is not one of periodic, revision",
        ),
        (
            "--auto-compaction-retention=-1h",
            "--auto-compaction-retention: \"-1h\" is negative: write for example 500ms, 10s, 1h30m or 2 days",
        ),
        (
            "--auto-compaction-mode=revision --auto-compaction-retention=1h",
            "--auto-compaction-retention: \"1h\" is not a whole number like 10. Specify a number of revisions",
        ),
        (
            "--max-request-bytes=11MiB",
            "--max-request-bytes: 11534336 is too large. The maximum is 10485760",
        ),
        (
            "--max-txn-ops=2147483648",
            "--max-txn-ops: 2147483648 is too large. The maximum is 2147483647",
        ),
        (
            "--cors=a.example",
            "--cors: \"a.example\" is not a valid origin. Use the form http://host:port, or *",
        ),
        (
            "--log-level=trace",
            "--log-level: \"trace\" is not one of debug, info, warn, error, panic, fatal",
        ),
        ("--log-format=xml", "--log-format: \"xml\" is not one of console, text, json"),
        (
            "--flush-interval=5x",
            "--flush-interval: \"5x\" is not a duration: write for example 500ms, 10s, 1h30m or 2 days",
        ),
        ("--flush-interval=1ms", "--flush-interval: 1ms is too short. The minimum is 10ms"),
        (
            "--pending-bytes-max=100KiB",
            "--pending-bytes-max: 102400 is too small. The minimum is 262144",
        ),
        (
            "--wal-segment-bytes=1MiB",
            "--wal-segment-bytes: 1048576 is too small. The minimum is 2097152",
        ),
        ("--wal-segment-bytes=2097153", "--wal-segment-bytes: 2097153 is not a multiple of 4096"),
        (
            "--strict-reconfig-check=perhaps",
            "--strict-reconfig-check: \"perhaps\" is neither true nor false",
        ),
        (
            "--board=rpi-4",
            "--board: unknown board profile \"rpi-4\": did you mean `rpi-4b`? (valid values: rpi-zero-w, rpi-zero-2w, rpi-3b, \
             rpi-4b, rpi-5, generic-armv7, generic-arm64, x86, auto, none, or the path of a file)",
        ),
        (
            "--board=./none.toml",
            "--board: cannot read the profile /srv/./none.toml: No such file or directory (os error 2)",
        ),
        (
            "--config-file=none.toml",
            "/srv/none.toml: cannot read the config file: No such file or directory (os error 2)",
        ),
        (
            "--discovery=http://x",
            "--discovery: the URL's token is not 32 hexadecimal digits. Copy the whole URL from `solder invite` or \
             `solder discovery new`, and put it in quotes",
        ),
        (
            "--discovery=http://h/0123456789abcdef0123456789abcdef --initial-cluster h8=http://h:2380",
            "multiple discovery or bootstrap flags are set. Choose either --discovery or --initial-cluster",
        ),
        (
            "--discovery-srv=x",
            "--discovery-srv: Solder finds members with --discovery or --initial-cluster. Remove this setting",
        ),
        ("--cert-file=x", "--key-file is missing. --cert-file requires it"),
        ("--key-file=x", "--cert-file is missing. --key-file requires it"),
        ("--client-cert-auth", "--cert-file is missing. --client-cert-auth requires it"),
        (
            "--cert-file=x --key-file=y --client-cert-auth",
            "--trusted-ca-file is missing. --client-cert-auth requires it",
        ),
        (
            "--client-cert-file=x",
            "--client-cert-file: Solder's JSON API needs no client certificate of its own. Remove this setting",
        ),
        (
            "--peer-client-cert-auth",
            "--peer-cert-file is missing. Set all of --peer-cert-file, --peer-key-file, --peer-trusted-ca-file",
        ),
        (
            "--unsafe-no-fsync",
            "--unsafe-no-fsync: Solder always syncs a write to disk before acknowledging it. Remove this setting",
        ),
        (
            "--wal-dir=/x",
            "--wal-dir: the WAL is always in the data directory. To use another disk, mount or link it at wal/ in that directory. Remove this setting",
        ),
        (
            "--auth-token=jwt",
            "--auth-token: sign-method is missing. Use ES256, ES384, EdDSA, or RS, PS or HS followed by 256, 384 or 512",
        ),
        ("--enable-v2=x", "--enable-v2: \"x\" is neither true nor false"),
    ] {
        assert_eq!(refusal(line), expected, "{line}");
    }
}

/// Settings that already apply may be given explicitly.
#[test]
fn redundant_settings_are_accepted() {
    for line in [
        "--force-new-cluster=false --unsafe-no-fsync=false --client-cert-auth=false --auto-tls=f --enable-v2=false",
        "--wal-dir= --discovery= --cert-file= --trusted-ca-file= --peer-cert-file= --proxy=off --auth-token=simple",
        "--initial-cluster-state=new --initial-cluster-token=etcd-cluster",
        "--listen-peer-urls http://localhost:2380 --quota-backend-bytes=2147483648",
    ] {
        assert_eq!(settings(line), settings(""), "{line}");
    }
}

#[test]
fn unused_settings_are_accepted_with_a_warning() {
    let line = "--snapshot-count=5 --logger zap --pre-vote -experimental-compaction-batch-limit 3 \
                --raft-read-timeout 5s";
    let variables = "SOLDER_MAX_WALS=3 SOLDER_DATADIR=x SOLDER_ENDPOINTS=x SOLDER_RUNNER=x";
    let settings = resolve(line, &machine(variables)).expect("taken");
    assert_eq!(
        settings.warnings,
        [
            "SOLDER_DATADIR is unknown: did you mean SOLDER_DATA_DIR?",
            "--snapshot-count is ignored: Solder flushes the WAL directly to the database, without snapshot files",
            "SOLDER_MAX_WALS is ignored: Solder reuses its WAL files",
            "--pre-vote is ignored: pre-vote is always on",
            "--raft-read-timeout is ignored: Solder detects broken connections within 5 s",
            "--logger is ignored: Solder logs to standard error, one line per event",
            "--experimental-compaction-batch-limit is ignored: use --flush-pages-max instead",
        ]
    );
}

#[test]
fn errors_name_the_place() {
    let directory = TempDir::new().expect("a temporary directory");
    for (text, expected) in [
        (
            "\nmax-txn-ops = 'x'",
            "PATH: line 2: max-txn-ops: \"x\" is not a whole number from 1 to 2147483647",
        ),
        ("data_dir = '/x'", "PATH: line 1: unknown key `data_dir`: did you mean `data-dir`?"),
        ("nmae = 'x'", "PATH: line 1: unknown key `nmae`: did you mean `name`?"),
        ("zzz = 1", "PATH: line 1: unknown key `zzz`"),
        ("config-file = 'x'", "PATH: line 1: `config-file` cannot be set in a config file"),
        (
            "client-cert-file = 'x'",
            "PATH: line 1: client-cert-file: Solder's JSON API needs no client certificate of its own. Remove this setting",
        ),
        (
            "name = ",
            "PATH: line 1: string values must be quoted, expected literal string. Example: name = \"kitchen\"",
        ),
        ("board = 'rpi'", "PATH: line 1: board: unknown board profile \"rpi\" (valid values: "),
    ] {
        let path = file(&directory, text);
        let error = refusal(&format!("--config-file {path}"));
        let expected = expected.replace("PATH", &path);
        assert!(
            error == expected
                || (expected.ends_with("(valid values: ") && error.starts_with(&expected)),
            "{error}"
        );
    }
    let error = resolve("", &machine("SOLDER_LOG_LEVEL=x")).expect_err("no level");
    assert_eq!(
        error,
        "SOLDER_LOG_LEVEL: \"x\" is not one of debug, info, warn, error, panic, fatal"
    );
}

/// For every profile and both word sizes: the resulting settings, and a report that is a valid file
/// with the same settings.
#[test]
fn every_profile_resolves() {
    let directory = TempDir::new().expect("a temporary directory");
    let mut lines = String::new();
    for name in Profile::names() {
        let description = Profile::built_in(name).expect("it is there").description;
        assert!(!description.is_empty(), "{name}");
        lines += &format!("{name}: {description}\n");
        for word_bits in [32, 64] {
            let machine = HostInfo { word_bits, ..machine("") };
            let settings = resolve(&format!("--board {name}"), &machine).expect(name);
            let config::PeerSettings { heartbeat_interval, election_timeout, .. } = &settings.peers;
            let config::StoreSettings { quota_bytes, auto_compaction, .. } = &settings.store;
            lines += &format!(
                "  {word_bits} bits: heartbeat {heartbeat_interval:?}, election {election_timeout:?}, quota {quota_bytes:?}, \
                 {auto_compaction:?}\n    {:?}\n",
                settings.resources
            );
            assert_eq!(
                settings.store.auto_compaction,
                Some(AutoCompaction::Periodic(Duration::from_secs(3600))),
                "{name}"
            );
            assert!(
                settings
                    .store
                    .quota_bytes
                    .is_some_and(|quota| quota <= settings.resources.db_map_bytes_max / 2),
                "{name}"
            );
            let report = config::check(&flags(&format!("--board {name}")), &machine).expect(name);
            let path = file(&directory, &report);
            let told =
                resolve(&format!("--config-file {path}"), &machine).expect("what it says it reads");
            // Settings in a file count as chosen: a name that is taken is not changed, and the
            // timeouts and the number of learners are kept.
            let mut expected = settings;
            expected.is_default_name = false;
            expected.peers.has_explicit_timeouts = true;
            expected.store.is_retention_explicit = true;
            expected.cluster.autopilot.learners_max = expected.cluster.learners_max as u32;
            assert_eq!(told, expected, "{report}");
        }
    }
    golden::assert_file(
        "tests/config/boards.golden",
        &lines,
        "UPDATE_GOLDENFILES=1 cargo test --test integration config::",
    );
}

#[test]
fn choosing_no_profile_differs_from_the_default() {
    assert!(settings("--board none").board.is_explicit);
    assert!(!settings("").board.is_explicit);
}

#[test]
fn a_custom_profile() {
    let directory = TempDir::new().expect("a temporary directory");
    let path =
        file(&directory, "description = 'a box'\nmax-connections = 7\nflush-interval = '1m'\n");
    let settings = settings(&format!("--board {path} --flush-interval 2s"));
    assert_eq!(
        (settings.resources.connections_max, settings.resources.flush_interval),
        (7, Duration::from_secs(2))
    );
    assert_eq!(settings.board.profile, Some(path));
    let path = file(&directory, "data-dir = 'x'");
    let expected = format!("--board: {path}: line 1: `data-dir` is not allowed in a board profile");
    assert_eq!(refusal(&format!("--board {path}")), expected);
    let path = file(&directory, "max-connections = 0");
    let expected = format!("board {path}: max-connections: 0 is too small. The minimum is 1");
    assert_eq!(refusal(&format!("--board {path}")), expected);
}

#[test]
fn check_config_reports_all_settings_and_their_sources() {
    let directory = TempDir::new().expect("a temporary directory");
    let path = file(
        &directory,
        "name = 'door'\nlisten-client-urls = ['http://127.0.0.1:2379', 'http://0.0.0.0:80']\n",
    );
    let line = format!("--config-file {path} --board auto --snapshot-count 5 --max-txn-ops 64");
    let small_disk = HostInfo {
        disk_space: |_| Some(DiskSpace { free_bytes: 500 << 20, database_bytes: 0 }),
        ..machine("SOLDER_ELECTION_TIMEOUT=3000 SOLDER_CORS=*")
    };
    let mut told = String::from("$ solder check-config\n");
    told += &config::check(&Flags::default(), &machine("")).expect("defaults");
    told += "\n$ SOLDER_ELECTION_TIMEOUT=3000 SOLDER_CORS=* solder check-config --config-file FILE --board auto --snapshot-count 5 --max-txn-ops 64\n";
    told += &config::check(&flags(&line), &small_disk).expect("a board").replace(&path, "FILE");
    golden::assert_file(
        "tests/config/checked.golden",
        &told,
        "UPDATE_GOLDENFILES=1 cargo test --test integration config::",
    );
}

/// The command itself, with its exit status.
#[test]
fn check_config_as_a_command() {
    let directory = TempDir::new().expect("a temporary directory");
    let run = |line: &str| {
        let mut command = program::command(env!("CARGO_BIN_EXE_solder"));
        command.arg("check-config").args(line.split_whitespace()).current_dir(&directory);
        let output = command.output().expect("solder runs");
        let text = |bytes| String::from_utf8(bytes).expect("UTF-8");
        (output.status.code(), text(output.stdout), text(output.stderr))
    };
    let (code, out, err) = run("-name x --data-dir y");
    let expected = directory.path().canonicalize().expect("it is there").join("y");
    assert_eq!((code, err.as_str()), (Some(0), ""));
    assert!(out.contains(&format!("data-dir = {:?}", expected.display().to_string())), "{out}");
    assert_eq!(
        fs::read_dir(&directory).expect("readable").count(),
        0,
        "nothing is made by looking"
    );
    let (code, out, err) = run("--client-cert-file=x");
    let expected = "Error: --client-cert-file: Solder's JSON API needs no client certificate of its own. Remove this setting\n";
    assert_eq!((code, out.as_str(), err.as_str()), (Some(1), "", expected));
    let (code, _, err) = run("--data-dri x");
    assert!(code == Some(2) && err.contains("a similar argument exists: '--data-dir'"), "{err}");
}
