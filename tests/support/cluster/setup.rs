//! Creates clusters of real server processes (`boards`), and sets the flags of their members.
//!
//! The servers share the loopback interface, or each has a network namespace, which needs root. A
//! `Member` argument selects a server by its name, or by its position from 0.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use tempfile::TempDir;

use super::{Cluster, Member, name};
use crate::certificates::create_certificates;
use crate::fault::Network;
use crate::http::{Connection, Request};
use crate::program::server_binary;
use crate::server::{Server, free_address};
use crate::wait::{TIMEOUT, until, until_ok};

const CLIENT_PORT: u16 = 2379;
const PEER_PORT: u16 = 2380;

impl Cluster {
    /// Without a `net`, the members share the loopback interface.
    fn empty(binary: PathBuf, net: Option<Network>) -> Cluster {
        let scratch = TempDir::new().expect("a temporary directory");
        Cluster {
            boards: Vec::new(),
            flags: Vec::new(),
            names: Vec::new(),
            peer_urls: Vec::new(),
            binary,
            net,
            scratch,
        }
    }

    /// Members with these names, which are not started yet.
    pub fn named(names: &[&str]) -> Cluster {
        let mut cluster = Cluster::empty(server_binary(), None);
        for name in names {
            cluster.add_board(name);
        }
        cluster
    }

    /// A running cluster of `size` voters, named `m0`, `m1` and so on.
    pub fn with_voters(size: usize) -> Cluster {
        Cluster::with_binary(server_binary(), size)
    }

    /// Like [`Cluster::with_voters`], but the members run this program.
    pub fn with_binary(binary: PathBuf, size: usize) -> Cluster {
        let mut cluster = Cluster::empty(binary, None);
        for position in 0..size {
            cluster.add_board(&format!("m{position}"));
        }
        cluster.bootstrap()
    }

    /// A running cluster of one member with these flags. Others may join it.
    pub fn single_member(flags: &[&str]) -> Cluster {
        let mut cluster = Cluster::named(&["m0"]);
        let member = 0;
        cluster.configure(member, &[member], flags);
        cluster.start_all();
        // This call waits for the election.
        cluster.leader();
        cluster
    }

    /// Members `n1`, `n2` and so on in network namespaces, which are not started yet.
    pub fn in_namespaces(size: usize) -> Cluster {
        let mut cluster = Cluster::empty(server_binary(), Some(Network::create(size)));
        for position in 0..size {
            cluster.add_board(&name(position));
        }
        cluster
    }

    /// Like [`Cluster::in_namespaces`], but each board also has its own host name and gets no flags
    /// at all. Requests go to a board's own loopback address, so they work while it is unplugged.
    /// The network has `extra` more machines for [`Cluster::server_on_machine`].
    pub fn with_hosts(hosts: &[String], extra: usize) -> Cluster {
        let mut cluster =
            Cluster::empty(server_binary(), Some(Network::create(hosts.len() + extra)));
        cluster.names = (0..hosts.len()).map(name).collect();
        for (position, host) in hosts.iter().enumerate() {
            let server = cluster.server_on_machine(position, host);
            cluster.boards.push(server);
        }
        cluster
    }

    /// A stopped server on a simulated machine: the namespace at this position, with a host name.
    pub fn server_on_machine(&self, position: usize, host: &str) -> Server {
        let net = self.net();
        // The machine gets its own `/etc/hosts` with only `localhost`, and no DNS server.
        net.set_hosts_file(position, "");
        let dir = self.scratch.path().join(position.to_string());
        fs::create_dir(&dir).expect("a directory");
        let mut server = Server::in_dir(&dir)
            .on_machine(net.machine_wrapper(position, host), net.namespace(position));
        // This machine's avahi is in another network, so the boards must not use it.
        server.set_env("DBUS_SYSTEM_BUS_ADDRESS", "unix:path=/nonexistent");
        server
    }

    /// Adds a stopped server with new addresses, and returns its position. It does not become a
    /// member until [`Cluster::add_member`] or [`Cluster::bootstrap`].
    pub fn add_board(&mut self, name: &str) -> usize {
        let position = self.boards.len();
        let dir = self.scratch.path().join(name);
        fs::create_dir(&dir).expect("a directory");

        let server = Server::in_dir(&dir).binary(self.binary.clone());
        let (peer_address, server) = match &self.net {
            Some(net) => {
                let server = server.listen_at(net.address(position, CLIENT_PORT));
                (net.address(position, PEER_PORT), server.wrapper(net.wrapper(position)))
            }
            None => (free_address(), server),
        };

        self.names.push(name.to_owned());
        self.peer_urls.push(format!("http://{peer_address}"));
        self.boards.push(server);
        position
    }

    pub fn use_https_peer_urls(&mut self) {
        for url in &mut self.peer_urls {
            *url = url.replace("http:", "https:");
        }
    }

    /// Makes the members use TLS between each other, with certificates of a new CA. Call it before
    /// [`Cluster::configure`].
    pub fn use_tls(&mut self) {
        self.use_https_peer_urls();
        let dir = self.scratch.path().join(format!("authority{}", fastrand::u64(..)));
        fs::create_dir(&dir).expect("a directory");
        let mut hosts: Vec<String> =
            self.addresses().iter().map(|address| address.ip().to_string()).collect();
        hosts.dedup();
        self.flags.retain(|flag| !flag.starts_with("--peer-"));
        self.flags.extend(create_certificates(&dir, hosts));
    }

    /// Starts all boards as one new cluster. Returns when every member knows the leader and the
    /// names of all members, and has applied the writes that the cluster makes at startup.
    pub fn bootstrap(mut self) -> Cluster {
        self.configure_all();
        self.start_all();
        // This call waits until all members agree on a leader.
        self.leader();
        // Each member knows its own name before the others do, so all must be asked.
        for member in self.all() {
            until_ok(TIMEOUT, || {
                let ids = self.member_ids(member);
                if self.names.iter().all(|name| ids.contains_key(name)) { Ok(()) } else { Err(ids) }
            });
            until("the cluster has stored its version", || self.has_cluster_version(member));
        }
        self
    }

    /// The leader stores the cluster version after all members have published theirs. It is the
    /// last write at startup.
    fn has_cluster_version(&self, member: usize) -> bool {
        let Ok(mut connection) = Connection::open(self.address(member)) else { return false };
        let Ok(response) = connection.call(&Request::get("/version")) else { return false };
        response.status == 200 && !response.text().contains("not_decided")
    }

    /// The value of `--initial-cluster` for these members.
    pub fn initial_cluster(&self, members: &[impl Member]) -> String {
        let mut entries = Vec::new();
        for &member in members {
            entries.push(format!("{}={}", self.name_of(member), self.peer_url(member)));
        }
        entries.join(",")
    }

    /// Sets the flags of a member's next start: its name and addresses, `members` as the initial
    /// cluster, and `extra_flags`.
    pub fn configure(
        &mut self,
        member: impl Member,
        members: &[impl Member],
        extra_flags: &[&str],
    ) {
        let name = format!("--name={}", self.name_of(member));
        let peer_url = format!("--initial-advertise-peer-urls={}", self.peer_url(member));
        let initial_cluster = format!("--initial-cluster={}", self.initial_cluster(members));

        let mut flags = vec![name.as_str(), &peer_url, &initial_cluster];
        flags.extend(extra_flags);
        self.set_flags(member, &flags);
    }

    /// Configures all boards as the members of one new cluster.
    pub fn configure_all(&mut self) {
        let all = self.all();
        for member in &all {
            self.configure(member, &all, &[]);
        }
    }

    /// Gives the member's next start its peer address, the cluster's common flags, and `flags`.
    pub(super) fn set_flags(&mut self, member: impl Member, flags: &[&str]) {
        let listen = format!("--listen-peer-urls={}", self.peer_url(member));
        let common_flags = self.flags.clone();

        let mut all = vec![listen.as_str()];
        all.extend(common_flags.iter().map(String::as_str));
        all.extend(flags);
        self.server_mut(member).set_args(&all);
    }

    /// Puts the data of a member that has not started yet on this disk.
    pub fn keep_data_on(&self, member: impl Member, disk: &Path) {
        fs::create_dir(disk.join("data")).expect("the disk is empty");
        symlink(disk.join("data"), self.data_dir(member)).expect("the member has no data yet");
    }
}
