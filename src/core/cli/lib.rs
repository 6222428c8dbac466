//! Solder's command line: parses the arguments, runs the command and prints the result. This crate
//! is internal.
//!
//! - `commands` has one module for each of the core's commands, grouped by subject.
//! - `extension` has the trait [`Commands`], with which an extension adds commands.
//! - `output` formats responses, and writes to standard output and standard error.
//! - `parser` turns the arguments into a command, using the definitions that `tree` assembles.
//! - `support` has the code that commands share, such as the client session and prompts.
//!
//! `output` and `support` do not import from `commands`.
//!
//! ```text
//!   arguments --clap--> Command --+--> client commands (get, put, ..) --> Session --> output
//!                                 +--> local commands (serve, join, wal, ..)
//!                                 +--> an extension's commands
//! ```
//!
//! Results go to standard output, and an error goes to standard error. With `-w json`, both are
//! JSON (see `Printer` and `ErrorCode`). Exit statuses follow etcdctl (see `Status`). A command
//! line that cannot be parsed exits with 2, or with 1 in etcdctl mode, which is when the binary is
//! invoked as `etcdctl`. Invoked as `etcd`, it runs the server.

#[macro_use(errln)]
extern crate solder_cli_base;

#[macro_use]
mod output;

pub mod checks;
mod commands;
mod extension;
mod parser;
mod program;
mod support;
mod tree;

use std::ffi::OsString;
use std::path::Path;
use std::process::ExitCode;

use clap::Subcommand;
pub use solder_cli_base::error_codes;
use solder_cli_base::{
    CliError, CliResult, ErrorCode, Progress, Status, child, go, progress, store,
};
use solder_config::Dialect;

use self::commands::client;
pub use self::commands::cluster::snapshot::reject_stdin;
pub use self::commands::cluster::status::status_totals;
use self::commands::cluster::{backup, discovery, join, login, restore};
pub use self::commands::keys::get::is_serializable;
pub use self::commands::keys::put::read_value;
pub use self::commands::keys::txn::{ParseTxnError, parse as parse_txn};
pub use self::commands::server::check_config::print_new_warnings;
pub use self::commands::server::crash;
use self::commands::server::flags::ServerFlags;
pub use self::commands::server::flags::sections;
use self::commands::server::{
    as_etcd, check_config, copy_config, purge_warning, reload, serve, upgrade_lock, wal,
};
pub use self::extension::{Action, Commands, NamedList, Outline, Tip};
pub use self::output::Output;
pub use self::output::print::Format;
use self::output::print::Response;
pub use self::output::printer::{Printer, Report, print_notice};
use self::output::{error_format, help};
use self::parser::ParsedCommand;
pub use self::program::Program;
pub use self::support::board_order::board_order;
pub use self::support::context::{ClientNeeds, Context};
pub use self::support::globals::{Endpoints, GlobalArgs};
pub use self::support::long_running::LongRunning;
pub use self::support::session::{Session, os_bytes};
use self::support::systemd::config_copy;
pub use self::support::{prompt, values};

#[derive(Subcommand)]
enum Command {
    /// Run the server
    ///
    /// The server accepts etcd's flags. By default, it listens for clients on 127.0.0.1:2379.
    Serve(ServerFlags),
    /// Join a cluster using an invite URL, or replace a dead SD card
    ///
    /// Create the URL with 'solder invite' on a board in the cluster.
    ///
    /// The command saves the URL in the config file, restarts the service, and exits when the board
    /// is a member. Until then, 'systemctl status solder' shows what the board is waiting for, and
    /// clients get status 503. On a running member of the URL's cluster, the command does nothing.
    ///
    /// Without the service, stop the server first. It joins when you start it again.
    #[command(after_help = help::AFTER_A_LOSS)]
    Join(join::JoinArgs),
    /// Back up this board
    ///
    /// Run 'sudo solder backup FILE' on each board. This saves a full backup: the store, the access
    /// tokens, the CA key (on a voter), and the board's config files, limits, templates, programs,
    /// services and enabled units. If the server is stopped or has no quorum, the backup has this
    /// board's copy of the store.
    ///
    /// On another machine, with a saved login, or without access to the board's files, the command
    /// saves only the store, and says what is missing.
    #[command(after_help = help::AFTER_A_LOSS)]
    Backup(backup::BackupArgs),
    /// Start a new cluster from a backup, if all boards are lost
    ///
    /// On a member, this rolls back to the backup, and the other boards must then join again. On a
    /// new SD card, the command stops if the backup's cluster still has a quorum.
    ///
    /// The board's current data is moved to a backup. Without the systemd service, stop the server
    /// first, and start it again afterwards.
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
    /// Continue with this board's data, after a lost quorum or damage
    ///
    /// Use this if the other boards are permanently lost, or if no board has an intact copy. The
    /// command examines the board, lists what would be lost, and asks you. The board then starts a
    /// new cluster with everything that is readable. Writes that only the other boards have
    /// received are lost. The old data directory is kept as a backup.
    ///
    /// Without the systemd service, stop the server first, and start it again afterwards.
    ///
    /// The command undoes its changes if a step fails, if you interrupt it, or if the server is not
    /// ready after 10 minutes. It keeps running if your SSH connection is lost. After a power cut,
    /// the board has either the old or the new data. If it has the old data, run the command again.
    #[command(after_help = help::AFTER_A_LOSS)]
    Recover(restore::recover::RecoverArgs),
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
    #[command(hide = true)]
    UpgradeLock(upgrade_lock::UpgradeLockArgs),
    #[command(hide = true)]
    PurgeWarning,
    /// Bootstrap a new cluster with a discovery URL.
    #[command(subcommand)]
    Discovery(discovery::DiscoveryCommand),
    /// Inspect or verify the write-ahead log (WAL).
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

/// A parsed command of the core or of an extension.
enum AnyCommand {
    Core(Box<Command>),
    Extension(Action),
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
    let mut args = Program::running().expand_arguments(args)?;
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

    let ParsedCommand { globals, command, path } =
        parser::extract(parsed.matches, &parsed.args, as_etcdctl)?;
    let mut context = Context::new(globals, as_etcdctl);
    if writes_server_log(&path) {
        let format = error_format::requested(&parsed.args, None);
        context.printer = Printer::new(format);
        error_format::set(format);
    } else if !as_etcdctl {
        error_format::set(context.globals.format());
    }

    let result = match command {
        AnyCommand::Core(command) => run(*command, dialect, context),
        AnyCommand::Extension(action) => action(context),
    };
    result.map_err(if only_reads(&path) { CliError::of_read } else { CliError::of_write })
}

/// Whether the command's output is part of a server's log, which `SOLDER_WRITE_OUT` does not affect.
fn writes_server_log(path: &str) -> bool {
    let steps = Program::running().listed(|outline| outline.service_steps);
    let is_step = ["reload", "copy-config"].iter().chain(steps).any(|&step| step == path);
    matches!(path, "serve" | "discovery serve")
        || (is_step && config_copy::own_invocation().is_some())
}

fn only_reads(path: &str) -> bool {
    let last_word = path.rsplit(' ').next();
    let added = Program::running().listed(|outline| outline.reading);
    READING_COMMANDS.iter().chain(added).any(|&word| Some(word) == last_word)
}

/// The last words of the commands that change nothing in the cluster. If any other command gets no
/// response, its outcome is unknown.
const READING_COMMANDS: &[&str] = &[
    "backup",
    "get",
    "hashkv",
    "health",
    "list",
    "login",
    "ls",
    "save",
    "status",
    "timetolive",
    "watch",
];

/// Runs one of the core's commands.
fn run(command: Command, dialect: Dialect, context: Context) -> CliResult {
    let printer = context.printer;
    match command {
        Command::Serve(ServerFlags(flags)) => {
            serve::run(&flags.with_dialect(dialect)).map_err(CliError::daemon)
        }
        Command::Join(args) => join::run(args, printer),
        Command::Backup(args) => backup::run(args, context.globals, printer),
        Command::Restore(args) => restore::run(&args, printer),
        Command::Recover(args) => restore::recover::run(&args, printer),
        Command::Login(login_args) => login::run(login_args, &context.globals, printer),
        Command::Logout(logout_args) => login::logout(logout_args, &context.globals, printer),
        Command::Reload => reload::run(context.globals, printer),
        Command::CopyConfig(args) => copy_config::run(&args, printer).map_err(CliError::daemon),
        Command::CheckConfig(args) => {
            check_config::run(args, dialect, printer).map_err(CliError::daemon)
        }
        Command::PurgeWarning => purge_warning::run(),
        Command::UpgradeLock(lock) => async_io::block_on(upgrade_lock::run(&lock, context.globals)),
        Command::Discovery(command) => discovery::run(command, context.globals),
        Command::Wal(command) => wal::run(command, printer).map_err(CliError::daemon),
        Command::Client(command) => client::run(command, context.globals, context.as_etcdctl),
        Command::Completion(args) => help::completion(&args, tree::full(false)),
        Command::Man(args) => help::man(&args, tree::full(false), printer),
    }
}
