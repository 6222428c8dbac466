//! Defines and dispatches the top-level commands for services.

mod service;
mod singleton;
mod status;

use clap::{ArgMatches, FromArgMatches as _, Subcommand};
use solder_api::status::ReceivedStatus;
use solder_cli::{Action, Commands, Context, Outline};
use solder_cli_base::CliResult;

#[derive(Subcommand)]
enum ServicesCommand {
    /// Register services and find them by name.
    #[command(subcommand)]
    Service(Box<service::ServiceCommand>),
    #[command(hide = true)]
    Singleton(singleton::SingletonArgs),
}

static OUTLINE: Outline = Outline {
    in_etcdctl: &["service"],
    local: &["singleton"],
    reading: &["resolve"],
    common_groups: &[("Devices and services", &["service"])],
    all_groups: &[("Devices and services", &["service"])],
    everyday_flags: &[
        ("service add", &["port", "id", "address", "check", "interval", "tag"]),
        ("service run", &["port", "id", "address", "tag"]),
    ],
    examples: include_str!("examples.txt"),
    ..Outline::EMPTY
};

impl ServicesCommand {
    fn run(self, context: Context) -> CliResult {
        match self {
            ServicesCommand::Service(command) => context
                .run_client(command.needs(), |session| Box::pin(service::run(*command, session))),
            ServicesCommand::Singleton(args) => singleton::run(&args),
        }
    }
}

impl Commands for crate::Services {
    fn outline(&self) -> &'static Outline {
        &OUTLINE
    }

    fn status_lines(&self, status: &ReceivedStatus) -> serde_json::Result<Vec<String>> {
        status::lines(status)
    }

    fn has_command(&self, name: &str) -> bool {
        ServicesCommand::has_subcommand(name)
    }

    fn define(&self, root: clap::Command) -> clap::Command {
        ServicesCommand::augment_subcommands(root)
    }

    fn parse(&self, matches: &ArgMatches) -> Result<Action, clap::Error> {
        let command = ServicesCommand::from_arg_matches(matches)?;
        Ok(Box::new(|context| command.run(context)))
    }
}
