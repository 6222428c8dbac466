//! Chooses the records to salvage. Keys and positions are held in memory, but values are not.
//!
//! | intact | result |
//! |---|---|
//! | `revs` | All records |
//! | `keys` | The newest record of each key, if it is anywhere in the file, even in a free page |
//! | neither | The same, but a record that `keys` does not confirm is doubtful |
//!
//! An older record never stands in for an unreadable record, which may be a delete.

use std::collections::BTreeMap;

use solder_base::types::{Bytes, KeyRev, limits};

use super::{Loss, Reliability, Remains};
use crate::store::damage::integrity::Digest;
use crate::store::damage::pages::Location;
use crate::store::versions::{self, Versions};
use crate::store::view::KeyVersion;
use crate::store::{RevRecord, Table, format};

/// The records with valid checksums.
type Locations = BTreeMap<KeyRev, Location>;

/// The newest version of each key.
type Newest = BTreeMap<Bytes, KeyVersion>;

pub(super) enum Choice {
    Keep(Location),
    /// The record is readable, but may not be the newest of its key.
    Doubtful(Location),
    /// The key exists, but its value is unreadable.
    Lost(Bytes, KeyVersion),
    /// A delete in the last revision, which a watch must see even after a compaction.
    Deleted(Bytes, KeyVersion),
}

impl Remains {
    /// Chooses among the records up to the database's revision.
    pub(super) fn choose_records(&self, losses: &mut Vec<Loss>) -> BTreeMap<KeyRev, Choice> {
        let (mut records, revs) = self.read_revs();
        if revs == Reliability::Verified {
            return self.keep_all(&records);
        }
        if revs == Reliability::Damaged {
            records = self.search_records().into_iter().chain(records).collect();
        }

        let (mut index, keys) = self.read_index();
        if revs == Reliability::Plausible && keys == Reliability::Damaged {
            return self.keep_all(&records);
        }

        let mut chosen = BTreeMap::new();
        if keys != Reliability::Verified {
            let recorded = self.newest_records(&records);
            if revs == Reliability::Plausible && recorded == index {
                return self.keep_all(&records);
            }
            chosen = self.reconcile(&mut index, recorded, &records);
        }
        if keys == Reliability::Damaged {
            losses.push(Loss::UnknownKeys);
        }
        losses.push(Loss::History);

        for (key, found) in index {
            if found.version.tombstone {
                if found.rev.main == self.last().main {
                    chosen.insert(found.rev, Choice::Deleted(key, found));
                }
                continue;
            }

            let choice = match self.record_in(&records, found.rev) {
                Some(record) if record.key == key => Choice::Keep(records[&found.rev]),
                _ => Choice::Lost(key, found),
            };
            chosen.insert(found.rev, choice);
        }
        chosen
    }

    fn keep_all(&self, records: &Locations) -> BTreeMap<KeyRev, Choice> {
        records.range(..=self.last()).map(|(rev, at)| (*rev, Choice::Keep(*at))).collect()
    }

    /// Corrects an unverified index by the records, which have checksums. Returns the puts that
    /// the index does not confirm.
    fn reconcile(
        &self,
        index: &mut Newest,
        recorded: Newest,
        records: &Locations,
    ) -> BTreeMap<KeyRev, Choice> {
        index.retain(|key, found| {
            self.record_in(records, found.rev).is_none_or(|record| record.key == *key)
        });

        let mut doubtful = BTreeMap::new();
        for (key, newest) in recorded {
            match index.get_mut(&key) {
                Some(found) if found.rev == newest.rev => *found = newest,
                Some(found) if found.rev > newest.rev => {}
                _ => {
                    index.remove(&key);
                    if !newest.version.tombstone {
                        doubtful.insert(newest.rev, Choice::Doubtful(records[&newest.rev]));
                    }
                }
            }
        }
        doubtful
    }

    /// The end of the last whole command. The WAL repeats a command that is partly applied.
    pub(super) fn last(&self) -> KeyRev {
        KeyRev::end_of(self.as_of.state.revision)
    }

    fn read_revs(&self) -> (Locations, Reliability) {
        let mut records = Locations::new();
        let mut digest = Digest::default();
        let seems_whole = self.file.walk(&self.root, Table::Revs, &mut |key, value, location| {
            let rev = format::decode_rev(key)?;
            format::decode_record(rev, value)?;
            records.insert(rev, location);
            if rev <= self.as_of.last_change() {
                digest += Digest::of_row(key, value);
            }
            Ok(())
        });
        (records, self.reliability(Table::Revs, digest, seems_whole))
    }

    fn read_index(&self) -> (Newest, Reliability) {
        let mut index = Newest::new();
        let mut digest = Digest::default();
        let seems_whole = self.file.walk(&self.root, Table::Keys, &mut |key, value, _| {
            if let Some(row) = versions::row_as_of(key, value, self.as_of.last_change())? {
                digest += Digest::of_row(key, &row);
            }

            // A key's newest row comes first.
            let (prefix, first) = format::split_version_key(key)?;
            if let Some(found) = Versions::parse(first, value)?.at(self.last())? {
                index.entry(format::decode_prefix(prefix)?).or_insert(found);
            }
            Ok(())
        });

        // No store would accept other rows. The first change is in revision 2.
        index.retain(|key, found| {
            found.rev.main.0 > 1 && (1..=limits::KEY_BYTES_MAX).contains(&key.len())
        });
        (index, self.reliability(Table::Keys, digest, seems_whole))
    }

    pub(super) fn search_records(&self) -> Locations {
        let mut records = Locations::new();
        self.file.search(&mut |key, location| {
            if key.len() == format::REV_BYTES
                && let Ok(rev) = format::decode_rev(key)
                && self.record(rev, location).is_some()
            {
                records.insert(rev, location);
            }
        });
        records
    }

    fn newest_records(&self, records: &Locations) -> Newest {
        let mut newest = Newest::new();
        for (rev, location) in records.range(..=self.last()) {
            if let Some(record) = self.record(*rev, *location) {
                newest.insert(record.key.clone(), KeyVersion::from_record(&record.as_record()));
            }
        }
        newest
    }

    fn record_in(&self, records: &Locations, rev: KeyRev) -> Option<RevRecord> {
        self.record(rev, *records.get(&rev)?)
    }

    pub(super) fn record(&self, rev: KeyRev, location: Location) -> Option<RevRecord> {
        let bytes = self.file.value(location)?;
        format::decode_record(rev, &bytes).ok().map(RevRecord::from)
    }
}
