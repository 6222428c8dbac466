//! Reads the versions of a batch's keys from the `keys` table.
//!
//! The keys arrive in the table's order. In a large batch they are neighbours, and a step to the
//! next row costs a fraction of a seek. So one scan serves them all, and only seeks across gaps.

use std::iter::Peekable;
use std::mem;

use solder_base::types::KeyRev;

use crate::store::versions::Versions;
use crate::store::{Row, Rows, Snapshot, StoreError, Table, format};

/// About as many steps as a seek costs.
const STEPS_MAX: usize = 4;

/// Moves only forward: to later keys, and to older versions of the same key.
pub(super) struct IndexReader<'a> {
    snapshot: &'a dyn Snapshot,
    rows: Peekable<Rows<'a>>,
    /// The row key of the last lookup. It is kept for its allocation.
    position: Vec<u8>,
}

impl<'a> IndexReader<'a> {
    pub(super) fn new(snapshot: &'a dyn Snapshot) -> Result<IndexReader<'a>, StoreError> {
        let rows = snapshot.scan(Table::Keys, &[])?.peekable();
        Ok(IndexReader { snapshot, rows, position: Vec::new() })
    }

    /// Returns the key's newest version that is not newer than `at`.
    pub(super) fn newest_at(
        &mut self,
        prefix: &[u8],
        at: KeyRev,
    ) -> Result<Option<KeyRev>, StoreError> {
        self.advance_to(prefix, at)?;
        let Some(versions) = self.peek_versions(prefix)? else { return Ok(None) };
        Ok(versions.at(at)?.map(|found| found.rev))
    }

    pub(super) fn for_each_before(
        &mut self,
        prefix: &[u8],
        before: KeyRev,
        mut visit: impl FnMut(KeyRev),
    ) -> Result<(), StoreError> {
        self.advance_to(prefix, before)?;
        while let Some(versions) = self.peek_versions(prefix)? {
            for version in versions {
                let rev = version?.rev;
                if rev < before {
                    visit(rev);
                }
            }
            self.rows.next();
        }
        Ok(())
    }

    /// Skips the rows of earlier keys, and the key's rows that have only versions after `rev`.
    fn advance_to(&mut self, prefix: &[u8], rev: KeyRev) -> Result<(), StoreError> {
        prefix.clone_into(&mut self.position);
        self.position = format::with_rev(mem::take(&mut self.position), rev);

        for _ in 0..STEPS_MAX {
            match self.peek()? {
                Some((row, _)) if row < &self.position[..] => self.rows.next(),
                _ => return Ok(()),
            };
        }
        self.rows = self.snapshot.scan(Table::Keys, &self.position)?.peekable();
        Ok(())
    }

    /// Returns the versions in the next row, unless that row belongs to another key.
    fn peek_versions(&mut self, prefix: &[u8]) -> Result<Option<Versions<'a>>, StoreError> {
        let row = self.peek()?.filter(|(row, _)| row.starts_with(prefix));
        let Some((row, packed)) = row else { return Ok(None) };

        let row_rev = format::decode_version_rev(row, prefix.len())?;
        Versions::parse(row_rev, packed).map(Some)
    }

    fn peek(&mut self) -> Result<Option<Row<'a>>, StoreError> {
        match self.rows.peek() {
            Some(Ok(row)) => Ok(Some(*row)),
            _ => self.rows.next().transpose(),
        }
    }
}
