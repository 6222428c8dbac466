//! Loads a member: combines the database, the WAL and the saved access rules. Each may be damaged.
//! It also brings the record of repairs up to date with what it finds.
//!
//! A damaged WAL needs another member only if a write or a vote may be lost:
//!
//! - One flipped bit is corrected.
//! - If the database has the damaged writes, the WAL's files are replaced. The old files stay in
//!   `wal/*.damaged` for at least a day.
//! - Otherwise the member does not vote until the leader has sent the writes again, as after a
//!   rollback. That can require every other voter to be online.
//!
//! Whole sectors that are missing from the last writes look like a power cut. Only a peer can
//! reveal that loss.

use std::sync::Arc;

use fastrand::Rng;
use solder_base::types::{
    AuthState, Bytes, Command, Entry, Index, LeaseId, Membership, NodeId, Payload, USERS_ROW,
};
use solder_mvcc::store::{Backend, Lease, Store, StoreError, StoreOutline};
use solder_raft::InitialState;
use solder_replica::Replica;
use solder_replica::boot::{self, BootError, BootOptions, BootState, FoundStore, OpenedStorage};
use solder_wal::{self as wal, Disk, Recovered, StoreCheckpoint};

use crate::options::Options;
use crate::replica_options::replica_options;
use crate::storage::Host;
use crate::storage::failure::StorageFailure;
use crate::storage::repair_log::{Evidence, RepairLog};
use crate::storage::reports::ReportInbox;
use crate::storage::saved_access::{AccessRules, SavedAccess};
use crate::storage::token_feed::{self, TokenRow};
use crate::storage::wal_scrub::WalScrub;
use crate::storage::wal_worker::WalWorker;
use crate::{Difference, MemberTable};

/// A store up to this size is checked before it serves. That takes about a second on an SD card.
const SMALL_STORE_BYTES: u64 = 4 << 20;

/// The rows of the member table.
type Rows = Vec<(NodeId, Bytes)>;

pub struct Database {
    pub backend: Arc<dyn Backend>,
    pub content: Content,
}

pub enum Content {
    Usable(Box<Store>),
    /// `is_verified`: the outline's members and users are certainly those as of its entry.
    Damaged {
        outline: Option<StoreOutline>,
        is_verified: bool,
    },
}

/// The result of the first step, `Loader::open_storage`.
pub struct Storage<D: Disk> {
    /// The caller adds what it knows about earlier starts to `opened.boot.restored`.
    pub opened: OpenedStorage<D>,
    /// The member table with which the member starts.
    pub rows: Rows,
    access: SavedAccess,
    tokens: Vec<TokenRow>,
}

/// The result of the second step, from which `Engine::start` continues.
pub struct LoadedMember {
    pub replica: Replica,
    pub store: Store,
    pub member_table: MemberTable,
    pub repairs: Arc<RepairLog>,
    pub host: Arc<dyn Host>,
    /// Receives the workers' reports.
    pub inbox: Arc<ReportInbox>,
    /// The last `Engine::lasting_conflicts` of the previous process. The caller sets them.
    pub conflicts: Vec<(NodeId, Difference)>,
    /// How many rechecks have crashed earlier processes. The caller sets it.
    pub crashed_rechecks: u32,
    pub(crate) leases: Vec<(LeaseId, Lease)>,
    pub(crate) tokens: Vec<TokenRow>,
    pub(crate) access: SavedAccess,
    /// If set, `store` is marked as damaged, and there is no WAL.
    pub(crate) failure: Option<StorageFailure>,
}

#[derive(Debug, derive_more::From)]
pub enum LoadError {
    Wal(BootError),
    Store(StoreError),
}

/// What the steps of loading share.
pub struct Loader<'a> {
    pub options: &'a Options,
    pub host: Arc<dyn Host>,
    pub repairs: Arc<RepairLog>,
    pub rng: Rng,
}

impl Loader<'_> {
    pub fn open_storage<D: Disk>(
        &mut self,
        database: Database,
        mut disk: D,
    ) -> Result<Storage<D>, LoadError> {
        let options = self.options;
        let mut access = SavedAccess::load(self.host.clone(), options);
        let backend = database.backend.clone();
        let found = self.choose_store(database, access.rules(), &mut disk);

        let wal = wal::Options {
            segment_bytes: options.storage.wal_segment_bytes,
            cluster: options.ids.cluster,
            member: options.ids.member,
            bugs: options.bugs,
        };
        let boot_options =
            BootOptions { wal, store: options.storage.store, auto_repair: options.auto_repair };
        let opened = boot::open(found, backend, disk, &boot_options, &mut self.rng)?;
        self.record_store(&opened);

        if self.has_given_up_entries(&opened, &access) {
            access.discard();
        }
        let (rows, tokens) = self.access_rules(&opened, &access)?;
        Ok(Storage { opened, rows, access, tokens })
    }

    /// Builds the replica, and the worker for the WAL. `member_table` must come from `storage.rows`.
    pub fn finish<D: Disk>(
        mut self,
        storage: Storage<D>,
        mut member_table: MemberTable,
    ) -> Result<(LoadedMember, WalWorker<D>), StoreError> {
        let Storage { opened, access, tokens, .. } = storage;
        let OpenedStorage { store, wal, boot, recovered, .. } = opened;
        for entry in &boot.restored.entries {
            member_table.on_appended(entry);
        }

        let replica = self.new_replica(boot);
        record_wal(&self.repairs, &recovered, replica.node().is_rolled_back());
        self.repairs.save();

        let Loader { options, host, repairs, .. } = self;
        let inbox = Arc::new(ReportInbox::default());
        let scrub = WalScrub::new(repairs.clone(), options.auto_repair);
        let members = replica.node().membership().clone();
        let wal = WalWorker::new(wal, members, scrub, host.clone(), inbox.clone());

        let loaded = LoadedMember {
            leases: if store.is_damaged() { Vec::new() } else { store.leases()? },
            conflicts: Vec::new(),
            crashed_rechecks: 0,
            failure: None,
            store,
            member_table,
            repairs,
            host,
            inbox,
            replica,
            tokens,
            access,
        };
        Ok((loaded, wal))
    }

    /// Loads a member that starts halted. It knows only who the members are, and who has access.
    pub fn halted(
        mut self,
        failure: StorageFailure,
        store: Store,
        member_table: MemberTable,
        tokens: Vec<TokenRow>,
    ) -> LoadedMember {
        // The replica needs a state, but no peer ever learns of it.
        let applied = store.applied();
        let restored = InitialState {
            applied,
            committed: applied.index,
            membership: store.membership().clone(),
            is_store_damaged: true,
            ..InitialState::default()
        };

        LoadedMember {
            replica: self.new_replica(BootState { restored, log_start: None, committed: applied }),
            access: SavedAccess::load(self.host.clone(), self.options),
            repairs: self.repairs,
            host: self.host,
            inbox: Arc::default(),
            conflicts: Vec::new(),
            crashed_rechecks: 0,
            leases: Vec::new(),
            failure: Some(failure),
            store,
            member_table,
            tokens,
        }
    }

    fn new_replica(&mut self, boot: BootState) -> Replica {
        Replica::new(replica_options(self.options, &self.options.timing), boot, self.rng.fork())
    }

    /// Chooses the best knowledge of the store's last entry and members.
    fn choose_store<D: Disk>(
        &self,
        database: Database,
        saved: Option<&AccessRules>,
        disk: &mut D,
    ) -> FoundStore {
        let Database { backend, content } = database;
        let damaged = |outline| {
            FoundStore::Opened(Box::new(Store::damaged(
                backend,
                self.options.storage.store,
                outline,
            )))
        };
        let stored = match &content {
            Content::Usable(store) => Some(store.outline()),
            Content::Damaged { outline, is_verified } => outline.clone().filter(|_| *is_verified),
        };

        // Without its WAL, a database from before the first flush would pass as a new cluster.
        if let Some(saved) = saved
            && knows_more(saved, stored.as_ref())
            && is_wal_missing(disk)
        {
            if matches!(content, Content::Usable(_)) {
                let what = "it lacks changes that only the lost WAL had".to_owned();
                self.repairs.on_store_damaged(what, Evidence::Check);
            }
            return damaged(saved.outline());
        }

        match content {
            Content::Usable(store) => FoundStore::Opened(store),
            Content::Damaged { outline: Some(outline), is_verified: true } => damaged(outline),
            Content::Damaged { outline, .. } => {
                let salvaged =
                    || without_users(outline.map(|outline| outline.members).unwrap_or_default());
                FoundStore::Unreadable {
                    members: saved.map_or_else(salvaged, |saved| saved.members.clone()),
                }
            }
        }
    }

    fn record_store<D: Disk>(&self, opened: &OpenedStorage<D>) {
        let store = &opened.store;
        let was_damaged = self.repairs.get().store.is_some();
        if !was_damaged && opened.is_store_outdated {
            let what = "it has gone back to a state from before the WAL begins".to_owned();
            self.repairs.on_store_damaged(what, Evidence::Check);
        } else if was_damaged && !store.is_damaged() && store.receive_mark().is_none() {
            self.repairs.on_store_passed(store);
        }
    }

    /// If the only voter continues without the end of its WAL, the saved rules may come from
    /// entries that no member has. After a known loss, it waits for a leader instead.
    fn has_given_up_entries<D: Disk>(
        &self,
        opened: &OpenedStorage<D>,
        access: &SavedAccess,
    ) -> bool {
        let log = &opened.boot.restored;
        let last = log.entries.last().map_or(log.applied.index, Entry::index);
        let is_given_up = |saved: &AccessRules| {
            saved.applied.index > last
                && saved.membership.voters.iter().eq([&self.options.ids.member])
        };
        !log.catching_up && log.loss.is_none() && access.rules().is_some_and(is_given_up)
    }

    /// Returns the rows of the member table, and the tokens. In doubt, they allow nothing.
    fn access_rules<D: Disk>(
        &self,
        opened: &OpenedStorage<D>,
        access: &SavedAccess,
    ) -> Result<(Rows, Vec<TokenRow>), StoreError> {
        let OpenedStorage { store, boot, recovered, is_store_outdated, .. } = opened;
        let mut rows = store.members()?;
        let is_readable = !boot.restored.catching_up;

        if let Some(saved) = access.in_place_of(store) {
            if is_readable && recovered.loss.is_none() {
                saved.override_users(&mut rows);
            } else {
                rows.clone_from(&saved.members);
            }
            return Ok((rows, saved.tokens.clone()));
        }
        if is_readable {
            return Ok((rows, token_feed::read(store)?));
        }

        let is_replacement = !store.is_damaged() && self.repairs.get().store.is_some();
        let may_lack_changes = *is_store_outdated
            || is_replacement
            || recovered.loss.is_some()
            || commands(&boot.restored.entries).any(|command| matches!(command, Command::Auth(_)));
        Ok((if may_lack_changes { without_users(rows) } else { rows }, Vec::new()))
    }
}

/// Checks all of a small store, and otherwise the parts that startup reads.
pub fn check_store(store: &Store) -> Result<(), StoreError> {
    if !store.was_checked() && store.usage().used_bytes <= SMALL_STORE_BYTES {
        store.check_now()?;
    }

    store.leases()?;
    token_feed::read(store).map(drop)
}

/// `is_rolled_back`: the member has yet to get lost entries back from a leader.
fn record_wal(repairs: &RepairLog, recovered: &Recovered, is_rolled_back: bool) {
    log_wal_findings(recovered);

    let was_damaged = recovered.damage.is_some() || repairs.get().wal.is_some();
    if let Some(loss) = &recovered.loss {
        log::error!("{loss}. This board does not vote until a leader has sent the lost data");
        repairs.update(|record| record.wal = Some(loss.to_string()));
    } else if was_damaged && !is_rolled_back {
        repairs.on_wal_repaired();
    }
}

pub fn log_wal_findings(recovered: &Recovered) {
    if let Some(torn) = &recovered.warning {
        log::warn!("{torn}. The batch was being written when the power failed");
    }
    if let Some(damage) = &recovered.damage {
        log::warn!("{damage}. No data is lost");
    }
    for header in &recovered.repaired {
        log::warn!("{header}");
    }
}

/// Returns whether only the saved rules show that the member has run, or who the members are.
fn knows_more(saved: &AccessRules, stored: Option<&StoreOutline>) -> bool {
    let Some(stored) = stored.filter(|stored| stored.applied.index > Index(0)) else {
        return saved.applied.index > Index(0);
    };
    saved.applied.index > stored.applied.index && saved.membership != stored.membership
}

fn is_wal_missing<D: Disk>(disk: &mut D) -> bool {
    // Every entry counts as applied, so none is kept in memory.
    let members = &Membership::default();
    let checkpoint = StoreCheckpoint { applied: Index(u64::MAX), catching_up: true, members };
    matches!(wal::peek(disk, checkpoint), Ok(None))
}

/// Enables authentication without any users.
pub fn without_users(mut rows: Rows) -> Rows {
    log::warn!(
        "the users are unknown, so this board rejects all clients until it has the store again"
    );
    let locked = AuthState { is_enabled: true, ..AuthState::default() };
    rows.retain(|(id, _)| *id != USERS_ROW);
    rows.push((USERS_ROW, locked.encode()));
    rows
}

pub fn commands(entries: &[Entry]) -> impl Iterator<Item = Command> {
    entries.iter().filter_map(|entry| match &entry.payload {
        Payload::Command { data, .. } => {
            Command::decode_authorized(data).ok().map(|(command, _)| command)
        }
        _ => None,
    })
}
