//! Requests from other machines. Here they come from this machine's own outward address.

use std::net::{SocketAddr, UdpSocket};

use solder_base::types::limits;
use tempfile::TempDir;
use test_support::http::Request;
use test_support::server::{Server, free_address};
use test_support::skip;

use super::{ask, get, register, token};

/// An address of this machine that is not loopback. A datagram socket knows it without sending
/// anything.
pub(crate) fn outward(port: u16) -> Option<SocketAddr> {
    let socket = UdpSocket::bind("0.0.0.0:0").ok()?;
    socket.connect("192.0.2.1:9").ok()?;
    let ip = socket.local_addr().ok()?.ip();
    (!ip.is_loopback()).then_some(SocketAddr::new(ip, port))
}

/// A server that listens on all addresses. The directory must be kept as long as it runs.
pub(crate) fn everywhere(args: &[&str]) -> (Server, TempDir) {
    let address = free_address();
    let home = tempfile::tempdir().expect("a directory");
    let everywhere = format!("--listen-client-urls=http://0.0.0.0:{}", address.port());
    let args: Vec<&str> = args.iter().copied().chain([&*everywhere]).collect();
    let mut server = Server::in_dir(home.path()).listen_at(address).args(args);
    server.start();
    (server, home)
}

/// Strangers may not create tokens, unless the server is a public service. But every client that
/// knows a token may use it.
#[test]
fn strangers_may_not_create_tokens() {
    let (closed, _home) = everywhere(&[]);
    let Some(outside) = outward(closed.address().port()) else {
        skip::unsupported("this machine has only a loopback address");
        return;
    };
    let refused = get(outside, "/new");
    assert_eq!(refused.status, 403);
    assert!(
        refused.text().contains("start the board with --discovery-public"),
        "{}",
        refused.text()
    );
    assert_eq!(refused.text().lines().count(), 1);
    assert_eq!(ask(outside, &Request::post("/new?size=1", b"")).status, 403);
    let (_, path) = token(closed.address(), 3);
    assert_eq!(register(outside, &path, "1").status, 201);
    assert_eq!(get(outside, &path).status, 200);

    let (public, _home) = everywhere(&["--discovery-public"]);
    let outside = SocketAddr::new(outside.ip(), public.address().port());
    let most = limits::DISCOVERY_BURST_MAX;
    (0..most).for_each(|_| drop(token(outside, 3)));
    let refused = get(outside, "/new");
    let text =
        format!("this address has created {most} discovery tokens. Try again in 120 minutes\n");
    assert_eq!((refused.status, refused.text()), (429, &*text));
    // Requests from the board itself are not limited, as long as there is room.
    (0..=most).for_each(|_| drop(token(public.address(), 3)));
}
