//! Combines the database, the WAL and the saved access rules at startup. Each may be damaged.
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

use solder_base::types::{
    AuthState, Bytes, Command, Entry, Index, Membership, NodeId, Payload, USERS_ROW,
};
use solder_mvcc::store::{Store, StoreOutline};
use solder_replica::boot::{self, BootError, BootOptions, FoundStore, OpenedStorage};
use solder_wal::{self as wal, Disk, Recovered, StoreCheckpoint, WalError};

use super::database::{Content, Database, Opener};
use crate::board::open_error::{OpenError, lost_wal_advice};
use crate::board::repair_log::{Evidence, RepairLog};
use crate::threads::saved_access::{AccessRules, SavedAccess};
use crate::threads::token_feed::{self, TokenRow};

/// The rows of the member table.
type Rows = Vec<(NodeId, Bytes)>;

pub(super) struct Storage<D: Disk> {
    pub(super) opened: OpenedStorage<D>,
    pub(super) access: SavedAccess,
    /// The member table and the tokens with which the member starts.
    pub(super) rows: Rows,
    pub(super) tokens: Vec<TokenRow>,
}

impl Opener<'_> {
    pub(super) fn open_storage<D: Disk>(
        &self,
        database: Database,
        mut disk: D,
    ) -> Result<Storage<D>, OpenError> {
        let Opener { options, identity, .. } = *self;
        let mut access = SavedAccess::load(self.dir.path(), identity);
        let backend = database.backend.clone();
        let found = self.choose_store(database, access.rules(), &mut disk);

        let boot_options = BootOptions {
            wal: options.wal(identity.cluster, identity.member),
            store: options.storage.store,
            auto_repair: options.recovery.auto_repair,
        };
        let mut opened = boot::open(found, backend, disk, &boot_options, &mut fastrand::Rng::new())
            .map_err(|error| self.explain(error, access.rules()))?;
        self.record_store(&opened);

        if self.has_given_up_entries(&opened, &access) {
            access.discard();
        }
        let (rows, tokens) = self.access_rules(&opened, &access)?;
        self.adopt_corrupt_alarm(&mut opened);
        Ok(Storage { opened, access, rows, tokens })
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

    fn explain(&self, error: BootError, saved: Option<&AccessRules>) -> OpenError {
        match error {
            BootError::Wal(WalError::Damaged(damage)) => {
                let has_others = saved.is_none_or(|saved| saved.membership.members().count() > 1);
                OpenError::LostWal { damage, fix: lost_wal_advice(self.options, has_others) }
            }
            BootError::Wal(error) => error.into(),
            BootError::Gap(gap) => gap.into(),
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

    /// If the only voter has lost the end of its WAL, the saved rules may come from entries that no
    /// member has.
    fn has_given_up_entries<D: Disk>(
        &self,
        opened: &OpenedStorage<D>,
        access: &SavedAccess,
    ) -> bool {
        let log = &opened.boot.restored;
        let last = log.entries.last().map_or(log.applied.index, Entry::index);
        let is_given_up = |saved: &AccessRules| {
            saved.applied.index > last && saved.membership.voters.iter().eq([&self.identity.member])
        };
        !log.catching_up && access.rules().is_some_and(is_given_up)
    }

    /// Returns the rows of the member table, and the tokens. In doubt, they allow nothing.
    fn access_rules<D: Disk>(
        &self,
        opened: &OpenedStorage<D>,
        access: &SavedAccess,
    ) -> Result<(Rows, Vec<TokenRow>), OpenError> {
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

/// `is_rolled_back`: the member has yet to get lost entries back from a leader.
pub(super) fn record_wal(repairs: &RepairLog, recovered: &Recovered, is_rolled_back: bool) {
    log_wal_findings(recovered);

    let was_damaged = recovered.damage.is_some() || repairs.get().wal.is_some();
    if let Some(loss) = &recovered.loss {
        log::error!("{loss}. This board does not vote until a leader has sent the lost data");
        repairs.update(|record| record.wal = Some(loss.to_string()));
    } else if was_damaged && !is_rolled_back {
        repairs.on_wal_repaired();
    }
}

pub(super) fn log_wal_findings(recovered: &Recovered) {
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
pub(super) fn without_users(mut rows: Rows) -> Rows {
    log::warn!(
        "the users are unknown, so this board rejects all clients until it has the store again"
    );
    let locked = AuthState { is_enabled: true, ..AuthState::default() };
    rows.retain(|(id, _)| *id != USERS_ROW);
    rows.push((USERS_ROW, locked.encode()));
    rows
}

pub(super) fn commands(entries: &[Entry]) -> impl Iterator<Item = Command> {
    entries.iter().filter_map(|entry| match &entry.payload {
        Payload::Command { data, .. } => {
            Command::decode_authorized(data).ok().map(|(command, _)| command)
        }
        _ => None,
    })
}
