//! Where settings come from. In order of priority: flags, environment variables, the config file,
//! the board profile (defaults for one kind of hardware), and the defaults.
//!
//! The settings are resolved in this process for a fake Raspberry Pi 4, whose working directory is
//! `/srv`.

use std::path::Path;
use std::time::Duration;

use solder_config::{Flags, Settings};
use solder_engine::options::AutoCompaction;
use test_support::{assert_contains, golden, repo_path};

use super::{ConfigFile, check_config_report, fake_host_with_env, resolve, settings_for_flags};

const ZERO_W_CONFIG: &str = "heartbeat-interval = 30\nboard = \"rpi-zero-w\"\n";

#[test]
fn the_source_with_the_highest_priority_wins() {
    let file = ConfigFile::new(ZERO_W_CONFIG);
    let empty_file = ConfigFile::new("");

    // The default is 100 ms, and the profile `rpi-zero-w` sets 500 ms.
    for (args, variables, heartbeat_ms) in [
        ("", "", 100),
        ("--board rpi-zero-w", "", 500),
        ("EMPTY --board rpi-zero-w", "", 500),
        ("FILE", "", 30),
        ("FILE", "SOLDER_HEARTBEAT_INTERVAL=20", 20),
        ("FILE", "SOLDER_HEARTBEAT_INTERVAL=", 30),
        ("FILE --heartbeat-interval 10", "SOLDER_HEARTBEAT_INTERVAL=20", 10),
        ("", "SOLDER_BOARD=rpi-zero-w", 500),
        ("FILE --board none", "", 30),
    ] {
        let args = args.replace("FILE", &file.flag()).replace("EMPTY", &empty_file.flag());
        let settings = resolve(&args, &fake_host_with_env(variables)).unwrap();
        assert_eq!(
            settings.peers.heartbeat_interval.as_millis(),
            heartbeat_ms,
            "{args} {variables}"
        );
    }
}

#[test]
fn variables_select_the_config_file() {
    let file = ConfigFile::new(ZERO_W_CONFIG);

    let settings =
        resolve("", &fake_host_with_env(&format!("SOLDER_CONFIG_FILE={}", file.path()))).unwrap();
    assert_eq!(settings.board.profile.as_deref(), Some("rpi-zero-w"));
    assert_eq!(settings.peers.heartbeat_interval.as_millis(), 30);

    let systemd =
        fake_host_with_env(&format!("CONFIGURATION_DIRECTORY={}", file.dir.path().display()));
    assert_eq!(resolve("", &systemd).unwrap(), settings);
}

#[test]
fn the_config_directory_of_systemd_is_optional() {
    let systemd = fake_host_with_env("CONFIGURATION_DIRECTORY=/nowhere");

    assert_eq!(resolve("", &systemd).unwrap(), settings_for_flags(""));
}

#[test]
fn reads_files_as_different_editors_save_them() {
    let plain = r#"# Küche
name = "küche"
flush-interval = "10m"
listen-client-urls = ["http://127.0.0.1:1", "http://127.0.0.1:2"]
"#;
    let windows = format!("\u{feff}{}", plain.replace('\n', "\r\n"));
    let curly_quotes = plain.replace("\"küche\"", "“küche”").replace("\"10m\"", "10 min # soon");
    let word_processor =
        plain.replace("name =", "Name\u{a0}=").replace("[\"", "[ „").replace("1\",", "1“,");
    let expected = ConfigFile::new(plain).settings();

    let variants: [(&str, Vec<u8>); 8] = [
        ("Windows", windows.clone().into()),
        ("UTF-16LE", windows.encode_utf16().flat_map(u16::to_le_bytes).collect()),
        ("UTF-16BE", windows.encode_utf16().flat_map(u16::to_be_bytes).collect()),
        ("classic Mac", plain.replace('\n', "\r").into()),
        ("no final newline", plain.trim_end().into()),
        ("curly or missing quotes", curly_quotes.into()),
        ("word processor", word_processor.into()),
        ("Markdown", format!("```toml\n{plain}```\n").into()),
    ];
    for (name, content) in variants {
        assert_eq!(ConfigFile::new(content).settings(), expected, "{name}");
    }
}

#[test]
fn rejects_a_file_in_a_legacy_encoding() {
    // The byte 0xfc is `ü` in Windows-1252, and is not valid UTF-8.
    let file = ConfigFile::new(b"\nname = \"K\xfcche\"\n");

    golden::assert_message("Windows-1252", &file.error());
}

#[test]
fn the_discovery_url_may_be_in_a_file_or_quoted_and_its_secret_is_not_reported() {
    // The path is the discovery token, and the part after `#` is the secret.
    let url = "http://10.0.0.9/0123456789abcdef0123456789abcdef#ffeeddccbbaa99887766554433221100";
    let expected = settings_for_flags(&format!("--discovery {url}"));
    // The file has a byte order mark, angle brackets and a Windows line ending around the URL.
    let file = ConfigFile::new(format!("\u{feff}<{url}>\r\n"));

    for value in [file.path(), url.replace('#', "%23"), format!("“{url}”")] {
        let args = format!("--discovery {value}");
        assert_eq!(settings_for_flags(&args), expected, "{value}");

        let report = check_config_report(&args);
        assert_contains(&report, "discovery = \"http://10.0.0.9/0123");
        assert!(!report.contains("ffeedd"), "{report}");
    }
}

/// Returns the settings of a standalone discovery service, through which new boards find their
/// cluster.
fn discovery_settings(flags: &[(&'static str, &str)], variables: &str) -> Settings {
    let flags = flags.iter().map(|(name, value)| (*name, Some(value.to_string())));
    solder_config::resolve(&Flags::for_discovery(flags), &fake_host_with_env(variables)).unwrap()
}

#[test]
fn a_discovery_service_has_its_own_defaults() {
    let settings = discovery_settings(&[], "");

    assert!(settings.api.discovery_only && settings.api.discovery_public);
    assert_eq!(settings.data_dir, Path::new("/srv/solder-discovery"));
    assert_eq!(settings.clients.listen_client, ["[::]:2379".parse().unwrap()]);
    assert_eq!(settings.clients.advertise_client_urls, ["http://[::]:2379"]);
    assert!(settings.peers.listen_peer.is_empty());
    let hourly = AutoCompaction::Periodic(Duration::from_secs(3600));
    assert_eq!(settings.store.auto_compaction, Some(hourly));
}

#[test]
fn a_discovery_service_reads_the_same_flags_and_variables() {
    let settings = discovery_settings(
        &[("data-dir", "d"), ("listen-client-urls", "http://127.0.0.1:1")],
        "SOLDER_DISCOVERY_PUBLIC=false SOLDER_AUTO_COMPACTION_RETENTION=2h",
    );

    assert!(settings.api.discovery_only && !settings.api.discovery_public);
    assert_eq!(settings.data_dir, Path::new("/srv/d"));
    assert_eq!(settings.clients.listen_client.len(), 1);
    assert_eq!(settings.clients.advertise_client_urls, ["http://127.0.0.1:1"]);
    let two_hours = AutoCompaction::Periodic(Duration::from_secs(2 * 3600));
    assert_eq!(settings.store.auto_compaction, Some(two_hours));

    let under_systemd = discovery_settings(&[], "STATE_DIRECTORY=/var/lib/x");
    assert_eq!(under_systemd.data_dir, Path::new("/var/lib/x"));
}

#[test]
fn a_member_serves_public_discovery_only_on_request() {
    let defaults = settings_for_flags("");
    assert!(!defaults.api.discovery_only && !defaults.api.discovery_public);

    assert!(settings_for_flags("--discovery-public").api.discovery_public);
}

#[test]
fn the_packaged_example_is_valid() {
    let path = repo_path("systemd/solder.toml");

    let settings = settings_for_flags(&format!("--config-file {}", path.display()));

    // The example has `board = "auto"`, which detects the fake host's model.
    assert_eq!(settings.board.profile.as_deref(), Some("rpi-4b"));
    assert!(settings.warnings.is_empty(), "{:?}", settings.warnings);
}

#[test]
fn the_commented_settings_of_the_packaged_example_are_valid() {
    // In the example, `#key = value` is a setting, and `# text` is an explanation.
    let example = std::fs::read_to_string(repo_path("systemd/solder.toml")).unwrap();
    let mut lines = Vec::new();
    for line in example.lines() {
        let is_explanation = line.starts_with("# ");
        lines.push(if is_explanation { line } else { line.strip_prefix('#').unwrap_or(line) });
    }

    // The URL of `discovery` is only a placeholder.
    let text = lines.join("\n").replace("\ndiscovery", "\n#discovery");
    let settings = ConfigFile::new(text).settings();

    assert!(settings.clients.listen_client.iter().all(|address| address.ip().is_loopback()));
    assert!(settings.peers.listen_peer.iter().all(|url| url.is_tls));
    assert_eq!(settings.store.quota_bytes, Some(256 << 20));
}
