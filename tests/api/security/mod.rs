//! etcd's security settings on real servers: TLS for clients and peers, unix sockets, and JSON Web
//! Tokens.

mod clients;
mod etcd_name;
mod jwt;
mod peers;
mod pki;
mod process;
mod requests;
mod settings;
mod unix_sockets;

use test_support::server::Server;
use test_support::wait::{TIMEOUT, until_ok};

fn wait_for_log(server: &Server, message: &str) {
    until_ok(TIMEOUT, || {
        let log = server.log();
        if log.contains(message) { Ok(()) } else { Err(log) }
    });
}
