//! Defines and dispatches the tools' top-level commands.

use std::ffi::OsString;

use clap::{ArgMatches, FromArgMatches as _, Subcommand};
use solder_cli::{Action, ClientNeeds, Commands, Context, Outline};
use solder_cli_base::{CliError, CliResult};

use crate::export::import::{self, ImportArgs};
use crate::export::{self, ExportArgs};
use crate::history::{self, HistoryArgs};
use crate::mirror::command::{self as mirror, MirrorArgs};
use crate::queue::command::{self as queue, QueueCommand};
use crate::render::command::{self as render, RenderArgs};
use crate::{argument_file, demo};

#[derive(Subcommand)]
enum ToolsCommand {
    /// Use job queues: each job goes to one worker.
    #[command(subcommand)]
    Queue(QueueCommand),
    /// Render a file from a template and keys, and keep it up to date
    ///
    /// The check and the reload run only if the output has changed. If either fails, Solder
    /// restores the old file, and after a failed reload also reloads that file. It retries after 1
    /// second, and doubles the delay up to 5 minutes. A new output is tried without that delay.
    ///
    /// Solder notices a changed key or template within 2 seconds, and overwrites an edited output
    /// file within a minute.
    ///
    /// `solder render @FILE` reads the arguments from a file. Variables and '~' are not expanded
    /// there. The file may also hold a whole command that starts with 'solder' or 'sudo solder'.
    ///
    /// A template may read 16 MiB from the store in 2000 requests, and produce 16 MiB of output.
    Render(RenderArgs),
    /// Copy keys from another Solder or etcd cluster
    ///
    /// The mirror runs continuously unless you pass --once, and resumes after an interruption.
    /// `solder mirror @FILE` reads the arguments from a file.
    ///
    /// On a slow link, a request may take --command-timeout plus one second for each 16 KiB. After
    /// a timeout, the mirror reads fewer keys at a time. A mirror that refuses to start exits with
    /// status 1.
    ///
    /// A source transaction is copied atomically if it has at most 127 keys and fits into one
    /// request. A mirror that is more than 10000 revisions behind skips values that are immediately
    /// overwritten. A value within 16 KiB of the request size limit may be written twice.
    #[command(verbatim_doc_comment)]
    Mirror(MirrorArgs),
    /// Print keys as a text file for version control
    ///
    /// The file has the automations, limits and labels of devices, and your own keys. It leaves out
    /// live state, the values of virtual numbers, commands, overrides, queued jobs, drains,
    /// Solder's secrets, and all keys with a lease. To apply the file, run 'solder import FILE'.
    ///
    /// The exported keys must fit in memory.
    Export(ExportArgs),
    /// Load keys from an export, or from a .env, JSON or TOML file
    ///
    /// With --prefix, the file is another program's configuration: a .env file, JSON, TOML, a
    /// directory, or the output of 'consul kv export'. Numbers stay as typed. Nested names are
    /// joined with '/'. A list is one JSON value, unless it holds tables, which are numbered
    /// from 0. A null, an empty table and a hidden file get no key. Consul's keys keep their names
    /// if all of them start with the prefix.
    ///
    /// In a .env file, ${NAME} and ${NAME:-default} read an earlier line, never the environment,
    /// and the last line for a name wins. What python-dotenv and Docker Compose read differently,
    /// such as $NAME, is an error. Single quotes keep a $.
    ///
    /// Solder checks the whole file first, and writes only the keys that differ. Up to 128 changes
    /// and 1.5 MiB are applied atomically. An import never changes a key outside the file's prefix,
    /// or a key that 'solder export' leaves out.
    ///
    /// If another client changes one of the keys, or the connection fails, the import stops and
    /// lists what it has applied. Run it again to apply the rest.
    ///
    /// The check covers the server's size limits, your permissions, and the changed automations.
    /// The keys under the file's prefix must fit in memory.
    ///
    /// If an import needs several transactions, it tries to keep together the changes of outputs
    /// that read each other. A new limit is never written after the rules that it guards.
    Import(ImportArgs),
    /// Show a key's earlier values
    ///
    /// Lists the changes that have not been compacted, newest first, and the command that restores
    /// the previous value. A board knows the time of a change only if it has run since then. In
    /// JSON output, `value` is null if it is binary or very large.
    History(HistoryArgs),
    /// Start a temporary cluster on this machine.
    Demo(demo::DemoArgs),
}

static OUTLINE: Outline = Outline {
    in_etcdctl: &["queue", "render", "mirror"],
    local: &["demo"],
    reading: &["export", "history", "render"],
    common_groups: &[("Get started", &["demo"]), ("Devices and services", &["render"])],
    all_groups: &[
        ("Run a board", &["demo"]),
        ("Keys", &["history", "export", "import"]),
        ("Built on keys", &["render", "queue", "mirror"]),
    ],
    everyday_flags: &[("render", &["env", "check", "reload", "strict", "once"])],
    examples: include_str!("examples.txt"),
    ..Outline::EMPTY
};

impl ToolsCommand {
    fn run(self, context: Context) -> CliResult {
        match self {
            ToolsCommand::Queue(command) => context
                .run_client(command.needs(), |session| Box::pin(queue::run(command, session))),
            ToolsCommand::Render(args) => {
                context.run_client(args.needs(), |session| Box::pin(render::run(args, session)))
            }
            ToolsCommand::Mirror(args) => {
                context.run_client(args.needs(), |session| Box::pin(mirror::run(args, session)))
            }
            ToolsCommand::Export(args) => {
                context.run_client(args.needs(), |session| Box::pin(export::run(args, session)))
            }
            ToolsCommand::Import(args) => context
                .run_client(ClientNeeds::SERVER, |session| Box::pin(import::run(args, session))),
            ToolsCommand::History(args) => context
                .run_client(ClientNeeds::SERVER, |session| Box::pin(history::run(args, session))),
            ToolsCommand::Demo(args) => demo::run(args, context.printer).map_err(CliError::daemon),
        }
    }
}

impl Commands for crate::Tools {
    fn outline(&self) -> &'static Outline {
        &OUTLINE
    }

    fn has_command(&self, name: &str) -> bool {
        ToolsCommand::has_subcommand(name)
    }

    fn define(&self, root: clap::Command) -> clap::Command {
        ToolsCommand::augment_subcommands(root)
    }

    fn parse(&self, matches: &ArgMatches) -> Result<Action, clap::Error> {
        let command = ToolsCommand::from_arg_matches(matches)?;
        Ok(Box::new(|context| command.run(context)))
    }

    fn expand_arguments(&self, args: Vec<OsString>) -> CliResult<Vec<OsString>> {
        argument_file::expand(args)
    }
}
