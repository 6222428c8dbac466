//! Solder's command line: parses the arguments, runs the command and prints the result. This crate
//! is internal.
//!
//! - `commands` has one module for each command, grouped by subject.
//! - `output` formats responses, and writes to standard output and standard error.
//! - `parser` turns the arguments into a command.
//! - `support` has the code that commands share, such as the client session and prompts.
//!
//! `output` and `support` do not import from `commands`.
//!
//! ```text
//!   arguments --clap--> Command --+--> client commands (get, put, ..) --> Session --> output
//!                                 +--> local commands (serve, join, wal, ..)
//! ```
//!
//! Results go to standard output, and an error goes to standard error. With `-w json`, both are
//! JSON (see `Printer` and `ErrorCode`). Exit statuses follow etcdctl (see `Status`). A command
//! line that cannot be parsed exits with 2, or with 1 in etcdctl mode, which is when the binary is
//! invoked as `etcdctl`. Invoked as `etcd`, it runs the server.

#[macro_use(errln)]
extern crate solder_process;

#[macro_use]
mod output;

mod commands;
mod extension;
mod parser;
mod program;
mod support;

use std::ffi::OsString;
use std::path::Path;
use std::process::ExitCode;

use clap::{Parser, Subcommand};
use solder_config::Dialect;
pub use solder_process::error_codes;
use solder_process::{
    CliError, CliResult, ErrorCode, Progress, Status, child, go, progress, store,
};

use self::commands::client;
use self::commands::cluster::{discovery, join, login, restore, snapshot};
#[cfg(feature = "gpio")]
use self::commands::gpio::{fail_safe, run_device};
use self::commands::keys::export::{ExportArgs, import::ImportArgs};
pub use self::commands::keys::txn::{ParseTxnError, parse as parse_txn};
use self::commands::server::{
    as_etcd, check_config, check_downgrade, copy_config, purge_warning, reload, serve,
    upgrade_lock, wal,
};
use self::commands::singleton;
use self::commands::tools::demo;
pub use self::extension::Commands;
// The other modules import the most common of these items from here, as in
// `use crate::{Output, Session, go}`.
use self::output::print::{Format, Response};
use self::output::printer::{Printer, Report, print_notice};
use self::output::{Output, error_format, help};
pub use self::parser::{check_arguments, leaf_commands};
pub use self::program::Program;
use self::support::globals::GlobalArgs;
use self::support::session::{Session, os_bytes};
use self::support::systemd::config_copy;
use self::support::{argument_file, values};

/// A low-memory, etcd-compatible store for ARM boards, their devices and services.
#[derive(Parser)]
#[command(name = "solder", version)]
struct Cli {
    #[command(flatten)]
    globals: GlobalArgs,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Run the server
    ///
    /// The server accepts etcd's flags. By default, it listens for clients on 127.0.0.1:2379.
    Serve(solder_config::Flags),
    /// Join a cluster using an invite URL, or replace a dead SD card
    ///
    /// Create the URL with 'solder invite' on a board in the cluster. Solder must run as a systemd
    /// service on this board.
    ///
    /// The command saves the URL in the config file, restarts the service, and exits when the board
    /// is a member. Until then, 'systemctl status solder' shows what the board is waiting for, and
    /// clients get status 503. On a running member of the URL's cluster, the command does nothing.
    #[command(after_help = help::AFTER_A_LOSS)]
    Join(join::JoinArgs),
    /// Back up the store, or with --full the whole board
    ///
    /// Run 'sudo solder backup --full FILE' on each board. Only a full backup has what a new SD card
    /// needs to become this board, such as its devices.
    ///
    /// Without --full, this is like 'solder snapshot save', but uses the first endpoint that works.
    /// 'solder backup -' writes the snapshot to standard output.
    #[command(mut_arg("file", |file| file.required(true)))]
    #[command(after_help = help::AFTER_A_LOSS)]
    Backup(snapshot::full::BackupArgs),
    /// Start a new cluster from a backup, if all boards are lost
    ///
    /// On a member, this rolls back to the backup, and the other boards must then join again. On a
    /// new SD card, the command stops if the backup's cluster still has a quorum.
    ///
    /// The board's current data is moved to a backup. Solder must run as a systemd service on this
    /// board.
    ///
    /// A full backup also restores the CA key, and the board's name, files, services and units. A
    /// board that is set up under another name keeps its own. If the power fails while the files
    /// change, the service does not start until you run the command again.
    ///
    /// If this board or a running member has newer data of the same cluster, the users, passwords,
    /// invitations and access tokens stay as they are now. Otherwise they come from the snapshot,
    /// and you choose which tokens stay valid. The command warns if revocations may be missing.
    /// The CA key comes from the board's data or from FILE.authority.
    /// Without that key or your own HTTPS certificate, each laptop and phone needs a new token.
    ///
    /// Authentication is on afterwards if it is on in the snapshot or on the board. If only the
    /// board has it on, the board keeps its users. If the board's database is unreadable, the
    /// snapshot's setting applies.
    ///
    /// The command undoes its changes if a step fails, if you interrupt it, or if the server is not
    /// ready after 10 minutes. It keeps running if your SSH connection is lost. After a power cut,
    /// the board has either the old or the new data. If it has the old data, run the command again.
    #[command(after_help = help::AFTER_A_LOSS)]
    Restore(restore::RestoreArgs),
    /// Recover from a lost quorum using only this board
    ///
    /// Use this as a last resort, when the other boards are permanently lost. Writes that only the
    /// other boards have received are lost. The old data directory is kept as a backup. Solder must
    /// run as a systemd service on this board.
    ///
    /// The command undoes its changes if a step fails, if you interrupt it, or if the server is not
    /// ready after 10 minutes. It keeps running if your SSH connection is lost. After a power cut,
    /// the board has either the old or the new data. If it has the old data, run the command again.
    #[command(after_help = help::AFTER_A_LOSS)]
    Recover(restore::recover::RecoverArgs),
    /// Print keys as a text file for version control
    ///
    /// The file has the automations, limits and labels of devices, and your own keys. It leaves out
    /// live state, the values of virtual numbers, commands, overrides, queued jobs, drains,
    /// Solder's secrets, and all keys with a lease. To apply the file, run 'solder import FILE'.
    ///
    /// The exported keys must fit in memory.
    Export(ExportArgs),
    /// Apply a file from 'solder export'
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
    /// Log in to a cluster using a URL from 'solder access new'
    ///
    /// The command checks the CA's fingerprint in the URL, and saves the boards' addresses and
    /// public keys. Later commands update that list, and send the token's secret only to those
    /// boards. They try the next board if one is unreachable, and find boards with new addresses by
    /// name. None of this depends on the boards' clocks. A board that was restored from a full
    /// backup is accepted too, because its old key has signed its new key.
    ///
    /// Solder keeps one login for each cluster and token name. The new login becomes the selected
    /// login, which commands use unless you pass --login NAME.
    Login(login::LoginArgs),
    /// Delete one login that 'solder login' saved
    ///
    /// If you delete the selected login, commands return to the login that was selected before it.
    Logout(login::LogoutArgs),
    /// Validate the server's settings
    ///
    /// Also shows where each value comes from. Warns about missing hardware and programs, and about
    /// devices that share a line. These warnings do not change the exit status, because the server
    /// starts anyway. The command switches nothing.
    ///
    /// If you pass flags or environment variables, the command checks the settings that 'solder
    /// serve' would use, instead of those of the systemd service.
    CheckConfig(check_config::CheckConfigArgs),
    /// Show which version this board's data needs
    ///
    /// Also prints the steps to go back to an older version. The server may be running or stopped.
    /// The Debian package refuses a downgrade that fails this check.
    CheckDowngrade(check_downgrade::CheckDowngradeArgs),
    /// Apply the edited config files to the running service
    ///
    /// Does the same as 'systemctl reload solder', and prints what has changed or why the reload
    /// has failed.
    Reload,
    /// Save the configuration that the service starts with
    ///
    /// The systemd service runs this command as root before each start. Device programs and 'solder
    /// fail-safe' use the copy, so that editing the config file cannot keep an output on.
    CopyConfig(copy_config::CopyConfigArgs),
    /// Run the program configured for a device on this board
    ///
    /// The systemd service calls this command. Run it yourself to debug a device's program. It
    /// reads the current config files, so you can test a change before you apply it. With sudo, the
    /// program runs in the same systemd unit as it does for the service.
    #[cfg(feature = "gpio")]
    RunDevice(run_device::RunDeviceArgs),
    /// Set outputs to their safe level after a server crash
    ///
    /// The systemd service runs this command automatically. With another supervisor, run it
    /// whenever the server exits, as the server's user and with its RUNTIME_DIRECTORY. Without that
    /// directory, give it the server's --data-dir, and the --config-file as it was at the server's
    /// last start or successful reload.
    #[cfg(feature = "gpio")]
    FailSafe(fail_safe::FailSafeArgs),
    #[command(hide = true)]
    Singleton(singleton::SingletonArgs),
    #[command(hide = true)]
    UpgradeLock(upgrade_lock::UpgradeLockArgs),
    #[command(hide = true)]
    PurgeWarning,
    /// Start a temporary cluster on this machine.
    Demo(demo::DemoArgs),
    /// Bootstrap a new cluster with a discovery URL.
    #[command(subcommand)]
    Discovery(discovery::DiscoveryCommand),
    /// Inspect, verify or repair the write-ahead log (WAL).
    #[command(subcommand)]
    Wal(wal::WalCommand),
    #[command(flatten)]
    Client(client::ClientCommand),
    /// Print a shell completion script.
    #[command(alias = "completions")]
    Completion(help::CompletionArgs),
    /// Write man pages.
    Man(help::ManArgs),
}

impl Command {
    /// Whether the command's output is part of a server's log, which `SOLDER_WRITE_OUT` does not
    /// affect.
    fn writes_server_log(&self) -> bool {
        let is_in_service = || config_copy::own_invocation().is_some();
        match self {
            Command::Serve(_) | Command::Discovery(discovery::DiscoveryCommand::Serve(_)) => true,
            Command::Reload | Command::CopyConfig(_) => is_in_service(),
            #[cfg(feature = "gpio")]
            Command::FailSafe(_) => is_in_service(),
            _ => false,
        }
    }
}

/// The commands of etcdctl, for when the binary is called by that name.
#[derive(Parser)]
#[command(name = "etcdctl", version, about = "Run etcdctl's commands with Solder")]
struct EtcdctlCli {
    #[command(flatten)]
    globals: GlobalArgs,
    #[command(subcommand)]
    command: client::ClientCommand,
}

pub fn main(program: &'static Program) -> ExitCode {
    program.start();

    match parse_and_run() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => ExitCode::from(error.print().status as u8),
    }
}

fn parse_and_run() -> CliResult {
    let name = std::env::args_os().next().unwrap_or_default();
    let name = Path::new(&name).file_name().unwrap_or_default();
    let as_etcdctl = name == "etcdctl";

    // Until the command line is parsed, the format of errors comes from a search for the flag.
    // etcdctl's errors are text in every format.
    let variable = std::env::var_os("SOLDER_WRITE_OUT");
    let set_error_format = |args: &[OsString]| {
        if !as_etcdctl {
            error_format::set(error_format::requested(args, variable.as_deref()));
        }
    };

    let args: Vec<OsString> = std::env::args_os().collect();
    set_error_format(&args);
    let mut args = argument_file::expand(args)?;
    let dialect = as_etcd::dialect(name, &args);
    if dialect == Dialect::Etcd {
        if as_etcd::asks_for_version(&args) {
            as_etcd::print_version(Program::running().commit);
            return Ok(());
        }
        as_etcd::reject_proxy_commands(&args)?;
        as_etcd::imply_serve(&mut args);
    }

    let parsed = if args.get(1).is_some_and(|command| command == "serve") {
        solder_daemon::tune_allocator_for_parsing();
        parser::parse(args, as_etcdctl)
    } else {
        parser::parse_on_own_thread(args, as_etcdctl)
    };
    // Commands such as `render` run for months, and never need this much heap again.
    solder_daemon::return_free_pages();
    set_error_format(&parsed.args);

    if as_etcdctl {
        let (cli, _): (EtcdctlCli, _) = parser::extract(parsed.matches, &parsed.args, as_etcdctl)?;
        return client::run(cli.command, cli.globals, as_etcdctl);
    }

    let (cli, leaf_name): (Cli, _) = parser::extract(parsed.matches, &parsed.args, as_etcdctl)?;
    let format = if cli.command.writes_server_log() {
        error_format::requested(&parsed.args, None)
    } else {
        // Only client commands reject an unknown format.
        cli.globals.style().map_or(Format::Simple, |style| style.format)
    };
    error_format::set(format);

    let result = run(cli, dialect, Printer::new(format));
    if READING_COMMANDS.contains(&&*leaf_name) { result.map_err(CliError::of_read) } else { result }
}

/// The last words of the commands that change nothing in the cluster. If any other command gets no
/// response, its outcome is unknown.
const READING_COMMANDS: &[&str] = &[
    "automations",
    "backup",
    "export",
    "get",
    "hashkv",
    "health",
    "history",
    "list",
    "login",
    "ls",
    "render",
    "resolve",
    "save",
    "status",
    "timetolive",
    "watch",
    "why",
    "wires",
];

/// Runs a command outside etcdctl mode. Client commands get their printer from their session.
fn run(args: Cli, dialect: Dialect, printer: Printer) -> CliResult {
    match args.command {
        Command::Serve(flags) => serve::run(&flags.with_dialect(dialect)).map_err(CliError::daemon),
        Command::Join(args) => join::run(args, printer),
        Command::Backup(backup) => snapshot::full::run(backup, args.globals, printer),
        Command::Export(export) => {
            client::run(client::ClientCommand::Export(export), args.globals, false)
        }
        Command::Import(import) => {
            client::run(client::ClientCommand::Import(import), args.globals, false)
        }
        Command::Restore(args) => restore::run(&args, printer),
        Command::Recover(args) => restore::recover::run(&args, printer),
        Command::Login(login_args) => login::run(login_args, &args.globals, printer),
        Command::Logout(logout_args) => login::logout(logout_args, &args.globals, printer),
        Command::Reload => reload::run(args.globals, printer),
        Command::CopyConfig(args) => copy_config::run(&args, printer).map_err(CliError::daemon),
        Command::CheckDowngrade(args) => check_downgrade::run(&args, printer),
        Command::CheckConfig(args) => {
            check_config::run(args, dialect, printer).map_err(CliError::daemon)
        }
        #[cfg(feature = "gpio")]
        Command::RunDevice(args) => run_device::run(&args, printer),
        #[cfg(feature = "gpio")]
        Command::FailSafe(args) => fail_safe::run(&args, printer),
        Command::Singleton(args) => singleton::run(&args),
        Command::PurgeWarning => purge_warning::run(),
        Command::UpgradeLock(lock) => async_io::block_on(upgrade_lock::run(&lock, args.globals)),
        Command::Demo(args) => demo::run(args, printer).map_err(CliError::daemon),
        Command::Discovery(command) => discovery::run(command, args.globals),
        Command::Wal(command) => wal::run(command, printer).map_err(CliError::daemon),
        Command::Client(command) => client::run(command, args.globals, false),
        Command::Completion(args) => help::completion(&args, parser::full_tree(false)),
        Command::Man(args) => help::man(&args, parser::full_tree(false), printer),
    }
}
