//! A cluster of real processes. Its members share the loopback interface, or each has a network
//! namespace of its own.

use std::collections::BTreeMap;
use std::fs;
use std::net::SocketAddr;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::process::Signal;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::certificates::certify;
use crate::cli::Cli;
use crate::client::{CallError, Client, number};
use crate::fault::Network;
use crate::http::{Connection, Request};
use crate::program::server_binary;
use crate::server::{Server, free_address};
use crate::wait::{TIMEOUT, until, until_ok};

/// A member that can answer a status request does so within this time.
pub const STATUS_TIMEOUT: Duration = Duration::from_millis(1500);

const CLIENT_PORT: u16 = 2379;
const PEER_PORT: u16 = 2380;

/// The servers come first, so that they end before their network and their directories are removed.
pub struct Cluster {
    pub boards: Vec<Server>,
    /// Flags that [`Cluster::configure`] gives to every member.
    pub flags: Vec<String>,
    names: Vec<String>,
    peers: Vec<String>,
    binary: PathBuf,
    net: Option<Network>,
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
    pub leader: u64,
    pub term: i64,
    pub revision: i64,
    pub is_learner: bool,
}

/// Creating clusters.
impl Cluster {
    fn empty(binary: PathBuf, net: Option<Network>) -> Cluster {
        let scratch = TempDir::new().expect("a temporary directory");
        let (boards, flags, names, peers) = Default::default();
        Cluster { boards, flags, names, peers, binary, net, scratch }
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
        cluster.configure(0, &[0], flags);
        cluster.start_all();
        cluster.leader();
        cluster
    }

    /// Members `n1`, `n2` and so on in network namespaces, which are not started yet. `None` if the
    /// test must be skipped.
    pub fn in_namespaces(size: usize) -> Option<Cluster> {
        let mut cluster = Cluster::empty(server_binary(), Some(Network::create(size)?));
        for position in 0..size {
            cluster.add_board(&name(position));
        }
        Some(cluster)
    }

    /// Like [`Cluster::in_namespaces`], but each board also has its own host name and gets no flags
    /// at all. Requests go to a board's own loopback address, so they work while it is unplugged.
    /// The network has `extra` more machines for [`Cluster::machine`].
    pub fn with_hosts(hosts: &[String], extra: usize) -> Option<Cluster> {
        let mut cluster =
            Cluster::empty(server_binary(), Some(Network::create(hosts.len() + extra)?));
        cluster.names = (0..hosts.len()).map(name).collect();
        cluster.boards = hosts
            .iter()
            .enumerate()
            .map(|(position, host)| cluster.machine(position, host))
            .collect();
        Some(cluster)
    }

    /// A stopped server on the machine at this position of the network.
    pub fn machine(&self, position: usize, host: &str) -> Server {
        let net = self.net();
        net.set_hosts_file(position, "");
        let home = self.scratch.path().join(position.to_string());
        fs::create_dir(&home).expect("a directory");
        let mut server = Server::in_dir(&home)
            .on_machine(net.board_wrapper(position, host), net.namespace(position));
        // This machine's avahi is in another network, so the boards must not use it.
        server.set_env("DBUS_SYSTEM_BUS_ADDRESS", "unix:path=/nonexistent");
        server
    }

    /// Adds a stopped server with addresses of its own, and returns its position. The other members
    /// are not told.
    pub fn add_board(&mut self, name: &str) -> usize {
        let (position, home) = (self.boards.len(), self.scratch.path().join(name));
        fs::create_dir(&home).expect("a directory");
        let (peer, client, runner) = match &self.net {
            Some(net) => (
                net.address(position, PEER_PORT),
                net.address(position, CLIENT_PORT),
                net.wrapper(position),
            ),
            None => (free_address(), free_address(), Vec::new()),
        };
        self.names.push(name.to_owned());
        self.peers.push(format!("http://{peer}"));
        self.boards.push(
            Server::in_dir(&home).listen_at(client).wrapper(runner).binary(self.binary.clone()),
        );
        position
    }

    pub fn use_https_peer_urls(&mut self) {
        for url in &mut self.peers {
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
        self.flags.extend(certify(&dir, hosts));
    }

    /// Starts all boards as one new cluster. Returns when every member knows the leader and the
    /// names of all members, and has applied the writes that the cluster makes at startup.
    pub fn bootstrap(mut self) -> Cluster {
        self.configure_all();
        self.start_all();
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
        let connection = Connection::open(self.address(member));
        let answer =
            connection.and_then(|mut connection| connection.call(&Request::get("/version")));
        answer.is_ok_and(|answer| answer.status == 200 && !answer.text().contains("not_decided"))
    }

    /// The value of `--initial-cluster` for these members.
    pub fn initial_cluster(&self, members: &[impl Member]) -> String {
        let entry = |member| {
            format!("{}={}", self.names[Member::position(member, self)], self.peer(member))
        };
        members.iter().map(entry).collect::<Vec<_>>().join(",")
    }

    /// Sets the flags of a member's next start: its name and addresses, this member list, and
    /// `more`.
    pub fn configure(&mut self, member: impl Member, members: &[impl Member], more: &[&str]) {
        let flags = [
            format!("--name={}", self.names[member.position(self)]),
            format!("--initial-advertise-peer-urls={}", self.peer(member)),
            format!("--initial-cluster={}", self.initial_cluster(members)),
        ];
        self.set_flags(
            member,
            &flags.iter().map(String::as_str).chain(more.iter().copied()).collect::<Vec<_>>(),
        );
    }

    /// Configures all boards as the members of one new cluster.
    pub fn configure_all(&mut self) {
        let all = self.all();
        all.iter().for_each(|member| self.configure(member, &all, &[]));
    }

    fn set_flags(&mut self, member: impl Member, flags: &[&str]) {
        let own = [vec![format!("--listen-peer-urls={}", self.peer(member))], self.flags.clone()]
            .concat();
        let flags: Vec<&str> =
            own.iter().map(String::as_str).chain(flags.iter().copied()).collect();
        self.server_mut(member).set_args(&flags);
    }

    /// Puts the data of a member that has not started yet on this disk.
    pub fn keep_data_on(&self, member: impl Member, disk: &Path) {
        fs::create_dir(disk.join("data")).expect("the disk is empty");
        symlink(disk.join("data"), self.data_dir(member)).expect("the member has no data yet");
    }
}

/// Starting and stopping members.
impl Cluster {
    /// Starts a member with its current flags, and does not wait for it.
    pub fn spawn(&mut self, member: impl Member) {
        self.server_mut(member).spawn();
    }

    /// Starts a member with this member list. A process that it still has is killed first.
    pub fn respawn_with_members(
        &mut self,
        member: impl Member,
        members: &[impl Member],
        more: &[&str],
    ) {
        self.kill(member);
        self.configure(member, members, more);
        self.spawn(member);
    }

    /// Like [`Cluster::launch`], without a name or a member list.
    pub fn respawn_with_flags(&mut self, member: impl Member, flags: &[&str]) {
        self.kill(member);
        self.set_flags(member, flags);
        self.spawn(member);
    }

    /// Starts the members that do not run, and continues those that are suspended.
    pub fn resume_all(&mut self) {
        for board in &mut self.boards {
            if board.is_running() { board.signal(Signal::CONT) } else { board.spawn() }
        }
    }

    /// Like [`Cluster::resume_all`], and waits until all members are healthy.
    pub fn start_all(&mut self) {
        self.resume_all();
        self.boards
            .iter_mut()
            .for_each(|board| board.wait_until_ready().unwrap_or_else(|why| panic!("{why}")));
    }

    pub fn signal(&self, member: impl Member, signal: Signal) {
        self.server(member).signal(signal);
    }

    /// Freezes a member. Its connections stay open.
    pub fn pause(&self, member: impl Member) {
        self.server(member).pause();
    }

    pub fn resume(&self, member: impl Member) {
        self.server(member).resume();
    }

    pub fn kill(&mut self, member: impl Member) {
        self.server_mut(member).kill();
    }

    /// Stops a member with SIGTERM. Everything that it has applied is in its database afterwards.
    pub fn stop(&mut self, member: impl Member) {
        self.server_mut(member).terminate();
    }

    /// Like [`Cluster::stop`], and checks the exit status.
    pub fn terminate(&mut self, member: impl Member) {
        let status = self.server_mut(member).terminate();
        assert!(status.success(), "{status}\n{}", self.log_tail(member));
    }

    /// Waits until the member exits with an error, and returns the message.
    pub fn exit_message(&mut self, member: impl Member) -> String {
        let status = self.server_mut(member).wait_for_exit();
        let last = self.log(member).lines().last().unwrap_or_default().to_owned();
        assert_eq!(status.code(), Some(1), "{last}");
        assert!(last.starts_with("Error: "), "{last}");
        last
    }

    /// Deletes the whole data directory of a stopped member, as if it got a new SD card.
    pub fn wipe(&self, member: impl Member) {
        assert!(!self.server(member).is_running(), "the member still runs");
        fs::remove_dir_all(self.data_dir(member)).expect("it had data");
    }

    /// Sets an environment variable for the member's next process.
    pub fn set_env(&mut self, member: impl Member, name: &str, value: &str) {
        self.server_mut(member).set_env(name, value);
    }

    /// Adds `member` to the member list through the member `at`, and returns its id. A new cluster
    /// rejects that in its first seconds.
    pub fn add_member(&self, at: impl Member, member: impl Member, is_learner: bool) -> u64 {
        let request = json!({"peerURLs": [self.peer(member)], "isLearner": is_learner});
        id(&self.call(at, "/v3/cluster/member/add", &request)["member"]["ID"])
    }

    /// Adds and starts a learner, optionally with its data on this disk. Returns its position and
    /// its id.
    pub fn spawn_learner_on(&mut self, disk: Option<&Path>) -> (usize, u64) {
        let learner = self.add_board(&format!("m{}", self.size()));
        let id = self.add_member(0, learner, true);
        disk.into_iter().for_each(|disk| self.keep_data_on(learner, disk));
        self.respawn_with_members(learner, &self.all(), &["--initial-cluster-state=existing"]);
        (learner, id)
    }

    /// Adds and starts a learner, and waits until it follows the leader.
    pub fn join_learner(&mut self) -> (usize, u64) {
        let (learner, id) = self.spawn_learner_on(None);
        until("the learner follows", || {
            self.status(learner).is_some_and(|status| status.is_learner && status.leader != 0)
        });
        (learner, id)
    }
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

    /// The member's peer URL.
    pub fn peer(&self, member: impl Member) -> &str {
        &self.peers[member.position(self)]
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
        let tails = self
            .names
            .iter()
            .zip(&self.boards)
            .map(|(name, board)| format!("{name}: {}\n", board.log_tail()));
        tails.collect()
    }
}

/// Requests. If a test fails, each server prints the end of its log.
impl Cluster {
    pub fn client(&self, member: impl Member) -> Client {
        self.server(member).client()
    }

    /// Runs commands against this member.
    pub fn cli(&self, member: impl Member) -> Cli {
        self.server(member).cli()
    }

    /// Repeats a request until it succeeds.
    pub fn call(&self, member: impl Member, path: &str, body: &Value) -> Value {
        self.client(member).retry(TIMEOUT, |client| client.call(path, body))
    }

    /// Repeats a put until it succeeds.
    pub fn put(&self, member: impl Member, key: &str, value: &str) {
        self.client(member).retry(TIMEOUT, |client| client.put(key.as_bytes(), value.as_bytes()));
    }

    /// Repeats a linearizable read until it succeeds.
    pub fn value(&self, member: impl Member, key: &str) -> Option<String> {
        let rows = self.client(member).retry(TIMEOUT, |client| client.get(key.as_bytes())).kvs;
        rows.first().map(|row| String::from_utf8_lossy(&row.value).into_owned())
    }

    /// Returns whether the member answers a linearizable read now.
    pub fn can_read(&self, member: impl Member) -> bool {
        self.client(member).with_timeout(STATUS_TIMEOUT).get(b"alive").is_ok()
    }

    /// Waits until the member answers a linearizable read. It has a leader then, and is up to date.
    ///
    /// A board that joins by URL can answer reads before the cluster has stored its client URLs, so
    /// this waits for them too.
    pub fn wait_until_serving(&mut self, member: impl Member) {
        until_ok(TIMEOUT, || {
            let exit = self.server_mut(member).exit_status();
            assert!(exit.is_none(), "the member exited: {exit:?}\n{}", self.log_tail(member));
            let mut client = self.client(member).with_timeout(STATUS_TIMEOUT);
            client.get(b"alive")?;
            let list = client.call("/v3/cluster/member/list", &json!({}))?;
            let mut members = list["members"].as_array().into_iter().flatten();
            let own = members.find(|listed| listed["ID"] == list["header"]["member_id"]);
            match own.and_then(|own| own["clientURLs"].get(0)) {
                Some(_) => Ok(()),
                None => Err(CallError::Unknown(format!(
                    "the member has not published its client URLs: {list}"
                ))),
            }
        });
    }

    pub fn wait_for_log(&self, member: impl Member, text: &str) {
        until(&format!("{} logs {text:?}", self.names[member.position(self)]), || {
            self.log(member).contains(text)
        });
    }

    /// `None` if the member does not run or does not answer.
    pub fn status(&self, member: impl Member) -> Option<Status> {
        let mut client = self
            .server(member)
            .is_running()
            .then(|| self.client(member).with_timeout(STATUS_TIMEOUT))?;
        let answer = client.call("/v3/maintenance/status", &json!({})).ok()?;
        let header = &answer["header"];
        Some(Status {
            cluster: unsigned(&header["cluster_id"]),
            id: unsigned(&header["member_id"]),
            leader: unsigned(&answer["leader"]),
            term: number(&answer["raftTerm"]).unwrap_or(0),
            revision: number(&header["revision"]).unwrap_or(0),
            is_learner: answer["isLearner"] == true,
        })
    }

    /// The status of a member that runs. A busy machine may need several attempts.
    pub fn wait_for_status(&self, member: impl Member) -> Status {
        until_ok(TIMEOUT, || self.status(member).ok_or("the member does not report its status"))
    }

    pub fn id(&self, member: impl Member) -> u64 {
        self.wait_for_status(member).id
    }

    /// The ids of all members by name, from a linearizable read. A member that has never served has
    /// an empty name.
    pub fn member_ids(&self, at: impl Member) -> BTreeMap<String, u64> {
        let answer = self.call(at, "/v3/cluster/member/list", &json!({"linearizable": true}));
        let entry = |member: &Value| {
            (member["name"].as_str().unwrap_or_default().to_owned(), id(&member["ID"]))
        };
        answer["members"].as_array().expect("a member list").iter().map(entry).collect()
    }

    /// The leader, once all running members agree on it.
    pub fn leader(&self) -> usize {
        let agreed = || {
            let running = self.all().into_iter().filter(|member| self.boards[*member].is_running());
            let statuses: Vec<_> = running
                .map(|member| Some((member, self.status(member)?)))
                .collect::<Option<_>>()?;
            let (leader, own) = statuses.iter().find(|(_, status)| status.id == status.leader)?;
            statuses.iter().all(|(_, status)| status.leader == own.id).then_some(*leader)
        };
        until_ok(TIMEOUT, || agreed().ok_or("the members do not agree on a leader"))
    }

    /// The member among these that calls itself the leader. If several do, the one with the newest
    /// term.
    pub fn leader_among(&self, members: &[usize]) -> usize {
        until_ok(TIMEOUT, || {
            let statuses =
                members.iter().filter_map(|member| Some((*member, self.status(member)?)));
            let newest = statuses
                .filter(|(_, status)| status.id == status.leader)
                .max_by_key(|(_, status)| status.term);
            newest.map(|(leader, _)| leader).ok_or("there is no leader")
        })
    }

    /// Like [`Cluster::leader`], for a cluster whose members may be cut off from each other.
    pub fn newest_leader(&self) -> usize {
        self.leader_among(&self.all())
    }

    /// The first member that is not the leader.
    pub fn follower(&self) -> usize {
        self.all_but(self.leader())[0]
    }

    /// Makes this member the leader.
    pub fn move_leader_to(&self, member: usize) {
        let request = json!({"targetID": self.id(member).to_string()});
        until_ok(TIMEOUT, || match self.newest_leader() {
            leader if leader == member => Ok(()),
            leader => {
                let mut client = self.client(leader).with_timeout(Duration::from_secs(2));
                Err(client.call("/v3/maintenance/transfer-leadership", &request))
            }
        });
    }

    /// Deactivates all alarms, and returns their number. The next check may raise them again.
    pub fn disarm_alarms(&self) -> usize {
        let leader = self.newest_leader();
        let answer = self.call(leader, "/v3/maintenance/alarm", &json!({}));
        let alarms = answer["alarms"].as_array().map_or(&[][..], Vec::as_slice);
        for alarm in alarms {
            let request = json!({"action": "DEACTIVATE", "alarm": alarm["alarm"], "memberID": alarm["memberID"]});
            self.call(leader, "/v3/maintenance/alarm", &request);
        }
        alarms.len()
    }

    /// Waits until all members have reached `revision`, and checks that their data at that revision
    /// is equal.
    pub fn assert_equal_at(&self, revision: i64) {
        let hash = |member: usize| {
            let has_reached =
                || self.status(member).is_some_and(|status| status.revision >= revision);
            until(&format!("{} reaches revision {revision}", self.names[member]), has_reached);
            let request = json!({"revision": revision.to_string()});
            let answer =
                self.client(member).call("/v3/maintenance/hashkv", &request).expect("a hash");
            json!([answer["hash"], answer["compact_revision"]])
        };
        let hashes: Vec<Value> = self.all().into_iter().map(hash).collect();
        assert!(
            hashes.iter().all(|hash| *hash == hashes[0]),
            "members differ at {revision}: {hashes:?}"
        );
    }
}

/// The name of the member at this position, in a cluster with network namespaces.
pub fn name(position: usize) -> String {
    format!("n{}", position + 1)
}

pub fn id(value: &Value) -> u64 {
    value.as_str().expect("an id in a string").parse().expect("a number")
}

/// A number in a JSON string. etcd leaves out fields that are zero.
pub fn unsigned(value: &Value) -> u64 {
    value.as_str().and_then(|text| text.parse().ok()).unwrap_or(0)
}
