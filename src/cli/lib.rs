//! Solder's command line: parses the arguments, runs the command and prints the result. This crate is internal.
//!
//! - `commands` has one module for each command, grouped by subject.
//! - `output` formats responses, and writes to standard output and standard error.
//! - `support` has the code that commands share, such as the client session, prompts and systemd.
//!
//! ```text
//!   arguments --clap--> Command --+--> client commands (get, put, ..) --> Session --> output
//!                                 +--> local commands (serve, join, wal, ..)
//! ```
//!
//! Results go to standard output, and an error is one line on standard error. Exit statuses follow etcdctl (see
//! `Status`). A command line that cannot be parsed exits with 2, or with 1 in etcdctl mode, which is when the binary
//! is invoked as `etcdctl`.

#[macro_use]
mod output;

mod commands;
mod support;

use std::{ffi::OsString, path::Path, process::ExitCode, sync::OnceLock};

use clap::{CommandFactory as _, Parser, Subcommand, error::ContextKind};
use solder_server::config;

#[cfg(feature = "gpio")]
use self::commands::edge::gpio::{fail_safe, run_device};
pub use self::commands::keys::txn::parse as parse_txn;
// The other modules import the most common of these items from here, as in `use crate::{Output, Session, go}`.
use self::{
    commands::{
        client,
        cluster::{discovery, join, login, restore},
        server::{check_config, serve, wal},
        tools::demo,
    },
    output::{
        Output, go, help,
        print::{Answer, Format},
        say,
    },
    support::{
        argument_file, child,
        failure::{Failure, Status},
        flags,
        session::{Globals, Session, bytes},
        store, values,
    },
};

/// The commit that the executable was built from, if it is known.
static COMMIT: OnceLock<Option<&str>> = OnceLock::new();

/// Join Raspberry Pis into a cluster that shares devices, services and an etcd-compatible key-value store.
#[derive(Parser)]
#[command(name = "solder", version)]
struct Arguments {
    #[command(flatten)]
    globals: Globals,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Run the server
    ///
    /// The server accepts etcd's flags. By default, it listens for clients on 127.0.0.1:2379.
    Serve(config::Flags),
    /// Join a cluster using an invite URL
    ///
    /// Create the URL with 'solder invite' on a board in the cluster. Solder must run as a systemd service on this board.
    Join(join::Arguments),
    /// Restore this board from a snapshot
    ///
    /// The board's current data is moved to a backup. Solder must run as a systemd service on this board.
    Restore(restore::Arguments),
    /// Continue with this board alone after the others are lost for good
    ///
    /// Use this as a last resort, when the cluster has no quorum. Writes that only the other boards have received are lost. The old
    /// data directory is kept as a backup. Solder must run as a systemd service on this board.
    Recover(restore::recover::Arguments),
    /// Log in to a cluster using a URL from 'solder access new'.
    Login(login::Arguments),
    /// Delete the credentials that 'solder login' saved.
    Logout,
    /// Validate the server's settings and show where each value comes from.
    CheckConfig(config::Flags),
    /// Run the program configured for a device on this board
    ///
    /// The service calls this command. Run it yourself to debug a device's program.
    #[cfg(feature = "gpio")]
    RunDevice(run_device::Arguments),
    /// Drive outputs to their safe level after the server has crashed
    #[cfg(feature = "gpio")]
    FailSafe(fail_safe::Arguments),
    /// Start a temporary cluster on this machine.
    Demo(demo::Demo),
    /// Bootstrap a new cluster with a discovery URL.
    #[command(subcommand)]
    Discovery(discovery::Command),
    /// Inspect, verify or repair the write-ahead log.
    #[command(subcommand)]
    Wal(wal::Command),
    #[command(flatten)]
    Client(client::Command),
    /// Print a shell completion script.
    #[command(alias = "completions")]
    Completion(help::Completion),
    /// Write man pages.
    Man(help::Man),
}

/// The commands of etcdctl, for when the binary is called by that name.
#[derive(Parser)]
#[command(name = "etcdctl", version, about = "etcdctl's commands, by solder")]
struct Etcdctl {
    #[command(flatten)]
    globals: Globals,
    #[command(subcommand)]
    command: client::Command,
}

pub fn main(commit: Option<&'static str>) -> ExitCode {
    COMMIT.get_or_init(|| commit);
    match parse_and_run() {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            if let Some(line) = failure.line {
                errln!("{line}");
            }
            ExitCode::from(failure.status as u8)
        }
    }
}

fn parse_and_run() -> Result<(), Failure> {
    let name = std::env::args_os().next().unwrap_or_default();
    let as_etcdctl = Path::new(&name).file_name().is_some_and(|name| name == "etcdctl");
    let command = values::read_as_settings(command(as_etcdctl));
    let arguments = argument_file::expand(std::env::args_os().collect())?;
    let arguments = flags::plain_dashes(arguments.into_iter(), &command);
    let arguments = config::double_dashes(arguments).into_iter().skip(1);
    let arguments = flags::plain_switches(arguments, &command);
    let command = values::allow_dashes(command, &arguments);
    if as_etcdctl {
        parse::<Etcdctl>(command, arguments, Status::Error)
            .and_then(|parsed| client::run(parsed.command, parsed.globals, true))
    } else {
        parse::<Arguments>(command, arguments, Status::BadConnection).and_then(run)
    }
}

fn command(as_etcdctl: bool) -> clap::Command {
    if as_etcdctl {
        help::grouped(flags::etcdctl_environment(Etcdctl::command()), "")
    } else {
        help::grouped(without_globals(Arguments::command()), help::GET_STARTED)
    }
}

/// Hides the flags for endpoints in the help of commands that do not connect to a server.
fn without_globals(command: clap::Command) -> clap::Command {
    let globals = command.get_arguments().filter(|argument| argument.is_global_set());
    let hidden: Vec<clap::Arg> = globals.map(|argument| argument.clone().hide(true)).collect();
    let hide = |command: clap::Command| command.args(&hidden);
    let setup = ["serve", "join", "restore", "recover", "login", "logout", "check-config"];
    let tools = ["demo", "wal", "completion", "man"];
    let devices = ["run-device", "fail-safe"].into_iter().filter(|_| cfg!(feature = "gpio"));
    let names = setup.into_iter().chain(tools).chain(devices);
    names
        .fold(command, |command, name| command.mut_subcommand(name, hide))
        .mut_subcommand("discovery", |command| command.mut_subcommand("serve", hide))
}

fn run(arguments: Arguments) -> Result<(), Failure> {
    match arguments.command {
        Command::Serve(flags) => serve::run(&flags).map_err(Failure::daemon),
        Command::Join(arguments) => join::run(arguments),
        Command::Restore(arguments) => restore::run(&arguments),
        Command::Recover(arguments) => restore::recover::run(&arguments),
        Command::Login(given) => login::run(given, &arguments.globals),
        Command::Logout => login::logout(),
        Command::CheckConfig(flags) => check_config::run(&flags).map_err(Failure::daemon),
        #[cfg(feature = "gpio")]
        Command::RunDevice(arguments) => run_device::run(&arguments),
        #[cfg(feature = "gpio")]
        Command::FailSafe(arguments) => fail_safe::run(&arguments),
        Command::Demo(arguments) => demo::run(arguments).map_err(Failure::daemon),
        Command::Discovery(command) => discovery::run(command, arguments.globals),
        Command::Wal(command) => wal::run(command).map_err(Failure::daemon),
        Command::Client(command) => client::run(command, arguments.globals, false),
        Command::Completion(arguments) => {
            help::completion(&arguments, command(false));
            Ok(())
        }
        Command::Man(arguments) => help::man(&arguments, command(false)),
    }
}

/// Parses the arguments. For `--help` and `--version`, prints the text and exits successfully. For invalid arguments,
/// reports the error and fails with `status`.
fn parse<T: clap::FromArgMatches>(
    command: clap::Command,
    arguments: Vec<OsString>,
    status: Status,
) -> Result<T, Failure> {
    let name = OsString::from(command.get_name());
    let matches = command.try_get_matches_from(std::iter::once(name).chain(arguments));
    let parsed = matches.and_then(|matches| T::from_arg_matches(&matches));
    parsed.map_err(|error| {
        if !error.use_stderr() {
            // If standard output is closed, there is nothing to do.
            let _ = error.print();
            std::process::exit(0)
        }
        let of = |kind| error.get(kind).map(ToString::to_string).unwrap_or_default();
        let (flag, command) = (of(ContextKind::InvalidArg), of(ContextKind::InvalidSubcommand));
        if let Some(reason) = flags::missing_command(&command) {
            return Failure::new(status, format_args!("there is no command {command:?}: {reason}"));
        }
        match flags::missing(&flag) {
            Some(reason) => Failure::new(status, format_args!("unknown flag {flag}: {reason}")),
            None => {
                eprint!("{}", error.render());
                Failure::silent(status)
            }
        }
    })
}
