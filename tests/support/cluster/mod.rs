//! A cluster of servers in separate processes. Its members share the loopback interface, or each
//! has its own network namespace.
//!
//! `setup` creates clusters, `lifecycle` starts and stops members, and `requests` sends requests to
//! them. A board is one Solder server.

mod lifecycle;
mod requests;
mod setup;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use serde_json::Value;
use tempfile::TempDir;

use crate::fault::Network;
use crate::server::Server;

/// A member that takes longer to respond to a status request counts as unreachable.
pub const STATUS_TIMEOUT: Duration = Duration::from_millis(1500);

/// The servers are the first field, so that they are killed before their network and directories
/// are removed.
pub struct Cluster {
    pub boards: Vec<Server>,
    /// Flags that [`Cluster::configure`] gives to every member.
    pub flags: Vec<String>,
    names: Vec<String>,
    /// The URL at which each member listens for the other members.
    peer_urls: Vec<String>,
    /// The program that new boards run, which can be etcd or an older Solder.
    binary: PathBuf,
    /// `None` if the members share the loopback interface.
    net: Option<Network>,
    /// Holds each member's directory. Tests may add files to it.
    pub scratch: TempDir,
}

/// Selects a member by its position, counted from 0, or by its name.
pub trait Member: Copy {
    fn position(self, cluster: &Cluster) -> usize;
}

impl Member for usize {
    fn position(self, _: &Cluster) -> usize {
        self
    }
}

impl Member for &str {
    fn position(self, cluster: &Cluster) -> usize {
        cluster
            .names
            .iter()
            .position(|name| name == self)
            .unwrap_or_else(|| panic!("no member {self}"))
    }
}

impl<T: Member> Member for &T {
    fn position(self, cluster: &Cluster) -> usize {
        (*self).position(cluster)
    }
}

/// What a member reports about itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Status {
    pub cluster: u64,
    pub id: u64,
    /// The leader's member ID, or 0 if the member knows no leader.
    pub leader: u64,
    pub term: i64,
    pub revision: i64,
    pub is_learner: bool,
}

/// Partitions, for a cluster with network namespaces.
impl Cluster {
    /// Drops all packets between this member and the others. Clients still reach it.
    pub fn isolate(&self, member: usize) {
        for other in self.all_but(member) {
            self.net().cut_both(member, other);
        }
    }
}

/// Addresses, files and logs.
impl Cluster {
    pub fn size(&self) -> usize {
        self.boards.len()
    }

    pub fn all(&self) -> Vec<usize> {
        (0..self.size()).collect()
    }

    pub fn all_but(&self, member: usize) -> Vec<usize> {
        (0..self.size()).filter(|other| *other != member).collect()
    }

    pub fn net(&self) -> &Network {
        self.net.as_ref().expect("the members have network namespaces")
    }

    pub fn net_mut(&mut self) -> &mut Network {
        self.net.as_mut().expect("the members have network namespaces")
    }

    pub fn server(&self, member: impl Member) -> &Server {
        &self.boards[member.position(self)]
    }

    pub fn server_mut(&mut self, member: impl Member) -> &mut Server {
        let position = member.position(self);
        &mut self.boards[position]
    }

    pub fn address(&self, member: impl Member) -> SocketAddr {
        self.server(member).address()
    }

    pub fn addresses(&self) -> Vec<SocketAddr> {
        self.boards.iter().map(Server::address).collect()
    }

    pub fn addresses_but(&self, member: usize) -> Vec<SocketAddr> {
        self.all_but(member).iter().map(|other| self.address(other)).collect()
    }

    fn name_of(&self, member: impl Member) -> &str {
        &self.names[member.position(self)]
    }

    pub fn peer_url(&self, member: impl Member) -> &str {
        &self.peer_urls[member.position(self)]
    }

    /// The folder that holds the member's data directory and log.
    pub fn dir(&self, member: impl Member) -> PathBuf {
        self.server(member).dir().to_owned()
    }

    pub fn data_dir(&self, member: impl Member) -> PathBuf {
        self.server(member).data_dir()
    }

    pub fn log(&self, member: impl Member) -> String {
        self.server(member).log()
    }

    pub fn log_tail(&self, member: impl Member) -> String {
        self.server(member).log_tail()
    }

    /// The end of every member's log.
    pub fn log_tails(&self) -> String {
        let mut tails = String::new();
        for (name, board) in self.names.iter().zip(&self.boards) {
            tails += &format!("{name}: {}\n", board.log_tail());
        }
        tails
    }
}

/// The name of the member at this position, in a cluster with network namespaces.
pub fn name(position: usize) -> String {
    format!("n{}", position + 1)
}

/// Parses an ID from etcd's JSON, which encodes 64-bit numbers as decimal strings.
pub fn id(value: &Value) -> u64 {
    value.as_str().expect("an id in a string").parse().expect("a number")
}

/// A number in a JSON string. etcd leaves out fields that are zero.
pub fn u64_or_zero(value: &Value) -> u64 {
    value.as_str().and_then(|text| text.parse().ok()).unwrap_or(0)
}
