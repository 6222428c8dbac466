//! Defines and dispatches the core's client commands, such as `solder get`. When the binary is
//! invoked as `etcdctl`, the core has no other commands.

use clap::Subcommand;

use super::cluster::{access, admin, check, endpoint, invite, member, snapshot, status, users};
use super::keys::trace::Traceable;
use super::keys::{del, elect, get, lease, lock, ls, put, txn, watch};
use crate::support::if_needed::IfNeeded;
use crate::{CliResult, ClientNeeds, Context, GlobalArgs, LongRunning, Session};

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
    /// `quorum.spare` is the number of voters that may fail before writes stop. `quorum.critical`
    /// names the voters without which writes are known to stop.
    ///
    /// A board's `addresses` are the hosts at which the other boards reach it. `diskFreeBytes` and
    /// `diskSizeBytes` describe the file system of its data directory. An offline board has only
    /// its name, role, addresses and URLs, and its other fields are null. If no server is running,
    /// `boards` is empty, and the only condition is `server-down`.
    Status(status::StatusArgs),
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
    /// Make another member the leader
    ///
    /// Run this command on any board. The new leader must be a voter.
    MoveLeader(admin::MoveLeaderArgs),
    /// Save, inspect or restore snapshots.
    #[command(subcommand)]
    Snapshot(snapshot::SnapshotCommand),
    /// Print the version.
    Version,
}

impl ClientCommand {
    fn needs(&self) -> ClientNeeds {
        use snapshot::SnapshotCommand::Save;

        match self {
            ClientCommand::Snapshot(Save(args)) if args.data_dir.is_none() => ClientNeeds::SERVER,
            ClientCommand::Snapshot(_) | ClientCommand::Version => ClientNeeds::NO_SERVER,
            ClientCommand::Defrag(args) if args.data_dir.is_some() => ClientNeeds::NO_SERVER,
            // Whoever writes to its standard input chooses the keys.
            ClientCommand::Watch(args) if args.interactive => LongRunning::new("watch").into(),
            ClientCommand::Watch(_) => LongRunning::new("watch").with_reporting_token().into(),
            ClientCommand::Lock(_) => LongRunning::new("lock").into(),
            ClientCommand::Elect(_) => LongRunning::new("elect").into(),
            _ => ClientNeeds::SERVER,
        }
    }
}

pub(crate) fn run(command: ClientCommand, globals: GlobalArgs, as_etcdctl: bool) -> CliResult {
    let context = Context::new(globals, as_etcdctl);
    context.run_client(command.needs(), |session| Box::pin(dispatch(command, session)))
}

async fn dispatch(command: ClientCommand, session: &Session) -> CliResult {
    let advise = |error| if session.as_etcdctl { error } else { users::with_advice(error) };

    // `args.start` starts tracing if `--trace` is set, and returns the command's own arguments.
    match command {
        ClientCommand::Status(args) => status::run(args, session).await,
        ClientCommand::Get(args) => get::run(args.start(session), session).await,
        ClientCommand::Put(args) => put::run(args.start(session), session).await,
        ClientCommand::Del(args) => del::run(args, session).await,
        ClientCommand::Ls(args) => ls::run(args, session).await,
        ClientCommand::Txn(args) => txn::run(args.start(session), session).await,
        ClientCommand::Watch(args) => watch::run(args, session).await,
        ClientCommand::Lease(command) => lease::run(command, session).await,
        ClientCommand::Lock(args) => lock::run(args, session).await,
        ClientCommand::Elect(args) => elect::run(args, session).await,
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
        ClientCommand::MoveLeader(args) => admin::move_leader(args, session).await,
        ClientCommand::Snapshot(command) => snapshot::run(command, session).await,
        ClientCommand::Version => admin::version(session),
    }
}
