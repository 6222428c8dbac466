//! The progress of a check, which reads the tables one after the other.
//!
//! Each slice reads the database as it is at that moment. A transaction between two slices may
//! change rows that were already read, so those changes are added to the scan's digests. At the end
//! of a table, the scan therefore has the digest of the current rows.

use std::ops::ControlFlow;

use super::CheckSource;
use super::digest::{Digest, TableDigests};
use super::segments::Segments;
use super::tracked_txn::Change;
use crate::store::{Inspection, SliceLimits, StoreError, Table};

/// The next row to read: the index of its table, and the lowest key that it can have.
#[derive(Clone, Default, PartialEq, Eq)]
pub(super) struct Position {
    table: usize,
    pub(super) key: Vec<u8>,
}

impl Position {
    /// `None`: all tables have been read.
    pub(super) fn table(&self) -> Option<Table> {
        Table::ALL.get(self.table).copied()
    }

    pub(super) fn move_past(&mut self, key: &[u8]) {
        key.clone_into(&mut self.key);
        self.key.push(0);
    }

    pub(super) fn finish_table(&mut self) {
        self.table += 1;
        self.key.clear();
    }
}

/// What remains of a slice's limits.
pub(super) struct Budget(pub(super) SliceLimits);

impl Budget {
    pub(super) fn spend_row(&mut self, bytes: usize) {
        self.0.rows = self.0.rows.saturating_sub(1);
        self.0.bytes = self.0.bytes.saturating_sub(bytes as u64);
    }

    pub(super) fn is_spent(&self) -> bool {
        self.0.rows == 0 || self.0.bytes == 0
    }
}

#[derive(Default)]
pub(super) struct Scan {
    pub(super) source: CheckSource,
    position: Position,
    /// The digests of the rows before `position`.
    pub(super) found: [Digest; Table::ALL.len()],
    pub(super) segments: Segments,
    /// The position of the second pass (`links`), which only runs if a digest is unknown.
    pub(super) links: Position,
}

impl Scan {
    pub(super) fn new(source: CheckSource) -> Scan {
        Scan { source, ..Scan::default() }
    }

    pub(super) fn on_change(&mut self, change: &Change, key: &[u8]) {
        match *change {
            Change::Row { table, delta, .. } => {
                if (table as usize, key) >= (self.position.table, &self.position.key[..]) {
                    return;
                }
                self.found[table as usize] += delta;
            }
            Change::Clear(table) => self.found[table as usize] = Digest::default(),
        }
        self.segments.on_change(change, key);
    }

    /// Reads one slice. Returns whether all tables have been read.
    pub(super) fn advance(
        &mut self,
        inspection: &dyn Inspection,
        expected: &TableDigests,
        budget: &mut Budget,
    ) -> Result<bool, StoreError> {
        if self.position == Position::default() {
            inspection.check_file()?;
        }

        while let Some(table) = self.position.table() {
            let from = self.position.key.clone();
            inspection.visit(table, &from, &mut |key, value| {
                self.add_row(table, key, value);
                budget.spend_row(key.len() + value.len());
                Ok(if budget.is_spent() {
                    ControlFlow::Break(())
                } else {
                    ControlFlow::Continue(())
                })
            })?;
            if budget.is_spent() {
                return Ok(false);
            }

            self.found[table as usize].verify(table, expected[table as usize])?;
            self.position.finish_table();
        }
        Ok(true)
    }

    fn add_row(&mut self, table: Table, key: &[u8], value: &[u8]) {
        let digest = Digest::of_row(key, value);
        self.found[table as usize] += digest;
        if table == Table::Revs {
            self.segments.add(key, digest, key.len() + value.len());
        }
        self.position.move_past(key);
    }
}
