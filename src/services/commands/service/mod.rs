//! `solder service`: registers services on this board, and lists, watches or resolves the services
//! of all boards.
//!
//! A service is a name, such as `web`. Each copy of it is an instance, stored in a key under
//! `SERVICES_PREFIX`. `add`, `remove`, `pass`, `fail` and `run` send plain HTTP requests to the
//! local board, which runs the health checks and writes that key. The other commands can use any
//! board.

mod description;
mod drain;
mod file;
mod instance;
mod query;
mod register;
mod resolve;
mod temporary;

use std::ffi::OsString;

use clap::{Args, Subcommand};
use solder_cli::{ClientNeeds, LongRunning, Session};
use solder_cli_base::{CliError, CliResult};
use solder_service_runtime::{InstanceId, validate_id, validate_name};

use self::description::ServiceArgs;
use self::drain::DrainArgs;
use self::resolve::ResolveArgs;
use crate::client::drains::DrainAction;

#[derive(Subcommand)]
pub(crate) enum ServiceCommand {
    /// Register a service on this board
    ///
    /// All boards can then find the service by name. Adding a service again replaces all its
    /// settings.
    ///
    /// If SERVICE ends in .json or contains '/', it is a service definition file in Consul's JSON
    /// format. The command then takes no other settings, and prints one line for each service.
    Add(ServiceArgs),
    /// List services with their boards, addresses and health.
    List {
        /// List only this service.
        service: Option<String>,
        /// List only instances with this tag. If repeated, an instance needs all the tags.
        #[arg(long = "tag", value_name = "TAG")]
        tags: Vec<String>,
    },
    /// Watch services for changes.
    Watch {
        /// Watch only this service.
        service: Option<String>,
    },
    /// Print the addresses of a service's healthy instances
    ///
    /// Prints one ADDRESS:PORT line for each distinct address. The exit status is 1 if no instance
    /// is healthy.
    Resolve(ResolveArgs),
    /// Remove a service that was added on this board
    ///
    /// For a singleton that runs on no board, this makes the cluster stop expecting it.
    Remove(InstanceArgs),
    /// Report that a service with a heartbeat check is healthy
    ///
    /// A service that has failed repeatedly becomes healthy after up to a minute.
    Pass(InstanceArgs),
    /// Report that a service with a heartbeat check is unhealthy.
    Fail {
        #[command(flatten)]
        instance: InstanceArgs,
        /// What is wrong, for 'solder status' to show.
        #[arg(long, value_name = "TEXT")]
        reason: Option<String>,
    },
    /// Stop sending clients to a service or a whole board
    ///
    /// The service keeps running. The drain lasts until 'service undrain', even across reboots. It
    /// survives a repeated 'service add' or 'service run', but 'service remove' ends it.
    ///
    /// A board's drain also covers instances that are added later. Ending it does not end the
    /// drains of single instances.
    ///
    /// A singleton moves to another board, and the command waits for that. If no other board can
    /// take over, the singleton keeps serving clients, and the command prints a warning.
    Drain {
        #[command(flatten)]
        target: DrainArgs,
        /// Why it is drained, for 'service list' to show.
        #[arg(long, value_name = "TEXT")]
        reason: Option<String>,
    },
    /// Send clients to a drained service or board again.
    Undrain(DrainArgs),
    /// Run a command and register it as a service until it exits
    ///
    /// The service is healthy as long as the command runs, so 'service run' rejects --check,
    /// --interval, --timeout and --failures.
    ///
    /// If the board does not respond or already has the service, the command runs anyway, and
    /// Solder retries every 5 seconds. If 'service run' itself is killed, the command is stopped,
    /// and the service is removed within 15 seconds.
    Run {
        #[command(flatten)]
        description: ServiceArgs,
        /// The command to run and its arguments, after '--'.
        #[arg(last = true, required = true)]
        command: Vec<OsString>,
    },
}

impl ServiceCommand {
    pub(super) fn needs(&self) -> ClientNeeds {
        match self {
            ServiceCommand::Run { .. } => LongRunning::new("service run").into(),
            ServiceCommand::Watch { .. } => LongRunning::new("service watch").into(),
            _ => ClientNeeds::SERVER,
        }
    }
}

/// Selects an instance on this board.
#[derive(Args)]
pub(crate) struct InstanceArgs {
    /// The name of the service.
    service: String,
    /// The instance's ID, if it was added with --id.
    #[arg(long, value_name = "ID")]
    id: Option<String>,
}

impl InstanceArgs {
    fn parse(&self) -> CliResult<InstanceId> {
        let service = validate_name(&self.service).map_err(CliError::usage)?;
        let id = validate_id(self.id.as_ref().unwrap_or(&service)).map_err(CliError::usage)?;
        Ok(InstanceId::new(&service, &id))
    }
}

pub(crate) async fn run(command: ServiceCommand, session: &Session) -> CliResult {
    match command {
        ServiceCommand::Add(args) if file::is_path(&args.service) => {
            register::add_file(&args, session).await
        }
        ServiceCommand::Add(args) => register::add(&args, session).await,
        ServiceCommand::Remove(instance) => register::remove(&instance, session).await,
        ServiceCommand::Pass(instance) => register::pass(&instance, session).await,
        ServiceCommand::Fail { instance, reason } => {
            register::fail(&instance, &reason.unwrap_or_default(), session).await
        }
        ServiceCommand::Drain { target, reason } => {
            let reason = &reason.unwrap_or_default();
            drain::run(&target, DrainAction::Start { reason }, session).await
        }
        ServiceCommand::Undrain(target) => drain::run(&target, DrainAction::End, session).await,
        ServiceCommand::List { service, tags } => {
            query::list(service.as_deref(), &tags, session).await
        }
        ServiceCommand::Resolve(args) => resolve::run(&args, session).await,
        ServiceCommand::Watch { service } => query::watch(service.as_deref(), session).await,
        ServiceCommand::Run { description, command } => {
            temporary::run(description, &command, session).await
        }
    }
}
