//! `solder service`: registers services on this board, and lists, watches or resolves the services
//! of all boards.
//!
//! A service is a name, such as `web`. Each board that serves it has one instance, stored in a key
//! under `SERVICES_PREFIX`. `add`, `remove`, `pass` and `run` send plain HTTP requests to the local
//! board, which runs the health checks and writes that key. `list`, `resolve` and `watch` can use
//! any board.

mod local_board;
mod query;
mod temporary;

use std::collections::BTreeMap;
use std::ffi::OsString;

use clap::{Args, Subcommand};
use solder_edge::services::Instance;

use self::local_board::LocalBoard;
use crate::{CliResult, Format, Session, print_line};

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

pub(crate) async fn run(command: ServiceCommand, session: &Session) -> CliResult {
    match (&command, session.style.format) {
        (_, Format::Simple) | (ServiceCommand::List { .. }, Format::Table | Format::Json) => {}
        (_, format) => return Err(format.unsupported()),
    }

    match command {
        ServiceCommand::Add(description) => {
            let board = LocalBoard::find(session).await?;
            board.add(&description.service, &description.pairs(&[])).await?;
            board.print_first_check(&description.service).await
        }
        ServiceCommand::Remove { service } => {
            print_line(LocalBoard::find(session).await?.remove(&service).await?)
        }
        ServiceCommand::Pass { service } => {
            LocalBoard::find(session).await?.send_heartbeat(&service).await
        }
        ServiceCommand::List { service } => query::list(service.as_deref(), session).await,
        ServiceCommand::Resolve { service } => query::resolve(&service, session).await,
        ServiceCommand::Watch { service } => query::watch(service.as_deref(), session).await,
        ServiceCommand::Run { description, command } => {
            temporary::run(description, &command, session).await
        }
    }
}

fn address_text(instance: &Instance) -> String {
    match instance.socket_addr() {
        Some(address) if instance.port > 0 => address.to_string(),
        Some(address) => address.ip().to_string(),
        None => "no address".to_owned(),
    }
}
