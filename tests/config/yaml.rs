//! etcd's YAML config file.

use solder_server::config::{self, Settings};
use tempfile::TempDir;

use super::{file, machine, resolve, settings};

fn read(text: &str) -> Result<Settings, String> {
    let directory = TempDir::new().unwrap();
    resolve(&format!("--config-file {}", file(&directory, text)), &machine(""))
}

/// Checks that the file has the same effect as the flags. Warnings differ, as they name the source.
#[track_caller]
fn assert_means(text: &str, flags: &str) {
    let actual = read(text).unwrap_or_else(|error| panic!("{text:?}: {error}"));
    let expected = Settings { warnings: actual.warnings.clone(), ..settings(flags) };
    assert_eq!(actual, expected, "{text:?}");
}

#[test]
fn reads_documents_lists_block_scalars_and_nulls() {
    assert_means("---\n", "");
    assert_means("# etcd\n---\r\nname: 'it''s'\r\n...\r\n---\r\n", "--name it's");
    assert_means("{\"name\": \"a\", \"max-txn-ops\": 5}", "--name a --max-txn-ops 5");
    assert_means("cors:\n- http://a\n- 'http://b'", "--cors http://a,http://b");
    assert_means("cors: [\n  http://a, # x\n  http://b\n]", "--cors http://a,http://b");
    assert_means("listen-client-urls: ['http://[::1]:80']", "--listen-client-urls http://[::1]:80");
    assert_means("wal-dir: null\ncert-file: ~", "");
    assert_means(
        "name: a\ninitial-cluster: >\n  a=http://a:1,\n  b=http://b:1\n",
        "--name a --initial-cluster a=http://a:1,b=http://b:1",
    );
}

#[test]
fn reads_sections_and_aliases() {
    assert_means("socket-options:\n  reuse-port: true\n  reuse-address: true", "");
    assert_means(
        "listen-client-urls: &url http://127.0.0.1:1\nadvertise-client-urls: *url",
        "--listen-client-urls http://127.0.0.1:1",
    );
    assert_means(
        "client-transport-security: &tls {cert-file: /c, key-file: /k, trusted-ca-file: /ca}\n\
         peer-transport-security:\n  cert-file: /p\n  <<: *tls\n  allowed-cn: [a, b]\n\
         listen-peer-urls: https://127.0.0.1:1\ninitial-advertise-peer-urls: https://a:1",
        "--cert-file /c --key-file /k --trusted-ca-file /ca --peer-cert-file /p \
         --peer-key-file /k --peer-trusted-ca-file /ca --peer-cert-allowed-cn a,b \
         --listen-peer-urls https://127.0.0.1:1 --initial-advertise-peer-urls https://a:1",
    );
}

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
            ("auth-token-ttl: 1000000", "--auth-token-ttl 1000000"),
            ("auto-compaction-retention: 1000000", "--auto-compaction-retention 1000000h"),
        ] {
            assert_means(&format!("{start}{line}"), flag);
        }
    }

    assert_means("name = a\nflush-interval = 1000000", "--name a --flush-interval 1000000s");
}

#[test]
fn files_of_older_versions_keep_their_meaning() {
    assert_means("data-dir: /data ; on USB\nname: a,", "--data-dir /data --name a");
    assert_means("name: “a”\ninitial-cluster-token: null", "--name a --initial-cluster-token null");
    assert_means("name: a\n  max-txn-ops = 5", "--name a --max-txn-ops 5");
    assert_means("name: 007\ncors: *", "--name 007 --cors *");
    assert_means("member:\n  name: a", "--name a");
}

#[test]
fn errors_name_the_line() {
    for (text, expected) in [
        ("---\nname: a\ncors: 'x", "line 3: invalid YAML"),
        ("---\nname: a\nname: b", "line 3: `name` is already set on line 2"),
        ("---\nnmae: a", "line 2: unknown key `nmae`"),
        ("---\nsocket-option:\n  reuse-port: true", "line 2: unknown section `socket-option`"),
        ("---\npeer-transport-security:\n  strict: true", "line 3: unknown key `peer-strict`"),
        ("name: a\n---\nclient-cert-auth: true", "line 3: the file has a second YAML document"),
        ("---\ncors: &a [*a]", "line 2: expected a single value"),
        ("---\na: &a [x, x]\nb: [*a, *a]", "line 3: a list item cannot contain a comma"),
        ("---\n- name", "line 2: expected a setting"),
    ] {
        let error = read(text).unwrap_err();
        assert!(error.contains(expected), "{text:?}: {error}");
    }
}

#[test]
fn an_edited_file_is_still_yaml() {
    let edited = config::with_setting(b"---\ncors:\n  - http://a\n", "name", "b").unwrap();
    assert_means(&edited, "--cors http://a --name b");
}
