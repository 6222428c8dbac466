//! One server in a separate process.
//!
//! The server is `solder serve`, or the program that `SOLDER_UNDER_TEST` names, such as etcd. By
//! default, it has a free port on the loopback address and a temporary directory, and its long
//! waits are shortened by `SPEEDUP`.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;

use rustix::net::sockopt::set_socket_reuseaddr;
use rustix::net::{AddressFamily, SocketFlags, SocketType, bind, socket_with};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::cli::{Args, Cli};
use crate::client::Client;
use crate::http::{Connection, Request};
use crate::usage::Usage;
use crate::wait::{TIMEOUT, until, until_ok};
use crate::{failure, program, prometheus};

/// A start usually takes well under a second. An emulator or a long WAL can need much more.
const START_TIMEOUT: Duration = Duration::from_secs(180);

/// A server on a busy machine can take seconds to respond.
const HEALTH_TIMEOUT: Duration = Duration::from_secs(15);

/// Servers divide their long waits by this factor: see `solder_base::types::scaled_timeout`.
/// `tests/core/cluster/real_time.rs` tests the real durations.
pub const SPEEDUP: u32 = 3;
const SPEEDUP_VARIABLE: &str = "SOLDER_TEST_SPEEDUP";

/// Returns how long one of those waits takes. Only the binary that Cargo builds for the tests can
/// shorten it.
pub fn scaled(wait: Duration) -> Duration {
    if std::env::var_os("SOLDER_UNDER_TEST").is_some() { wait } else { wait / SPEEDUP }
}

/// A server that keeps its address and data directory across restarts. Dropping it kills the
/// process. If the test is failing, that also prints the log.
pub struct Server {
    binary: PathBuf,
    /// `None` before the start, and once the process has been killed or seen to exit.
    child: Option<Child>,
    /// Where the server listens for clients.
    address: SocketAddr,
    dir: PathBuf,
    args: Vec<String>,
    config_file: Option<PathBuf>,
    env: Vec<(String, String)>,
    /// The words before the program, such as a command that enters a network namespace.
    wrapper: Vec<String>,
    /// Set if the server has a whole simulated machine: see [`Server::on_machine`].
    namespace: Option<PathBuf>,
    /// Owns `dir` if it is temporary, and removes it when the server is dropped.
    _temp_dir: Option<TempDir>,
}

impl Default for Server {
    fn default() -> Server {
        Server::new()
    }
}

/// Setting up.
impl Server {
    /// Creates a stopped server with a free port and a temporary directory.
    pub fn new() -> Server {
        let temp_dir = TempDir::new().expect("a temporary directory");
        let mut server = Server::in_dir(temp_dir.path());
        server._temp_dir = Some(temp_dir);
        server
    }

    /// Creates a stopped server whose files are in `dir`, which is not removed.
    pub fn in_dir(dir: &Path) -> Server {
        Server {
            binary: program::server_binary(),
            child: None,
            address: free_address(),
            dir: dir.to_owned(),
            args: Vec::new(),
            config_file: None,
            env: vec![
                (SPEEDUP_VARIABLE.to_owned(), SPEEDUP.to_string()),
                ("SOLDER_TEST_BUSY".to_owned(), "1".to_owned()),
            ],
            wrapper: Vec::new(),
            namespace: None,
            _temp_dir: None,
        }
    }

    /// Adds flags of `solder serve`.
    pub fn args(mut self, args: impl Args) -> Server {
        self.args.extend(args.into_words());
        self
    }

    /// Gives the server a config file with this content.
    pub fn config(mut self, toml: &str) -> Server {
        self.config_file = Some(self.path("solder.toml"));
        self.write_config(toml);
        self
    }

    pub fn env(mut self, name: &str, value: impl AsRef<OsStr>) -> Server {
        self.set_env(name, &value.as_ref().to_string_lossy());
        self
    }

    /// Runs this program instead of the server under test.
    pub fn binary(mut self, binary: PathBuf) -> Server {
        self.binary = program::resolve(binary);
        self
    }

    /// Serves clients at this address instead of a free port.
    pub fn listen_at(mut self, address: SocketAddr) -> Server {
        self.address = address;
        self
    }

    /// Puts these words before the program, for example to run it in a network namespace.
    pub fn wrapper(mut self, words: impl Args) -> Server {
        self.wrapper = words.into_words();
        self
    }

    /// Runs the server with its default addresses, in a network namespace that `wrapper` enters.
    /// Its arguments must begin with the subcommand. Clients connect from inside the namespace.
    pub fn on_machine(mut self, wrapper: Vec<String>, namespace: PathBuf) -> Server {
        self.namespace = Some(namespace);
        self.wrapper(wrapper).listen_at((Ipv4Addr::LOCALHOST, 2379).into())
    }

    /// Starts the server, and waits until it is healthy.
    #[track_caller]
    pub fn started(mut self) -> Server {
        self.start();
        self
    }

    /// Replaces the flags for the next start.
    pub fn set_args(&mut self, args: &[&str]) {
        self.args = args.into_words();
    }

    /// Sets an environment variable for the next start.
    pub fn set_env(&mut self, name: &str, value: &str) {
        self.env.retain(|(existing, _)| existing != name);
        self.env.push((name.to_owned(), value.to_owned()));
    }

    /// Makes the next process wait as long as a released binary does.
    pub fn use_real_time(&mut self) {
        self.set_env(SPEEDUP_VARIABLE, "1");
    }

    /// Replaces the file that [`Server::config`] has created. The server does not reload it.
    pub fn write_config(&self, toml: &str) {
        let path = self.config_file.as_ref().expect("the server has a config file");
        fs::write(path, toml).expect("the server's directory is writable");
    }
}

/// Starting and stopping.
impl Server {
    /// Starts the server, and waits until it is healthy.
    #[track_caller]
    pub fn start(&mut self) {
        if let Err(error) = self.try_start() {
            panic!("{error}");
        }
    }

    /// Starts the server, and waits until it is healthy or has exited. The error includes the end
    /// of its log.
    pub fn try_start(&mut self) -> Result<(), String> {
        self.spawn();
        self.wait_until_ready()
    }

    /// Starts the process without waiting for it.
    pub fn spawn(&mut self) {
        assert!(self.child.is_none(), "the server is running already");
        let stdout = File::options().create(true).append(true).open(self.log_path());
        let stdout = stdout.expect("the server's directory is writable");
        let stderr = stdout.try_clone().expect("a free descriptor");

        let child = self.command().stdin(Stdio::null()).stdout(stdout).stderr(stderr).spawn();
        let child = child.unwrap_or_else(|error| panic!("{}: {error}", self.binary.display()));
        self.child = Some(child);
    }

    /// Waits until the server is healthy or has exited. The error includes the end of its log.
    pub fn wait_until_ready(&mut self) -> Result<(), String> {
        let exit_status = until_ok(START_TIMEOUT, || {
            let is_healthy = self.is_healthy();
            let exit_status = self.exit_status();
            if !is_healthy && exit_status.is_none() {
                return Err("the server is not ready");
            }
            Ok(exit_status)
        });
        match exit_status {
            None => Ok(()),
            Some(status) => Err(format!("the server did not start: {status}\n{}", self.log_tail())),
        }
    }

    /// Kills the process with SIGKILL. Unlike a power cut, this keeps the writes that are only in
    /// the kernel's cache.
    pub fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            child.kill().expect("a child of this process");
            child.wait().expect("a child of this process");
        }
    }

    /// Stops the process with SIGTERM, as systemd does.
    #[track_caller]
    pub fn terminate(&mut self) -> ExitStatus {
        self.signal(Signal::TERM);
        self.wait_for_exit()
    }

    /// Freezes the process. Its connections stay open.
    pub fn pause(&self) {
        self.signal(Signal::STOP);
    }

    pub fn resume(&self) {
        self.signal(Signal::CONT);
    }

    pub fn signal(&self, signal: Signal) {
        let child = self.child.as_ref().expect("the server is running");
        kill_process(Pid::from_child(child), signal).expect("the server is running");
    }

    #[track_caller]
    pub fn wait_for_exit(&mut self) -> ExitStatus {
        until_ok(TIMEOUT, || self.exit_status().ok_or("the server has not exited"))
    }

    /// Returns the exit status if the process has exited. Only the first such call returns it.
    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        let status = self.child.as_mut()?.try_wait().expect("a child of this process")?;
        self.child = None;
        Some(status)
    }

    /// Returns whether the server was started, and has not been seen to exit since.
    pub fn is_running(&self) -> bool {
        self.child.is_some()
    }

    fn command(&self) -> Command {
        let mut words = self.wrapper.clone();
        if self.is_etcd() {
            // etcd is built for this machine, so it never needs an emulator.
            words.push(self.binary.display().to_string());
        } else {
            words.extend(program::emulated(&self.binary));
        }
        words.extend(self.all_args());

        let mut command = program::command_from_words(&words);
        // A new server warns about data in its working directory, and `cargo run -- serve` leaves
        // some in the checkout.
        command.current_dir(program::build_dir());
        // Outside a network of the test's own, announcements would reach the machine's LAN.
        if self.namespace.is_none() {
            command.env("SOLDER_NO_MDNS", "true");
        }
        command.envs(self.env.iter().cloned());
        command
    }

    fn all_args(&self) -> Vec<String> {
        let mut paths = vec![format!("--data-dir={}", self.data_dir().display())];
        if let Some(file) = &self.config_file {
            paths.push(format!("--config-file={}", file.display()));
        }
        if self.namespace.is_some() {
            return [self.args.clone(), paths].concat();
        }

        let mut args = Vec::new();
        args.push(if self.is_etcd() { "--log-level=error" } else { "serve" }.to_owned());
        args.extend(self.default_peer_args());
        args.extend(paths);
        args.push(format!("--listen-client-urls=http://{}", self.address));
        args.push(format!("--advertise-client-urls=http://{}", self.address));
        args.extend(self.args.iter().cloned());
        args
    }

    /// Keeps a single server off the default peer port, which only one test could use.
    fn default_peer_args(&self) -> Vec<String> {
        if self.args.iter().any(|arg| arg.starts_with("--listen-peer-urls")) {
            return Vec::new();
        }
        if !self.is_etcd() {
            return vec!["--listen-peer-urls=http://127.0.0.1:0".to_owned()];
        }

        let url = format!("http://{}", free_address());
        vec![
            format!("--listen-peer-urls={url}"),
            format!("--initial-advertise-peer-urls={url}"),
            format!("--initial-cluster=default={url}"),
        ]
    }

    fn is_etcd(&self) -> bool {
        program::is_etcd_binary(&self.binary)
    }
}

/// Using and inspecting the server.
impl Server {
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    pub fn client(&self) -> Client {
        Client::new(self.address).in_namespace(self.namespace.clone())
    }

    /// Runs commands against this server. If it has a simulated machine, they run there, with the
    /// server's directory as their home and the default endpoint.
    pub fn cli(&self) -> Cli {
        let mut cli = Cli::new();
        if program::is_emulated() {
            // An emulated debug build needs several seconds to create a key.
            cli = cli.env("SOLDER_COMMAND_TIMEOUT", "60s").env("SOLDER_DIAL_TIMEOUT", "60s");
        }

        if self.namespace.is_some() {
            cli.wrapper(&self.wrapper).env("HOME", &self.dir)
        } else {
            cli.endpoint(self.address)
        }
    }

    /// Returns whether the server reports that it can read and write. Alarms are ignored.
    pub fn is_healthy(&self) -> bool {
        is_healthy(self.address)
    }

    /// Returns the value of a Prometheus metric that has no labels, if the server reports it.
    #[track_caller]
    pub fn metric(&self, name: &str) -> Option<f64> {
        let mut connection = Connection::open(self.address).expect("the server is running");
        let response = connection.call(&Request::get("/metrics")).expect("a response");
        prometheus::value(response.text(), name)
    }

    /// Returns the conditions (problems that `solder status` reports) with this code that the
    /// server has detected locally. Repeats the request until it succeeds.
    #[track_caller]
    pub fn conditions(&self, code: &str) -> Vec<Value> {
        let is_defined = solder_client::rpc::conditions::ALL.iter().any(|(name, _)| *name == code);
        assert!(is_defined, "unknown code {code}");

        let path = "/v3/maintenance/conditions";
        let response = self.client().retry(TIMEOUT, |client| client.call(path, &json!({})));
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

    /// Returns the directory that holds the data directory and the log. Tests may add files to it.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Returns the path of a file in [`Server::dir`].
    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.join(name)
    }

    pub fn data_dir(&self) -> PathBuf {
        self.path("data")
    }

    pub fn pid(&self) -> i32 {
        let child = self.child.as_ref().expect("the server is running");
        Pid::from_child(child).as_raw_nonzero().get()
    }

    pub fn usage(&self) -> Usage {
        Usage::of(self.pid())
    }

    /// Returns the output of all of this server's processes.
    pub fn log(&self) -> String {
        String::from_utf8_lossy(&fs::read(self.log_path()).unwrap_or_default()).into_owned()
    }

    /// Returns the last lines of the log.
    pub fn log_tail(&self) -> String {
        failure::tail(&self.log())
    }

    #[track_caller]
    pub fn wait_for_log(&self, text: &str) {
        until(&format!("the server at {} logs {text:?}", self.address), || {
            self.log().contains(text)
        });
    }

    fn log_path(&self) -> PathBuf {
        self.path("server.log")
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.kill();
        let title = format!("the server in {} at {}", self.dir.display(), self.address);
        failure::report_log(&title, || self.log());
    }
}

pub(crate) fn is_healthy(address: SocketAddr) -> bool {
    let request = Request::get("/health?exclude=NOSPACE&exclude=CORRUPT");
    let connection = Connection::open_with_timeout(address, HEALTH_TIMEOUT);
    let response = connection.and_then(|mut connection| connection.call(&request));
    response.is_ok_and(|response| response.status == 200)
}

/// Finds a free port below the range that the kernel gives to clients, so that no client takes it
/// between two starts.
pub fn free_address() -> SocketAddr {
    const FIRST_PORT: u16 = 10_000;
    const PORT_COUNT: u16 = 20_000;
    const ATTEMPTS: u32 = 2000;
    static NEXT: AtomicU16 = AtomicU16::new(0);

    // Each test program starts at a different port, so that parallel programs rarely collide.
    let program_offset = (std::process::id() % 1000) as u16 * 20;
    for _ in 0..ATTEMPTS {
        let offset = program_offset + NEXT.fetch_add(1, Ordering::Relaxed);
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, FIRST_PORT + offset % PORT_COUNT));
        if can_bind(address) {
            return address;
        }
    }
    panic!("{ATTEMPTS} ports in a row are in use")
}

/// The socket must not listen. A process that another test is starting briefly holds copies of all
/// descriptors, and with SO_REUSEADDR only a listening copy would block the port.
fn can_bind(address: SocketAddr) -> bool {
    let socket = socket_with(AddressFamily::INET, SocketType::STREAM, SocketFlags::CLOEXEC, None)
        .expect("a socket");
    set_socket_reuseaddr(&socket, true).expect("a socket option");
    bind(&socket, &address).is_ok()
}
