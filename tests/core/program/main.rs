//! Tests of `solder-core`, the server and command line without extensions.
//!
//! The tests in `refusals` also run `solder`, which `cargo test` or `cargo build` must have built.

mod cluster;
mod dependencies;
mod refusals;
#[path = "../api/conformance/replay/mod.rs"]
mod replay;

use std::path::PathBuf;

use test_support::server::free_address;
use test_support::{Cli, Server};

fn core_binary() -> PathBuf {
    PathBuf::from(env!("CARGO_BIN_EXE_solder-core"))
}

fn core_server() -> Server {
    Server::new().binary(core_binary())
}

fn core_cli(server: &Server) -> Cli {
    server.cli().program(core_binary())
}

/// Starts the first board of a cluster that others join by URL. It switches to TLS when it invites.
fn start_founder(server: Server) -> Server {
    start_board(server, "first", "http", None)
}

fn start_invited(server: Server, name: &str, founder: &Server) -> Server {
    let invitation = core_cli(founder).json("invite");
    start_board(server, name, "https", invitation["url"].as_str())
}

fn start_board(server: Server, name: &str, scheme: &str, url: Option<&str>) -> Server {
    let peer_url = format!("{scheme}://{}", free_address());
    let mut flags = vec![
        format!("--name={name}"),
        format!("--listen-peer-urls={peer_url}"),
        format!("--initial-advertise-peer-urls={peer_url}"),
        "--no-mdns".to_owned(),
    ];
    flags.extend(url.map(|url| format!("--discovery={url}")));
    server.args(flags).started()
}
