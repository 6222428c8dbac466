//! Started under the name `etcd`, Solder admits the same HTTPS clients as etcd does. `etcd serve`
//! is different: it behaves like `solder serve`, as it did in older versions.
//!
//! `Pki::new(NAMES)` creates a temporary directory with a certificate authority (CA) in `ca.crt`,
//! and with `NAME.crt` and `NAME.key`, signed by that CA, for each name. `https_status` requests
//! `/metrics`, with the given client certificate or with none. Status 401 means that the client
//! needs an access token.

use solder_node::board::is_in_use;
use test_support::server::free_address;
use test_support::{Cli, wait};

use super::pki::Pki;
use super::requests::https_status;
use super::spawn_server;

const SERVER_CERT: &str = "--cert-file=server.crt --key-file=server.key";

/// Runs Solder through a link called `etcd`, in the directory with the certificates.
fn etcd_cli(pki: &Pki) -> Cli {
    Cli::new().invoked_as(&pki.path("etcd")).current_dir(pki.dir())
}

#[test]
fn a_certificate_alone_admits_every_client_unless_serve_is_given() {
    for (subcommand, anonymous_status) in [("", 200), ("serve", 401)] {
        let pki = Pki::new(&["server"]);
        let address = free_address();
        let args = format!("{subcommand} {SERVER_CERT} --listen-client-urls=https://{address}");
        let _server = spawn_server(&etcd_cli(&pki), &args);

        assert_eq!(https_status(address, None), Some(anonymous_status), "etcd {subcommand}");
    }
}

#[test]
fn a_ca_file_alone_requires_certificates_unless_serve_is_given() {
    // `None` means that the handshake fails. With `serve`, a client could still send a token.
    for (subcommand, anonymous_status) in [("", None), ("serve", Some(401))] {
        let pki = Pki::new(&["server", "alice"]);
        let address = free_address();
        let args = format!(
            "{subcommand} {SERVER_CERT} --trusted-ca-file=ca.crt \
             --listen-client-urls=https://{address}"
        );
        let _server = spawn_server(&etcd_cli(&pki), &args);

        let alice = pki.identity("alice");
        assert_eq!(https_status(address, Some(alice)), Some(200), "etcd {subcommand}");
        assert_eq!(https_status(address, None), anonymous_status, "etcd {subcommand}");
    }
}

#[test]
fn etcd_serve_keeps_its_data_directory_despite_etcds_variables() {
    let pki = Pki::new(&[]);
    let args = format!("serve --listen-client-urls=http://{}", free_address());

    // `solder serve` creates the default data directory.
    let first_server = spawn_server(&Cli::new().current_dir(pki.dir()), &args);
    drop(first_server);

    // Like `solder serve`, `etcd serve` must not let these variables select another data directory.
    let cli = etcd_cli(&pki).env("ETCD_NAME", "hall").env("ETCD_DATA_DIR", "other");
    let _server = spawn_server(&cli, &args);

    wait::until("the old data directory is in use", || is_in_use(&pki.path("default.solder")));
    assert!(!pki.path("other").exists());
}
