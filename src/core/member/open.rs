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

use std::sync::Arc;

use fastrand::Rng;
use solder_base::logging;
use solder_base::types::{Bytes, MemberRow, NodeId};
use solder_datadir::board::store_crashes::in_store;
use solder_datadir::board::{
    BoardHost, DEFAULT_PEER_URL, DataDir, Identity, OpenError, Options, boot_marker, lock_data_dir,
    lost_wal_advice, record,
};
use solder_datadir::offline::{
    Opener, check_identity, configured_names, initial_identity, load_identity, normalize_urls,
    open_disk, resolve_name,
};
use solder_engine::boot::{LoadError, Loader};
use solder_engine::storage::repair_log::RepairLog;
use solder_engine::storage::saved_access::SavedAccess;
use solder_engine::{MemberTable, check_level};
use solder_event_loop::{OpenedMember, wal_runner};
use solder_mvcc::store::Backend;
use solder_replica::boot::BootError;
use solder_wal::{Disk, WalError};

/// Locks the data directory and loads the member's state. Blocks.
pub fn open(mut options: Options) -> Result<OpenedMember, OpenError> {
    check_identity(&mut options)?;
    open_locked(lock_data_dir(&options.data_dir)?, options)
}

/// Loads the member's state from a directory that the caller has locked. Blocks.
pub fn open_locked(dir: DataDir, options: Options) -> Result<OpenedMember, OpenError> {
    let identity = load_identity(&options, &dir)?;
    let disk = open_disk(&dir.wal())?;
    in_store(|| assemble(options, dir, identity, None, disk))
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
    let host = BoardHost::new(dir.path());
    let repairs = Arc::new(RepairLog::load(host.clone(), identity.incarnation));
    record::check(dir.path(), &repairs, options.recovery.auto_repair);
    repairs.save();

    let opener = Opener { options: &options, dir: &dir, identity: &identity, repairs: &repairs };
    let database = match backend {
        Some(backend) => opener.open_backend(backend)?,
        None => opener.open_database()?,
    };
    let backend = database.backend.clone();

    let engine_options = options.for_engine(&identity);
    let mut loader = Loader {
        options: &engine_options,
        host: host.clone(),
        repairs: repairs.clone(),
        rng: Rng::new(),
    };
    let mut storage = loader
        .open_storage(database, disk)
        .map_err(|error| explain(error, &options, &identity, &host))?;
    opener.adopt_corrupt_alarm(&mut storage.opened);
    repairs.save();

    let mut member_table = load_member_table(&options, &storage.rows)?;
    let identity = resolve_name(&options, &dir, identity, &member_table);
    member_table.set_own_name(member, identity.name.clone());
    logging::set_member_names(member_table.names());
    if let Some(row) = member_table.row(member) {
        warn_if_peer_urls_are_ignored(&options, member, row);
    }

    let identity = dir.record_start(identity);
    let restored = &mut storage.opened.boot.restored;
    restored.starts.clone_from(&identity.starts);
    restored.has_lost_power = has_db_dir && boot_marker::on_start(&dir.db());

    let (loaded, wal) = loader.finish(storage, member_table)?;
    let wal = wal_runner(wal);
    Ok(OpenedMember { options, identity, loaded, host, backend, wal, board_tls: None, dir })
}

fn explain(
    error: LoadError,
    options: &Options,
    identity: &Identity,
    host: &Arc<BoardHost>,
) -> OpenError {
    match error {
        LoadError::Wal(BootError::Wal(WalError::Damaged(damage))) => {
            let access = SavedAccess::load(host.clone(), &options.for_engine(identity));
            let has_others =
                access.rules().is_none_or(|saved| saved.membership.members().count() > 1);
            OpenError::LostWal { damage, fix: lost_wal_advice(options, has_others) }
        }
        LoadError::Wal(BootError::Wal(error)) => error.into(),
        LoadError::Wal(BootError::Gap(gap)) => gap.into(),
        LoadError::Store(error) => error.into(),
    }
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
