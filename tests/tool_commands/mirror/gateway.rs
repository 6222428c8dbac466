//! A mirror reaches etcd through etcd's JSON gateway. These tests imitate that gateway's failures.
//!
//! `solder mirror URL` copies keys from the cluster at that URL to the command's own endpoint. With
//! `--to`, it copies in the other direction. With `--once`, it also copies the leases and renews
//! them at the target, and then exits.

use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::thread;

use serde_json::json;
use test_support::{Server, assert_contains};

/// Starts a proxy to `target` that drops lease renewals, and returns its address.
///
/// One request can renew several leases, with one JSON object for each. etcd's gateway sometimes
/// loses the objects after the first. This proxy always does.
fn start_lossy_proxy(target: SocketAddr) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    thread::spawn(move || {
        while let Ok((client, _)) = listener.accept() {
            thread::spawn(move || forward_connection(client, target));
        }
    });
    address
}

fn forward_connection(mut client: TcpStream, target: SocketAddr) -> io::Result<()> {
    let mut server = TcpStream::connect(target)?;
    let mut from_server = server.try_clone()?;
    let mut to_client = client.try_clone()?;
    thread::spawn(move || io::copy(&mut from_server, &mut to_client));

    let mut buffer = [0; 4096];
    while let length @ 1.. = client.read(&mut buffer)? {
        let request = &mut buffer[..length];
        if request.starts_with(b"POST /v3/lease/keepalive")
            && let Some(end_of_first) = request.iter().position(|&byte| byte == b'}')
        {
            // Spaces keep the Content-Length valid.
            request[end_of_first + 1..].fill(b' ');
        }
        server.write_all(request)?;
    }
    server.shutdown(Shutdown::Both)
}

#[test]
#[ignore = "slow"]
fn a_lost_renewal_is_not_taken_for_an_expired_lease() {
    let source = Server::new().started();
    let target = Server::new().started();
    for lease in 1..=5 {
        source.client().call("/v3/lease/grant", &json!({"ID": lease, "TTL": 600})).unwrap();
    }
    let proxy = start_lossy_proxy(target.address());

    // The mirror must notice the missing responses, and renew those leases in smaller batches.
    let output = source.cli().run(format!("mirror --to http://{proxy} --once -w json"));

    assert!(output.is_success() && output.stderr.is_empty(), "{output:?}");
    assert_eq!(output.json()["leases"], 5);
}

/// Starts a server that sends these bytes to its first client, and returns its address.
fn respond_once(response: String) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    thread::spawn(move || {
        let (mut socket, _) = listener.accept().unwrap();
        // Wait for the start of the request.
        socket.read_exact(&mut [0; 16]).unwrap();
        socket.write_all(response.as_bytes()).unwrap();
        socket.shutdown(Shutdown::Write).unwrap();

        // Closing with unread data would reset the connection. The client itself may reset it.
        let _ = socket.read_to_end(&mut Vec::new());
    });
    address
}

fn http_response(status: &str, body: &str) -> String {
    format!("HTTP/1.1 {status}\r\nContent-Length: {}\r\n\r\n{body}", body.len())
}

/// The responses are those of etcd 3.5.30.
#[test]
fn errors_of_the_gateway_name_the_fix() {
    let target = Server::new().started();

    let gateway_is_off = http_response("404 Not Found", "404 page not found\n");
    let certificate_has_common_name = http_response(
        "400 Bad Request",
        "CommonName of client sending a request against gateway will be ignored and not used as \
         expected",
    );
    // A port that serves only gRPC sends an HTTP/2 SETTINGS frame, or closes the connection.
    let http2_settings = "\0\0\x06\x04\0\0\0\0\0\0\x05\0\0\x40\0".to_owned();
    let no_response = String::new();

    for (response, advice) in [
        (gateway_is_off, "--enable-grpc-gateway"),
        (certificate_has_common_name, "without a CN"),
        (http2_settings, "--listen-client-http-urls"),
        (no_response, "--listen-client-http-urls"),
    ] {
        let etcd = respond_once(response);
        assert_contains(&target.cli().fails(format!("mirror http://{etcd} --once")), advice);
    }
}
