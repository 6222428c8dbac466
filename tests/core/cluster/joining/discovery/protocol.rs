//! Requests of the discovery protocol, and the servers that the tests in this folder send them to.
//!
//! This is etcd's v2 discovery protocol. A client creates a *token*, which is a directory for a
//! cluster of a given size. Each future member registers its peer URL in that directory, and reads
//! the other registrations to find its peers.

use std::net::SocketAddr;

use serde_json::Value;
use tempfile::TempDir;
use test_support::fault::Network;
use test_support::http::{Connection, Request, Response};
use test_support::server::free_address;
use test_support::{Cli, Process, Server, wait};

pub(super) fn send(address: SocketAddr, request: &Request<'_>) -> Response {
    Connection::open(address).unwrap().call(request).unwrap()
}

pub(super) fn get(address: SocketAddr, path: &str) -> Response {
    send(address, &Request::get(path))
}

/// Creates a token for a cluster of `size` members, and returns its path, such as `/3f9c...`.
pub(super) fn new_token_of_size(address: SocketAddr, size: usize) -> String {
    let response = send(address, &Request::post(&format!("/new?size={size}"), b""));
    assert_eq!(response.status, 200, "{}", response.text());
    response.text().strip_prefix(&format!("http://{address}")).unwrap().to_owned()
}

pub(super) struct MemberId(pub(super) u16);

/// Registers a member as etcd does, and returns the HTTP status.
pub(super) fn register(address: SocketAddr, token: &str, MemberId(id): MemberId) -> u16 {
    // The value is `m{id}=http://10.0.0.1:{id}`, URL-encoded.
    // The request below has `prevExist=false`, so it fails if the ID is already registered.
    let form = format!("value=m{id}%3Dhttp%3A%2F%2F10.0.0.1%3A{id}");
    let request = Request {
        method: "PUT",
        path: &format!("{token}/{id}?prevExist=false"),
        headers: &[("Content-Type".to_owned(), "application/x-www-form-urlencoded".to_owned())],
        body: Some(form.as_bytes()),
    };
    send(address, &request).status
}

#[derive(Debug, PartialEq)]
pub(super) struct Registrations {
    /// In the order of the response.
    pub(super) ids: Vec<String>,
    /// The token's `X-Etcd-Index`. It starts at 1, and each registration increments it.
    pub(super) index: usize,
}

pub(super) fn registrations(address: SocketAddr, token: &str) -> Registrations {
    let response = get(address, token);
    assert_eq!(response.status, 200, "{}", response.text());
    let body: Value = serde_json::from_str(response.text()).unwrap();

    let mut ids = Vec::new();
    for node in body["node"]["nodes"].as_array().into_iter().flatten() {
        let (_, id) = node["key"].as_str().unwrap().rsplit_once('/').unwrap();
        ids.push(id.to_owned());
    }
    Registrations { ids, index: response.header("x-etcd-index").unwrap().parse().unwrap() }
}

/// A running `solder discovery serve`.
pub(super) struct StandaloneService {
    pub(super) process: Process,
    pub(super) address: SocketAddr,
    pub(super) working_dir: TempDir,
}

impl StandaloneService {
    pub(super) fn start() -> StandaloneService {
        let working_dir = TempDir::new().unwrap();
        let address = free_address();
        let command = format!("discovery serve --listen-client-urls=http://{address}");
        let process = Cli::new().current_dir(&working_dir).spawn(command);

        wait::until("the discovery service is healthy", || is_healthy(address));
        StandaloneService { process, address, working_dir }
    }
}

pub(super) fn is_healthy(address: SocketAddr) -> bool {
    let Ok(mut connection) = Connection::open(address) else { return false };
    connection.call(&Request::get("/health")).is_ok_and(|response| response.status == 200)
}

/// Moves the test to a private network, and starts a server that listens on all addresses there.
pub(super) fn start_on_all_addresses(flags: &[&str]) -> (Network, Server) {
    let server = Server::new();
    let network = Network::create(1);
    let listen = format!("--listen-client-urls=http://0.0.0.0:{}", server.address().port());
    (network, server.args(flags).args([listen]).started())
}

/// Returns the address of a server from [`start_on_all_addresses`] in its private network. The
/// server treats requests to that address as remote.
pub(super) fn lan_address(server: &Server) -> SocketAddr {
    (Network::HUB_ADDRESS, server.address().port()).into()
}
