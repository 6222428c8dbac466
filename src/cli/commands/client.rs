//! Defines and dispatches the client commands, such as `solder get`. When the binary is invoked as
//! `etcdctl`, these are its only commands.

use clap::Subcommand;

use super::cluster::{access, admin, check, endpoint, invite, member, snapshot, status, users};
use super::edge::service;
use super::keys::trace::Traceable;
use super::keys::{del, elect, get, lease, lock, ls, put, txn, watch};
use super::tools::{mirror, queue, render};
use crate::{CliResult, GlobalArgs, Session};

#[derive(Subcommand)]
pub(crate) enum ClientCommand {
    /// Show the health of boards, devices and services.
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
    /// Watch keys for changes.
    Watch(watch::WatchArgs),
    /// Manage leases, which delete their keys when they expire.
    #[command(subcommand)]
    Lease(lease::LeaseCommand),
    /// Hold a lock until interrupted, or while a command runs
    ///
    /// Only one client holds a lock at a time. Other clients wait in order of arrival.
    /// With a command, Solder exits with the command's exit status.
    /// Without a command, Solder prints the lock's key and fencing revision.
    #[command(verbatim_doc_comment)]
    Lock(lock::LockArgs),
    /// Campaign in an election and lead until interrupted.
    Elect(elect::ElectArgs),
    /// Use job queues: each job goes to one worker.
    #[command(subcommand)]
    Queue(queue::QueueCommand),
    /// Render a file from a template and keys, and keep it up to date
    ///
    /// If the check or the reload fails, Solder restores the old file and retries with backoff.
    /// `solder render @FILE` reads the arguments from a file.
    #[command(verbatim_doc_comment)]
    Render(render::RenderArgs),
    /// Copy keys from another Solder or etcd cluster
    ///
    /// The mirror runs continuously unless you pass --once, and resumes after an interruption.
    /// `solder mirror @FILE` reads the arguments from a file.
    #[command(verbatim_doc_comment)]
    Mirror(mirror::MirrorArgs),
    /// Delete the history of keys before a revision.
    Compaction(admin::CompactionArgs),
    /// Return unused database space to the file system.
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
    #[command(subcommand)]
    Member(member::MemberCommand),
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
    #[command(subcommand)]
    User(users::UserCommand),
    /// Manage roles and their permissions.
    #[command(subcommand)]
    Role(users::RoleCommand),
    /// Read and switch lamps, relays and buttons on any board.
    #[cfg(feature = "gpio")]
    #[command(subcommand)]
    Gpio(super::edge::gpio::GpioCommand),
    /// Register services and find them by name.
    #[command(subcommand)]
    Service(service::ServiceCommand),
    /// Make another member the leader
    ///
    /// Run this command on the current leader, or include the leader in --endpoints.
    MoveLeader(admin::MoveLeaderArgs),
    /// Save, inspect or restore snapshots.
    #[command(subcommand)]
    Snapshot(snapshot::SnapshotCommand),
    /// Print the version.
    Version,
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
            ClientCommand::Version => false,
            _ => true,
        }
    }
}

pub(crate) fn run(command: ClientCommand, globals: GlobalArgs, as_etcdctl: bool) -> CliResult {
    let session = Session::new(globals, command.needs_server(), as_etcdctl)?;
    async_io::block_on(async {
        let done = session.run_diagnosed(dispatch(command, &session)).await;
        done.map_err(|error| session.add_login_hint(error))?;
        session.refresh_login().await;
        Ok(())
    })
}

type BoxedCommand<'a> = std::pin::Pin<Box<dyn Future<Output = CliResult> + 'a>>;

/// Each command is boxed. A single future for all commands would have a huge stack frame, which
/// makes the code larger.
fn dispatch<'a>(command: ClientCommand, session: &'a Session) -> BoxedCommand<'a> {
    let advise = |error| if session.as_etcdctl { error } else { users::with_advice(error) };
    let with_advice =
        |command: BoxedCommand<'a>| Box::pin(async move { command.await.map_err(advise) });
    match command {
        ClientCommand::Status => Box::pin(status::run(session)),
        ClientCommand::Get(args) => Box::pin(get::run(args.start(session), session)),
        ClientCommand::Put(args) => Box::pin(put::run(args.start(session), session)),
        ClientCommand::Del(args) => Box::pin(del::run(args, session)),
        ClientCommand::Ls(args) => Box::pin(ls::run(args, session)),
        ClientCommand::Txn(args) => Box::pin(txn::run(args.start(session), session)),
        ClientCommand::Watch(args) => Box::pin(watch::run(args, session)),
        ClientCommand::Lease(command) => Box::pin(lease::run(command, session)),
        ClientCommand::Lock(args) => Box::pin(lock::run(args, session)),
        ClientCommand::Elect(args) => Box::pin(elect::run(args, session)),
        ClientCommand::Queue(command) => Box::pin(queue::run(command, session)),
        ClientCommand::Render(args) => Box::pin(render::run(args, session)),
        ClientCommand::Mirror(args) => Box::pin(mirror::run(args, session)),
        ClientCommand::Compaction(args) => Box::pin(admin::compaction(args, session)),
        ClientCommand::Defrag(args) => Box::pin(endpoint::defrag(args, session)),
        ClientCommand::Endpoint(args) => Box::pin(endpoint::run(args, session)),
        ClientCommand::Check(command) => Box::pin(check::run(command, session)),
        ClientCommand::Alarm(command) => Box::pin(admin::alarm(command, session)),
        ClientCommand::Member(command) => Box::pin(member::run(command, session)),
        ClientCommand::Cluster(command) => Box::pin(admin::cluster(command, session)),
        ClientCommand::Invite(args) => Box::pin(invite::run(args, session)),
        ClientCommand::Access(command) => Box::pin(access::run(command, session)),
        ClientCommand::Auth(command) => with_advice(Box::pin(users::auth(command, session))),
        ClientCommand::User(command) => with_advice(Box::pin(users::user(command, session))),
        ClientCommand::Role(command) => with_advice(Box::pin(users::role(command, session))),
        #[cfg(feature = "gpio")]
        ClientCommand::Gpio(command) => Box::pin(super::edge::gpio::run(command, session)),
        ClientCommand::Service(command) => Box::pin(service::run(command, session)),
        ClientCommand::MoveLeader(args) => Box::pin(admin::move_leader(args, session)),
        ClientCommand::Snapshot(command) => Box::pin(snapshot::run(command, session)),
        ClientCommand::Version => Box::pin(async { admin::version(session.as_etcdctl) }),
    }
}
