//! Solder as a replacement for etcd: started under the name `etcd`, or as `solder serve` on a
//! machine that still has etcd's variables and data.

use std::fs;

use serde_json::json;
use tempfile::TempDir;
use test_support::server::free_address;
use test_support::wait::TIMEOUT;
use test_support::{Cli, Client, Server, assert_contains};

/// Scripts that start etcd wait for this line in its log.
const ETCD_READY_MESSAGE: &str = "ready to serve client requests";

/// Runs Solder through a link called `etcd`, in `dir`.
fn solder_as_etcd(dir: &TempDir) -> Cli {
    Cli::new().invoked_as(&dir.path().join("etcd")).current_dir(dir)
}

#[test]
fn starts_without_arguments_from_etcds_variables() {
    let dir = TempDir::new().unwrap();
    let address = free_address();

    let server = solder_as_etcd(&dir)
        .env("ETCD_NAME", "hall")
        .env("ETCD_LISTEN_CLIENT_URLS", format!("http://{address}"))
        .env("ETCD_LISTEN_PEER_URLS", "http://127.0.0.1:0")
        .env("ETCD_INITIAL_ADVERTISE_PEER_URLS", "http://0.0.0.0:2380")
        .env("ETCD_ENABLE_V2", "true")
        .spawn("");
    let log = server.wait_for_stderr(|log| log.contains(ETCD_READY_MESSAGE));
    assert_contains(&log, "ETCD_ENABLE_V2 is ignored");

    let mut client = Client::new(address);
    let list = client.retry(TIMEOUT, |client| client.call("/v3/cluster/member/list", &json!({})));
    assert_eq!(list["members"][0]["name"], "hall");
    // As in etcd, the default data directory is `NAME.etcd`.
    assert!(dir.path().join("hall.etcd/db").is_dir());
}

#[test]
fn ready_members_are_listed_with_their_client_urls() {
    let dir = TempDir::new().unwrap();
    let etcd = solder_as_etcd(&dir);
    let members = ["a", "b"].map(|name| (name, free_address(), free_address()));
    let cluster = members.map(|(name, _, peer)| format!("{name}=http://{peer}")).join(",");

    let servers = members.map(|(name, client, peer)| {
        etcd.spawn(format!(
            "--name={name} --initial-cluster={cluster} \
             --listen-client-urls=http://{client} --listen-peer-urls=http://{peer}"
        ))
    });
    for server in &servers {
        server.wait_for_stderr(|log| log.contains(ETCD_READY_MESSAGE));
    }

    let request = json!({"linearizable": true});
    let list = Client::new(members[0].1).call("/v3/cluster/member/list", &request).unwrap();
    for (_, client, _) in members {
        assert_contains(&list.to_string(), &client.to_string());
    }
}

#[test]
fn prints_etcds_version_first() {
    let dir = TempDir::new().unwrap();

    let stdout = solder_as_etcd(&dir).ok("--version");

    assert!(stdout.starts_with("etcd Version: 3.6."), "{stdout}");
}

#[test]
fn explains_that_etcds_proxies_are_missing() {
    for command in ["gateway", "grpc-proxy"] {
        let dir = TempDir::new().unwrap();

        let stderr = solder_as_etcd(&dir)
            .fails_with(128, format!("{command} start --endpoints=127.0.0.1:1"));

        assert_contains(&stderr, &format!("has no `etcd {command}`"));
    }
}

/// `solder serve` ignores etcd's variables, so it would create a different cluster than intended.
#[test]
#[ignore = "slow"]
fn etcds_variables_prevent_a_new_cluster_but_not_a_restart() {
    const MEMBERS: &str = "a=http://127.0.0.1:1,b=http://127.0.0.1:2";
    let mut server = Server::new();

    server.set_env("ETCD_INITIAL_CLUSTER", MEMBERS);
    assert_contains(&server.try_start().unwrap_err(), "ETCD_INITIAL_CLUSTER");
    assert!(!server.data_dir().exists());

    // An empty variable counts as unset, so the server now creates its data directory.
    server.set_env("ETCD_INITIAL_CLUSTER", "");
    server.start();
    server.terminate();

    // The cluster exists now, so the variable no longer prevents a start.
    server.set_env("ETCD_INITIAL_CLUSTER", MEMBERS);
    server.start();
}

#[test]
fn rejects_etcds_data_directory_and_prints_the_import_command() {
    let mut server = Server::new().args("--name=hall");
    // `member/snap` is what marks a data directory as etcd's.
    fs::create_dir_all(server.data_dir().join("member/snap")).unwrap();

    let error = server.try_start().unwrap_err();

    assert_contains(&error, "solder snapshot restore etcd.db --data-dir ");
    assert_contains(&error, "--name hall");
    assert_eq!(fs::read_dir(server.data_dir()).unwrap().count(), 1, "Solder has added files");
}
