//! Access tokens, which let a remote client use a server over HTTPS.
//!
//! A token is passed as a URL: `https://HOST/access/NAME#SECRET.PIN`. The pin identifies the
//! cluster's CA.

mod certificate;
mod files;
mod login;
mod revoking;
mod scopes;
mod several_logins;
#[cfg(feature = "gpio")]
mod switching;
mod tokens;

use test_support::http::{Connection, Response};
use test_support::{Server, wait};

/// Starts a server called `kitchen`, with simulated GPIO lines.
pub(crate) fn start_kitchen_board() -> Server {
    let server = Server::new().args("--name=kitchen --gpio=simulated").started();
    // Wait until the board has published its devices in the key `devices/kitchen`.
    if cfg!(feature = "gpio") {
        server.cli().wait_for("get devices/kitchen", |lines| !lines.is_empty());
    }
    server
}

/// Creates the token `guest`, and returns its URL once HTTPS works.
fn create_guest_token(server: &Server) -> String {
    create_guest_token_with_flags(server, "")
}

/// Like [`create_guest_token`], for a token that may use only the keys with this prefix.
pub(crate) fn create_token_for_prefix(server: &Server, prefix: &str) -> String {
    create_guest_token_with_flags(server, &format!("--prefix {prefix}"))
}

/// Creates the token `guest` with these flags of `solder access new`, and returns its URL once
/// HTTPS works. The command itself waits only briefly for the certificate.
fn create_guest_token_with_flags(server: &Server, flags: &str) -> String {
    let url = create_token_without_waiting(server, flags);

    // A token for a prefix may not read this key, but the rejection also proves that HTTPS works.
    wait::until("HTTPS works", || {
        let output = server.cli().endpoint(&url).run("get key -w json");
        output.is_success() || output.error_code() == "permission-denied"
    });
    url
}

/// Returns the URL as soon as the command exits. HTTPS may not work yet.
fn create_token_without_waiting(server: &Server, flags: &str) -> String {
    let token = server.cli().json(format!("access new guest {flags}"));

    // The printed host depends on the machine's interfaces. The loopback address always works.
    let (_host, path) = token["url"].as_str().unwrap().split_once("/access/").unwrap();
    format!("https://{}/access/{path}", server.address())
}

/// Returns the secret in a token's URL.
fn secret_of(url: &str) -> &str {
    let (_, fragment) = url.split_once('#').unwrap();
    let (secret, _pin) = fragment.split_once('.').unwrap();
    secret
}

/// Sends an HTTP request with the token `guest`. The header `Via` makes the server apply the
/// token's limits over plain HTTP.
fn send_as_guest(server: &Server, url: &str, method: &str, path: &str, body: &str) -> Response {
    let authorization = format!("Authorization: Bearer guest.{}", secret_of(url));
    let mut connection = Connection::open(server.address()).unwrap();
    connection.send(method, path, &[&authorization, "Via: 1.1 proxy"], body.as_bytes())
}
