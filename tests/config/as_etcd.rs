//! Solder under the name `etcd`, and `solder serve` among etcd's variables and files.

use std::fs::{self, File};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Child;

use serde_json::json;
use solder_server::config::{self, Dialect, Settings};
use tempfile::TempDir;
use test_support::client::Client;
use test_support::program;
use test_support::program::server_binary;
use test_support::server::{Server, free_address};
use test_support::wait::{TIMEOUT, until_ok};

use super::{file, flags, machine, resolve};

fn as_etcd(line: &str, variables: &str) -> Settings {
    config::resolve(&flags(line).with_dialect(Dialect::Etcd), &machine(variables)).unwrap()
}

fn link_as_etcd(directory: &TempDir) -> PathBuf {
    let path = directory.path().join("etcd");
    symlink(server_binary().canonicalize().unwrap(), &path).unwrap();
    path
}

struct KillOnDrop(Child);

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn starts_without_arguments_from_etcds_variables() {
    let directory = TempDir::new().unwrap();
    let log = directory.path().join("log");
    let address = free_address();

    let mut command = program::command(link_as_etcd(&directory));
    command
        .current_dir(directory.path())
        .env("ETCD_NAME", "hall")
        .env("ETCD_LISTEN_CLIENT_URLS", format!("http://{address}"))
        .env("ETCD_LISTEN_PEER_URLS", "http://127.0.0.1:0")
        .stderr(File::create(&log).unwrap());
    let _server = KillOnDrop(command.spawn().unwrap());
    until_ok(TIMEOUT, || {
        let text = fs::read_to_string(&log).unwrap();
        if text.contains("ready to serve client requests") { Ok(()) } else { Err(text) }
    });

    let mut client = Client::new(address);
    let list = client.retry(TIMEOUT, |client| client.call("/v3/cluster/member/list", &json!({})));
    assert_eq!(list["members"][0]["name"], "hall");
    assert!(directory.path().join("hall.etcd/db").is_dir());
}

#[test]
fn prints_etcds_version_first() {
    let directory = TempDir::new().unwrap();
    let output = program::command(link_as_etcd(&directory)).arg("--version").output().unwrap();

    assert!(output.status.success());
    assert!(output.stdout.starts_with(b"etcd Version: 3.5."), "{output:?}");
}

#[test]
fn uses_etcds_defaults_for_missing_and_empty_values() {
    let settings = as_etcd("--data-dir= --config-file=", "ETCD_NAME= STATE_DIRECTORY=/nowhere");

    assert_eq!(settings.name, "default");
    assert_eq!(settings.data_dir, Path::new("/srv/default.etcd"));
}

#[test]
fn flags_and_solders_variables_override_etcds_variables() {
    assert_eq!(as_etcd("", "ETCD_NAME=a").name, "a");
    assert_eq!(as_etcd("", "ETCD_NAME=a SOLDER_NAME=b").name, "b");
    assert_eq!(as_etcd("--name c", "ETCD_NAME=a SOLDER_NAME=b").name, "c");
}

#[test]
fn only_etcds_config_file_replaces_etcds_variables() {
    let directory = TempDir::new().unwrap();
    let path = file(&directory, "name: file");
    let unit = "ETCD_NAME=unit ETCD_DATA_DIR=/unit";

    for settings in [
        as_etcd(&format!("--config-file {path} --name flag"), unit),
        as_etcd("", &format!("{unit} ETCD_CONFIG_FILE={path}")),
    ] {
        assert_eq!(settings.data_dir, Path::new("/srv/file.etcd"));
        assert!(settings.warnings[0].starts_with("ETCD_DATA_DIR is ignored"));
    }

    assert_eq!(as_etcd("", &format!("{unit} SOLDER_CONFIG_FILE={path}")).name, "unit");
}

#[test]
fn only_membership_storage_and_security_variables_count_as_dropped() {
    let dropped =
        |line, variables| resolve(line, &machine(variables)).unwrap().cluster.dropped_variables;

    for variable in [
        "ETCD_INITIAL_CLUSTER_STATE=existing",
        "ETCD_DISCOVERY_SRV=example.com",
        "ETCD_CONFIG_FILE=/x",
        "ETCD_DATA_DIR=/x",
        "ETCD_CLIENT_CERT_AUTH=true",
        "ETCD_LISTEN_CLIENT_URLS=unix://a:1",
        "ETCD_PEER_AUTO_TLS=true",
        "ETCD_LISTEN_CLIENT_URLS=https://127.0.0.1:2379",
    ] {
        assert_eq!(dropped("", variable).len(), 1, "{variable}");
    }

    assert_eq!(dropped("--config-file /dev/null", "ETCD_CONFIG_FILE=/x"), ["ETCD_CONFIG_FILE"]);

    for (line, variables) in [
        ("--config-file /dev/null", "ETCD_CONFIG_FILE=/dev/null"),
        ("", "ETCD_NAME=a ETCD_LOG_LEVEL=debug ETCD_UNSUPPORTED_ARCH=arm ETCD_PORT=1"),
        ("", "ETCD_DATA_DIR= ETCD_AUTO_TLS=0 ETCD_INITIAL_CLUSTER_STATE=new"),
        ("--data-dir /y", "ETCD_DATA_DIR=/x"),
    ] {
        assert!(dropped(line, variables).is_empty(), "{variables}");
    }
}

#[test]
fn dropped_variables_prevent_a_new_cluster_but_not_a_restart() {
    const MEMBERS: &str = "a=http://127.0.0.1:1,b=http://127.0.0.1:2";
    let directory = TempDir::new().unwrap();
    let mut server = Server::in_dir(directory.path());

    server.set_env("ETCD_INITIAL_CLUSTER", MEMBERS);
    let error = server.try_start().unwrap_err();
    assert!(error.contains("would ignore ETCD_INITIAL_CLUSTER"), "{error}");
    assert!(!server.data_dir().exists());

    server.set_env("ETCD_INITIAL_CLUSTER", "");
    server.start();
    server.terminate();

    server.set_env("ETCD_INITIAL_CLUSTER", MEMBERS);
    server.start();
}

#[test]
fn refuses_etcds_data_directory_and_prints_the_import_command() {
    let directory = TempDir::new().unwrap();
    let mut server = Server::in_dir(directory.path()).args(["--name=hall"]);
    let data_dir = server.data_dir();
    fs::create_dir_all(data_dir.join("member/snap")).unwrap();

    let error = server.try_start().unwrap_err();

    assert!(error.contains("solder snapshot restore etcd.db --data-dir "), "{error}");
    assert!(error.contains("--name hall"), "{error}");
    assert_eq!(fs::read_dir(data_dir).unwrap().count(), 1);
}

#[test]
fn reports_all_rejected_settings_together() {
    let host = machine("ETCD_WAL_DIR=w ETCD_ENABLE_V2=true");
    let error = config::resolve(&flags("").with_dialect(Dialect::Etcd), &host).unwrap_err();

    let message = error.to_string();
    assert!(message.contains("ETCD_WAL_DIR") && message.contains("ETCD_ENABLE_V2"), "{message}");
    assert_eq!(message.matches("Remove this setting").count(), 2, "{message}");
}

#[test]
fn advertises_a_unix_socket_only_if_there_is_no_other_url() {
    for (listen, advertised) in
        [("unix://a,http://127.0.0.1:1", "http://127.0.0.1:1"), ("unix://a", "unix://a")]
    {
        let settings = as_etcd(&format!("--listen-client-urls={listen}"), "");
        assert_eq!(settings.clients.advertise_client_urls, [advertised]);
    }
}
