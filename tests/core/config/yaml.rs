//! etcd's YAML config file. Most tests compare a file with the flags that mean the same.
//!
//! Solder detects the format from the content, so the file's name does not matter. The expected
//! errors are in `yaml.golden`.

use solder_config::Settings;
use test_support::golden;

use super::{ConfigFile, settings_for_flags};

/// Checks that the file has the same effect as the flags. Warnings differ, as they name the source.
#[track_caller]
fn assert_same_as_flags(text: &str, flags: &str) {
    let actual = ConfigFile::new(text).settings();
    let expected = Settings { warnings: actual.warnings.clone(), ..settings_for_flags(flags) };
    assert_eq!(actual, expected, "{text:?}");
}

#[test]
fn reads_documents_lists_block_scalars_and_nulls() {
    assert_same_as_flags("---\n", "");
    assert_same_as_flags("# etcd\n---\r\nname: 'it''s'\r\n...\r\n---\r\n", "--name it's");
    assert_same_as_flags("{\"name\": \"a\", \"max-txn-ops\": 5}", "--name a --max-txn-ops 5");
    assert_same_as_flags("cors:\n- http://a\n- 'http://b'", "--cors http://a,http://b");
    assert_same_as_flags("cors: [\n  http://a, # x\n  http://b\n]", "--cors http://a,http://b");
    assert_same_as_flags(
        "listen-client-urls: ['http://[::1]:80']",
        "--listen-client-urls http://[::1]:80",
    );
    assert_same_as_flags("wal-dir: null\ncert-file: ~", "");
    assert_same_as_flags(
        "name: a\ninitial-cluster: >\n  a=http://a:1,\n  b=http://b:1\n",
        "--name a --initial-cluster a=http://a:1,b=http://b:1",
    );
}

#[test]
fn reads_sections_and_aliases() {
    // Solder accepts etcd's socket options but ignores them, so they equal no flags at all.
    assert_same_as_flags("socket-options:\n  reuse-port: true\n  reuse-address: true", "");
    // `&url` names a value, and `*url` repeats it. The advertised URLs default to the listen URLs,
    // so they need no flag.
    assert_same_as_flags(
        "listen-client-urls: &url http://127.0.0.1:1\nadvertise-client-urls: *url",
        "--listen-client-urls http://127.0.0.1:1",
    );
    // `<<: *tls` merges the client section into the peer section, whose own `cert-file` wins.
    assert_same_as_flags(
        "client-transport-security: &tls {cert-file: /c, key-file: /k, trusted-ca-file: /ca}\n\
         peer-transport-security:\n  cert-file: /p\n  <<: *tls\n  allowed-cn: [a, b]\n\
         listen-peer-urls: https://127.0.0.1:1\ninitial-advertise-peer-urls: https://a:1",
        "--cert-file /c --key-file /k --trusted-ca-file /ca --peer-cert-file /p \
         --peer-key-file /k --peer-trusted-ca-file /ca --peer-cert-allowed-cn a,b \
         --listen-peer-urls https://127.0.0.1:1 --initial-advertise-peer-urls https://a:1",
    );
}

#[test]
fn reads_the_nested_sections_of_discovery_config() {
    assert_same_as_flags(
        "discovery-config:\n  token: t\n  client:\n    endpoints: [https://a:1, https://b:1]\n    \
         secure: {cacert: /ca}\n    auth: {username: u, password: p, token: ''}\n",
        "--discovery-token t --discovery-endpoints https://a:1,https://b:1 --discovery-cacert /ca \
         --discovery-user u:p",
    );
}

/// etcd reads a plain number in YAML as nanoseconds, and Solder otherwise reads it as seconds.
/// So a number counts as nanoseconds only from 1,000,000, which is 1 ms or more than 11 days.
#[test]
fn only_large_durations_in_yaml_are_nanoseconds() {
    for start in ["", "---\n"] {
        for (line, flag) in [
            ("flush-interval: 999999", "--flush-interval 999999s"),
            ("watch-progress-notify-interval: 1000000", "--watch-progress-notify-interval 1ms"),
            (
                "experimental-watch-progress-notify-interval: 5000000000",
                "--watch-progress-notify-interval 5s",
            ),
            ("flush-interval: 5e+9", "--flush-interval 5s"),
            ("flush-interval: 5_000_000_000", "--flush-interval 5s"),
            // These two settings have their own units in etcd, seconds and hours.
            ("auth-token-ttl: 1000000", "--auth-token-ttl 1000000"),
            ("auto-compaction-retention: 1000000", "--auto-compaction-retention 1000000h"),
        ] {
            assert_same_as_flags(&format!("{start}{line}"), flag);
        }
    }

    assert_same_as_flags(
        // This file is not YAML, so the number stays in seconds.
        "name = a\nflush-interval = 1000000",
        "--name a --flush-interval 1000000s",
    );
}

#[test]
fn null_is_no_name_and_no_directory() {
    assert_same_as_flags("name: null\ndata-dir: null # the default", "");
    assert_same_as_flags("data-dir: ~", "");
    assert_same_as_flags("data-dir: 'null'", "--data-dir null");
    assert_same_as_flags("data-dir = null", "--data-dir null");
}

#[test]
fn an_existing_store_named_null_stays_in_use() {
    for (line, store) in [("data-dir: null", "null"), ("name: null", "null.solder")] {
        let file = ConfigFile::new(line);
        let data_dir = file.dir.path().join(store);
        std::fs::create_dir_all(data_dir.join("db")).unwrap();
        let mut host = super::fake_host();
        host.current_dir = file.dir.path().to_owned();

        assert_eq!(super::resolve(&file.flag(), &host).unwrap().data_dir, data_dir);
    }
}

/// Older versions accepted `key: value` lines, with rules that differ from YAML.
#[test]
fn files_of_older_versions_keep_their_meaning() {
    assert_same_as_flags("data-dir: /data ; on USB\nname: a,", "--data-dir /data --name a");
    assert_same_as_flags(
        "name: “a”\ninitial-cluster-token: null",
        "--name a --initial-cluster-token null",
    );
    assert_same_as_flags("name: a\n  max-txn-ops = 5", "--name a --max-txn-ops 5");
    assert_same_as_flags("name: 007\ncors: *", "--name 007 --cors *");
    assert_same_as_flags("member:\n  name: a", "--name a");
}

#[test]
fn errors_name_the_line() {
    for text in [
        "---\nname: a\ncors: 'x",
        "---\nname: a\nname: b",
        "---\nnmae: a",
        "---\nsocket-option:\n  reuse-port: true",
        "---\npeer-transport-security:\n  strict: true",
        "name: a\n---\nclient-cert-auth: true",
        "---\ncors: &a [*a]",
        "---\na: &a [x, x]\nb: [*a, *a]",
        "---\n- name",
    ] {
        golden::assert_message(text, &ConfigFile::new(text).error());
    }
}

#[test]
fn an_edited_file_is_still_yaml() {
    // `with_setting` returns the file's text with one setting added or replaced.
    let edited =
        solder_config::with_setting(b"---\ncors:\n  - http://a\n", super::sections(), "name", "b")
            .unwrap();
    assert_same_as_flags(&edited, "--cors http://a --name b");
}
