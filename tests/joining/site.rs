//! Several boards in one network, and a discovery service on a machine of its own.
//!
//! The boards are counted from 0, as everywhere in these tests, and the service comes after the
//! last one. Requests to a board are sent on the board itself, to its loopback address, so that an
//! unplugged wire does not affect them.

use std::fs;
use std::io::Write as _;
use std::net::{Ipv4Addr, SocketAddr};
use std::ops::{Deref, DerefMut};
use std::process::{Command, Stdio};
use std::time::Duration;

use serde_json::{Value, json};
use test_support::client::{CallError, Client};
use test_support::cluster::{Cluster, name};
use test_support::http::{Connection, Request, Response};
use test_support::program;
use test_support::server::Server;
use test_support::wait::{TIMEOUT, until, until_ok};

const HERE: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 2379);

/// Enough for a busy machine, but shorter than a board waits for a quorum.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// The service comes first, so that it ends before its network is removed.
pub(crate) struct Site {
    service: Server,
    cluster: Cluster,
}

impl Deref for Site {
    type Target = Cluster;

    fn deref(&self) -> &Cluster {
        &self.cluster
    }
}

impl DerefMut for Site {
    fn deref_mut(&mut self) -> &mut Cluster {
        &mut self.cluster
    }
}

/// The output and the exit status of a command.
#[derive(Clone, Debug)]
pub(crate) struct Said {
    pub(crate) status: i32,
    pub(crate) output: String,
    pub(crate) errors: String,
}

impl Site {
    /// Boards that are switched off. If the machine does not support them, it says so and gives
    /// `None`.
    pub(crate) fn build(boards: usize) -> Option<Site> {
        Site::with_hosts(boards, name)
    }

    /// The same with these host names.
    pub(crate) fn with_hosts(boards: usize, host: impl Fn(usize) -> String) -> Option<Site> {
        let cluster = Cluster::with_hosts(&(0..boards).map(host).collect::<Vec<_>>(), 1)?;
        Some(Site { service: cluster.machine(boards, "service"), cluster })
    }

    pub(crate) fn service_place(&self) -> usize {
        self.boards.len()
    }

    /// Starts the discovery service and waits until it serves.
    pub(crate) fn start_service(&mut self) {
        self.service.set_args(&["discovery", "serve"]);
        self.service.spawn();
        until("the discovery service is healthy", || {
            self.get(self.service_place(), "/health").is_ok_and(|answer| answer.status == 200)
        });
    }

    pub(crate) fn kill_service(&mut self) {
        self.service.kill();
    }

    pub(crate) fn service_runs(&self) -> bool {
        self.service.is_running()
    }

    /// A new discovery URL of the service.
    pub(crate) fn new_token(&self, size: usize) -> String {
        let said =
            self.command(self.service_place(), &["discovery", "new", "--size", &size.to_string()]);
        assert_eq!(said.status, 0, "{said:?}");
        let url = said.output.trim().to_owned();
        let host = self.net().address(self.service_place(), 2379);
        assert!(
            url.starts_with(&format!("http://{host}/")),
            "boards do not reach the service by {url}"
        );
        url
    }

    /// The number of boards that have registered with the service.
    pub(crate) fn registered(&self, url: &str) -> usize {
        let path =
            url.splitn(4, '/').nth(3).and_then(|path| path.split('#').next()).expect("a token");
        let path = format!("/{path}");
        let body: Value =
            serde_json::from_slice(&self.get(self.service_place(), &path).expect("it serves").body)
                .expect("JSON");
        body["node"]["nodes"].as_array().map_or(0, Vec::len)
    }

    pub(crate) fn get(&self, place: usize, path: &str) -> std::io::Result<Response> {
        let ask =
            || Connection::open_with_timeout(HERE, RESPONSE_TIMEOUT)?.call(&Request::get(path));
        self.net().run_inside(place, ask)
    }

    /// Switches a board on, with these flags of `solder serve`.
    pub(crate) fn serve(&mut self, place: usize, flags: &[&str]) {
        let args: Vec<&str> = ["serve"].into_iter().chain(flags.iter().copied()).collect();
        self.boards[place].set_args(&args);
        self.boards[place].spawn();
    }

    /// Starts a board with this URL, and waits until it serves as a member.
    pub(crate) fn join(&mut self, place: usize, url: &str) {
        self.serve(place, &["--discovery", url]);
        self.wait_until_serving(place);
    }

    /// Creates an invitation on this board, and gives its URL.
    pub(crate) fn invite(&self, place: usize, flags: &[&str]) -> String {
        let arguments: Vec<&str> = ["invite"].into_iter().chain(flags.iter().copied()).collect();
        let said = self.command(place, &arguments);
        assert_eq!(said.status, 0, "{said:?}\n{}", self.boards[place].log_tail());
        said.output.trim().to_owned()
    }

    /// Runs `solder` with these arguments on a board.
    pub(crate) fn command(&self, place: usize, arguments: &[&str]) -> Said {
        self.typed(place, "", arguments)
    }

    /// The same with this standard input.
    pub(crate) fn typed(&self, place: usize, input: &str, arguments: &[&str]) -> Said {
        self.run(place, input, &program::command(env!("CARGO_BIN_EXE_solder")), arguments)
    }

    /// Asks for a page with curl, which trusts every certificate.
    pub(crate) fn curl(&self, place: usize, arguments: &[&str]) -> Said {
        let mut curl = Command::new("curl");
        curl.args(["-sk", "-m", "60"]);
        self.run(place, "", &curl, arguments)
    }

    fn run(&self, place: usize, input: &str, program: &Command, arguments: &[&str]) -> Said {
        let words = self.net().board_wrapper(place, &name(place));
        let mut command = Command::new(&words[0]);
        // One that never ends is a failed test, not one that hangs.
        command
            .args(&words[1..])
            .args(["timeout", "120"])
            .arg(program.get_program())
            .args(program.get_args())
            .args(arguments);
        // Whatever the user of this machine has there is not for a test.
        command
            .env_remove("XDG_CONFIG_HOME")
            .env("HOME", self.scratch.path().join(place.to_string()));
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut running = command.spawn().expect("it starts");
        running.stdin.take().expect("a pipe").write_all(input.as_bytes()).expect("it is short");
        let ended = running.wait_with_output().expect("the command ends");
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        Said {
            status: ended.status.code().unwrap_or(-1),
            output: text(&ended.stdout),
            errors: text(&ended.stderr),
        }
    }

    /// Makes a call to a board that may not answer.
    pub(crate) fn ask(&self, place: usize, path: &str, body: &Value) -> Result<Value, CallError> {
        self.client(place, RESPONSE_TIMEOUT, |client| client.call(path, body))
    }

    pub(crate) fn client<T: Send>(
        &self,
        place: usize,
        patience: Duration,
        work: impl FnOnce(&mut Client) -> T + Send,
    ) -> T {
        self.net().run_inside(place, || work(&mut Client::new(HERE).with_timeout(patience)))
    }

    /// The members that this board knows. Empty if it does not answer.
    pub(crate) fn members(&self, place: usize) -> Vec<Value> {
        let answer = self.ask(place, "/v3/cluster/member/list", &json!({"linearizable": false}));
        answer.ok().and_then(|answer| answer["members"].as_array().cloned()).unwrap_or_default()
    }

    /// Like [`Site::members`], but waits until the board responds.
    pub(crate) fn members_in_time(&self, place: usize) -> Vec<Value> {
        until_ok(TIMEOUT, || {
            let members = self.members(place);
            if members.is_empty() {
                Err("the board does not list its members")
            } else {
                Ok(members)
            }
        })
    }

    /// Deletes the data but keeps the keys, as a person may do to repair a damaged store.
    pub(crate) fn lose_data(&mut self, place: usize) {
        assert!(!self.boards[place].is_running(), "{} runs", name(place));
        for entry in fs::read_dir(self.boards[place].data_dir()).expect("it had data") {
            let path = entry.expect("it can be read").path();
            match (path.is_dir(), path.ends_with("tls")) {
                (_, true) => {}
                (true, false) => fs::remove_dir_all(path).expect("it can be removed"),
                (false, false) => fs::remove_file(path).expect("it can be removed"),
            }
        }
    }
}
