//! Keeps a long-running command working when authentication is enabled, or else makes it known.
//!
//! A command that systemd runs as root or as the server's user gets a unit token (see
//! `issue_unit_token`), unless it has a credential of its own. Every command announces itself to
//! this board's server (see [`RunningCommand`]), so that `auth enable` can name it.

use std::net::SocketAddr;
use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::process;

use solder_auth::{RunningCommand, Scope, issue_unit_token};
use solder_base::types::TASK_ERRORS_PREFIX;
use solder_cli_base::board;
use solder_client::client::{Client, Endpoint, Options};

use super::systemd::{OwnUnit, RUNTIME_DIR};

pub struct LongRunning {
    /// The command's name and main argument. Other users can read it.
    name: String,
    /// The rights of the command's unit token. With `None`, it gets no token.
    scope: Option<Scope>,
}

/// The command is announced until this is dropped.
pub struct Announcement {
    _socket: Option<UnixDatagram>,
}

impl LongRunning {
    pub fn new(name: impl Into<String>) -> LongRunning {
        LongRunning { name: name.into(), scope: None }
    }

    /// Lets the command as a service read all keys, and write those under `write_prefixes`.
    pub fn with_unit_token(self, write_prefixes: Vec<String>) -> LongRunning {
        let writes_all = write_prefixes.iter().any(String::is_empty);
        let read_prefixes = if writes_all { Vec::new() } else { vec![String::new()] };
        let scope = Scope { write_prefixes, read_prefixes, ..Scope::default() };
        LongRunning { scope: Some(scope), ..self }
    }

    /// Lets the command as a service read all keys, and report its problem.
    pub fn with_reporting_token(self) -> LongRunning {
        self.with_unit_token(vec![TASK_ERRORS_PREFIX.to_owned()])
    }

    /// Gives `client` the unit token, if there is one, and announces the command.
    pub fn start(self, client: &mut Client) -> Announcement {
        let endpoints = &client.options().endpoints;
        let local_server = endpoints.iter().find_map(local_address);
        let unit = OwnUnit::find_as_main();

        // Over HTTPS, a client has a login or a certificate. Any other endpoint gets the token,
        // because at boot it may be an address that this board does not have yet. The token is
        // useless on other machines.
        let mut has_credential =
            client.options().authorization.is_some() || endpoints.iter().any(Endpoint::is_tls);
        if !has_credential
            && let (Some(unit), Some(scope)) = (&unit, self.scope)
            && let Ok(header) = issue_unit_token(Path::new(RUNTIME_DIR), &unit.name, scope)
        {
            let options = Options { authorization: Some(header), ..client.options().clone() };
            *client = Client::new(options);
            has_credential = true;
        }

        let description = describe(&self.name);
        // The command works without the announcement.
        let socket = local_server.and_then(|server| {
            RunningCommand { server, has_credential, description }.announce().ok()
        });
        Announcement { _socket: socket }
    }
}

/// Adds this command's unit or process to its name, so that a user can find it.
pub(crate) fn describe(name: &str) -> String {
    match OwnUnit::find_as_main() {
        Some(unit) => format!("{name} ({})", unit.name),
        None => format!("{name} (process {})", process::id()),
    }
}

/// Returns the endpoint's address if it is on this board.
fn local_address(endpoint: &Endpoint) -> Option<SocketAddr> {
    if endpoint.socket_path().is_some() || !board::is_local(endpoint) {
        return None;
    }

    // IPv4 sorts first, and the server listens there by default.
    async_io::block_on(endpoint.resolve()).ok()?.into_iter().min()
}
