//! The server's HTTPS certificate, which it issues when the first access token is created.
//!
//! An access token is a URL with which a remote client uses the server over HTTPS. `solder access
//! new` creates one. The cluster's own certificate authority (CA) signs the certificate.

use std::fs;
use std::time::{Duration, Instant};

use rustix::fs::{CWD, Mode, mkfifoat};
use test_support::{Server, wait};

use super::{create_guest_token, create_token_without_waiting, start_kitchen_board};
use crate::cli::inspect::{find_condition, status};

/// How long the server delays its response to `solder access new` while it has no certificate.
/// After that it responds anyway, and the command prints a URL that does not work yet.
const HTTPS_READY_TIMEOUT: Duration = Duration::from_secs(2);

/// The first token starts a background task that loads or issues the certificate. A client may use
/// the token's URL immediately, so `solder access new` must wait for that task. Normally the wait
/// is too short to observe. This test blocks the task, and expects the whole timeout to pass.
#[test]
#[ignore = "slow"]
fn the_first_token_waits_for_the_certificate() {
    let server = start_kitchen_board();
    // `invite` creates a URL with which another board could join. Only its side effect matters:
    // it creates the CA and the directory `tls`, but no HTTPS certificate.
    server.cli().ok("invite");

    // `client.crt` is the certificate that the server shows to its clients. The task first tries to
    // read that file. Opening a FIFO blocks until it has a writer, so the task hangs there, as it
    // would on a stalled SD card.
    let certificate = server.data_dir().join("tls/client.crt");
    mkfifoat(CWD, &certificate, Mode::RUSR | Mode::WUSR).unwrap();

    let start = Instant::now();
    let url = create_token_without_waiting(&server, "");
    assert!(start.elapsed() >= HTTPS_READY_TIMEOUT, "the URL was printed before it could work");

    // Opening and closing the FIFO lets the server read an empty file, which it treats as a missing
    // certificate. It issues a new certificate, renames it over the FIFO, and serves HTTPS. `retry`
    // repeats the command until it succeeds.
    fs::write(&certificate, "").unwrap();
    server.cli().endpoint(&url).retry("get key");
}

#[test]
#[ignore = "slow"]
fn the_certificate_warning_clears_after_a_transient_error() {
    // Otherwise the server would restore the file before it warns.
    let server = Server::new().args("--name=kitchen --auto-repair=false").started();
    create_guest_token(&server);
    let has_warning = || find_condition(&status(&server.cli()), "https-no-certificate").is_some();

    // The server reads its certificate files again every 10 s. A check that fails, here because the
    // CA's certificate is missing, adds a warning to `solder status`. A successful check clears it.
    let ca = server.data_dir().join("tls/ca.crt");
    let moved_ca = ca.with_extension("moved");
    fs::rename(&ca, &moved_ca).unwrap();
    wait::until("the warning appears", has_warning);

    fs::rename(&moved_ca, &ca).unwrap();
    wait::until("the warning clears", || !has_warning());
}
