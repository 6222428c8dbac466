//! `--force-new-cluster` and `solder recover`: turns this board's data into a new single-member
//! cluster after quorum is permanently lost.
//!
//! ```text
//!   member.toml: becomes = NEW     the point of no return: every later start continues
//!   past/rewinds grows, so that devices distrust their keys
//!   all entries of the log are applied, committed or not, and flushed to the database
//!   database: cluster NEW, this member its only voter, all others removed
//!   access tokens move to NEW; invitations and pending device commands are deleted
//!   the log is removed, and a new one begins after the database's last entry
//!   tls/: a new CA, if the cluster uses keys and this board does not have the old CA key
//!   member.toml: cluster_id = NEW
//! ```
//!
//! Each step is idempotent. Afterwards, members of the old cluster are rejected like those of any
//! other cluster.

use std::sync::Arc;

use solder_base::types::{
    Bytes, ClusterId, Command, DeleteRangeRequest, Entry, EntryId, Index, KeyRange, Membership,
    NodeId, Payload, ProposalId, Revision,
};
use solder_engine::MemberTable;
use solder_engine::boot::log_wal_findings;
use solder_engine::remedy::JoinCommand;
use solder_mvcc::store::{ApplyStatus, Backend, Lmdb, Store};
use solder_peer::TlsIdentity;
use solder_replica::boot::{self, RecoveredLog};
use solder_replica::snapshot::{self, SnapshotError};
use solder_wal::{StoreCheckpoint, Wal, WalDirectory};

use super::cluster_identity::ClusterSummary;
use super::database::open_disk;
use super::founding::initial_identity;
use super::inherited::carry_over_tokens;
use crate::board::DeviceKeys;
use crate::board::data_dir::{DataDir, has_data, lock_data_dir, random_id};
use crate::board::former_cluster::FormerCluster;
use crate::board::identity::Identity;
use crate::board::open_error::{OpenError, UnusableStore};
use crate::board::options::Options;
use crate::board::record::{self, FORMER_CLUSTER};

/// What `solder recover` changes in addition. `--force-new-cluster` behaves as in etcd: it keeps
/// the revision, and all access tokens that operators have created.
pub struct Recovery<'a> {
    /// The names of the access tokens that stay valid.
    pub kept_tokens: &'a [String],
    /// The database was rebuilt from what the damaged database and WAL had, so there is no WAL.
    pub is_salvaged: bool,
    /// The new revision. The history before it is compacted.
    pub revision: Revision,
    /// The prefix of the keys of service instances, if the program has services.
    pub services_prefix: Option<&'a str>,
    /// Returns whether a key under that prefix belongs to one of the other boards.
    pub is_lost_service: &'a dyn Fn(&[u8]) -> bool,
}

/// Converts the data directory of a stopped board. The directory must be a copy, because an
/// interrupted call is not resumed.
pub fn recover(options: &Options, recovery: &Recovery<'_>) -> Result<(), OpenError> {
    let dir = lock_data_dir(&options.data_dir)?;
    let identity = dir.ensure_identity(|| initial_identity(options))?;

    let identity = Identity { converting_to: Some(ClusterId(random_id())), ..identity };
    convert(options, &dir, identity, Some(recovery))?;
    Ok(())
}

/// Starts the conversion if the option is set and the cluster has other members, or finishes an
/// interrupted conversion.
pub(super) fn maybe_convert(
    options: &Options,
    dir: &DataDir,
    identity: Identity,
) -> Result<Identity, OpenError> {
    if identity.converting_to.is_some() {
        return convert(options, dir, identity, None);
    }

    // A setting that was left in the config file or the environment acts only once. Otherwise each
    // restart would evict the other boards.
    let is_persistent = options.recovery.is_force_persistent;
    let already_applied = is_persistent && identity.is_forced;
    if options.recovery.force_new_cluster && !already_applied {
        let converting = begin_conversion(options, dir, identity.clone())?;
        if let Some(converting) = converting {
            return convert(options, dir, converting, None);
        }
    }

    Ok(update_is_forced(dir, identity, is_persistent))
}

/// Records in `member.toml` that a persistent setting has had its effect, or that it was removed.
fn update_is_forced(dir: &DataDir, identity: Identity, is_persistent: bool) -> Identity {
    if identity.is_forced == is_persistent {
        return identity;
    }
    let updated = Identity { is_forced: is_persistent, ..identity.clone() };
    // The board must start even if its disk is full.
    dir.save_identity(updated).unwrap_or(identity)
}

/// Performs the steps in the module comment. `identity.converting_to`, which is `becomes` in
/// `member.toml`, holds the new cluster's ID.
fn convert(
    options: &Options,
    dir: &DataDir,
    identity: Identity,
    recovery: Option<&Recovery<'_>>,
) -> Result<Identity, OpenError> {
    let cluster = identity.converting_to.expect("the conversion has started");
    let (backend, mut store) = open_store(options, dir)?;
    record::count_rewind(dir.path())
        .map_err(|error| OpenError::io(dir.path(), "cannot be converted", error))?;

    // Skipped if an interrupted run has already converted the database.
    if store.cluster() != cluster {
        store.check_now()?;
        if !recovery.is_some_and(|recovery| recovery.is_salvaged) {
            let entries = read_wal(options, dir, &identity, &store)?;
            apply(&mut store, &*backend, entries)?;
        }
        record_former_cluster(dir, &store, identity.member)?;

        let revision_bump = recovery.map_or(0, |recovery| recovery.revision.0 - store.revision().0);
        store.force_new_cluster(cluster, identity.member, revision_bump)?;
    }

    let commands = cleanup_commands(options, &store, identity.cluster, recovery)?;
    let entries = entries_after(store.applied(), &commands);
    apply(&mut store, &*backend, entries)?;

    record::CONFLICTS
        .file(dir.path())
        .remove()
        .map_err(|error| OpenError::io(dir.path(), "cannot be converted", error.into()))?;
    create_wal(options, dir, identity.member, &store)?;
    let uses_board_keys = ensure_ca(dir, &store, identity.member)?;
    log_conversion(options, &store, uses_board_keys);

    let is_forced = options.recovery.is_force_persistent;
    dir.save_identity(Identity { cluster, converting_to: None, is_forced, ..identity })
}

/// Saves the members' addresses before they are removed, so that the board can detect a split.
fn record_former_cluster(dir: &DataDir, store: &Store, me: NodeId) -> Result<(), OpenError> {
    let old = ClusterSummary::new(store.cluster(), store.applied().index, &store.members()?);
    let mut former = FormerCluster::default();
    former.add(&old.boards, me);
    let stored = FORMER_CLUSTER.file(dir.path()).store(&former);
    stored.map_err(|error| OpenError::io(dir.path(), "cannot be converted", error.into()))
}

/// The commands that move access tokens to the new cluster, and delete invitations, pending device
/// commands and lost services.
fn cleanup_commands(
    options: &Options,
    store: &Store,
    old_cluster: ClusterId,
    recovery: Option<&Recovery<'_>>,
) -> Result<Vec<Command>, SnapshotError> {
    let kept_tokens = recovery.map(|recovery| recovery.kept_tokens);
    let mut commands = carry_over_tokens(store, old_cluster, kept_tokens)?;
    let keeps_tokens = commands.iter().any(|command| matches!(command, Command::Put(_)));
    if keeps_tokens {
        log::warn!(
            "--force-new-cluster: access tokens stay valid. A recently revoked token may be back: \
             check `solder access list`"
        );
    }

    if let Some(devices) = options.recovery.device_keys {
        commands.extend(drop_device_commands(store, devices)?);
    }
    if let Some(recovery) = recovery {
        commands.extend(drop_lost_services(store, recovery)?);
    }
    Ok(commands)
}

/// Returns deletes for the other boards' service instances, which would count as healthy until
/// their leases expire. The leases stay, so that no lock is released early.
fn drop_lost_services(
    store: &Store,
    recovery: &Recovery<'_>,
) -> Result<Vec<Command>, SnapshotError> {
    let Some(prefix) = recovery.services_prefix else { return Ok(Vec::new()) };

    let rows = snapshot::read_prefix(store, prefix.as_bytes())?;
    let lost =
        rows.into_iter().filter(|row| !row.lease.is_none() && (recovery.is_lost_service)(&row.key));
    Ok(lost.map(|row| delete(row.key)).collect())
}

pub(super) fn delete(key: Bytes) -> Command {
    Command::DeleteRange(DeleteRangeRequest { range: KeyRange::single(key), prev_kv: false })
}

/// Wraps commands in entries that follow `last`. Raft is not running, so they are applied directly.
fn entries_after(last: EntryId, commands: &[Command]) -> Vec<Entry> {
    let mut entries = Vec::new();
    for (command, index) in commands.iter().zip(last.index.0 + 1..) {
        entries.push(Entry {
            id: EntryId { term: last.term, index: Index(index) },
            payload: Payload::Command { id: ProposalId::default(), data: command.encode() },
        });
    }
    entries
}

fn log_conversion(options: &Options, store: &Store, uses_board_keys: bool) {
    let join_method = if uses_board_keys {
        "a new URL from `solder invite`. Older URLs are no longer valid"
    } else {
        "the settings from `solder member add`"
    };
    log::warn!(
        "--force-new-cluster: this board is the only member of the new cluster {}, at index {}, \
         revision {}. On each other board, run {}, with {join_method}",
        store.cluster(),
        store.applied().index,
        store.revision(),
        JoinCommand::Fresh.advice(options.setup().of_other_boards(), !uses_board_keys),
    );
}

/// Returns deletes for the device commands that no board has acknowledged, so that nothing switches
/// on long after the request. "Off" commands are kept.
fn drop_device_commands(
    store: &Store,
    devices: &dyn DeviceKeys,
) -> Result<Vec<Command>, SnapshotError> {
    let rows = snapshot::read_prefix(store, devices.prefix())?;

    let mut deletes = Vec::new();
    for row in &rows {
        // A board acknowledges a command by writing a second key, at the same or a later revision.
        let Some(acknowledgement) = devices.acknowledgement_of(&row.key) else { continue };
        let is_acknowledged = rows
            .binary_search_by(|other| other.key.cmp(&acknowledgement))
            .is_ok_and(|index| rows[index].rev.main >= row.rev.main);

        if !is_acknowledged && !devices.switches_off(&row.value) {
            deletes.push(delete(row.key.clone()));
        }
    }
    Ok(deletes)
}

/// Records the start of the conversion in `member.toml`. Returns `None` if this is already the only
/// member.
fn begin_conversion(
    options: &Options,
    dir: &DataDir,
    identity: Identity,
) -> Result<Option<Identity>, OpenError> {
    let (_, store) = open_store(options, dir)?;
    let entries = read_wal(options, dir, &identity, &store)?;

    if is_alone(store.membership(), &entries, identity.member) {
        log::info!(
            "--force-new-cluster has nothing to do: this board is the only member of its cluster"
        );
        ensure_ca(dir, &store, identity.member)?;
        return Ok(None);
    }

    // A conversion that has begun cannot be cancelled.
    store.check_now()?;

    let last = entries.last().map_or(store.applied(), |entry| entry.id);
    log::warn!(
        "--force-new-cluster: this board's data ends at term {}, index {}. {} entries are not yet \
         in the database, which is at revision {}. Applying these entries and removing the other \
         members",
        last.term,
        last.index,
        entries.len(),
        store.revision()
    );

    let converting = Identity { converting_to: Some(ClusterId(random_id())), ..identity };
    Ok(Some(dir.save_identity(converting)?))
}

/// Creates a new CA if the cluster uses keys and this board does not have the CA key. Boards must
/// be able to join even if all voters with the key are lost. Returns whether the cluster uses keys.
fn ensure_ca(dir: &DataDir, store: &Store, me: NodeId) -> Result<bool, OpenError> {
    let member_table = MemberTable::new(&store.members()?);
    let has_key = member_table.row(me).is_some_and(|row| !row.key.is_empty());
    let Some(mut tls) = TlsIdentity::open_to_refound(&dir.tls_dir())? else {
        return Ok(false);
    };
    // The key may be registered only in the WAL so far.
    if !has_key && tls.damaged().is_empty() {
        return Ok(false);
    }

    if !tls.has_ca_key() {
        log::warn!(
            "--force-new-cluster: creating a new CA, because this board does not have the old \
             cluster's CA key. Browsers and curl must trust the new CA"
        );
    }
    tls.refound_cluster()?;
    Ok(true)
}

/// Returns whether `me` is the only member, and none of the unapplied `entries` changes the
/// membership.
fn is_alone(members: &Membership, entries: &[Entry], me: NodeId) -> bool {
    let has_pending_change =
        entries.iter().any(|entry| matches!(entry.payload, Payload::Membership { .. }));
    members.members().eq([me]) && !has_pending_change
}

fn open_store(options: &Options, dir: &DataDir) -> Result<(Arc<Lmdb>, Store), OpenError> {
    if !dir.db().join("data.mdb").exists() {
        return Err(OpenError::no_store(dir.path(), UnusableStore::EmptyForNewCluster));
    }

    let backend = Arc::new(Lmdb::open(&dir.db(), &options.storage.lmdb)?);
    let store = Store::open(backend.clone(), options.storage.store)?;

    if !store.is_initialised() || store.membership().is_unknown() {
        return Err(OpenError::no_store(dir.path(), UnusableStore::EmptyForNewCluster));
    }
    // The mark is set while the store holds only part of a copy from another member.
    if store.receive_mark().is_some() {
        return Err(OpenError::no_store(dir.path(), UnusableStore::IncompleteForNewCluster));
    }
    Ok((backend, store))
}

/// The WAL entries that the store does not have yet.
fn read_wal(
    options: &Options,
    dir: &DataDir,
    identity: &Identity,
    store: &Store,
) -> Result<Vec<Entry>, OpenError> {
    let disk = open_disk(&dir.wal())?;
    let wal_options = options.wal(identity.cluster, identity.member);
    let applied = store.applied().index;
    let checkpoint = StoreCheckpoint { applied, catching_up: false, members: store.membership() };
    let (_, mut recovered) = Wal::open(disk, wal_options, checkpoint, fastrand::Rng::new())?;
    log_wal_findings(&recovered);

    Ok(boot::reconcile(store, RecoveredLog::take_from(&mut recovered))?.restored.entries)
}

/// Applies the entries and flushes them to the database. A large entry pauses until a flush has
/// freed memory.
fn apply(store: &mut Store, backend: &dyn Backend, entries: Vec<Entry>) -> Result<(), OpenError> {
    for entry in entries {
        while let ApplyStatus::Paused = store.apply(&entry)? {
            flush(store, backend)?;
        }
        if store.pending_full() {
            flush(store, backend)?;
        }
    }

    while store.has_pending() {
        flush(store, backend)?;
    }
    Ok(())
}

fn flush(store: &mut Store, backend: &dyn Backend) -> Result<(), OpenError> {
    // No entry has to wait for a WAL sync here.
    let durable = Index(u64::MAX);
    if let Some(job) = store.start_flush(durable) {
        let flushed = job.run(backend);
        store.finish_flush(flushed)?;
    }
    Ok(())
}

/// Replaces the WAL with an empty WAL that begins after the store's last entry.
fn create_wal(
    options: &Options,
    dir: &DataDir,
    member: NodeId,
    store: &Store,
) -> Result<(), OpenError> {
    let path = dir.wal();
    WalDirectory::remove_files(&path)
        .map_err(|error| OpenError::io(&path, "cannot be emptied", error))?;

    let wal_options = options.wal(store.cluster(), member);
    let disk = open_disk(&path)?;
    let rng = fastrand::Rng::new();
    snapshot::create_wal(disk, wal_options, store.membership(), store.applied(), rng)?;
    Ok(())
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
}

/// Reads or creates `member.toml`, and runs or resumes `--force-new-cluster` if necessary.
pub fn load_identity(options: &Options, dir: &DataDir) -> Result<Identity, OpenError> {
    if options.recovery.force_new_cluster && !has_data(dir.path()) {
        return Err(OpenError::no_store(dir.path(), UnusableStore::MissingForNewCluster));
    }

    let identity = dir.ensure_identity(|| initial_identity(options))?;
    maybe_convert(options, dir, identity)
}
