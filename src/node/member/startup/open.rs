//! Opens a data directory and starts the member.
//!
//! ```text
//!   open:  lock -> identity -> database -> WAL -> reconcile      blocks; nothing is started
//!   start: spawns the threads, and returns the future that runs the member
//! ```
//!
//! If power fails at any step, the next start resumes from the files on disk.
//!
//! On the first start, this file also derives the ids and the initial membership, depending on
//! `Bootstrap`:
//!
//! - `Alone` and `Static` (`--initial-cluster`): the ids come from the founders' peer URLs and the
//!   cluster token.
//! - `Discovery`: this board is the only founder, and the ids come from its key and the discovery
//!   token.
//! - `Join`: the cluster has assigned the ids, and the membership arrives from the leader.
//!
//! A *row* is a record in the store's member table. The row of `NodeId(0)` holds the cluster's
//! settings.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use futures_lite::future;
use solder_base::logging;
use solder_base::signal::PollOnWake;
use solder_base::types::{Bytes, ClusterId, ClusterRow, Command, MemberRow, Membership, NodeId};
use solder_core::lease;
use solder_core::replica::{Replica, boot};
use solder_core::store::{Backend, Lmdb, Store, StoreError};
use solder_core::wal::{self, Disk, Record, Recovered, Wal, WalDirectory};

use super::board_name;
use super::bootstrap::normalize_urls;
use super::cluster_identity::IdentityRow;
use super::force_new_cluster::maybe_convert;
use crate::member::board::data_dir::{
    DataDir, Identity, has_data, io_error, lock_data_dir, random_id,
};
use crate::member::board::ids::derive_id;
use crate::member::board::open_error::{OpenError, check_level};
use crate::member::board::options::{
    AutoCompaction, AutopilotOptions, Bootstrap, DEFAULT_PEER_URL, Formation, InitialCluster,
    Options,
};
use crate::member::engine::client_urls;
use crate::member::engine::event_loop::{self, Engine, FatalError};
use crate::member::engine::handle::Member;
use crate::member::engine::leases::Leases;
use crate::member::engine::member_table::MemberTable;
use crate::member::engine::opened::OpenedMember;
use crate::member::engine::replica_options::replica_options;
use crate::member::engine::role_times::issue_stamp;
use crate::member::join::cluster::{address_changes, formation, tokens};
use crate::member::requests::{auto_compaction, key_checksum, leader_requests};
use crate::member::threads::wal_thread::wal_runner;
use crate::member::trust::ca_key;
use crate::peer::{Peers, TlsIdentity};

/// Locks the data directory and loads the member's state. Blocks.
pub fn open(options: Options) -> Result<OpenedMember, OpenError> {
    lock_data_dir(&options.data_dir)?.open(options)
}

impl DataDir {
    /// Runs `--force-new-cluster` if it is set, or finishes an interrupted run. `open` does this
    /// too, but the conversion can replace this board's keys, and the caller may need the new keys
    /// before `open`. Blocks. The directory must contain a member.
    pub fn force_new_cluster(&self, options: &Options) -> Result<(), OpenError> {
        let identity = self.ensure_identity(|| initial_identity(options))?;
        maybe_convert(options, self, identity).map(drop)
    }

    /// Loads the member's state. Blocks.
    pub fn open(self, options: Options) -> Result<OpenedMember, OpenError> {
        let identity = load_identity(&options, &self)?;
        let backend = Arc::new(Lmdb::open(&self.db(), &options.lmdb)?);
        let disk = open_disk(&self.wal())?;
        assemble(options, self, identity, backend, disk)
    }
}

pub(super) fn open_disk(path: &Path) -> Result<WalDirectory, OpenError> {
    WalDirectory::open(path).map_err(|error| io_error(path, "cannot be opened", &error))
}

fn load_identity(options: &Options, dir: &DataDir) -> Result<Identity, OpenError> {
    if options.force_new_cluster && !has_data(dir.path()) {
        let what = "this board has no data to create a cluster from. Remove --force-new-cluster";
        return Err(OpenError::no_store(dir.path(), what));
    }
    let identity = dir.ensure_identity(|| initial_identity(options))?;
    maybe_convert(options, dir, identity)
}

/// Like `open`, but with the given database backend and WAL disk.
#[cfg(feature = "testing")]
pub fn open_on<D: Disk + Send + 'static>(
    options: Options,
    backend: Arc<dyn Backend>,
    disk: D,
) -> Result<OpenedMember, OpenError> {
    let dir = lock_data_dir(&options.data_dir)?;
    let identity = dir.ensure_identity(|| initial_identity(&options))?;
    assemble(options, dir, identity, backend, disk)
}

/// Opens the store and the WAL, checks that they belong to `identity`, and builds the replica. It
/// also records this process start in `member.toml`, so that peers can later tell if the disk was
/// replaced by an older copy.
fn assemble<D: Disk + Send + 'static>(
    mut options: Options,
    dir: DataDir,
    identity: Identity,
    backend: Arc<dyn Backend>,
    disk: D,
) -> Result<OpenedMember, OpenError> {
    let mut rng = fastrand::Rng::new();
    let Identity { cluster, member, .. } = identity;
    let mut store = Store::open(backend.clone(), options.store)?;
    if !store.is_initialised() {
        init_store(&options, &identity, &mut store)?;
    }
    if store.cluster() != cluster {
        return Err(OpenError(format!(
            "{} belongs to cluster {}, but member.toml belongs to cluster {cluster}. This data directory \
             contains files from another data directory",
            dir.db().display(),
            store.cluster()
        )));
    }
    let mut member_table = MemberTable::new(&store.members()?);
    member_table.set_configured_names(configured_names(&options));
    logging::set_member_names(member_table.names());
    check_level(member_table.cluster.level)?;
    let identity = board_name::resolve_name(&options, &dir, identity, &member_table);
    apply_stored_identity(&mut options, &identity, member_table.row(member));
    let (wal, mut boot) = open_wal(&options, &identity, &store, disk, &mut rng)?;
    let identity = dir.record_start(identity);
    boot.restored.starts.clone_from(&identity.starts);
    boot.restored.entries.iter().for_each(|entry| member_table.on_appended(entry));
    let members = store.membership().clone();
    let replica = Replica::new(replica_options(&options, member), boot, rng.fork());
    let wal = wal_runner(wal, members);
    let ttl_min_s = lease::ttl_min_s(options.election);
    let leases = Leases::new(lease::Options { ttl_min_s, ..options.lease }, &store)?;
    let board_tls = None;
    Ok(OpenedMember {
        options,
        identity,
        replica,
        store,
        member_table,
        leases,
        backend,
        wal,
        board_tls,
        dir,
    })
}

/// The peer URLs were stored when the directory was made. As in etcd, later settings are ignored,
/// with a warning.
fn apply_stored_identity(options: &mut Options, identity: &Identity, row: Option<&MemberRow>) {
    options.name.clone_from(&identity.name);
    let stored = row.map_or(&[][..], |row| &row.peer_urls);
    let is_configured = options.peer_urls != [DEFAULT_PEER_URL];
    if is_configured
        && !stored.is_empty()
        && normalize_urls(stored) != normalize_urls(&options.peer_urls)
    {
        let (configured, id) = (options.peer_urls.join(","), identity.member);
        log::warn!(
            "--initial-advertise-peer-urls={configured} is ignored, because the cluster has {} for this \
             member. To change the peer URLs, run `solder member update {id} --peer-urls={configured}`",
            stored.join(",")
        );
    }
}

/// Opens the WAL and reconciles it with the store. Returns the WAL and the state that the replica
/// starts from. If the log lacks the store's last entry, this writes a new log start first.
pub(super) fn open_wal<D: Disk>(
    options: &Options,
    identity: &Identity,
    store: &Store,
    disk: D,
    rng: &mut fastrand::Rng,
) -> Result<(Wal<D>, boot::BootState), OpenError> {
    let wal_options = options.wal(identity.cluster, identity.member);
    let checkpoint = wal::StoreCheckpoint {
        applied: store.applied().index,
        catching_up: store.receive_mark().is_some(),
        members: store.membership(),
    };
    let (mut wal, recovered) = Wal::open(disk, wal_options, checkpoint, rng.fork())?;
    recovered
        .warning
        .iter()
        .for_each(|torn| log::warn!("{torn}. The batch was being written when the power failed"));
    recovered.repaired.iter().for_each(|header| log::warn!("{header}"));
    let Recovered { hard_state, start, entries, committed, .. } = recovered;
    let log = boot::RecoveredLog { hard_state, start, entries, committed };
    let boot = boot::reconcile(store, log).map_err(|gap| OpenError(gap.to_string()))?;
    if let Some(start) = boot.log_start {
        wal.write(&[Record::LogStart(start)], store.membership())?;
        wal.sync()?;
    }
    Ok((wal, boot))
}

/// Initializes a new store. Boards that found a cluster together all start with the same members. A
/// joining board starts with none.
///
/// If an earlier first start was interrupted after `member.toml` was written, the settings may now
/// describe a different member. In that case the store also starts with no members.
fn init_store(options: &Options, identity: &Identity, store: &mut Store) -> Result<(), StoreError> {
    let initial = initial_identity(options);
    if (initial.cluster, initial.member) != (identity.cluster, identity.member) {
        return store.init(identity.cluster, Membership::default());
    }

    let (membership, mut rows) = initial_membership(options);
    if membership.members().eq([identity.member]) {
        rows.push(IdentityRow::founded_by(identity.incarnation).encode());
    }
    store.init_with(identity.cluster, membership, &rows)
}

pub(crate) fn initial_membership(options: &Options) -> (Membership, Vec<(NodeId, Bytes)>) {
    let founders = match &options.start {
        Bootstrap::Join { .. } => Vec::new(),
        Bootstrap::Alone => founders(&sole_member(options), &options.cluster_token),
        Bootstrap::Static(members) => founders(members, &options.cluster_token),
        Bootstrap::Discovery(formation) => return discovery_membership(options, formation),
    };
    let membership = Membership::from_voters(founders.iter().map(|(id, _)| *id));
    (membership, founders.iter().map(|(id, row)| (*id, row.encode())).collect())
}

fn sole_member(options: &Options) -> InitialCluster {
    BTreeMap::from([(options.name.clone(), options.peer_urls.clone())])
}

/// The identity that this board gets when it starts with an empty data directory.
pub(crate) fn initial_identity(options: &Options) -> Identity {
    let name = options.name.clone();
    let identity = match &options.start {
        Bootstrap::Join { cluster, member } => {
            let replaces = options.replaces.clone();
            Identity { replaces, founded_s: 0, ..new_identity(*cluster, *member, name) }
        }
        Bootstrap::Alone => static_identity(&sole_member(options), &options.cluster_token, name),
        Bootstrap::Static(members) => static_identity(members, &options.cluster_token, name),
        Bootstrap::Discovery(formation) => discovery_identity(formation, name),
    };
    Identity { host_name: options.host_name.clone(), ..identity }
}

/// Derives the ids from the founder's key, so that they are unique and do not change on a second
/// attempt.
fn discovery_identity(formation: &Formation, name: String) -> Identity {
    let id = |what: &[u8]| derive_id([what, &formation.key[..], formation.token.as_bytes()]);
    let (cluster, member) = (ClusterId(id(b"cluster")), NodeId(id(b"member")));
    new_identity(cluster, member, name)
}

pub(super) fn new_identity(cluster: ClusterId, member: NodeId, name: String) -> Identity {
    Identity {
        cluster,
        member,
        name,
        incarnation: random_id(),
        has_always_stamped: true,
        founded_s: issue_stamp(),
        ..Identity::default()
    }
}

/// The initial membership and rows of a forming cluster: only the founder, plus the settings for
/// the boards that will join.
fn discovery_membership(
    options: &Options,
    formation: &Formation,
) -> (Membership, Vec<(NodeId, Bytes)>) {
    let id = discovery_identity(formation, String::new()).member;
    let me = MemberRow {
        name: options.name.clone(),
        peer_urls: options.peer_urls.clone(),
        key: formation.key.clone(),
        board: formation.hardware_id.clone(),
        ..MemberRow::default()
    };
    // The token that the other boards must present is stored once this member leads. From then on
    // they count as missing.
    let cluster = ClusterRow { forming: ClusterRow::FORMING_NOT_READY, ..autopilot_row(options) };
    (Membership::from_voters([id]), vec![(NodeId(0), cluster.encode()), (id, me.encode())])
}

/// The initial membership and rows of a cluster that is restored with the CA of cluster
/// `old_cluster`, so that boards can join with existing invite URLs. The only member publishes its
/// key later. `old_cluster` is 0 if the CA is new.
pub(super) fn restored_membership(
    options: &Options,
    id: NodeId,
    old_cluster: ClusterId,
) -> (Membership, Vec<(NodeId, Bytes)>) {
    let me = MemberRow { peer_urls: options.peer_urls.clone(), ..MemberRow::default() };
    let cluster = ClusterRow { follows: old_cluster.0, ..autopilot_row(options) };
    let rows = vec![(NodeId(0), cluster.encode()), (id, me.encode())];
    (Membership::from_voters([id]), rows)
}

/// The settings of a cluster with autopilot enabled.
fn autopilot_row(options: &Options) -> ClusterRow {
    let AutopilotOptions { voters_max, replace_after_s, learners_max } = options.join_autopilot;
    let level = Command::supported_level();
    ClusterRow { level, voters_max, replace_after_s, learners_max, ..ClusterRow::default() }
}

fn static_identity(members: &InitialCluster, token: &str, name: String) -> Identity {
    let member = derive_member_id(members.get(&name).map_or(&[][..], Vec::as_slice), token);
    let ids: Vec<[u8; 8]> =
        founders(members, token).iter().map(|(id, _)| id.0.to_be_bytes()).collect();
    let cluster = ClusterId(derive_id(ids.iter().map(|id| &id[..])));
    new_identity(cluster, member, name)
}

/// The founding members, in the order of their ids.
fn founders(members: &InitialCluster, token: &str) -> Vec<(NodeId, MemberRow)> {
    let row = |urls: &Vec<String>| MemberRow { peer_urls: urls.clone(), ..MemberRow::default() };
    let mut founders: Vec<_> =
        members.values().map(|urls| (derive_member_id(urls, token), row(urls))).collect();
    founders.sort_by_key(|(id, _)| *id);
    founders
}

/// The founding members' names from `--initial-cluster`. They are used until each member starts
/// serving and publishes its own name.
fn configured_names(options: &Options) -> Vec<(NodeId, String)> {
    let Bootstrap::Static(members) = &options.start else { return Vec::new() };
    let token = &options.cluster_token;
    members.iter().map(|(name, urls)| (derive_member_id(urls, token), name.clone())).collect()
}

/// Derives a founder's id from the same inputs as etcd: its peer URLs and the cluster token. The
/// cluster id is in turn derived from the member ids.
fn derive_member_id(peer_urls: &[String], token: &str) -> NodeId {
    let mut urls: Vec<&str> = peer_urls.iter().map(String::as_str).collect();
    urls.sort();
    NodeId(derive_id(urls.iter().map(|url| url.as_bytes()).chain([token.as_bytes()])))
}

impl OpenedMember {
    /// Sets the keys of a board that has joined by URL or that admits other boards.
    #[must_use]
    pub fn with_board_tls(self, board_tls: Option<TlsIdentity>) -> OpenedMember {
        OpenedMember { board_tls, ..self }
    }

    /// The ids of the cluster and of the member, and the incarnation of its data.
    pub fn ids(&self) -> (ClusterId, NodeId, u64) {
        (self.identity.cluster, self.identity.member, self.identity.incarnation)
    }

    /// The mark that identifies this start of the process to peers.
    pub fn start_mark(&self) -> solder_base::types::ProcessStart {
        self.identity.starts.last()
    }

    /// Starts the threads. The returned future runs the member and must be polled first whenever
    /// the main thread wakes. It completes when the member is stopped or hits a fatal error.
    /// Without `peers`, the member has no connections to other members.
    pub fn start(
        self,
        peers: Option<Peers>,
    ) -> (Member, impl Future<Output = Result<(), FatalError>>) {
        if let Some(
            AutoCompaction::Revisions(0) | AutoCompaction::Periodic(std::time::Duration::ZERO),
        ) = self.options.auto_compaction
        {
            log::info!("automatic compaction is off, because its retention is 0");
        }
        let engine = Engine::start(self, peers);
        engine.accept_join_requests();
        let member = Member::new(engine.clone());
        // The engine is polled first.
        let handlers = future::or(
            leader_requests::serve_peer_requests(member.clone()),
            key_checksum::compute_checksums(member.clone()),
        );
        let tasks = future::or(
            ca_key::fetch_when_needed(member.clone()),
            address_changes::publish_addresses(member.clone()),
        );
        let tasks = future::or(tasks, ca_key::distribute_to_learners(member.clone()));
        let tasks = future::or(tasks, formation::wait_for_boards(member.clone()));
        let tasks = future::or(tasks, client_urls::publish(member.clone()));
        let tasks = future::or(tasks, tokens::strip_secrets_task(member.clone()));
        let tasks = future::or(tasks, auto_compaction::run(member.clone()));
        let own = member.clone();
        let tasks = async move {
            let tasks = future::or(tasks, own.certificates().renew_on_request());
            let tasks = future::or(tasks, own.certificates().rotate_https_ca());
            let tasks = future::or(tasks, own.auth().expire_tokens());
            future::or(tasks, own.auth().publish_own_token()).await
        };
        (member, future::or(event_loop::run(engine), PollOnWake::new(future::or(handlers, tasks))))
    }
}
