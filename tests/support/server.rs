//! Starts and stops the binary under test.

use std::fs::{self, File};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicU16, Ordering};
use std::thread;
use std::time::Duration;

use rustix::net::sockopt::set_socket_reuseaddr;
use rustix::net::{AddressFamily, SocketFlags, SocketType, bind, socket_with};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::client::Client;
use super::http::{Connection, Request};
use super::wait::{TIMEOUT, until_ok};
use super::{runner, skip};

/// A start takes well under a second; a slow machine, an emulator and a long log may need more.
const START_MAX: Duration = Duration::from_secs(180);

/// Servers divide their long waits by this factor: see `solder_base::types::scaled`.
/// `tests/cluster/real_time.rs` tests the real durations.
pub const SPEEDUP: u32 = 3;
const SPEEDUP_VARIABLE: &str = "SOLDER_TEST_SPEEDUP";

/// How long one of those waits takes. Only the binary that Cargo builds for the tests can shorten
/// it.
pub fn scaled(wait: Duration) -> Duration {
    if std::env::var_os("SOLDER_UNDER_TEST").is_some() { wait } else { wait / SPEEDUP }
}

pub struct Server {
    binary: PathBuf,
    child: Option<Child>,
    address: SocketAddr,
    home: PathBuf,
    args: Vec<String>,
    environment: Vec<(String, String)>,
    /// The words before the command, if it runs in another network namespace or on another board.
    runner: Vec<String>,
    /// Set if `args` are all the arguments, apart from the data directory. Clients then connect
    /// from inside this network namespace.
    namespace: Option<PathBuf>,
    /// Removed together with the server.
    _scratch: Option<TempDir>,
}

/// The binary under test: Solder's, or the one that `SOLDER_UNDER_TEST` names.
pub fn binary() -> PathBuf {
    match std::env::var_os("SOLDER_UNDER_TEST") {
        Some(path) => path.into(),
        None => env!("CARGO_BIN_EXE_solder").into(),
    }
}

/// True if the tests run against etcd, which proves the tests themselves.
pub fn is_etcd() -> bool {
    is_etcds(&binary())
}

/// Returns whether the tests run against etcd, and reports the test as skipped if so.
pub fn skip_on_etcd() -> bool {
    if is_etcd() {
        skip::unsupported("this test is for Solder only");
    }
    is_etcd()
}

fn is_etcds(binary: &Path) -> bool {
    binary.file_name().is_some_and(|name| name == "etcd")
}

impl Server {
    /// Starts a server on an empty directory, which is removed together with it.
    pub fn fresh() -> Server {
        Server::with(&[])
    }

    /// The same with more flags.
    pub fn with(args: &[&str]) -> Server {
        Server::of(binary(), args)
    }

    /// The same with another binary.
    pub fn of(binary: PathBuf, args: &[&str]) -> Server {
        let scratch = TempDir::new().expect("a temporary directory");
        let mut server = Server::stopped(scratch.path(), args);
        server.binary = binary;
        server._scratch = Some(scratch);
        server.start();
        server
    }

    /// A server with its files in `home`, which is not removed. It is not started yet.
    pub fn stopped(home: &Path, args: &[&str]) -> Server {
        Server::elsewhere(home, free_address(), Vec::new(), args)
    }

    /// The same, but it serves at `address`, and `runner` is the command that runs it where this
    /// address exists.
    pub fn elsewhere(
        home: &Path,
        address: SocketAddr,
        runner: Vec<String>,
        args: &[&str],
    ) -> Server {
        Server {
            binary: binary(),
            child: None,
            address,
            home: home.to_owned(),
            args: args.iter().map(|arg| (*arg).to_owned()).collect(),
            environment: vec![(SPEEDUP_VARIABLE.to_owned(), SPEEDUP.to_string())],
            runner,
            namespace: None,
            _scratch: None,
        }
    }

    /// A server in this network namespace. It gets only the arguments of `set_args`, which begin
    /// with the command, and a data directory.
    pub fn bare(home: &Path, runner: Vec<String>, namespace: PathBuf) -> Server {
        let mut server = Server::elsewhere(home, (Ipv4Addr::LOCALHOST, 2379).into(), runner, &[]);
        server.namespace = Some(namespace);
        server
    }

    /// Sets the flags from the next start on.
    pub fn set_args(&mut self, args: &[&str]) {
        self.args = args.iter().map(|arg| (*arg).to_owned()).collect();
    }

    /// The same with another binary.
    pub(super) fn by(mut self, binary: PathBuf) -> Server {
        self.binary = binary;
        self
    }

    /// Starts the server and waits until it serves.
    pub fn start(&mut self) {
        self.try_start().unwrap_or_else(|why| panic!("{why}\n{}", self.log_tail()));
    }

    /// Starts the server, and waits until it serves or has ended. The error holds the end of its
    /// log.
    pub fn try_start(&mut self) -> Result<(), String> {
        self.launch();
        self.wait()
    }

    /// Waits until the server serves or has ended. The error holds the end of its log.
    pub fn wait(&mut self) -> Result<(), String> {
        until_ok(START_MAX, || match (self.serves(), self.ended()) {
            (_, Some(status)) => Ok(Err(format!(
                "{} ended at its start: {status}\n{}",
                self.binary.display(),
                self.log_tail()
            ))),
            (true, None) => Ok(Ok(())),
            (false, None) => Err("the server is not ready"),
        })
    }

    /// etcd's binary always runs without an emulator, because it is built for this machine.
    fn command(&self) -> Command {
        let command = if is_etcds(&self.binary) {
            Command::new(&self.binary)
        } else {
            runner::command(&self.binary)
        };
        let Some((first, rest)) = self.runner.split_first() else { return command };
        let mut elsewhere = Command::new(first);
        elsewhere.args(rest).arg(command.get_program()).args(command.get_args());
        elsewhere
    }

    fn flags(&self) -> Vec<String> {
        if self.namespace.is_some() {
            let data = format!("--data-dir={}", self.data_dir().display());
            return self.args.iter().cloned().chain([data]).collect();
        }
        let url = format!("http://{}", self.address);
        let mut flags = Vec::new();
        let has_peers = self.args.iter().any(|arg| arg.starts_with("--listen-peer-urls"));
        if is_etcds(&self.binary) && has_peers {
            flags.push("--log-level=error".to_owned());
        } else if is_etcds(&self.binary) {
            let peer = format!("http://{}", free_address());
            flags.push(format!("--listen-peer-urls={peer}"));
            flags.push(format!("--initial-advertise-peer-urls={peer}"));
            flags.push(format!("--initial-cluster=default={peer}"));
            flags.push("--log-level=error".to_owned());
        } else {
            flags.push("serve".to_owned());
            if !has_peers {
                flags.push("--listen-peer-urls=http://127.0.0.1:0".to_owned());
            }
        }
        flags.push(format!("--data-dir={}", self.data_dir().display()));
        flags.push(format!("--listen-client-urls={url}"));
        flags.push(format!("--advertise-client-urls={url}"));
        flags.extend(self.args.iter().cloned());
        flags
    }

    /// True if the server answers that it can read and write. Alarms are excluded from this check.
    pub fn serves(&self) -> bool {
        // A server that does not listen refuses at once; one on a busy machine takes seconds to
        // answer.
        let ask = || -> std::io::Result<bool> {
            let mut connection = Connection::open_within(self.address, Duration::from_secs(15))?;
            let answer =
                connection.call(&Request::get("/health?exclude=NOSPACE&exclude=CORRUPT"))?;
            Ok(answer.status == 200)
        };
        ask().unwrap_or(false)
    }

    /// Starts the process, and does not wait until it serves.
    pub fn launch(&mut self) {
        assert!(self.child.is_none(), "it runs already");
        let log = File::options()
            .create(true)
            .append(true)
            .open(self.log())
            .expect("the log can be written");
        let errors = log.try_clone().expect("a second handle");
        let mut command = self.command();
        command.envs(self.environment.iter().cloned());
        command.args(self.flags()).stdin(Stdio::null()).stdout(log).stderr(errors);
        self.child = Some(
            command.spawn().unwrap_or_else(|error| panic!("{}: {error}", self.binary.display())),
        );
    }

    /// Sets an environment variable from the next start on.
    pub fn set_environment(&mut self, name: &str, value: &str) {
        self.environment.retain(|(known, _)| known != name);
        self.environment.push((name.to_owned(), value.to_owned()));
    }

    /// Makes the next process wait as long as a released binary does.
    pub fn use_real_time(&mut self) {
        self.set_environment(SPEEDUP_VARIABLE, "1");
    }

    /// The exit status, if the process has ended.
    pub fn ended(&mut self) -> Option<ExitStatus> {
        let status = self.child.as_mut()?.try_wait().expect("it is our child")?;
        self.child = None;
        Some(status)
    }

    /// Kills the process with SIGKILL. Unlike a power cut, this loses nothing that the kernel has
    /// not written to the disk yet.
    pub fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            child.kill().expect("it is our child");
            child.wait().expect("it is our child");
        }
    }

    /// Stops the process with SIGTERM, as an operator does, and gives its exit status.
    pub fn terminate(&mut self) -> ExitStatus {
        self.signal(Signal::TERM);
        self.wait_for_exit()
    }

    pub fn wait_for_exit(&mut self) -> ExitStatus {
        until_ok(TIMEOUT, || self.ended().ok_or("the server does not exit"))
    }

    /// Sends a signal to the process, for example to suspend it or to let it go on.
    pub fn signal(&self, signal: Signal) {
        kill_process(self.pid(), signal).expect("it runs");
    }

    pub fn runs(&self) -> bool {
        self.child.is_some()
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }

    pub fn client(&self) -> Client {
        Client::new(self.address).in_namespace(self.namespace.clone())
    }

    /// The conditions with this code that the server knows of locally. Repeats the request until it
    /// succeeds.
    #[track_caller]
    pub fn conditions(&self, code: &str) -> Vec<Value> {
        assert!(
            solder::rpc::conditions::ALL.iter().any(|(name, _)| *name == code),
            "unknown code {code}"
        );
        let path = "/v3/maintenance/conditions";
        let response = self.client().until(TIMEOUT, |client| client.call(path, &json!({})));
        let all = response["conditions"].as_array().into_iter().flatten();
        all.filter(|condition| condition["code"] == code).cloned().collect()
    }

    /// Waits for a condition with this code, and returns it.
    #[track_caller]
    pub fn wait_for_condition(&self, code: &str) -> Value {
        until_ok(TIMEOUT, || {
            self.conditions(code).pop().ok_or_else(|| format!("no condition {code}"))
        })
    }

    pub fn home(&self) -> &Path {
        &self.home
    }

    pub fn data_dir(&self) -> PathBuf {
        self.home.join("data")
    }

    fn pid(&self) -> Pid {
        let child = self.child.as_ref().expect("it runs");
        Pid::from_child(child)
    }

    /// The process id.
    pub fn id(&self) -> i32 {
        self.pid().as_raw_nonzero().get()
    }

    pub fn memory(&self) -> Memory {
        Memory { status: format!("/proc/{}/status", self.pid().as_raw_nonzero()).into() }
    }

    /// How often its threads have slept.
    pub fn wakeups(&self) -> u64 {
        let threads = fs::read_dir(format!("/proc/{}/task", self.id())).expect("it runs");
        threads
            .map(|thread| {
                number(&thread.expect("a thread").path().join("status"), "voluntary_ctxt_switches:")
            })
            .sum()
    }

    /// What it has written to disks, as the kernel counts it: in whole pages.
    pub fn written_bytes(&self) -> u64 {
        number(format!("/proc/{}/io", self.id()).as_ref(), "write_bytes:")
    }

    /// The exact number of bytes written to the WAL. `written_bytes` depends on the page cache,
    /// because the kernel adds a whole folio of up to 2 MB for one block.
    pub fn wal_bytes(&self) -> u64 {
        let threads = fs::read_dir(format!("/proc/{}/task", self.id())).expect("it runs");
        let mut threads = threads.map(|thread| thread.expect("a thread").path());
        let wal =
            threads.find(|thread| fs::read(thread.join("comm")).is_ok_and(|name| name == b"wal\n"));
        number(&wal.expect("a WAL thread").join("io"), "wchar:")
    }

    fn log(&self) -> PathBuf {
        self.home.join("server.log")
    }

    /// The log of all processes of this server.
    pub fn log_text(&self) -> String {
        String::from_utf8_lossy(&fs::read(self.log()).unwrap_or_default()).into_owned()
    }

    /// The end of the log, for a message.
    pub fn log_tail(&self) -> String {
        let text = self.log_text();
        let lines: Vec<&str> = text.lines().collect();
        let tail = &lines[lines.len().saturating_sub(20)..];
        format!("the end of {}:\n    {}", self.log().display(), tail.join("\n    "))
    }
}

/// A number in a file of `/proc`; 0 if it is gone.
fn number(file: &Path, name: &str) -> u64 {
    let text = fs::read_to_string(file).unwrap_or_default();
    let line = text.lines().find_map(|line| line.strip_prefix(name));
    line.map_or(0, |count| count.trim().parse().expect("a number"))
}

/// Reads the memory use of a process.
pub struct Memory {
    status: PathBuf,
}

impl Memory {
    /// The anonymous memory, which no file backs. `None` if the process has ended.
    pub fn anonymous_bytes(&self) -> Option<u64> {
        let status = fs::read_to_string(&self.status).ok()?;
        let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:"))?;
        let kib: u64 = line.trim().trim_end_matches(" kB").parse().expect("a number of kB");
        Some(kib * 1024)
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        if thread::panicking() {
            eprintln!("{}", self.log_tail());
        }
        self.kill();
    }
}

/// Finds a free port below the range that the kernel gives to clients, so that no client takes it
/// between two starts.
pub fn free_address() -> SocketAddr {
    static NEXT: AtomicU16 = AtomicU16::new(0);
    let start = (std::process::id() % 1000) as u16 * 20;
    for _ in 0..2000 {
        let port = 10_000 + (start + NEXT.fetch_add(1, Ordering::Relaxed)) % 20_000;
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        // Not a listener: a process that another test is starting holds copies of all descriptors
        // for a moment. With SO_REUSEADDR, a copy of a socket that does not listen is not in the
        // way.
        let socket =
            socket_with(AddressFamily::INET, SocketType::STREAM, SocketFlags::CLOEXEC, None)
                .expect("a socket");
        set_socket_reuseaddr(&socket, true).expect("a socket option");
        if bind(&socket, &address).is_ok() {
            return address;
        }
    }
    panic!("2000 ports in a row are in use")
}
