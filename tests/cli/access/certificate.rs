//! The server's HTTPS certificate, which it issues when the first access token is created.
//!
//! An access token is a URL with which a remote client uses the server over HTTPS. The cluster's
//! own certificate authority (CA) signs the certificate. `create_token` runs `solder access new`,
//! waits until HTTPS works, and returns the URL. Its last argument holds extra flags.

use std::fs;
use std::time::{Duration, Instant};

use rustix::fs::{CWD, Mode, mkfifoat};
use test_support::wait;

use super::{create_token, create_token_without_waiting, start_kitchen};
use crate::cli::inspect::{find_condition, status};

/// How long `solder access new` waits for the certificate.
const HTTPS_READY_TIMEOUT: Duration = Duration::from_secs(2);

/// A server publishes its HTTPS URL before it has a certificate.
#[test]
fn the_first_token_waits_for_the_certificate() {
    let server = start_kitchen();
    // The first invitation creates the CA and the directory `tls`.
    server.cli().ok("invite");

    // A FIFO blocks the server when it reads the certificate, as a stalled SD card would.
    let certificate = server.data_dir().join("tls/client.crt");
    mkfifoat(CWD, &certificate, Mode::RUSR | Mode::WUSR).unwrap();

    let start = Instant::now();
    let url = create_token_without_waiting(&server, "");
    assert!(start.elapsed() >= HTTPS_READY_TIMEOUT, "the URL was printed before it could work");

    // Unblock the server. It finds no certificate in the FIFO, and then the URL starts to work.
    fs::write(&certificate, "").unwrap();
    server.cli().endpoint(&url).retry("get key");
}

#[test]
fn the_certificate_warning_clears_after_a_transient_error() {
    let server = start_kitchen();
    create_token(&server, "");
    let has_warning = || find_condition(&status(&server.cli()), "https-no-certificate").is_some();

    // The running server notices that the CA's certificate is missing, and `solder status` warns.
    let ca = server.data_dir().join("tls/ca.crt");
    let moved_ca = ca.with_extension("moved");
    fs::rename(&ca, &moved_ca).unwrap();
    wait::until("the warning appears", has_warning);

    fs::rename(&moved_ca, &ca).unwrap();
    wait::until("the warning clears", || !has_warning());
}
