//! Defines and dispatches the client commands, such as `solder get`. When the binary is invoked as `etcdctl`, these are
//! its only commands.

use clap::Subcommand;

use super::{
    cluster::{access, cluster, endpoint, invite, member, snapshot, status, users},
    edge::service,
    keys::{del, elect, get, lease, lock, ls, put, txn, watch},
    tools::{mirror, queue, render},
};
use crate::{Failure, Globals, Session};

#[derive(Subcommand)]
pub(crate) enum Command {
    /// Show the health of boards, devices and services.
    Status,
    /// Get keys.
    Get(get::Arguments),
    /// Put a value under a key.
    Put(put::Arguments),
    /// Delete keys.
    Del(del::Arguments),
    /// List keys as a tree.
    Ls(ls::Arguments),
    /// Run a conditional transaction
    ///
    /// The input has three parts, each ended by an empty line:
    ///   1. conditions, one on each line
    ///   2. operations (put, get, del) to run if all conditions hold
    ///   3. operations to run otherwise
    ///
    /// A part may have no lines. This creates a key if it does not exist, and reads it otherwise:
    ///
    ///   create("greeting") = "0"
    ///
    ///   put greeting hello
    ///
    ///   get greeting
    ///
    /// A condition compares the create revision, mod revision, version, value or lease of a key
    /// (create, mod, version, value, lease) by =, !=, < or >.
    #[command(verbatim_doc_comment)]
    Txn(txn::Arguments),
    /// Watch keys for changes.
    Watch(watch::Arguments),
    /// Manage leases, which delete their keys when they expire.
    #[command(subcommand)]
    Lease(lease::Command),
    /// Hold a lock until interrupted, or while a command runs
    ///
    ///   solder lock backup -- rsync -a /srv/ nas:/srv/
    ///
    /// Only one client holds a lock at a time. Other clients wait in order of arrival. Solder exits with the command's status.
    /// Without a command, Solder prints the lock's key and fencing revision.
    #[command(verbatim_doc_comment)]
    Lock(lock::Arguments),
    /// Campaign in an election and lead until interrupted.
    Elect(elect::Arguments),
    /// Use job queues: each job goes to one worker.
    #[command(subcommand)]
    Queue(queue::Command),
    /// Render a file from a template and keys, and keep it up to date
    ///
    ///   solder render site.conf.j2 /etc/nginx/conf.d/site.conf --strict --check 'nginx -t' --reload 'systemctl reload nginx'
    ///
    /// If the check or the reload fails, Solder restores the old file and retries with backoff.
    /// `solder render @FILE` reads the arguments from a file.
    #[command(verbatim_doc_comment)]
    Render(render::Arguments),
    /// Copy keys from another Solder or etcd cluster, once or continuously
    ///
    ///   solder mirror http://etcd:2379 --once
    ///   solder mirror https://cabin.example:2379 --prefix settings/
    ///
    /// The mirror resumes after an interruption. `solder mirror @FILE` reads the arguments from a file.
    #[command(verbatim_doc_comment)]
    Mirror(mirror::Arguments),
    /// Delete the history of keys up to a revision.
    Compaction(cluster::Compaction),
    /// Return unused disk space to the system.
    Defrag(endpoint::Defrag),
    /// Show the health and status of endpoints.
    Endpoint(endpoint::Arguments),
    /// List or clear alarms.
    #[command(subcommand)]
    Alarm(cluster::Alarm),
    /// List, add, update or remove members.
    #[command(subcommand)]
    Member(member::Command),
    /// Show or change cluster-wide settings.
    #[command(subcommand)]
    Cluster(cluster::Cluster),
    /// Create an invite URL for new boards
    ///
    /// On each new board, run 'sudo solder join' or 'solder serve --discovery URL'.
    Invite(invite::Arguments),
    /// Manage access tokens for laptops, phones and other machines.
    #[command(subcommand)]
    Access(access::Command),
    /// Enable or disable authentication for all clients.
    #[command(subcommand)]
    Auth(users::Auth),
    /// Manage users and their passwords.
    #[command(subcommand)]
    User(users::User),
    /// Manage roles and their permissions.
    #[command(subcommand)]
    Role(users::Role),
    /// Read and switch lamps, relays and buttons on any board.
    #[cfg(feature = "gpio")]
    #[command(subcommand)]
    Gpio(super::edge::gpio::Command),
    /// Register services and find them by name.
    #[command(subcommand)]
    Service(service::Command),
    /// Make another member the leader.
    MoveLeader(cluster::MoveLeader),
    /// Save, inspect or restore snapshots.
    #[command(subcommand)]
    Snapshot(snapshot::Command),
    /// Print the version.
    Version,
}

impl Command {
    /// Whether the command contacts a server. The other commands at most read and write local files.
    fn asks_server(&self) -> bool {
        match self {
            Command::Snapshot(command) => matches!(command, snapshot::Command::Save { data_dir: None, .. }),
            Command::Defrag(arguments) => arguments.data_dir.is_none(),
            Command::Version => false,
            _ => true,
        }
    }
}

pub(crate) fn run(command: Command, globals: Globals, as_etcdctl: bool) -> Result<(), Failure> {
    let session = Session::new(globals, command.asks_server(), as_etcdctl)?;
    async_io::block_on(async {
        let done = session.explained(dispatch(command, &session)).await;
        done.map_err(|failure| session.tell_of_login(failure))?;
        session.refresh_login().await;
        Ok(())
    })
}

async fn dispatch(command: Command, session: &Session) -> Result<(), Failure> {
    let advised = |failure| if session.as_etcdctl { failure } else { users::advised(failure) };
    match command {
        Command::Status => status::run(session).await,
        Command::Get(arguments) => get::run(arguments, session).await,
        Command::Put(arguments) => put::run(arguments, session).await,
        Command::Del(arguments) => del::run(arguments, session).await,
        Command::Ls(arguments) => ls::run(arguments, session).await,
        Command::Txn(arguments) => txn::run(arguments, session).await,
        Command::Watch(arguments) => watch::run(arguments, session).await,
        Command::Lease(command) => lease::run(command, session).await,
        Command::Lock(arguments) => lock::run(arguments, session).await,
        Command::Elect(arguments) => elect::run(arguments, session).await,
        Command::Queue(command) => queue::run(command, session).await,
        Command::Render(arguments) => render::run(arguments, session).await,
        Command::Mirror(arguments) => mirror::run(arguments, session).await,
        Command::Compaction(arguments) => cluster::compaction(arguments, session).await,
        Command::Defrag(arguments) => endpoint::defrag(arguments, session).await,
        Command::Endpoint(arguments) => endpoint::run(arguments, session).await,
        Command::Alarm(command) => cluster::alarm(command, session).await,
        Command::Member(command) => member::run(command, session).await,
        Command::Cluster(command) => cluster::cluster(command, session).await,
        Command::Invite(arguments) => invite::run(arguments, session).await,
        Command::Access(command) => access::run(command, session).await,
        Command::Auth(command) => users::auth(command, session).await.map_err(advised),
        Command::User(command) => users::user(command, session).await.map_err(advised),
        Command::Role(command) => users::role(command, session).await.map_err(advised),
        #[cfg(feature = "gpio")]
        Command::Gpio(command) => super::edge::gpio::run(command, session).await,
        Command::Service(command) => service::run(command, session).await,
        Command::MoveLeader(arguments) => cluster::move_leader(arguments, session).await,
        Command::Snapshot(command) => snapshot::run(command, session).await,
        Command::Version => {
            cluster::version(session.as_etcdctl);
            Ok(())
        }
    }
}
