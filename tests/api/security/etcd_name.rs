//! Under the name `etcd`, HTTPS admits the same clients as in etcd. `etcd serve` keeps the meaning
//! that it had in older versions.

use solder_node::board::is_in_use;
use test_support::server::free_address;
use test_support::wait::{TIMEOUT, until_ok};

use super::pki::Pki;
use super::process::Process;
use super::requests::https_status;

const CERT: &str = "--cert-file=server.crt --key-file=server.key";

#[test]
fn a_certificate_alone_admits_every_client_unless_serve_is_given() {
    for (command, status) in [("etcd", 200), ("etcd serve", 401)] {
        let pki = Pki::new(&["server"]);
        let address = free_address();
        let line = format!("{command} {CERT} --listen-client-urls=https://{address}");
        let _server = Process::start(&pki, &line, &[]);

        assert_eq!(https_status(address, None), Some(status), "{command}");
    }
}

#[test]
fn a_ca_file_alone_requires_certificates_unless_serve_is_given() {
    for (command, status) in [("etcd", None), ("etcd serve", Some(401))] {
        let pki = Pki::new(&["server", "alice"]);
        let address = free_address();
        let line = format!(
            "{command} {CERT} --trusted-ca-file=ca.crt --listen-client-urls=https://{address}"
        );
        let _server = Process::start(&pki, &line, &[]);

        assert_eq!(https_status(address, Some(pki.identity("alice"))), Some(200), "{command}");
        assert_eq!(https_status(address, None), status, "{command}");
    }
}

#[test]
fn etcd_serve_keeps_its_data_directory_despite_etcds_variables() {
    let pki = Pki::new(&[]);
    let flags = format!("--listen-client-urls=http://{}", free_address());
    drop(Process::start(&pki, &format!("solder serve {flags}"), &[]));

    let variables = [("ETCD_NAME", "hall"), ("ETCD_DATA_DIR", "other")];
    let _server = Process::start(&pki, &format!("etcd serve {flags}"), &variables);

    let old_dir = pki.path("default.solder");
    until_ok(TIMEOUT, || if is_in_use(&old_dir) { Ok(()) } else { Err("the old data is unused") });
    assert!(!pki.path("other").exists());
}
