//! Packs several consecutive versions of a key into one row of the `keys` table.
//!
//! `keys` is the index from a key to its changes. A *version* is the metadata of one change,
//! without the value.
//!
//! ```text
//!   a key's versions   90 .. 75 | 74 .. 31 | 30 .. 12
//!   its rows           key, 75    key, 31    key, 12      each begins with the newest version
//! ```
//!
//! A put modifies the page that holds its key. Packing keeps the table small, so that many puts in
//! a flush share a page. Most versions take two or three bytes here, whereas a separate row per
//! version would repeat the key.
//!
//! - All versions in a row are at or after the revision in the row's key. The versions in the next
//!   row are all older. One seek therefore finds the row for any position in history.
//! - If no version in that row is old enough, the key did not exist at that position: its tombstone
//!   was removed, together with all the versions that it hid.
//! - In format 1, every row holds a single version. Such rows are still valid, and later versions
//!   are added to them.
//!
//! # Encoding
//!
//! A position in history is a revision (`main`) and a change within it (`sub`). A row starts with
//! its newest version. `ahead` is that version's revision minus the revision in the row's key:
//!
//! ```text
//!   | postcard(Version) |                           the only version, at the row's position
//!   | postcard(Version) | ahead | sub | older ..    otherwise
//! ```
//!
//! Each older version is relative to the next newer version, and lies `back` revisions before it.
//! The short form means that `sub` is 0, the version number is one lower, and the rest is equal:
//!
//! ```text
//!   | 2 * back |                                    short form: even
//!   | 2 * back + 1 | sub | postcard(Version) |      long form: odd
//! ```
//!
//! For example, a key that was put at revisions 12, 15 and 20 has one row, under `key, 12`:
//!
//! ```text
//!   | Version { create: 12, version: 3, .. } | 8       | 0   | 10            | 6             |
//!                                              20 - 12   sub   2 * (20 - 15)   2 * (15 - 12)
//! ```
//!
//! `Versions` decodes a row, `VersionWriter` adds versions, and `remove` deletes them. A key's
//! *prefix* is its encoded form, with which all its row keys start.

use serde::Serialize;
use serde::de::DeserializeOwned;
use solder_base::types::{KeyRev, Revision};

use super::format::{self, Version};
use super::view::KeyVersion;
use super::{StoreError, Table, Transaction};

/// The maximum size of the packed versions in one row. With the longest key, the row still fits
/// into a 4 KiB page.
const ROW_BYTES_MAX: usize = 384;

/// An iterator over the versions in a row, newest first.
pub(super) struct Versions<'a> {
    /// The revision in the row's key.
    row_rev: KeyRev,
    /// The version that was decoded last. At first, this is the newest version.
    current: KeyVersion,
    /// `current` is the newest version, and the iterator has not returned it yet.
    is_newest: bool,
    /// The versions before `current`.
    older: &'a [u8],
}

impl<'a> Versions<'a> {
    /// Decodes the newest version of a row. `row_rev` is the revision in the row's key.
    pub(super) fn parse(row_rev: KeyRev, row: &'a [u8]) -> Result<Versions<'a>, StoreError> {
        let mut rest = row;
        let version = take(&mut rest)?;

        let rev = if rest.is_empty() {
            row_rev
        } else {
            let (ahead, sub) = take::<(u64, u32)>(&mut rest)?;
            let main = row_rev.main.0.checked_add_unsigned(ahead).ok_or_else(bad_row)?;
            KeyRev { main: Revision(main), sub }
        };
        if rev < row_rev {
            return Err(bad_row());
        }

        Ok(Versions { row_rev, current: KeyVersion { rev, version }, is_newest: true, older: rest })
    }

    /// The newest version of the row. Call this before iterating.
    pub(super) fn newest(&self) -> KeyVersion {
        self.current
    }

    /// The newest version that is not newer than `at`.
    pub(super) fn at(self, at: KeyRev) -> Result<Option<KeyVersion>, StoreError> {
        for found in self {
            let found = found?;
            if found.rev <= at {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }

    /// Decodes the version before `current`. An odd code means that its fields follow, and an even
    /// code that they are as predicted.
    fn decode_older(&mut self) -> Result<KeyVersion, StoreError> {
        let code: u64 = take(&mut self.older)?;
        let back = code / 2;
        let is_long_form = code % 2 == 1;

        let main = self.current.rev.main.0.checked_sub_unsigned(back).ok_or_else(bad_row)?;
        let mut found = predict_older(&self.current, Revision(main));
        if is_long_form {
            found.rev.sub = take(&mut self.older)?;
            found.version = take(&mut self.older)?;
        }

        let is_in_order = self.row_rev <= found.rev && found.rev < self.current.rev;
        if is_in_order { Ok(found) } else { Err(bad_row()) }
    }
}

impl Iterator for Versions<'_> {
    type Item = Result<KeyVersion, StoreError>;

    fn next(&mut self) -> Option<Result<KeyVersion, StoreError>> {
        if self.is_newest {
            self.is_newest = false;
            return Some(Ok(self.current));
        }
        if self.older.is_empty() {
            return None;
        }

        let result = self.decode_older();
        match &result {
            Ok(found) => self.current = *found,
            // Nothing after a damaged version can be decoded.
            Err(_) => self.older = &[],
        }
        Some(result)
    }
}

/// Adds versions to the database. The caller must pass them grouped by key, oldest first.
#[derive(Default)]
pub(super) struct VersionWriter {
    /// The newest row of the current key. It is written when the next key starts.
    row: Option<PackedRow>,
}

/// A row of `keys` to which versions are being added.
struct PackedRow {
    key: Vec<u8>,
    /// The revision in `key`.
    row_rev: KeyRev,
    versions: Vec<u8>,
    /// The row in the table, if it exists.
    stored: Option<Vec<u8>>,
}

impl VersionWriter {
    /// Adds a version. `key` and `version` are an encoded single-version row from the unflushed
    /// changes in memory. Does nothing if the table already has the version, which happens when a
    /// flush is retried.
    pub(super) fn add(
        &mut self,
        txn: &mut dyn Transaction,
        key: &[u8],
        version: &[u8],
    ) -> Result<(), StoreError> {
        let (prefix, rev) = format::split_version_key(key)?;
        let is_same_key = self.row.as_ref().is_some_and(|row| row.key.starts_with(prefix));
        if !is_same_key {
            self.finish(txn)?;
            self.row = PackedRow::load_newest(txn, prefix)?;
        }

        let new = KeyVersion { rev, version: format::decode_version(version)? };
        let fits = match &mut self.row {
            Some(row) => row.add(&new)?,
            None => false,
        };

        if !fits {
            self.finish(txn)?;
            self.row = Some(PackedRow {
                key: key.to_vec(),
                row_rev: rev,
                versions: version.to_vec(),
                stored: None,
            });
        }
        Ok(())
    }

    /// Writes the last row.
    pub(super) fn finish(&mut self, txn: &mut dyn Transaction) -> Result<(), StoreError> {
        match self.row.take() {
            Some(row) if row.stored.as_ref() != Some(&row.versions) => {
                txn.update(Table::Keys, &row.key, row.stored.as_deref(), &row.versions)
            }
            _ => Ok(()),
        }
    }
}

impl PackedRow {
    fn load_newest(txn: &dyn Transaction, prefix: &[u8]) -> Result<Option<PackedRow>, StoreError> {
        let row = txn.seek(Table::Keys, prefix)?.filter(|(key, _)| key.starts_with(prefix));
        let Some((key, versions)) = row else { return Ok(None) };

        Ok(Some(PackedRow {
            key: key.to_vec(),
            row_rev: format::decode_version_rev(key, prefix.len())?,
            versions: versions.to_vec(),
            stored: Some(versions.to_vec()),
        }))
    }

    /// Adds a version to the row, unless the row's newest version is at least as new. Returns false
    /// if it does not fit.
    fn add(&mut self, new: &KeyVersion) -> Result<bool, StoreError> {
        let Versions { current: newest, older, .. } =
            Versions::parse(self.row_rev, &self.versions)?;
        if newest.rev >= new.rev {
            return Ok(true);
        }

        let mut versions = encode_newest(self.row_rev, new);
        encode_older(&mut versions, new, &newest);
        versions.extend_from_slice(older);
        if versions.len() > ROW_BYTES_MAX {
            return Ok(false);
        }

        self.versions = versions;
        Ok(true)
    }
}

/// Deletes versions of a key. `revs` must be sorted newest first. Missing versions are ignored.
pub(super) fn remove(
    txn: &mut dyn Transaction,
    prefix: &[u8],
    mut revs: &[KeyRev],
) -> Result<(), StoreError> {
    while let Some(&rev) = revs.first() {
        let from = format::with_rev(prefix.to_vec(), rev);
        let row = txn.seek(Table::Keys, &from)?.filter(|(key, _)| key.starts_with(prefix));
        let Some((key, versions)) = row else { return Ok(()) };

        let row_rev = format::decode_version_rev(key, prefix.len())?;
        let revs_in_row = revs.iter().take_while(|&&rev| rev >= row_rev).count();
        if revs_in_row == 0 {
            return Err(bad_row());
        }
        let remaining =
            encode_without(row_rev, versions, |rev| revs[..revs_in_row].contains(&rev))?;

        let key = key.to_vec();
        match remaining {
            Some(versions) => txn.put(Table::Keys, &key, &versions)?,
            None => txn.delete(Table::Keys, &key)?,
        }
        revs = &revs[revs_in_row..];
    }
    Ok(())
}

/// Returns a row of `keys` as it was before the versions after `last` were added, if it existed.
pub(super) fn row_as_of(
    key: &[u8],
    versions: &[u8],
    last: KeyRev,
) -> Result<Option<Vec<u8>>, StoreError> {
    let (_, row_rev) = format::split_version_key(key)?;
    if Versions::parse(row_rev, versions)?.newest().rev <= last {
        return Ok(Some(versions.to_vec()));
    }
    encode_without(row_rev, versions, |rev| rev > last)
}

/// Re-encodes a row without some versions. Returns `None` if no versions are left.
pub(super) fn encode_without(
    row_rev: KeyRev,
    versions: &[u8],
    is_removed: impl Fn(KeyRev) -> bool,
) -> Result<Option<Vec<u8>>, StoreError> {
    let mut bytes = Vec::new();
    let mut last_kept = None;
    for found in Versions::parse(row_rev, versions)? {
        let found = found?;
        if is_removed(found.rev) {
            continue;
        }

        match &last_kept {
            None => bytes = encode_newest(row_rev, &found),
            Some(newer) => encode_older(&mut bytes, newer, &found),
        }
        last_kept = Some(found);
    }

    if last_kept.is_some() { Ok(Some(bytes)) } else { Ok(None) }
}

/// Begins a row with its newest version.
fn encode_newest(row_rev: KeyRev, found: &KeyVersion) -> Vec<u8> {
    let mut bytes = format::encode_version(&found.version);
    if found.rev != row_rev {
        let ahead = (found.rev.main.0 - row_rev.main.0) as u64;
        push(&mut bytes, &(ahead, found.rev.sub));
    }
    bytes
}

/// Appends `older` to a row that ends with `newer`.
fn encode_older(bytes: &mut Vec<u8>, newer: &KeyVersion, older: &KeyVersion) {
    let back = (newer.rev.main.0 - older.rev.main.0) as u64;
    if *older == predict_older(newer, older.rev.main) {
        push(bytes, &(2 * back));
    } else {
        push(bytes, &(2 * back + 1, older.rev.sub, older.version));
    }
}

/// Predicts the predecessor of `newer` in the common case: the same fields, with the version number
/// one lower.
fn predict_older(newer: &KeyVersion, main: Revision) -> KeyVersion {
    let version = newer.version.version.saturating_sub(1);
    KeyVersion { rev: KeyRev { main, sub: 0 }, version: Version { version, ..newer.version } }
}

/// Decodes a value, and advances `bytes` past it.
fn take<T: DeserializeOwned>(bytes: &mut &[u8]) -> Result<T, StoreError> {
    let (value, rest) = postcard::take_from_bytes(bytes).map_err(|_| bad_row())?;
    *bytes = rest;
    Ok(value)
}

fn push<T: Serialize>(bytes: &mut Vec<u8>, value: &T) {
    postcard::serialize_with_flavor(value, bytes).expect("writing to a Vec cannot fail");
}

fn bad_row() -> StoreError {
    StoreError::Corrupt { what: "the versions in a row of table keys".into() }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use fastrand::Rng;
    use solder_base::types::LeaseId;

    use super::*;
    use crate::store::Backend;
    use crate::test_support::SimBackend;

    const KEYS: [&[u8]; 3] = [b"a", b"a\0", b"boards/kitchen/lamp"];

    /// All versions by key, from the oldest to the newest.
    #[derive(Default)]
    struct Model {
        keys: BTreeMap<&'static [u8], Vec<KeyVersion>>,
        main: i64,
    }

    impl Model {
        /// Changes keys in a few new revisions.
        fn change(&mut self, rng: &mut Rng) -> Vec<(&'static [u8], KeyVersion)> {
            let mut changes = Vec::new();
            for _ in 0..rng.u32(1..40) {
                let skips_revisions = rng.u8(..20) == 0;
                self.main += if skips_revisions { rng.i64(1..1 << 40) } else { 1 };

                let changes_in_revision = if rng.u8(..9) == 0 { 3 } else { 1 };
                for sub in 0..changes_in_revision {
                    let key = KEYS[rng.usize(..KEYS.len())];
                    let rev = KeyRev { main: Revision(self.main), sub };
                    let versions = self.keys.entry(key).or_default();
                    let version = next_version(rng, versions.last(), rev);
                    versions.push(KeyVersion { rev, version });
                    changes.push((key, KeyVersion { rev, version }));
                }
            }
            changes
        }

        /// Removes what a compaction at `at` would remove.
        fn compact(&mut self, at: KeyRev) -> Vec<(&'static [u8], Vec<KeyRev>)> {
            let mut removed = Vec::new();
            for (&key, versions) in &mut self.keys {
                let newest = versions.iter().rev().find(|found| found.rev <= at).copied();
                let Some(newest) = newest else { continue };
                let stays = |found: &KeyVersion| {
                    found.rev > newest.rev || (found.rev == newest.rev && !newest.version.tombstone)
                };

                let obsolete = versions.iter().rev().filter(|found| !stays(found));
                removed.push((key, obsolete.map(|found| found.rev).collect()));
                versions.retain(stays);
            }
            removed
        }
    }

    fn next_version(rng: &mut Rng, prev: Option<&KeyVersion>, rev: KeyRev) -> Version {
        let prev = prev.map(|found| found.version).filter(|version| !version.tombstone);
        match (prev, rng.u8(..12)) {
            (Some(_), 0) => Version::TOMBSTONE,
            (Some(version), 1) => {
                Version { lease: LeaseId(rng.i64(..)), version: version.version + 1, ..version }
            }
            (Some(version), _) => Version { version: version.version + 1, ..version },
            (None, _) => {
                Version { tombstone: false, create: rev.main, version: 1, lease: LeaseId::NONE }
            }
        }
    }

    fn write(backend: &SimBackend, changes: &[(&'static [u8], KeyVersion)]) {
        let mut rows = Vec::new();
        for (key, found) in changes {
            rows.push((
                format::version_key(key, found.rev),
                format::encode_version(&found.version),
            ));
        }
        rows.sort();

        let result = backend.write(&mut |txn| {
            let mut writer = VersionWriter::default();
            for (key, version) in rows.iter().rev() {
                writer.add(txn, key, version)?;
            }
            writer.finish(txn)
        });
        result.expect("the write succeeds");
    }

    /// The versions of a key in the database, from the oldest to the newest.
    fn versions(backend: &SimBackend, key: &[u8]) -> Vec<KeyVersion> {
        let snapshot = backend.read().expect("readable");
        let prefix = format::key_prefix(key);

        let mut found = Vec::new();
        for row in snapshot.scan(Table::Keys, &prefix).expect("readable") {
            let (row, versions) = row.expect("readable");
            let Some(rev) = row.strip_prefix(&prefix[..]) else { break };
            assert!(versions.len() <= ROW_BYTES_MAX && !rev.is_empty());

            let first = format::decode_version_rev(row, prefix.len()).expect("a revision");
            let versions = Versions::parse(first, versions).expect("valid");
            found.extend(versions.map(|version| version.expect("valid")));
        }

        found.reverse();
        found
    }

    fn newest_at(backend: &SimBackend, key: &[u8], at: KeyRev) -> Option<KeyVersion> {
        let snapshot = backend.read().expect("readable");
        let prefix = format::key_prefix(key);
        let row = snapshot.seek(Table::Keys, &format::version_key(key, at)).expect("readable");
        let (row, versions) = row.filter(|(row, _)| row.starts_with(&prefix))?;

        let first = format::decode_version_rev(row, prefix.len()).expect("a revision");
        Versions::parse(first, versions).expect("valid").at(at).expect("valid")
    }

    #[test]
    fn rows_hold_what_was_added_and_not_removed() {
        for seed in 0..300 {
            let backend = SimBackend::new();
            let mut model = Model::default();
            let mut rng = Rng::with_seed(seed);
            let mut compacted = KeyRev::default();

            for _ in 0..rng.u32(1..30) {
                let changes = model.change(&mut rng);
                write(&backend, &changes);
                if rng.bool() {
                    // A retried flush adds the same versions again.
                    write(&backend, &changes);
                }

                if rng.u8(..4) == 0 {
                    compacted = KeyRev::end_of(Revision(rng.i64(compacted.main.0..=model.main)));
                    for (key, revs) in model.compact(compacted) {
                        let prefix = format::key_prefix(key);
                        backend.write(&mut |txn| remove(txn, &prefix, &revs)).expect("writable");
                    }
                }

                for (key, expected) in &model.keys {
                    assert_eq!(&versions(&backend, key), expected, "seed {seed}");

                    let at = KeyRev::end_of(Revision(rng.i64(compacted.main.0..=model.main)));
                    let expected = expected.iter().rev().find(|found| found.rev <= at).copied();
                    assert_eq!(
                        newest_at(&backend, key, at),
                        expected,
                        "seed {seed}, {key:?} at {at}"
                    );
                }
            }
        }
    }

    #[test]
    fn a_version_takes_few_bytes() {
        let version =
            |version| Version { tombstone: false, create: Revision(9), version, lease: LeaseId(7) };
        let first = KeyRev::new(1000, 0);
        let mut row = PackedRow {
            key: Vec::new(),
            row_rev: first,
            versions: format::encode_version(&version(1)),
            stored: None,
        };
        let single_version_bytes = row.versions.len();

        for number in 2..=60 {
            let new = KeyVersion { rev: KeyRev::new(1000 * number, 0), version: version(number) };
            assert!(row.add(&new).expect("valid"), "{number}");
        }

        // The newest version's position takes 4 bytes, and each older version takes 2.
        assert_eq!(row.versions.len(), single_version_bytes + 4 + 59 * 2);
    }

    #[test]
    fn damaged_rows_never_yield_versions_out_of_order() {
        let backend = SimBackend::new();
        let mut model = Model::default();
        let mut rng = Rng::with_seed(5);
        write(&backend, &model.change(&mut rng));

        let snapshot = backend.read().expect("readable");
        for row in snapshot.scan(Table::Keys, &[]).expect("readable") {
            let (key, versions) = row.expect("readable");
            let (_, first) = format::split_version_key(key).expect("valid");

            for bit in 0..versions.len() * 8 {
                let mut damaged = versions.to_vec();
                damaged[bit / 8] ^= 1 << (bit % 8);

                let Ok(versions) = Versions::parse(first, &damaged) else { continue };
                let revs: Vec<KeyRev> =
                    versions.map_while(|found| found.ok()).map(|found| found.rev).collect();
                assert!(revs.iter().rev().is_sorted(), "bit {bit}");
                assert!(revs.iter().all(|rev| *rev >= first), "bit {bit}");
            }
        }
    }
}
