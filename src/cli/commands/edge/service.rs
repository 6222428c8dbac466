//! `solder service`: registers services on this board, and lists, watches or resolves the services
//! of all boards.
//!
//! A service is a name, such as `web`. Each board that serves it has one instance, stored in a key
//! under `SERVICES_PREFIX`. `add`, `rm`, `pass` and `run` send plain HTTP requests to the local
//! board, which runs the health checks and writes that key. `list`, `resolve` and `watch` can use
//! any board.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::net::SocketAddr;
use std::os::unix::process::ExitStatusExt as _;
use std::process::Command as Process;
use std::time::{Duration, Instant};

use async_io::Timer;
use clap::{Args, Subcommand};
use futures_lite::future::or;
use solder_base::system::is_own_address;
use solder_base::types::KeyRange;
use solder_client::client::{Endpoint, ErrorKind, PlainRequest, send_plain};
use solder_client::rpc::{EventType, RangeResponse};
use solder_edge::services::{
    Instance, SERVICES_PREFIX, Service, ServiceListing, parse_key, validate_name,
};
use solder_node::board::distinct;

use crate::support::error::needs_diagnosis;
use crate::support::systemd::server_down;
use crate::{CliError, CliResult, Format, Output, Session, child, go, print_line, store};

/// How long a command waits for the first check.
const FIRST_CHECK_TIMEOUT: Duration = Duration::from_secs(8);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The heartbeat interval of `service run`. The service counts as healthy until three heartbeats
/// are missed.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Subcommand)]
pub(crate) enum ServiceCommand {
    /// Register a service on this board
    ///
    /// All boards can then find the service by name.
    Add(ServiceArgs),
    /// List services with their boards, addresses and health.
    List {
        /// List only this service.
        service: Option<String>,
    },
    /// Watch services for changes.
    Watch {
        /// Watch only this service.
        service: Option<String>,
    },
    /// Print the addresses of a service's healthy instances
    ///
    /// Prints one ADDRESS:PORT line for each distinct address.
    Resolve {
        /// The name of the service.
        service: String,
    },
    /// Remove a service that was added on this board.
    Remove {
        /// The name of the service.
        service: String,
    },
    /// Report that a service with a heartbeat check is healthy.
    Pass {
        /// The name of the service.
        service: String,
    },
    /// Run a command and register it as a service until it exits
    ///
    /// The service is healthy as long as the command runs, so 'service run' rejects --check,
    /// --interval, --timeout and --failures.
    Run {
        #[command(flatten)]
        description: ServiceArgs,
        /// The command to run and its arguments, after '--'.
        #[arg(last = true, required = true)]
        command: Vec<OsString>,
    },
}

#[derive(Args)]
pub(crate) struct ServiceArgs {
    /// The service's name. For example, clients reach a service named web on port 8080 at
    /// `http://web.local:8080`.
    service: String,
    /// The port that the service listens on.
    #[arg(long, value_name = "PORT")]
    port: Option<String>,
    /// Register a UDP service instead of a TCP service.
    #[arg(long)]
    udp: bool,
    /// The service's IP address, if it runs on another machine. With 'service add', also pass
    /// '--check off'.
    #[arg(long, value_name = "ADDRESS")]
    address: Option<String>,
    /// The health check: a URL, a path, tcp, unit:nginx.service, heartbeat or off. Rejected by
    /// 'service run' [default: tcp, or off with --udp or without --port].
    #[arg(long, value_name = "CHECK")]
    check: Option<String>,
    /// Time between health checks. Rejected by 'service run' [default: 10s].
    #[arg(long, value_name = "TIME")]
    interval: Option<String>,
    /// Time limit for one health check. Rejected by 'service run' [default: 5s].
    #[arg(long, value_name = "TIME")]
    timeout: Option<String>,
    /// Number of consecutive failed checks that makes the service unhealthy. Rejected by 'service
    /// run' [default: 2].
    #[arg(long, value_name = "N")]
    failures: Option<String>,
    /// Add a tag, which is also a DNS name: v2.web.solder.internal resolves to the instances of web
    /// with the tag v2.
    #[arg(long = "tag", value_name = "TAG")]
    tags: Vec<String>,
    /// How often this instance is listed first, relative to other instances [default: 1].
    #[arg(long, value_name = "N")]
    weight: Option<String>,
    /// Add metadata for the service's clients, for example path=/shop.
    #[arg(long, value_name = "KEY=VALUE")]
    meta: Vec<String>,
}

impl ServiceArgs {
    /// Returns the flags and `extra` as key-value pairs, named as in the config file.
    fn pairs(&self, extra: &[(&str, &str)]) -> BTreeMap<String, String> {
        let tags = self.tags.join(",");
        let meta = self.meta.join(",");
        let given = [
            ("port", self.port.as_deref()),
            ("udp", self.udp.then_some("true")),
            ("address", self.address.as_deref()),
            ("check", self.check.as_deref()),
            ("interval", self.interval.as_deref()),
            ("timeout", self.timeout.as_deref()),
            ("failures", self.failures.as_deref()),
            ("tags", Some(&*tags).filter(|tags| !tags.is_empty())),
            ("weight", self.weight.as_deref()),
            ("meta", Some(&*meta).filter(|meta| !meta.is_empty())),
        ];
        let given = given.into_iter().filter_map(|(key, value)| Some((key, value?)));
        let pairs = given.chain(extra.iter().copied());
        pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
    }
}

/// The body of a request.
fn body(pairs: &BTreeMap<String, String>) -> String {
    serde_json::to_string(pairs).expect("texts")
}

pub(crate) async fn run(command: ServiceCommand, session: &Session) -> CliResult {
    match (&command, session.style.format) {
        (_, Format::Simple) | (ServiceCommand::List { .. }, Format::Table) => {}
        (ServiceCommand::List { service }, Format::Json) => {
            let services = fetch_listing(service.as_deref(), session).await?;
            return print_line(serde_json::to_string(&services).expect("names and instances"));
        }
        (_, format) => return Err(format.unsupported()),
    }

    match command {
        ServiceCommand::Add(description) => {
            let board = LocalBoard::find(session).await?;
            board.request("PUT", &description.service, "", &body(&description.pairs(&[]))).await?;
            board.print_first_check(&description.service).await
        }
        ServiceCommand::Remove { service } => {
            print_line(LocalBoard::find(session).await?.request("DELETE", &service, "", "").await?)
        }
        ServiceCommand::Pass { service } => {
            LocalBoard::find(session).await?.request("PUT", &service, "/pass", "").await.map(drop)
        }
        ServiceCommand::List { service } => list(service.as_deref(), session).await,
        ServiceCommand::Resolve { service } => resolve(&service, session).await,
        ServiceCommand::Watch { service } => watch(service.as_deref(), session).await,
        ServiceCommand::Run { description, command } => {
            run_command(description, &command, session).await
        }
    }
}

/// The board on which this command runs.
struct LocalBoard<'a> {
    endpoint: &'a Endpoint,
    timeout: Duration,
}

impl LocalBoard<'_> {
    /// Picks the endpoint on this machine, or else the only endpoint. A service belongs to one
    /// board, so the choice must be unambiguous.
    async fn find(session: &Session) -> CliResult<LocalBoard<'_>> {
        let timeout = session.client.options().command_timeout;
        for endpoint in session.endpoints() {
            let addresses = endpoint.resolve().await.unwrap_or_default();
            if addresses.iter().any(|address: &SocketAddr| is_own_address(address.ip())) {
                return Ok(LocalBoard { endpoint, timeout });
            }
        }

        match session.endpoints() {
            [endpoint] => Ok(LocalBoard { endpoint, timeout }),
            _ => Err(CliError::usage(
                "cannot tell which board the service belongs to. \
                 Run this command on that board, or pass only that board to --endpoints",
            )),
        }
    }

    /// Sends a request about a service. Returns the body of a successful response.
    /// `suffix` is appended to the path `/services/NAME`. `suffix` and `body` may be empty.
    async fn request(
        &self,
        method: &str,
        service: &str,
        suffix: &str,
        body: &str,
    ) -> CliResult<String> {
        let name = validate_name(service).map_err(CliError::usage)?;
        self.send(method, &format!("/services/{name}{suffix}"), body).await
    }

    async fn send(&self, method: &str, path: &str, body: &str) -> CliResult<String> {
        let request = PlainRequest { method, path, content_type: "application/json", body };
        let response = send_plain(self.endpoint, request, self.timeout).await.map_err(|error| {
            if error.kind().is_server_certificate() {
                return CliError::other(error);
            }
            let advice = server_down([&*self.endpoint.to_string()]);
            CliError::other(format!("{error}: {advice}"))
        })?;

        let text = String::from_utf8_lossy(&response.body).trim_end().to_owned();
        match response.status {
            200 => Ok(text),
            // The generic response for an unknown path, as opposed to an error about this service.
            404 if text.starts_with("404") => Err(CliError::other(format!(
                "{} runs a version of Solder without services",
                self.endpoint
            ))),
            _ => Err(CliError::other(text)),
        }
    }

    /// Registers a temporary service and sends its heartbeats. Never returns.
    async fn keep_registered<T>(&self, service: &str, body: &str) -> T {
        let mut is_added = false;
        let mut last_printed = String::new();

        loop {
            // A restarted server forgets temporary services, so register again if the heartbeat
            // fails.
            if is_added {
                is_added = self.request("PUT", service, "/pass", "").await.is_ok();
            }

            if !is_added {
                match self.request("PUT", service, "", body).await {
                    Ok(_) => is_added = true,
                    Err(error) if error.line() == last_printed => {}
                    Err(error) => {
                        last_printed = error.line();
                        errln!("{last_printed}. The command keeps running");
                    }
                }
            }
            Timer::after(HEARTBEAT_INTERVAL).await;
        }
    }

    /// Waits for the first health check and prints its result.
    async fn print_first_check(&self, service: &str) -> CliResult {
        let name = validate_name(service).map_err(CliError::usage)?;
        let board = self.send("GET", "/self/board", "").await?;

        let started = Instant::now();
        while started.elapsed() < FIRST_CHECK_TIMEOUT {
            let own = self.send("GET", &format!("/self/services/{name}"), "").await;
            if let Some(instance) = own.ok().and_then(|text| Instance::parse(text.as_bytes())) {
                return print_line(if instance.healthy {
                    format!("{name} is served by {board} at {}", address_text(&instance))
                } else {
                    format!("{name} was added to {board}, but is unhealthy: {}", instance.error)
                });
            }
            Timer::after(POLL_INTERVAL).await;
        }
        print_line(format!(
            "{name} was added to {board}, but is not published yet. Check with `solder service \
             list`"
        ))
    }
}

fn address_text(instance: &Instance) -> String {
    match instance.socket_addr() {
        Some(address) if instance.port > 0 => address.to_string(),
        Some(address) => address.ip().to_string(),
        None => "no address".to_owned(),
    }
}

fn range(service: Option<&str>) -> CliResult<KeyRange> {
    let prefix = match service.map(validate_name).transpose().map_err(CliError::usage)? {
        Some(name) => format!("{SERVICES_PREFIX}{name}/"),
        None => SERVICES_PREFIX.to_owned(),
    };
    Ok(KeyRange::prefix(prefix.as_bytes()))
}

struct StoredInstance<'a> {
    service: &'a str,
    board: &'a str,
    instance: Instance,
}

/// Decodes service keys, and skips the invalid ones.
fn instances(response: &RangeResponse) -> impl Iterator<Item = StoredInstance<'_>> {
    response.kvs.iter().filter_map(|kv| {
        let (service, board) = parse_key(&kv.key)?;
        Some(StoredInstance { service, board, instance: Instance::parse(&kv.value)? })
    })
}

fn health_text(instance: &Instance) -> String {
    if instance.healthy { "healthy".to_owned() } else { format!("failing: {}", instance.error) }
}

/// Formats an instance's address and health, for the end of a `service watch` line.
fn summary(instance: &Instance) -> String {
    format!("({}): {}", address_text(instance), health_text(instance))
}

/// Gets the listing from the server instead of from the keys. The server also knows the services of
/// offline boards, and probes services itself if its data is stale.
///
/// The keys are read first. They are the fallback if the server responds with 404.
async fn fetch_listing(service: Option<&str>, session: &Session) -> CliResult<ServiceListing> {
    let request = store::range_at(range(service)?, 0);
    // The HTTP path mirrors the key prefix: `/services`, or `/services/web` for one service.
    let path = format!("/{}", String::from_utf8_lossy(&request.key).trim_end_matches('/'));

    // A linearizable read selects an up-to-date board, and waits until that board has all changes.
    // Without a leader, an `impatient` client fails immediately instead of waiting.
    let client = session.client.impatient();
    let stored = match client.range(&request).await {
        // The read timed out, or the cluster lacks a leader or a quorum. The board can still list
        // what it knows.
        Err(error) if needs_diagnosis(&error) => {
            session.warn_local_view("services").await;
            RangeResponse::default()
        }
        stored => stored?,
    };

    match client.page("GET", &path).await {
        Ok(text) => Ok(parse_listing(&path, &text)
            .map_err(|error| CliError::other(format!("the response is invalid: {error}")))?),
        // There is no such service, or the server is etcd.
        Err(error) if error.kind() == ErrorKind::HttpStatus(404) => {
            let mut all = ServiceListing::new();
            for StoredInstance { service, board, instance } in instances(&stored) {
                all.entry(service.into()).or_default().insert(board.into(), instance);
            }
            Ok(all)
        }
        Err(error) => Err(error.into()),
    }
}

/// Parses the response to `GET path`. For a single service, the server returns only its instances,
/// so the name is taken from the path.
fn parse_listing(path: &str, body: &str) -> serde_json::Result<ServiceListing> {
    match path.strip_prefix("/services/") {
        Some(name) => Ok(ServiceListing::from([(name.to_owned(), serde_json::from_str(body)?)])),
        None => serde_json::from_str(body),
    }
}

async fn list(service: Option<&str>, session: &Session) -> CliResult {
    let mut rows = vec![["SERVICE", "BOARD", "ADDRESS", "TAGS", "STATE"].map(str::to_owned)];
    for (service, instances) in fetch_listing(service, session).await? {
        for (board, instance) in instances {
            let address = address_text(&instance);
            let tags = instance.tags.join(",");
            rows.push([service.clone(), board, address, tags, health_text(&instance)]);
        }
    }

    if rows.len() == 1 {
        match service {
            Some(service) => errln!("No board serves {service}. See `solder service list`"),
            None => errln!(
                "There are no services. To add one, run `solder service add web --port 8080` on a \
                 board"
            ),
        }
    }
    Output::new().list(&rows, session.style.format);
    Ok(())
}

async fn resolve(service: &str, session: &Session) -> CliResult {
    let all: Vec<Instance> = fetch_listing(Some(service), session)
        .await?
        .into_values()
        .flat_map(BTreeMap::into_values)
        .collect();

    let mut output = Output::new();
    // Several boards can register the same address, for example that of a printer.
    let addresses = distinct(all.iter().filter(|instance| instance.healthy).map(address_text));
    for address in &addresses {
        output.line(address);
    }

    match (addresses.len(), all.len()) {
        (0, 0) => {
            Err(CliError::other(format!("no board serves {service}. See `solder service list`")))
        }
        (0, _) => Err(CliError::other(format!(
            "no instance of {service} is healthy. See `solder service list {service}`"
        ))),
        _ => Ok(()),
    }
}

async fn watch(service: Option<&str>, session: &Session) -> CliResult {
    let range = range(service)?;
    let current = session.range(range.clone(), "services").await?;
    for StoredInstance { service, board, instance } in instances(&current) {
        Output::new().single_line(format_args!("{service} at {board} {}", summary(&instance)));
    }

    let start_revision = current.header.map_or(0, |header| header.revision + 1);
    let mut changes = session.client.watch(store::watch(range, start_revision));
    loop {
        let response = changes.next().await?;
        if response.canceled {
            return Err(CliError::other(format!(
                "the watch has ended: {}",
                response.cancel_reason
            )));
        }

        for event in response.events {
            let kv = event.kv.unwrap_or_default();
            let Some((service, board)) = parse_key(&kv.key) else { continue };
            let text = match (event.kind, Instance::parse(&kv.value)) {
                (EventType::Delete, _) => format!("{service} at {board}: gone"),
                (_, Some(instance)) => format!("{service} at {board} {}", summary(&instance)),
                (_, None) => continue,
            };
            Output::new().single_line(text);
        }
    }
}

/// Runs a command and registers it as a service until it exits. If this process is killed, the
/// board notices the missing heartbeats.
///
/// An invalid description is rejected before the command starts. Later errors from the board do not
/// stop the command, which may need to run while the server restarts.
async fn run_command(
    description: ServiceArgs,
    command: &[OsString],
    session: &Session,
) -> CliResult {
    let ServiceArgs { check, interval, timeout, failures, .. } = &description;
    let given =
        [("check", check), ("interval", interval), ("timeout", timeout), ("failures", failures)];
    if let Some((flag, _)) = given.iter().find(|(_, value)| value.is_some()) {
        let message =
            format_args!("the service is healthy as long as the command runs. Omit --{flag}");
        return Err(CliError::usage(message));
    }

    let interval = format!("{}s", HEARTBEAT_INTERVAL.as_secs());
    let extra = [
        ("temporary", "true"),
        ("check", "heartbeat"),
        ("interval", &*interval),
        ("failures", "3"),
    ];
    let pairs = description.pairs(&extra);
    validate_name(&description.service).map_err(CliError::usage)?;
    // `false`: the description is not from the board's config file, so it may not name a check
    // program.
    Service::parse(&pairs, false).map_err(CliError::usage)?;
    let board = LocalBoard::find(session).await?;

    // On a stop signal, wait for the command to exit, so that the service can be removed
    // immediately afterwards.
    let mut signals = child::stop_signals()?;
    let (_, exit) = child::spawn(Process::new(&command[0]).args(&command[1..]), &mut signals)?;

    let status = or(exit, board.keep_registered(&description.service, &body(&pairs))).await;

    // With `?temporary`, the board does not remove a permanent service of the same name. Ignore
    // errors: if the server has stopped, it has already dropped the temporary service.
    let _ = board.request("DELETE", &description.service, "?temporary", "").await;
    match status {
        Ok(status) if status.success() => Ok(()),
        // Exit as a shell would: with the command's status, or 128 plus the signal number.
        Ok(status) => std::process::exit(
            status.code().unwrap_or_else(|| 128 + status.signal().unwrap_or_default()),
        ),
        Err(error) => Err(CliError::other(go::reason(&error))),
    }
}
