//! `solder service`: registers services on this board, and lists, watches or resolves the services of all boards.

use std::{
    collections::BTreeMap,
    ffi::OsString,
    net::SocketAddr,
    os::unix::process::ExitStatusExt as _,
    process::Command as Process,
    time::{Duration, Instant},
};

use async_io::Timer;
use clap::{Args, Subcommand};
use futures_lite::future::or;
use solder_base::{system::is_own_address, types::KeyRange};
use solder_client::{
    client::{ClientError, Endpoint, PlainRequest, ask_plain},
    rpc::{EventType, RangeResponse},
};
use solder_edge::services::{Instance, Listing, SERVICES, Service, of_key, plain_name};

use crate::{
    Failure, Format, Output, Session, child, go, say, store,
    support::{failure::is_unanswered, unit::server_down},
};

/// How long a command waits for the first check.
const CHECKED: Duration = Duration::from_secs(8);
const LOOK_EVERY: Duration = Duration::from_millis(100);

/// The heartbeat interval of `service run`. The service counts as healthy until three heartbeats are missed.
const BEAT: Duration = Duration::from_secs(5);

#[derive(Subcommand)]
pub(crate) enum Command {
    /// Let all boards find a service that runs on this one.
    Add(Description),
    /// List services: their boards, places and health.
    List {
        /// Only this one.
        service: Option<String>,
    },
    /// Print changes of services as they happen.
    Watch {
        /// Only this one.
        service: Option<String>,
    },
    /// Print where a service answers: a line for each healthy instance, as ADDRESS:PORT.
    Resolve { service: String },
    /// Remove a service that was added on this board.
    Rm { service: String },
    /// Say that a service with the check 'heartbeat' is well.
    Pass { service: String },
    /// Run a command, and let all boards find it as a service until it ends.
    Run(RunArguments),
}

#[derive(Args)]
pub(crate) struct Description {
    /// The name by which it is found, for example web: then http://web.local:8080 leads to it.
    service: String,
    /// The port where it answers.
    #[arg(long, value_name = "PORT")]
    port: Option<String>,
    /// It uses UDP, not TCP.
    #[arg(long)]
    udp: bool,
    /// Its IP address, if it is not on this board.
    #[arg(long, value_name = "ADDRESS")]
    address: Option<String>,
    /// How its health is known: a URL, a path, tcp, unit:nginx.service, heartbeat or off; default: its port accepts connections.
    #[arg(long, value_name = "CHECK")]
    check: Option<String>,
    /// Time between two checks [default: 10s].
    #[arg(long, value_name = "TIME")]
    interval: Option<String>,
    /// Longest time of a check [default: 5s].
    #[arg(long, value_name = "TIME")]
    timeout: Option<String>,
    /// So many checks in a row must fail [default: 2].
    #[arg(long, value_name = "N")]
    failures: Option<String>,
    /// More names: v2.web.solder.internal leads to the instances with the tag v2.
    #[arg(long = "tag", value_name = "TAG")]
    tags: Vec<String>,
    /// How much more often than others it is named first [default: 1].
    #[arg(long, value_name = "N")]
    weight: Option<String>,
    /// More to know about it, for example path=/shop.
    #[arg(long, value_name = "KEY=VALUE")]
    meta: Vec<String>,
}

#[derive(Args)]
pub(crate) struct RunArguments {
    #[command(flatten)]
    description: Description,
    /// The command with its arguments, after '--'.
    #[arg(last = true, required = true)]
    command: Vec<OsString>,
}

impl Description {
    /// Returns the flags and `more` as key-value pairs, named as in the config file.
    fn pairs(&self, more: &[(&str, &str)]) -> BTreeMap<String, String> {
        let (tags, meta) = (self.tags.join(","), self.meta.join(","));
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
        let pairs = given.chain(more.iter().copied());
        pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
    }
}

/// The body of a request.
fn body(pairs: &BTreeMap<String, String>) -> String {
    serde_json::to_string(pairs).expect("texts")
}

pub(crate) async fn run(command: Command, session: &Session) -> Result<(), Failure> {
    match (&command, session.style.format) {
        (_, Format::Simple) => {}
        (Command::List { service }, Format::Json) => {
            let listing = listing(service.as_deref(), session).await?;
            return say(serde_json::to_string(&listing).expect("names and instances"));
        }
        (_, format) => return Err(format.unsupported()),
    }
    match command {
        Command::Add(description) => {
            let board = Board::find(session).await?;
            board.ask("PUT", &description.service, "", &body(&description.pairs(&[]))).await?;
            board.tell_state(&description.service).await
        }
        Command::Rm { service } => say(Board::find(session).await?.ask("DELETE", &service, "", "").await?),
        Command::Pass { service } => {
            Board::find(session).await?.ask("PUT", &service, "/pass", "").await.map(drop)
        }
        Command::List { service } => list(service.as_deref(), session).await,
        Command::Resolve { service } => resolve(&service, session).await,
        Command::Watch { service } => watch(service.as_deref(), session).await,
        Command::Run(arguments) => run_command(arguments, session).await,
    }
}

/// The board on which this command runs.
struct Board<'a> {
    endpoint: &'a Endpoint,
    timeout: Duration,
}

impl Board<'_> {
    /// Picks the endpoint on this machine, or else the only endpoint. A service belongs to one board, so the choice
    /// must be unambiguous.
    async fn find(session: &Session) -> Result<Board<'_>, Failure> {
        let timeout = session.client.options().command_timeout;
        for endpoint in session.endpoints() {
            let places = endpoint.resolve().await.unwrap_or_default();
            if places.iter().any(|place: &SocketAddr| is_own_address(place.ip())) {
                return Ok(Board { endpoint, timeout });
            }
        }
        match session.endpoints() {
            [endpoint] => Ok(Board { endpoint, timeout }),
            _ => Err(Failure::bad_arguments(
                "a service belongs to the board that serves it: run this command there, or name that board alone with --endpoints",
            )),
        }
    }

    /// Sends a request about a service. Returns the body of a successful response.
    async fn ask(&self, method: &str, service: &str, what: &str, body: &str) -> Result<String, Failure> {
        let name = plain_name(service).map_err(Failure::bad_arguments)?;
        self.page(method, &format!("/services/{name}{what}"), body).await
    }

    async fn page(&self, method: &str, path: &str, body: &str) -> Result<String, Failure> {
        let request = PlainRequest { method, path, content_type: "application/json", body };
        let answer = ask_plain(self.endpoint, request, self.timeout)
            .await
            .map_err(|error| unreached(self.endpoint, error))?;
        let text = String::from_utf8_lossy(&answer.body).trim_end().to_owned();
        match answer.status {
            200 => Ok(text),
            404 if text.starts_with("404") => {
                Err(Failure::error(format!("{}: its version of Solder has no services", self.endpoint)))
            }
            _ => Err(Failure::error(text)),
        }
    }

    /// Waits for the first health check and prints its result.
    async fn tell_state(&self, service: &str) -> Result<(), Failure> {
        let name = plain_name(service).map_err(Failure::bad_arguments)?;
        let board = self.page("GET", "/self/board", "").await?;
        let begun = Instant::now();
        while begun.elapsed() < CHECKED {
            let own = self.page("GET", &format!("/self/services/{name}"), "").await;
            if let Some(instance) = own.ok().and_then(|text| Instance::parse(text.as_bytes())) {
                return say(match instance.healthy {
                    true => format!("{name} is served by {board} at {}", place(&instance)),
                    false => format!("{name} is added to {board}, but is not healthy: {}", instance.error),
                });
            }
            Timer::after(LOOK_EVERY).await;
        }
        say(format!("{name} is added to {board}, which has not published it yet: see `solder service list`"))
    }
}

fn unreached(endpoint: &Endpoint, error: String) -> Failure {
    if error.contains("certificate") {
        Failure::error(error)
    } else {
        Failure::error(format!("{error}: {}", server_down([&*endpoint.to_string()])))
    }
}

fn place(instance: &Instance) -> String {
    match instance.place() {
        Some(place) if instance.port > 0 => place.to_string(),
        Some(place) => place.ip().to_string(),
        None => "no address".to_owned(),
    }
}

fn range(service: Option<&str>) -> Result<KeyRange, Failure> {
    let below = match service.map(plain_name).transpose().map_err(Failure::bad_arguments)? {
        Some(name) => format!("{SERVICES}{name}/"),
        None => SERVICES.to_owned(),
    };
    Ok(KeyRange::prefix(below.as_bytes()))
}

fn instances(answer: &RangeResponse) -> impl Iterator<Item = (&str, &str, Instance)> {
    answer.kvs.iter().filter_map(|kv| {
        let (service, board) = of_key(&kv.key)?;
        Some((service, board, Instance::parse(&kv.value)?))
    })
}

fn state(instance: &Instance) -> String {
    if instance.healthy { "healthy".to_owned() } else { format!("failing: {}", instance.error) }
}

/// Formats an instance's address and health, for the end of a `service watch` line.
fn seen(instance: &Instance) -> String {
    format!("({}): {}", place(instance), state(instance))
}

/// Gets the listing from the server instead of from the keys. The server also knows the services of offline boards, and
/// probes services itself if its data is stale.
async fn listing(service: Option<&str>, session: &Session) -> Result<Listing, Failure> {
    let request = store::at(range(service)?, 0);
    let path = format!("/{}", String::from_utf8_lossy(&request.key).trim_end_matches('/'));
    let parse = |text: &str| match service {
        Some(_) => serde_json::from_str(text)
            .map(|instances| Listing::from([(path[SERVICES.len() + 1..].to_owned(), instances)])),
        None => serde_json::from_str(text),
    };
    // A linearizable read selects an up-to-date board, and waits until that board has all changes.
    let client = session.client.impatient();
    let stored = match client.range(&request).await {
        Err(error) if is_unanswered(&error) => {
            session.tell_own_view("services").await;
            RangeResponse::default()
        }
        stored => stored?,
    };
    match client.page("GET", &path).await {
        Ok(text) => Ok(parse(&text).map_err(|error| format!("the response is invalid: {error}"))?),
        // There is no such service, or the server is etcd.
        Err(ClientError::Refused { message, .. }) if message.contains("answered 404") => {
            let mut all = Listing::new();
            for (service, board, instance) in instances(&stored) {
                all.entry(service.into()).or_default().insert(board.into(), instance);
            }
            Ok(all)
        }
        Err(error) => Err(error.into()),
    }
}

async fn list(service: Option<&str>, session: &Session) -> Result<(), Failure> {
    let mut rows = vec![["SERVICE", "BOARD", "PLACE", "TAGS", "STATE"].map(str::to_owned)];
    for (service, instances) in listing(service, session).await? {
        let row = |(board, one): (String, Instance)| {
            [service.clone(), board, place(&one), one.tags.join(","), state(&one)]
        };
        rows.extend(instances.into_iter().map(row));
    }
    if rows.len() == 1 {
        let none = "there are no services: `solder service add web --port 8080` on a board adds one";
        return Err(service.map_or_else(|| Failure::error(none), not_served));
    }
    Output::new().columns(&rows);
    Ok(())
}

fn not_served(service: &str) -> Failure {
    Failure::error(format!("no board serves {service}: see `solder service list`"))
}

async fn resolve(service: &str, session: &Session) -> Result<(), Failure> {
    let all: Vec<Instance> =
        listing(Some(service), session).await?.into_values().flat_map(BTreeMap::into_values).collect();
    let mut output = Output::new();
    let healthy = all.iter().filter(|instance| instance.healthy);
    let lines = healthy.map(|instance| output.line(place(instance))).count();
    match (lines, all.len()) {
        (0, 0) => Err(not_served(service)),
        (0, _) => Err(Failure::error(format!(
            "no instance of {service} is healthy: see `solder service list {service}`"
        ))),
        _ => Ok(()),
    }
}

async fn watch(service: Option<&str>, session: &Session) -> Result<(), Failure> {
    let range = range(service)?;
    let answer = session.range(range.clone(), "services").await?;
    for (service, board, instance) in instances(&answer) {
        Output::new().single_line(format_args!("{service} at {board} {}", seen(&instance)));
    }
    let start_revision = answer.header.map_or(0, |header| header.revision + 1);
    let mut changes = session.client.watch(store::watch(range, start_revision));
    loop {
        let response = changes.next().await?;
        if response.canceled {
            return Err(Failure::error(format!("the watch has ended: {}", response.cancel_reason)));
        }
        for event in response.events {
            let kv = event.kv.unwrap_or_default();
            let Some((service, board)) = of_key(&kv.key) else { continue };
            let text = match (event.kind, Instance::parse(&kv.value)) {
                (EventType::Delete, _) => format!("{service} at {board}: gone"),
                (_, Some(instance)) => format!("{service} at {board} {}", seen(&instance)),
                (_, None) => continue,
            };
            Output::new().single_line(text);
        }
    }
}

/// Runs a command and registers it as a service until it exits. If this process is killed, the board notices the
/// missing heartbeats.
///
/// An invalid description is rejected before the command starts. Later errors from the board do not stop the command,
/// which may need to run while the server restarts.
async fn run_command(arguments: RunArguments, session: &Session) -> Result<(), Failure> {
    let RunArguments { description, command } = arguments;
    let Description { check, interval, timeout, failures, .. } = &description;
    let given = [("check", check), ("interval", interval), ("timeout", timeout), ("failures", failures)];
    if let Some((flag, _)) = given.iter().find(|(_, value)| value.is_some()) {
        let what = format_args!("the command is healthy as long as it runs: leave out --{flag}");
        return Err(Failure::bad_arguments(what));
    }
    let interval = format!("{}s", BEAT.as_secs());
    let more = [("temporary", "true"), ("check", "heartbeat"), ("interval", &*interval), ("failures", "3")];
    let pairs = description.pairs(&more);
    plain_name(&description.service).map_err(Failure::bad_arguments)?;
    Service::read(&pairs, false).map_err(Failure::bad_arguments)?;
    let (board, body) = (Board::find(session).await?, body(&pairs));
    // On a stop signal, wait for the command to exit, so that the service can be removed immediately afterwards.
    let mut signals = child::stop_signals()?;
    let (_, ended) = child::start(Process::new(&command[0]).args(&command[1..]), &mut signals)?;
    let (mut is_added, mut told) = (false, None);
    let beating = async {
        loop {
            // A restarted server forgets temporary services, so register again if the heartbeat fails.
            is_added = is_added && board.ask("PUT", &description.service, "/pass", "").await.is_ok();
            if !is_added {
                match board.ask("PUT", &description.service, "", &body).await {
                    Ok(_) => is_added = true,
                    // Do not repeat the same error.
                    Err(failure) if failure.line != told => {
                        let reason = failure.line.as_deref().unwrap_or_default();
                        errln!("{reason}. The command runs all the same");
                        told = failure.line;
                    }
                    Err(_) => {}
                }
            }
            Timer::after(BEAT).await;
        }
    };
    let status = or(ended, beating).await;
    // Ignore errors: if the server has stopped, the temporary service is gone too.
    let _ = board.ask("DELETE", &description.service, "?temporary", "").await;
    match status {
        Ok(status) if status.success() => Ok(()),
        // Exit as a shell would: with the command's status, or 128 plus the signal number.
        Ok(status) => {
            std::process::exit(status.code().unwrap_or_else(|| 128 + status.signal().unwrap_or_default()))
        }
        Err(error) => Err(Failure::error(go::reason(&error))),
    }
}
