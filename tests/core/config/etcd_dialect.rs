//! etcd's `ETCD_*` variables, which Solder reads only if it is started under the name `etcd`.
//!
//! `solder serve` ignores them. If that would change the membership, the data directory or the
//! security, it lists the variable in `dropped_variables`, and refuses to create a new cluster. The
//! working directory of the fake host is `/srv`.

use std::path::Path;

use solder_config::{Dialect, Settings};
use test_support::golden;

use super::{ConfigFile, fake_host_with_env, parse_flags, resolve};

fn settings_as_etcd(args: &str, variables: &str) -> Settings {
    solder_config::resolve(
        &parse_flags(args).with_dialect(Dialect::Etcd),
        &fake_host_with_env(variables),
    )
    .unwrap()
}

#[test]
fn uses_etcds_defaults_for_missing_and_empty_values() {
    // systemd sets `STATE_DIRECTORY`. `solder serve` would keep its data there, but etcd does not.
    let settings =
        settings_as_etcd("--data-dir= --config-file=", "ETCD_NAME= STATE_DIRECTORY=/nowhere");

    assert_eq!(settings.name, "default");
    assert_eq!(settings.data_dir, Path::new("/srv/default.etcd"));
}

#[test]
fn flags_and_solders_variables_override_etcds_variables() {
    assert_eq!(settings_as_etcd("", "ETCD_NAME=a").name, "a");
    assert_eq!(settings_as_etcd("", "ETCD_NAME=a SOLDER_NAME=b").name, "b");
    assert_eq!(settings_as_etcd("--name c", "ETCD_NAME=a SOLDER_NAME=b").name, "c");
}

/// As in etcd, a file that `--config-file` or `ETCD_CONFIG_FILE` names replaces the flags and
/// etcd's variables. The name of the data directory shows which `name` has won.
#[test]
fn only_etcds_config_file_replaces_etcds_variables() {
    let file = ConfigFile::new("name: file");
    // Each name tells its source. `unit` stands for the variables of a systemd unit.
    let variables = "ETCD_NAME=unit ETCD_DATA_DIR=/unit";

    let by_flag = settings_as_etcd(&format!("{} --name flag", file.flag()), variables);
    assert_eq!(by_flag.data_dir, Path::new("/srv/file.etcd"));
    golden::assert_message("flag", &by_flag.warnings[0]);

    let by_variable =
        settings_as_etcd("", &format!("{variables} ETCD_CONFIG_FILE={}", file.path()));
    assert_eq!(by_variable.data_dir, Path::new("/srv/file.etcd"));
    golden::assert_message("variable", &by_variable.warnings[0]);

    // A file that Solder's own variable names follows Solder's rule: variables override the file.
    let by_solders_variable =
        settings_as_etcd("", &format!("{variables} SOLDER_CONFIG_FILE={}", file.path()));
    assert_eq!(by_solders_variable.name, "unit");
}

#[test]
fn only_membership_storage_and_security_variables_count_as_dropped() {
    let dropped_by_solder_serve = |args, variables| {
        resolve(args, &fake_host_with_env(variables)).unwrap().cluster.dropped_variables
    };

    for variable in [
        "ETCD_INITIAL_CLUSTER_STATE=existing",
        "ETCD_DISCOVERY_SRV=example.com",
        "ETCD_CONFIG_FILE=/x",
        "ETCD_DATA_DIR=/x",
        "ETCD_CLIENT_CERT_AUTH=true",
        // A listen URL counts only if it is protected, by file permissions (`unix:`) or by TLS
        // (`https:`). Every local user can reach the default URL that would replace it.
        "ETCD_LISTEN_CLIENT_URLS=unix://a:1",
        "ETCD_PEER_AUTO_TLS=true",
        "ETCD_LISTEN_CLIENT_URLS=https://127.0.0.1:2379",
    ] {
        assert_eq!(dropped_by_solder_serve("", variable).len(), 1, "{variable}");
    }

    // A flag normally makes the variable for the same setting irrelevant. The config file is the
    // exception, because another file need not have the same settings.
    assert_eq!(
        dropped_by_solder_serve("--config-file /dev/null", "ETCD_CONFIG_FILE=/x"),
        ["ETCD_CONFIG_FILE"]
    );

    // These variables are harmless, have their default value, or are overridden by a flag. In the
    // first case, the flag names the same file.
    for (args, variables) in [
        ("--config-file /dev/null", "ETCD_CONFIG_FILE=/dev/null"),
        ("", "ETCD_NAME=a ETCD_LOG_LEVEL=debug ETCD_UNSUPPORTED_ARCH=arm ETCD_PORT=1"),
        ("", "ETCD_DATA_DIR= ETCD_AUTO_TLS=0 ETCD_INITIAL_CLUSTER_STATE=new"),
        ("--data-dir /y", "ETCD_DATA_DIR=/x"),
    ] {
        assert!(dropped_by_solder_serve(args, variables).is_empty(), "{variables}");
    }
}

#[test]
fn reports_all_rejected_settings_together() {
    // Solder supports neither a separate WAL directory nor etcd's v2 proxy.
    let host = fake_host_with_env("ETCD_WAL_DIR=w ETCD_PROXY=on");

    let error =
        solder_config::resolve(&parse_flags("").with_dialect(Dialect::Etcd), &host).unwrap_err();

    golden::assert_message("error", &error.to_string());
}

#[test]
fn advertises_a_unix_socket_only_if_there_is_no_other_url() {
    for (listen, advertised) in
        [("unix://a,http://127.0.0.1:1", "http://127.0.0.1:1"), ("unix://a", "unix://a")]
    {
        let settings = settings_as_etcd(&format!("--listen-client-urls={listen}"), "");
        assert_eq!(settings.clients.advertise_client_urls, [advertised]);
    }
}

#[test]
fn accepts_the_usual_settings_of_a_single_container() {
    let variables = "ETCD_ENABLE_V2=true ETCD_INITIAL_ADVERTISE_PEER_URLS=http://0.0.0.0:2380";

    for args in ["", "--initial-cluster=default=http://0.0.0.0:2380"] {
        let peers = settings_as_etcd(args, variables).peers;

        assert_eq!(peers.advertise_peer_urls, ["http://0.0.0.0:2380"]);
        assert!(!peers.network.unwrap().has_fixed_urls(), "an invitation needs a real address");
    }
}
