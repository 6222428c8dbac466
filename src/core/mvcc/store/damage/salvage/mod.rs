//! Reads what is left of a damaged database, for a board that has no intact peer.
//!
//! The database says most things twice, on different pages. `keys` and `revs` both list every
//! change, and the seal repeats the state in `meta`. The digests show which of the two is intact.
//! `records` chooses the records to keep, and `rebuild` writes them to a new store.

mod loss;
mod rebuild;
mod records;

use std::collections::BTreeMap;
use std::path::Path;

use solder_base::types::{AuthState, Bytes, MemberRow, NodeId, USERS_ROW};

pub use self::loss::Loss;
pub use self::rebuild::Salvaged;
use self::records::Choice;
use super::integrity::{Digest, Seal};
use super::pages::{DamagedFile, RootPage};
use crate::store::state::{AppliedState, Meta, STATE_ROW, StoreState};
use crate::store::{Lmdb, StoreError, StoreOutline, Table, format};

/// A damaged database, opened for reading. It takes no lock, so that an operator can examine the
/// database of a running board, which no longer writes to it.
pub struct Remains {
    file: DamagedFile,
    root: RootPage,
    /// The default if the seal is missing, damaged or obsolete.
    seal: Seal,
    as_of: AppliedState,
    is_catching_up: bool,
    /// A copy of the `members` table from elsewhere. It is used only if it matches the digest.
    spare_members: SmallTable,
}

/// How far a table can be trusted.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Reliability {
    /// It matches its digest.
    Verified,
    /// It has no digest, and shows no damage.
    Plausible,
    Damaged,
}

type SmallTable = BTreeMap<Vec<u8>, Vec<u8>>;

impl Remains {
    /// Opens the database in `dir`. Fails with `Corrupt` if not even its state is readable.
    pub fn open(dir: &Path) -> Result<Remains, StoreError> {
        let is_set_aside = false;
        Remains::read(DamagedFile::open(dir, is_set_aside)?)
    }

    /// Opens the database that an unfinished repair has set aside.
    pub fn open_set_aside(dir: &Path) -> Result<Remains, StoreError> {
        let is_set_aside = true;
        Remains::read(DamagedFile::open(dir, is_set_aside)?)
    }

    /// Opens the database of a running member, which knows these rows of the `members` table.
    pub(super) fn of(lmdb: &Lmdb, members: &[(NodeId, Bytes)]) -> Result<Remains, StoreError> {
        let rows = members.iter().map(|(id, row)| (format::member_key(*id).to_vec(), row.to_vec()));
        Ok(Remains { spare_members: rows.collect(), ..Remains::read(DamagedFile::of(lmdb)?)? })
    }

    /// Switches to the newest other commit that has a seal.
    pub(super) fn into_previous_commit(self) -> Option<Remains> {
        let mut roots = roots(&self.file);
        roots.retain(|(_, seal)| seal.sequence > 0 && seal.sequence != self.seal.sequence);
        let (root, seal) = roots.into_iter().max_by_key(|(_, seal)| seal.sequence)?;

        let previous = Remains::read_commit(self.file, root, seal).ok()?;
        Some(Remains { spare_members: self.spare_members, ..previous })
    }

    fn read(file: DamagedFile) -> Result<Remains, StoreError> {
        let (root, seal) = newest_root(&file);
        Remains::read_commit(file, root, seal)
    }

    fn read_commit(
        file: DamagedFile,
        root: RootPage,
        mut seal: Seal,
    ) -> Result<Remains, StoreError> {
        let (rows, _) = read_rows(&file, &root, Table::Meta);
        let meta = Meta::decode(None, &|name| Ok(rows.get(name).cloned())).unwrap_or_default();
        if seal.is_obsolete(&meta) {
            seal = Seal::default();
        }

        let is_catching_up =
            if seal.sequence > 0 { seal.is_catching_up } else { meta.mark.is_some() };
        let as_of = seal.as_of.clone().or(meta.as_of).or_else(|| search_state(&file));
        let as_of = as_of.ok_or_else(|| StoreError::corrupt("the state of the store is lost"))?;
        Ok(Remains { file, root, seal, as_of, is_catching_up, spare_members: SmallTable::new() })
    }

    /// The number of rows that the digests cover.
    pub(super) fn rows(&self) -> u64 {
        self.seal.digests.iter().flatten().fold(0, |sum, digest| sum.saturating_add(digest.rows))
    }

    /// Returns what a salvage would lack before it applies the WAL. Writes nothing.
    pub(super) fn losses(&self) -> Vec<Loss> {
        if self.seal.digests.contains(&None) {
            return vec![Loss::NoDigests];
        }

        let mut losses = Vec::new();
        if self.small_table(Table::Leases).1 == Reliability::Damaged {
            losses.push(Loss::Leases);
        }
        if let (outline, true) = self.outline() {
            losses.push(users_loss(BTreeMap::from_iter(outline.members).get(&USERS_ROW)));
        }
        for choice in self.choose_records(&mut losses).into_values() {
            if let Choice::Lost(key, _) = choice {
                losses.push(Loss::Value { key });
            }
        }
        losses
    }

    /// Returns whether the database held only a part of a copy from another member.
    pub fn is_catching_up(&self) -> bool {
        self.is_catching_up
    }

    /// Returns the outline, and whether its member rows may be wrong or incomplete.
    pub fn outline(&self) -> (StoreOutline, bool) {
        let (rows, reliability) = self.small_table(Table::Members);
        let mut members = BTreeMap::new();
        for (key, row) in rows {
            members.extend(format::decode_member_key(&key).map(|id| (id, row.into())));
        }

        let is_damaged = reliability == Reliability::Damaged
            || members.get(&USERS_ROW).is_some_and(|row: &Bytes| users_age(row).is_none());
        if is_damaged {
            self.search_members(&mut members);
        }

        let StoreState { cluster, applied, membership, .. } = self.as_of.state.clone();
        let members = members.into_iter().collect();
        (StoreOutline { cluster, applied, membership, members }, is_damaged)
    }

    /// Adds missing members, and the newest users, from anywhere in the file.
    fn search_members(&self, members: &mut BTreeMap<NodeId, Bytes>) {
        members.retain(|id, row| *id != USERS_ROW || users_age(row).is_some());

        self.file.search(&mut |key, location| {
            let Ok(id) = format::decode_member_key(key) else { return };
            let is_missing = self.as_of.state.membership.contains(id) && !members.contains_key(&id);
            if id != USERS_ROW && !is_missing {
                return;
            }

            let Some(row) = self.file.value(location) else { return };
            let is_better = match id {
                USERS_ROW => users_age(&row) > members.get(&id).and_then(|row| users_age(row)),
                _ => MemberRow::decode(&row).is_ok(),
            };
            if is_better {
                members.insert(id, row.into());
            }
        });
    }

    fn small_table(&self, table: Table) -> (SmallTable, Reliability) {
        let expected = self.seal.digests[table as usize];
        if table == Table::Members && expected == Some(digest_of(&self.spare_members)) {
            return (self.spare_members.clone(), Reliability::Verified);
        }

        let (rows, seems_whole) = read_rows(&self.file, &self.root, table);
        let reliability = self.reliability(table, digest_of(&rows), seems_whole);
        if table == Table::Leases
            && reliability == Reliability::Damaged
            && let Some(corrected) = self.correct_leases()
        {
            return (corrected, Reliability::Verified);
        }
        (rows, reliability)
    }

    /// The leases have no second copy, but their digest can confirm the correction of one bit.
    fn correct_leases(&self) -> Option<SmallTable> {
        let expected = self.seal.digests[Table::Leases as usize]?;
        self.file.try_bit_flips(&self.root, Table::Leases, |rows| {
            let to_table = || rows.iter().map(|(key, row)| (key.to_vec(), row.to_vec())).collect();
            (digest_of(rows.iter().copied()) == expected).then(to_table)
        })
    }

    fn reliability(&self, table: Table, found: Digest, seems_whole: bool) -> Reliability {
        match self.seal.digests[table as usize] {
            Some(expected) if expected == found => Reliability::Verified,
            None if seems_whole => Reliability::Plausible,
            _ => Reliability::Damaged,
        }
    }
}

fn digest_of<B: AsRef<[u8]>>(rows: impl IntoIterator<Item = (B, B)>) -> Digest {
    let mut digest = Digest::default();
    for (key, value) in rows {
        digest += Digest::of_row(key.as_ref(), value.as_ref());
    }
    digest
}

/// Returns the root pages with their seals, ending with the most likely page.
fn roots(file: &DamagedFile) -> Vec<(RootPage, Seal)> {
    let mut roots = Vec::new();
    for root in file.root_pages() {
        let seal = root.values.iter().find_map(|value| Seal::decode(&file.value(*value)?).ok());
        roots.push((root, seal.unwrap_or_default()));
    }
    roots
}

/// Returns the root page with the newest seal, unless the most likely page has no seal.
fn newest_root(file: &DamagedFile) -> (RootPage, Seal) {
    let mut roots = roots(file);
    if roots.last().is_some_and(|(_, seal)| seal.sequence > 0) {
        roots.sort_by_key(|(_, seal)| seal.sequence);
    }
    roots.pop().unwrap_or_default()
}

/// Returns the rows of a small table, and whether none seems to be missing.
fn read_rows(file: &DamagedFile, root: &RootPage, table: Table) -> (SmallTable, bool) {
    let mut rows = SmallTable::new();
    let seems_whole = file.walk(root, table, &mut |key, value, _| {
        rows.insert(key.to_vec(), value.to_vec());
        Ok(())
    });
    (rows, seems_whole)
}

/// Returns the newest state anywhere in the file.
fn search_state(file: &DamagedFile) -> Option<AppliedState> {
    let mut states: Vec<StoreState> = Vec::new();
    file.search(&mut |key, location| {
        if key == STATE_ROW.as_bytes()
            && let Some(row) = file.value(location)
            && let Ok((state, _)) = format::decode_meta(STATE_ROW, &row)
        {
            states.push(state);
        }
    });

    let state = states.into_iter().max_by_key(|state| state.applied.index)?;
    Some(AppliedState { state, partial_apply: None })
}

fn users_loss(row: Option<&Bytes>) -> Loss {
    Loss::Users { is_auth_enabled: matches!(row.and_then(|row| users_age(row)), Some((_, true))) }
}

/// Orders valid rows of users from old to new. Enabling authentication keeps the revision.
fn users_age(row: &[u8]) -> Option<(u64, bool)> {
    AuthState::decode(row).ok().map(|auth| (auth.revision, auth.is_enabled))
}
