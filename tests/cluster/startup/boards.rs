//! Boards of one cluster, each a process on loopback, with flags as an operator would set them.

use std::{
    collections::BTreeMap,
    fs,
    path::PathBuf,
    process::Command,
    thread,
    time::{Duration, Instant},
};

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::support::{
    certificates::certify,
    client::Client,
    runner,
    server::{Server, free_address},
};

/// Far longer than any step here takes.
const PATIENCE: Duration = Duration::from_secs(60);

pub(crate) struct Boards {
    boards: BTreeMap<String, Server>,
    peers: BTreeMap<String, String>,
    scratch: TempDir,
    /// Flags for every board.
    flags: Vec<String>,
}

impl Boards {
    pub(crate) fn new(names: &[&str]) -> Boards {
        let peer = |name: &&str| ((*name).to_owned(), format!("http://{}", free_address()));
        let peers = names.iter().map(peer).collect();
        let scratch = TempDir::new().expect("a temporary directory");
        Boards { boards: BTreeMap::new(), peers, scratch, flags: Vec::new() }
    }

    /// Boards that use TLS between each other.
    pub(crate) fn secured(names: &[&str]) -> Boards {
        let mut boards = Boards::new(names);
        boards.peers.values_mut().for_each(|url| *url = url.replace("http:", "https:"));
        boards.certify();
        boards
    }

    /// Gives the boards certificates of a new CA, which they use from their next start on.
    pub(crate) fn certify(&mut self) {
        let dir = self.scratch.path().join(format!("authority{}", fastrand::u64(..)));
        fs::create_dir(&dir).expect("a directory");
        self.flags = certify(&dir, vec!["127.0.0.1".to_owned()]);
    }

    pub(crate) fn flags(&self) -> Vec<String> {
        self.flags.clone()
    }

    pub(crate) fn set_flags(&mut self, flags: Vec<String>) {
        self.flags = flags;
    }

    /// Forms a cluster of these boards. Returns once it serves and knows their names.
    pub(crate) fn founded(names: &[&str]) -> Boards {
        let mut boards = Boards::new(names);
        names.iter().for_each(|name| boards.launch(name, names, &[]));
        names.iter().for_each(|name| boards.serves(name));
        until("all members are in the member list", || boards.members(names[0]).keys().eq(names.iter()));
        boards
    }

    pub(crate) fn peer_url(&self, name: &str) -> &str {
        &self.peers[name]
    }

    /// The value of --initial-cluster for these boards.
    pub(crate) fn cluster(&self, names: &[&str]) -> String {
        let one = |name: &&str| format!("{name}={}", self.peers[*name]);
        names.iter().map(one).collect::<Vec<_>>().join(",")
    }

    /// Starts a board with this list of members.
    pub(crate) fn launch(&mut self, name: &str, members: &[&str], more: &[&str]) {
        let url = &self.peers[name];
        let flags = [
            format!("--name={name}"),
            format!("--initial-advertise-peer-urls={url}"),
            format!("--initial-cluster={}", self.cluster(members)),
        ];
        let flags: Vec<&str> = flags.iter().map(String::as_str).chain(more.iter().copied()).collect();
        self.launch_with(name, &flags);
    }

    /// Starts a board with these flags and its listen address.
    pub(crate) fn launch_with(&mut self, name: &str, flags: &[&str]) {
        let listen = format!("--listen-peer-urls={}", self.peers[name]);
        let flags: Vec<&str> = [listen.as_str()]
            .into_iter()
            .chain(self.flags.iter().map(String::as_str))
            .chain(flags.iter().copied())
            .collect();
        let home = self.home(name);
        fs::create_dir_all(&home).expect("a directory");
        let address = self.boards.get(name).map_or_else(free_address, Server::address);
        let mut board = Server::elsewhere(&home, address, Vec::new(), &flags);
        board.launch();
        self.boards.insert(name.to_owned(), board);
    }

    pub(crate) fn home(&self, name: &str) -> PathBuf {
        self.scratch.path().join(name)
    }

    pub(crate) fn data_dir(&self, name: &str) -> PathBuf {
        self.home(name).join("data")
    }

    pub(crate) fn stop(&mut self, name: &str) {
        self.boards.get_mut(name).expect("a board").terminate();
    }

    pub(crate) fn kill(&mut self, name: &str) {
        self.boards.get_mut(name).expect("a board").kill();
    }

    /// Removes the data of a board, which must not be running.
    pub(crate) fn wipe(&self, name: &str) {
        fs::remove_dir_all(self.data_dir(name)).expect("its data");
    }

    pub(crate) fn client(&self, name: &str) -> Client {
        self.boards[name].client()
    }

    pub(crate) fn log(&self, name: &str) -> String {
        fs::read_to_string(self.home(name).join("server.log")).expect("a log")
    }

    /// Waits until the board answers linearizable reads: then it has a leader, and is up to date.
    pub(crate) fn serves(&self, name: &str) {
        self.get(name, "none");
    }

    pub(crate) fn get(&self, name: &str, key: &str) -> Option<String> {
        let rows = self.client(name).until(PATIENCE, |client| client.get(key.as_bytes())).rows;
        rows.first().map(|row| String::from_utf8_lossy(&row.value).into_owned())
    }

    pub(crate) fn put(&self, name: &str, key: &str, value: &str) {
        self.client(name).until(PATIENCE, |client| client.put(key.as_bytes(), value.as_bytes()));
    }

    pub(crate) fn ask(&self, name: &str, path: &str, body: &Value) -> Value {
        self.client(name).until(PATIENCE, |client| client.call(path, body))
    }

    /// The members' ids by name. A member that has not served yet has no name.
    pub(crate) fn members(&self, name: &str) -> BTreeMap<String, u64> {
        let answer = self.ask(name, "/v3/cluster/member/list", &json!({"linearizable": true}));
        let member = |member: &Value| {
            let name = member["name"].as_str().unwrap_or_default().to_owned();
            (name, member["ID"].as_str().and_then(|id| id.parse().ok()).expect("an id"))
        };
        answer["members"].as_array().expect("members").iter().map(member).collect()
    }

    pub(crate) fn cluster_id(&self, name: &str) -> String {
        let answer = self.ask(name, "/v3/cluster/member/list", &json!({}));
        answer["header"]["cluster_id"].as_str().expect("an id").to_owned()
    }

    /// Adds a board as a member. The cluster accepts that only if its members are healthy.
    pub(crate) fn add(&self, at: &str, name: &str, is_learner: bool) -> u64 {
        let body = json!({"peerURLs": [self.peers[name]], "isLearner": is_learner});
        let answer = self.ask(at, "/v3/cluster/member/add", &body);
        answer["member"]["ID"].as_str().and_then(|id| id.parse().ok()).expect("an id")
    }

    /// Waits until the board has ended by itself. Returns its last line, which says why.
    pub(crate) fn refused(&mut self, name: &str) -> String {
        let board = self.boards.get_mut(name).expect("a board");
        let deadline = Instant::now() + PATIENCE;
        let status = loop {
            if let Some(status) = board.ended() {
                break status;
            }
            assert!(Instant::now() < deadline, "{name} goes on\n{}", board.log_tail());
            thread::sleep(Duration::from_millis(10));
        };
        let log = self.log(name);
        let last = log.lines().last().unwrap_or_default().to_owned();
        assert_eq!(status.code(), Some(1), "{last}");
        assert!(last.starts_with("solder: "), "{last}");
        last
    }
}

/// Waits until the condition holds.
pub(crate) fn until(what: &str, mut holds: impl FnMut() -> bool) {
    let deadline = Instant::now() + PATIENCE;
    while !holds() {
        assert!(Instant::now() < deadline, "never: {what}");
        thread::sleep(Duration::from_millis(20));
    }
}

/// Runs a command that must succeed, and returns its standard output.
pub(crate) fn solder(arguments: &[&str]) -> String {
    let mut command = runner::command(env!("CARGO_BIN_EXE_solder"));
    let ended = command.args(arguments).output().expect("it runs");
    assert!(ended.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&ended.stderr));
    String::from_utf8_lossy(&ended.stdout).into_owned()
}

/// The binary as a command, to which arguments can be added.
pub(crate) fn command() -> Command {
    runner::command(env!("CARGO_BIN_EXE_solder"))
}
