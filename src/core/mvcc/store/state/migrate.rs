//! Converts a database that an older version has written.
//!
//! | written by | what differs | what happens |
//! |---|---|---|
//! | the first release of 0.1.0 | it has format 1 | its rows stay valid, and `raise_format` precedes the first new row |
//! | the first release of 0.1.0 | LMDB's own lock file exists | it is deleted |
//! | before 0.4 | the rows of `meta` have no stamps | they are stamped, and the digests are computed |
//! | 0.5 | an incomplete copy may have the row `gap` | it is deleted when the copy ends |
//!
//! Versions before 0.4 ignore the seal (`damage::integrity`), and may have written data after a
//! downgrade from 0.4:
//!
//! - Most of their transactions rewrite a row of `meta`, which then has a valid checksum but no
//!   stamp. Damage cannot cause that, so the seal counts as obsolete.
//! - Their other transactions only add or remove orphans, which the stored digests do not cover.
//! - Their defragmentation changes no row.

use std::fs;
use std::path::Path;

use super::{FORMAT, LAYOUT_ROW, Layout, Meta, get, put, put_as_of, put_mark, put_progress};
use crate::store::{StoreError, Table, Transaction};

/// Updates the stored format version. Call this before writing any row that a reader of format 1
/// could not read.
pub(in crate::store) fn raise_format(txn: &mut dyn Transaction) -> Result<(), StoreError> {
    if let Some(layout) = get::<Layout>(txn, LAYOUT_ROW)?
        && layout.format < FORMAT
    {
        put(txn, LAYOUT_ROW, &Layout { format: FORMAT, ..layout })?;
    }
    Ok(())
}

/// Deletes LMDB's lock file from `dir`. A failure is harmless.
pub(in crate::store) fn remove_lock_file(dir: &Path) {
    let _ = fs::remove_file(dir.join("lock.mdb"));
}

pub(super) fn delete_gap(txn: &mut dyn Transaction) -> Result<(), StoreError> {
    txn.delete(Table::Meta, b"gap")
}

impl Meta {
    /// Rewrites the rows if any of them has no stamp.
    pub(in crate::store) fn stamp(&self, txn: &mut dyn Transaction) -> Result<(), StoreError> {
        let Some(as_of) = self.as_of.as_ref().filter(|_| self.has_unstamped_row) else {
            return Ok(());
        };

        if let Some(layout) = &self.layout {
            put(txn, LAYOUT_ROW, layout)?;
        }
        put_as_of(txn, as_of)?;
        put_progress(txn, &self.progress)?;
        put_mark(txn, self.mark.as_ref())
    }
}
