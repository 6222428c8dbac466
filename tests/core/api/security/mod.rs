//! etcd's security settings on real servers: TLS for clients and peers, Unix sockets, and JSON Web
//! Tokens.

mod clients;
mod etcd_name;
mod jwt;
mod openssl;
mod peers;
mod pki;
mod requests;
mod settings;
mod tls_versions;
mod unix_sockets;

use test_support::{Cli, Process};

/// The server logs this once its client listeners are open.
const LISTENING_MESSAGE: &str = "serving clients at";

/// Starts a server and waits until it listens. Unlike `Server`, this sets neither the subcommand,
/// nor the client URLs, nor the data directory.
fn spawn_server(cli: &Cli, args: &str) -> Process {
    let process = cli.spawn(format!("{args} --listen-peer-urls=http://127.0.0.1:0"));
    process.wait_for_stderr(|log| log.contains(LISTENING_MESSAGE));
    process
}
