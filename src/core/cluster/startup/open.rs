//! Opens a data directory and loads the member's state. This blocks, and starts no threads.
//!
//! ```text
//!   lock -> identity -> database -> WAL -> reconcile
//! ```
//!
//! The *identity* is the content of `member.toml`, such as the member's name and IDs. The database
//! and the WAL are written separately, so either may be ahead. *Reconciling* them gives the initial
//! state of the *replica*, the Raft state machine.
//!
//! If power fails at any step, the next start resumes from the files on disk.

use std::path::Path;
use std::sync::Arc;

use solder_base::logging;
use solder_base::types::{Bytes, ClusterId, MemberRow, NodeId, ProcessStart};
use solder_mvcc::lease;
use solder_mvcc::store::Backend;
use solder_peer::{IdentityError, TlsIdentity};
use solder_replica::Replica;
use solder_replica::boot::OpenedStorage;
use solder_wal::{Disk, WalDirectory};

use super::board_name;
use super::bootstrap::normalize_urls;
use super::database::Opener;
use super::force_new_cluster::maybe_convert;
use super::founding::{configured_names, initial_identity};
use super::identity_repair::check_identity;
use super::storage::{Storage, record_wal};
use crate::board::boot_marker;
use crate::board::data_dir::{DataDir, has_data, lock_data_dir};
use crate::board::identity::Identity;
use crate::board::open_error::{OpenError, UnusableStore, check_level};
use crate::board::options::{DEFAULT_PEER_URL, Options};
use crate::board::record;
use crate::board::repair_log::RepairLog;
use crate::board::store_crashes::in_store;
use crate::engine::leases::Leases;
use crate::engine::member_table::MemberTable;
use crate::engine::opened::OpenedMember;
use crate::engine::replica_options::replica_options;
use crate::threads::wal_scrub::WalScrub;
use crate::threads::wal_thread::wal_runner;

/// Locks the data directory and loads the member's state. Blocks.
pub fn open(mut options: Options) -> Result<OpenedMember, OpenError> {
    check_identity(&mut options)?;
    lock_data_dir(&options.data_dir)?.open(options)
}

impl DataDir {
    /// Runs `--force-new-cluster` if it is set, or finishes an interrupted run. `open` does this
    /// too, but the conversion to a one-member cluster can replace this board's keys, and the
    /// caller may need the new keys before `open`. Blocks. The directory must contain a member.
    pub fn force_new_cluster(&self, options: &Options) -> Result<(), OpenError> {
        let identity = self.ensure_identity(|| initial_identity(options))?;
        maybe_convert(options, self, identity)?;
        Ok(())
    }

    /// Loads the member's state. Blocks.
    pub fn open(self, options: Options) -> Result<OpenedMember, OpenError> {
        let identity = load_identity(&options, &self)?;
        let disk = open_disk(&self.wal())?;
        in_store(|| assemble(options, self, identity, None, disk))
    }
}

pub(super) fn open_disk(path: &Path) -> Result<WalDirectory, OpenError> {
    WalDirectory::open(path).map_err(|error| OpenError::io(path, "cannot be opened", error))
}

/// Reads or creates `member.toml`, and runs or resumes `--force-new-cluster` if necessary.
fn load_identity(options: &Options, dir: &DataDir) -> Result<Identity, OpenError> {
    if options.recovery.force_new_cluster && !has_data(dir.path()) {
        return Err(OpenError::no_store(dir.path(), UnusableStore::MissingForNewCluster));
    }

    let identity = dir.ensure_identity(|| initial_identity(options))?;
    maybe_convert(options, dir, identity)
}

/// Like `open`, but with the given database backend and WAL disk.
pub fn open_on<D: Disk + Send + 'static>(
    options: Options,
    backend: Arc<dyn Backend>,
    disk: D,
) -> Result<OpenedMember, OpenError> {
    let dir = lock_data_dir(&options.data_dir)?;
    let identity = dir.ensure_identity(|| initial_identity(&options))?;
    assemble(options, dir, identity, Some(backend), disk)
}

/// Opens the store and the WAL, checks that they belong to `identity`, and builds the replica. It
/// also records this process start in `member.toml`, so that peers can later tell if the disk was
/// replaced by an older copy. Without `backend`, it opens the directory's database.
fn assemble<D: Disk + Send + 'static>(
    options: Options,
    dir: DataDir,
    identity: Identity,
    backend: Option<Arc<dyn Backend>>,
    disk: D,
) -> Result<OpenedMember, OpenError> {
    let member = identity.member;
    let has_db_dir = backend.is_none();
    let repairs = Arc::new(RepairLog::load(dir.path(), identity.incarnation));
    record::check(dir.path(), &repairs, options.recovery.auto_repair);
    repairs.save();

    let opener = Opener { options: &options, dir: &dir, identity: &identity, repairs: &repairs };
    let database = match backend {
        Some(backend) => opener.open_backend(backend)?,
        None => opener.open_database()?,
    };
    let backend = database.backend.clone();
    let Storage { opened, access, rows, tokens } = opener.open_storage(database, disk)?;
    let OpenedStorage { store, wal, mut boot, recovered, .. } = opened;
    repairs.save();

    let mut member_table = load_member_table(&options, &rows)?;

    let identity = board_name::resolve_name(&options, &dir, identity, &member_table);
    member_table.set_own_name(member, identity.name.clone());
    logging::set_member_names(member_table.names());
    if let Some(row) = member_table.row(member) {
        warn_if_peer_urls_are_ignored(&options, member, row);
    }

    let identity = dir.record_start(identity);
    boot.restored.starts.clone_from(&identity.starts);
    boot.restored.has_lost_power = has_db_dir && boot_marker::on_start(&dir.db());
    for entry in &boot.restored.entries {
        member_table.on_appended(entry);
    }

    let replica_options = replica_options(&options, &options.timing, member);
    let replica = Replica::new(replica_options, boot, fastrand::Rng::new());
    record_wal(&repairs, &recovered, replica.node().is_rolled_back());
    repairs.save();
    let scrub = WalScrub::new(repairs.clone(), options.recovery.auto_repair);
    let wal = wal_runner(wal, store.membership().clone(), scrub);
    let ttl_min_s = lease::ttl_min_s(options.timing.election);
    let leases = Leases::new(lease::Options { ttl_min_s, ..options.limits.lease }, &store)?;

    Ok(OpenedMember {
        options,
        identity,
        replica,
        store,
        member_table,
        leases,
        tokens,
        access,
        repairs,
        backend,
        wal,
        board_tls: None,
        failure: None,
        dir,
    })
}

/// Reads the members. Fails if the cluster's feature level is too new.
pub(super) fn load_member_table(
    options: &Options,
    rows: &[(NodeId, Bytes)],
) -> Result<MemberTable, OpenError> {
    let mut member_table = MemberTable::new(rows);
    member_table.set_configured_names(configured_names(options));

    check_level(member_table.cluster.level)?;
    Ok(member_table)
}

/// The peer URLs were stored when the directory was made. As in etcd, later settings are ignored,
/// with a warning.
fn warn_if_peer_urls_are_ignored(options: &Options, id: NodeId, row: &MemberRow) {
    let is_default = options.peer_urls == [DEFAULT_PEER_URL];
    let is_unchanged = normalize_urls(&row.peer_urls) == normalize_urls(&options.peer_urls);
    if is_default || is_unchanged || row.peer_urls.is_empty() {
        return;
    }

    let configured = options.peer_urls.join(",");
    let stored = row.peer_urls.join(",");
    log::warn!(
        "--initial-advertise-peer-urls={configured} is ignored, because the cluster has {stored} \
         for this member. To change the peer URLs, run `solder member update {id} \
         --peer-urls={configured}`"
    );
}

/// The numbers that identify a member to its peers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemberIds {
    pub cluster: ClusterId,
    pub member: NodeId,
    /// The random ID of the member's data directory.
    pub incarnation: u64,
}

impl OpenedMember {
    /// Sets the keys of a board that has joined by URL or that admits other boards.
    #[must_use]
    pub fn with_board_tls(self, board_tls: Option<TlsIdentity>) -> OpenedMember {
        OpenedMember { board_tls, ..self }
    }

    /// Fails if the other members know this board by a key, but it has no certified key at all.
    pub fn check_board_tls(&self) -> Result<(), IdentityError> {
        let me = self.identity.member;
        let has_listed_key = self.member_table.row(me).is_some_and(|row| !row.key.is_empty());
        let has_others = self.store.membership().members().any(|id| id != me);
        let manages_keys = self.options.membership.peer_network.is_some();

        if has_listed_key && has_others && manages_keys && self.board_tls.is_none() {
            return Err(IdentityError::LostKey { path: self.dir.tls_dir() });
        }
        Ok(())
    }

    pub fn ids(&self) -> MemberIds {
        let Identity { cluster, member, incarnation, .. } = self.identity;
        MemberIds { cluster, member, incarnation }
    }

    /// The mark that identifies this start of the process to peers.
    pub fn start_mark(&self) -> ProcessStart {
        self.identity.starts.last()
    }
}
