//! Started under the name `etcd`, Solder admits the same HTTPS clients as etcd does. `etcd serve`
//! is different: like `solder serve`, it responds with status 401 to a client that has neither a
//! certificate nor an access token.
//!
//! Each server runs in a directory with a certificate authority in `ca.crt`, and with the
//! certificates that it has issued.

use solder_datadir::board::is_in_use;
use test_support::server::free_address;
use test_support::{Cli, wait};

use super::pki::Pki;
use super::requests::Outcome::{Disconnected, Status};
use super::requests::{https_get_anonymously, https_get_as};
use super::spawn_server;

const SERVER_CERT: &str = "--cert-file=server.crt --key-file=server.key";

/// Runs Solder through a link called `etcd`, in the directory with the certificates.
fn solder_as_etcd(pki: &Pki) -> Cli {
    Cli::new().invoked_as(&pki.path("etcd")).current_dir(pki.dir())
}

#[test]
#[ignore = "slow"]
fn a_certificate_alone_admits_every_client_unless_serve_is_given() {
    for (subcommand, anonymous_outcome) in [("", Status(200)), ("serve", Status(401))] {
        let pki = Pki::with_certificates(&["server"]);
        let address = free_address();
        let args = format!("{subcommand} {SERVER_CERT} --listen-client-urls=https://{address}");
        let _server = spawn_server(&solder_as_etcd(&pki), &args);

        assert_eq!(https_get_anonymously(address), anonymous_outcome, "etcd {subcommand}");
    }
}

#[test]
#[ignore = "slow"]
fn a_ca_file_alone_requires_certificates_unless_serve_is_given() {
    // With `serve`, the handshake succeeds, because a client could still send a token.
    for (subcommand, anonymous_outcome) in [("", Disconnected), ("serve", Status(401))] {
        let pki = Pki::with_certificates(&["server", "alice"]);
        let address = free_address();
        let args = format!(
            "{subcommand} {SERVER_CERT} --trusted-ca-file=ca.crt \
             --listen-client-urls=https://{address}"
        );
        let _server = spawn_server(&solder_as_etcd(&pki), &args);

        let alice = pki.identity("alice");
        assert_eq!(https_get_as(address, alice), Status(200), "etcd {subcommand}");
        assert_eq!(https_get_anonymously(address), anonymous_outcome, "etcd {subcommand}");
    }
}

#[test]
fn etcd_serve_keeps_its_data_directory_despite_etcds_variables() {
    let pki = Pki::new();
    let args = format!("serve --listen-client-urls=http://{}", free_address());

    // `solder serve` creates the default data directory.
    let first_server = spawn_server(&Cli::new().current_dir(pki.dir()), &args);
    drop(first_server);

    // Like `solder serve`, `etcd serve` must not let these variables select another data directory.
    let cli = solder_as_etcd(&pki).env("ETCD_NAME", "hall").env("ETCD_DATA_DIR", "other");
    let _server = spawn_server(&cli, &args);

    wait::until("the old data directory is in use", || is_in_use(&pki.path("default.solder")));
    assert!(!pki.path("other").exists());
}
