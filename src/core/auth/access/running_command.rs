//! Tells a server which long-running commands on its board use it, such as `solder render`, so that
//! `solder auth enable` can name those without a credential.
//!
//! Like a server in `local_server`, a command binds an abstract Unix socket. That needs no
//! credential and no write to the cluster, and the name disappears with the process:
//!
//! ```text
//!   solder/command/127.0.0.1:2379/false/render /etc/app.conf (process 812)
//!                  the server     has a credential
//! ```
//!
//! Any user can bind such a name, so it is only good for a warning.

use std::net::SocketAddr;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{self, UnixDatagram};
use std::{fs, io};

const PREFIX: &str = "solder/command/";

/// The kernel's limit for an abstract name.
const NAME_BYTES_MAX: usize = 107;

const SOCKET_TABLE: &str = "/proc/net/unix";

#[derive(Debug, PartialEq, Eq)]
pub struct RunningCommand {
    pub server: SocketAddr,
    pub has_credential: bool,
    /// What follows `solder` in a message. It must have no secret.
    pub description: String,
}

impl RunningCommand {
    /// Announces the command until the returned socket is dropped. A long description loses its
    /// middle, because its end tells processes apart.
    pub fn announce(&self) -> io::Result<UnixDatagram> {
        const END_CHARS: usize = 24;

        let RunningCommand { server, has_credential, description } = self;
        let mut name = format!("{PREFIX}{server}/{has_credential}/{description}");
        if name.len() > NAME_BYTES_MAX {
            let end_at = name.char_indices().nth_back(END_CHARS).map_or(0, |(index, _)| index);
            let end = format!("...{}", name.split_off(end_at));
            while !name.is_empty() && name.len() + end.len() > NAME_BYTES_MAX {
                name.pop();
            }
            name += &end;
        }

        UnixDatagram::bind_addr(&net::SocketAddr::from_abstract_name(name)?)
    }

    /// Lists the commands that use a server that listens on these addresses.
    pub fn find(listening: &[SocketAddr]) -> Vec<RunningCommand> {
        let table = fs::read(SOCKET_TABLE).unwrap_or_default();
        let table = String::from_utf8_lossy(&table);

        let commands = table.lines().filter_map(RunningCommand::parse);
        commands.filter(|command| listening.iter().any(|address| command.uses(*address))).collect()
    }

    fn parse(line: &str) -> Option<RunningCommand> {
        let (_, name) = line.split_once(" @")?;
        let mut parts = name.strip_prefix(PREFIX)?.splitn(3, '/');
        Some(RunningCommand {
            server: parts.next()?.parse().ok()?,
            has_credential: parts.next()?.parse().ok()?,
            description: parts.next()?.to_owned(),
        })
    }

    fn uses(&self, listening: SocketAddr) -> bool {
        let is_wildcard = listening.ip().is_unspecified();
        self.server == listening || (is_wildcard && self.server.port() == listening.port())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_description_keeps_its_start_and_its_end() {
        // An address reserved for documentation, so no other test's server uses it.
        let server = "192.0.2.8:4001".parse().unwrap();
        let end = format!("/site.conf (process {})", std::process::id());
        let description = format!("render /{}{end}", "ü".repeat(80));
        let command = RunningCommand { server, has_credential: false, description };

        let _socket = command.announce().unwrap();

        let found = RunningCommand::find(&[server]);
        let own = found.iter().find(|command| command.description.ends_with(&end[5..])).unwrap();
        assert!(own.description.starts_with("render /üü"), "{own:?}");
    }
}
