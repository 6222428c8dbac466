//! Defines and dispatches the client commands, such as `solder get`. When the binary is invoked as
//! `etcdctl`, these are its only commands.

use clap::Subcommand;

use super::cluster::{access, admin, check, endpoint, invite, member, snapshot, status, users};
use super::keys::export::{self, import};
use super::keys::trace::Traceable;
use super::keys::{del, elect, get, lease, lock, ls, put, txn, watch};
use super::service;
use super::tools::{mirror, queue, render};
use crate::support::if_needed::IfNeeded;
use crate::support::long_running::LongRunning;
use crate::{CliResult, GlobalArgs, Session};

#[derive(Subcommand)]
pub(crate) enum ClientCommand {
    /// Show the health of boards, devices and services
    ///
    /// Each problem has a severity, a code in brackets and a fix. The exit status is 1 if there is
    /// an error or a warning.
    ///
    /// The JSON output has `isHealthy`, `conditions` and `boards`. Each condition has a code,
    /// severity, subject, details and fix. `isPartial` is true if you may not read all devices,
    /// services, singletons and failed tasks. `isHealthy` and the exit status then cover only what
    /// you may read.
    ///
    /// A board's `addresses` are the hosts at which the other boards reach it. `diskFreeBytes` and
    /// `diskSizeBytes` describe the file system of its data directory. An offline board has only
    /// its name, role, addresses and URLs, and its other fields are null. If no server is running,
    /// `boards` is empty, and the only condition is `server-down`.
    Status,
    /// Get a key or a range of keys.
    Get(Traceable<get::GetArgs>),
    /// Set the value of a key.
    Put(Traceable<put::PutArgs>),
    /// Delete a key or a range of keys.
    Del(del::DelArgs),
    /// List keys as a tree.
    Ls(ls::LsArgs),
    /// Run a conditional transaction
    ///
    /// The input has three parts. End each part with an empty line:
    ///   1. conditions, one per line
    ///   2. operations (put, get, del) to run if all conditions are true
    ///   3. operations to run otherwise
    ///
    /// A part may be empty. This input creates a key if it does not exist, and reads it otherwise:
    ///
    ///   create("greeting") = "0"
    ///
    ///   put greeting hello
    ///
    ///   get greeting
    ///
    /// A condition compares a key's create revision, mod revision, version, value or lease
    /// (create, mod, version, value, lease) using =, !=, < or >.
    #[command(verbatim_doc_comment)]
    Txn(Traceable<txn::TxnArgs>),
    /// Watch keys for changes
    ///
    /// If COMMAND fails, the watch ends, unless you pass --now or --retry. Retries start after 1
    /// second, and the delay doubles up to 5 minutes. The watch handles other keys during the
    /// delay. A command that cannot be started always ends the watch.
    ///
    /// With --now, the watch starts from the board's local copy if there is no quorum. After a
    /// restore, or an outage longer than the store's history, it reads the keys again. It then
    /// reports each key that may have changed or was deleted. For this, it keeps the names of all
    /// keys in memory.
    ///
    /// The command does not run for a key that does not exist yet. Without --now, a restore ends
    /// the watch.
    Watch(watch::WatchArgs),
    /// Manage leases, which delete their keys when they expire.
    #[command(subcommand)]
    Lease(lease::LeaseCommand),
    /// Hold a lock until interrupted, or while a command runs
    ///
    /// Only one client holds a lock at a time. Other clients wait in order of arrival. With a
    /// command, Solder exits with the command's exit status. Without a command, Solder prints the
    /// lock's key and fencing revision.
    ///
    /// If Solder receives SIGTERM or SIGHUP, it sends SIGTERM to the command, and releases the lock
    /// when the command exits. The exit status is 255 if a signal killed the command, and 1 if the
    /// lock was lost or --wait expired.
    Lock(lock::LockArgs),
    /// Campaign in an election and lead until interrupted.
    Elect(elect::ElectArgs),
    /// Use job queues: each job goes to one worker.
    #[command(subcommand)]
    Queue(queue::QueueCommand),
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
    Render(render::RenderArgs),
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
    Mirror(mirror::MirrorArgs),
    /// Delete the history of keys before a revision.
    #[command(alias = "compact")]
    Compaction(admin::CompactionArgs),
    /// Return unused database space to the file system
    ///
    /// Reads and writes continue. The server first removes the old values that a compaction has
    /// discarded, unless a client or another board is still reading them. If the command times out,
    /// the server continues and logs the result.
    ///
    /// With --data-dir, the command removes no history. To remove it, run 'solder compaction
    /// --physical REVISION' before you stop the server.
    Defrag(endpoint::DefragArgs),
    /// Show the health and status of endpoints.
    Endpoint(endpoint::EndpointArgs),
    /// Measure the cluster's performance
    ///
    /// To validate a board's settings, use 'solder check-config'.
    #[command(subcommand)]
    Check(check::CheckCommand),
    /// List or clear alarms.
    #[command(subcommand)]
    Alarm(admin::AlarmCommand),
    /// List, add, update or remove members.
    Member(IfNeeded<member::MemberCommand>),
    /// Show or change cluster-wide settings.
    #[command(subcommand)]
    Cluster(admin::ClusterCommand),
    /// Create an invite URL for new boards
    ///
    /// On each new board, run 'sudo solder join' or 'solder serve --discovery URL'.
    Invite(invite::InviteArgs),
    /// Manage access tokens for laptops, phones and other machines.
    #[command(subcommand)]
    Access(access::AccessCommand),
    /// Enable or disable authentication for all clients.
    #[command(subcommand)]
    Auth(users::AuthCommand),
    /// Manage users and their passwords.
    User(IfNeeded<users::UserCommand>),
    /// Manage roles and their permissions.
    Role(IfNeeded<users::RoleCommand>),
    /// Read and switch lamps, relays and buttons on any board
    ///
    /// A rule switches an output on ('rule'), a limit keeps it off ('limit'), a command overrides
    /// the rules ('set'), and a button sends a command ('wire').
    #[cfg(feature = "gpio")]
    #[command(subcommand)]
    Gpio(super::gpio::GpioCommand),
    /// Register services and find them by name.
    #[command(subcommand)]
    Service(service::ServiceCommand),
    /// Make another member the leader
    ///
    /// Run this command on any board. The new leader must be a voter.
    MoveLeader(admin::MoveLeaderArgs),
    /// Save, inspect or restore snapshots.
    #[command(subcommand)]
    Snapshot(snapshot::SnapshotCommand),
    /// Print the version.
    Version,
    // etcdctl lacks these commands, so `Command` parses them.
    #[command(skip)]
    Export(export::ExportArgs),
    #[command(skip)]
    Import(import::ImportArgs),
}

impl ClientCommand {
    /// Whether the command contacts a server. The other commands at most read and write local
    /// files.
    fn needs_server(&self) -> bool {
        match self {
            ClientCommand::Snapshot(command) => {
                matches!(command, snapshot::SnapshotCommand::Save(args) if args.data_dir.is_none())
            }
            ClientCommand::Defrag(args) => args.data_dir.is_none(),
            ClientCommand::Export(args) => args.backup.is_none(),
            ClientCommand::Version => false,
            _ => true,
        }
    }

    /// Describes a command that may run until it is stopped.
    fn long_running(&self) -> Option<LongRunning> {
        use queue::QueueCommand;
        use service::ServiceCommand;

        Some(match self {
            ClientCommand::Render(args) => args.long_running(),
            ClientCommand::Mirror(args) => args.long_running(),
            // Whoever writes to its standard input chooses the keys.
            ClientCommand::Watch(args) if args.interactive => LongRunning::new("watch"),
            ClientCommand::Watch(_) => LongRunning::new("watch").with_unit_token(Vec::new()),
            ClientCommand::Lock(_) => LongRunning::new("lock"),
            ClientCommand::Elect(_) => LongRunning::new("elect"),
            ClientCommand::Queue(QueueCommand::Take(_)) => LongRunning::new("queue take"),
            ClientCommand::Service(ServiceCommand::Run { .. }) => LongRunning::new("service run"),
            ClientCommand::Service(ServiceCommand::Watch { .. }) => {
                LongRunning::new("service watch")
            }
            _ => return None,
        })
    }
}

pub(crate) fn run(command: ClientCommand, globals: GlobalArgs, as_etcdctl: bool) -> CliResult {
    let mut session = Session::new(globals, command.needs_server(), as_etcdctl)?;
    // As etcdctl, a command may be talking to etcd, which does not know unit tokens.
    let long_running = command.long_running().filter(|_| !as_etcdctl);
    let _announcement = long_running.map(|command| command.start(&mut session.client));

    async_io::block_on(async {
        // The future is as large as the largest command, so keep it off the stack.
        let done = session.run_diagnosed(Box::pin(dispatch(command, &session))).await;
        done.map_err(|error| session.add_login_hint(error))?;
        session.refresh_login().await;
        Ok(())
    })
}

async fn dispatch(command: ClientCommand, session: &Session) -> CliResult {
    let advise = |error| if session.as_etcdctl { error } else { users::with_advice(error) };

    // `args.start` starts tracing if `--trace` is set, and returns the command's own arguments.
    match command {
        ClientCommand::Status => status::run(session).await,
        ClientCommand::Get(args) => get::run(args.start(session), session).await,
        ClientCommand::Put(args) => put::run(args.start(session), session).await,
        ClientCommand::Del(args) => del::run(args, session).await,
        ClientCommand::Ls(args) => ls::run(args, session).await,
        ClientCommand::Export(args) => export::run(args, session).await,
        ClientCommand::Import(args) => import::run(args, session).await,
        ClientCommand::Txn(args) => txn::run(args.start(session), session).await,
        ClientCommand::Watch(args) => watch::run(args, session).await,
        ClientCommand::Lease(command) => lease::run(command, session).await,
        ClientCommand::Lock(args) => lock::run(args, session).await,
        ClientCommand::Elect(args) => elect::run(args, session).await,
        ClientCommand::Queue(command) => queue::run(command, session).await,
        ClientCommand::Render(args) => render::run(args, session).await,
        ClientCommand::Mirror(args) => mirror::run(args, session).await,
        ClientCommand::Compaction(args) => admin::compaction(args, session).await,
        ClientCommand::Defrag(args) => endpoint::defrag(args, session).await,
        ClientCommand::Endpoint(args) => endpoint::run(args, session).await,
        ClientCommand::Check(command) => check::run(command, session).await,
        ClientCommand::Alarm(command) => admin::alarm(command, session).await,
        ClientCommand::Member(command) => member::run(command, session).await,
        ClientCommand::Cluster(command) => admin::cluster(command, session).await,
        ClientCommand::Invite(args) => invite::run(args, session).await,
        ClientCommand::Access(command) => access::run(command, session).await,
        ClientCommand::Auth(command) => users::auth(command, session).await.map_err(advise),
        ClientCommand::User(command) => users::user(command, session).await.map_err(advise),
        ClientCommand::Role(command) => users::role(command, session).await.map_err(advise),
        #[cfg(feature = "gpio")]
        ClientCommand::Gpio(command) => super::gpio::run(command, session).await,
        ClientCommand::Service(command) => service::run(command, session).await,
        ClientCommand::MoveLeader(args) => admin::move_leader(args, session).await,
        ClientCommand::Snapshot(command) => snapshot::run(command, session).await,
        ClientCommand::Version => admin::version(session),
    }
}
