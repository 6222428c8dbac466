//! Writes `services.toml`, at a cost that depends on the size of the change.
//!
//! An update has two steps, and each ends with a sync:
//!
//! 1. Append the new [records](super::record) hidden, so that a torn record is only a comment.
//! 2. Hide the replaced and removed records, and make the new records visible.
//!
//! The file is rewritten when half of it is obsolete, and if this process has not written it.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, OpenOptions};
use std::io::{self, BufWriter, Write as _};
use std::mem;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use solder_base::system::{create_temporary, rename_durably, restrict_to_owner, with_suffix};

use super::record::{RecordState, encode};
use super::{FORMAT, FileStamp, SavedEntries, SavedEntry};

/// A file that fits into one block is always rewritten, because an update writes no less.
const BLOCK_BYTES: u64 = 4096;

const NOTICE: &str = "# Before you edit an entry, delete the line with its checksum.";

/// Describes the file as this process has written it.
pub(crate) struct FileLayout {
    pub(crate) stamp: FileStamp,
    /// The offset and the entry of each visible record, by instance ID.
    records: BTreeMap<String, (u64, SavedEntry)>,
    size_bytes: u64,
    obsolete_bytes: u64,
    /// The IDs whose entries may differ from their records.
    pub(crate) changed: BTreeSet<String>,
}

/// Makes the file hold exactly `entries`. `layout` is the result of the previous call, and must
/// know which entries have changed since.
pub(super) fn write(
    path: &Path,
    entries: &SavedEntries,
    layout: Option<FileLayout>,
) -> io::Result<FileLayout> {
    if let Some(layout) = layout
        && let Some(file) = layout.open_for_update(path)
    {
        return layout.update(&file, entries);
    }

    let temporary = with_suffix(path, ".new");
    rewrite(&temporary, path, entries).inspect_err(|_| {
        // The disk may be full.
        let _ = fs::remove_file(&temporary);
    })
}

fn rewrite(temporary: &Path, path: &Path, entries: &SavedEntries) -> io::Result<FileLayout> {
    let file = create_temporary(temporary)?;
    restrict_to_owner(temporary);

    let mut output = BufWriter::new(&file);
    let preamble = format!("{NOTICE}\nformat = {FORMAT}\n\n");
    output.write_all(preamble.as_bytes())?;

    let mut size_bytes = preamble.len() as u64;
    let mut records = BTreeMap::new();
    for (id, entry) in entries {
        let text = encode(entry, RecordState::Visible);
        output.write_all(text.as_bytes())?;
        records.insert(id.clone(), (size_bytes, entry.clone()));
        size_bytes += text.len() as u64;
    }

    output.flush()?;
    file.sync_all()?;
    rename_durably(temporary, path)?;

    let stamp = FileStamp::new(&file.metadata()?);
    Ok(FileLayout { stamp, records, size_bytes, obsolete_bytes: 0, changed: BTreeSet::new() })
}

impl FileLayout {
    /// Returns `None` if the file must be rewritten instead.
    fn open_for_update(&self, path: &Path) -> Option<File> {
        if self.size_bytes <= BLOCK_BYTES || self.obsolete_bytes > self.size_bytes / 2 {
            return None;
        }

        let file = OpenOptions::new().write(true).open(path).ok()?;
        let stamp = FileStamp::new(&file.metadata().ok()?);
        (stamp == self.stamp && stamp.size_bytes == self.size_bytes).then_some(file)
    }

    fn update(mut self, file: &File, entries: &SavedEntries) -> io::Result<FileLayout> {
        let mut obsolete = Vec::new();
        for id in &self.changed {
            let Some((_, recorded)) = self.records.get(id) else { continue };
            let state = match entries.get(id) {
                Some(current) if current == recorded => continue,
                Some(_) => RecordState::Hidden,
                None => RecordState::Removed,
            };
            obsolete.extend(self.records.remove(id).map(|(offset, entry)| (offset, entry, state)));
        }

        let previous_bytes = self.size_bytes;
        let added = self.append_missing(file, entries).inspect_err(|_| {
            // A restart must not find the changes that are now refused.
            let _ = file.set_len(previous_bytes);
        })?;

        for (offset, entry, state) in obsolete {
            self.obsolete_bytes += write_record(file, offset, &entry, state)?;
        }
        for (offset, entry) in added {
            write_record(file, offset, &entry, RecordState::Visible)?;
        }

        self.stamp = FileStamp::new(&file.metadata()?);
        file.sync_data()?;
        Ok(self)
    }

    /// Appends a hidden record for each changed entry that has none, and returns those records.
    fn append_missing(
        &mut self,
        file: &File,
        entries: &SavedEntries,
    ) -> io::Result<Vec<(u64, SavedEntry)>> {
        let mut added = Vec::new();
        for id in mem::take(&mut self.changed) {
            let Some(entry) = entries.get(&id).filter(|_| !self.records.contains_key(&id)) else {
                continue;
            };
            let offset = self.size_bytes;
            self.size_bytes += write_record(file, offset, entry, RecordState::Hidden)?;
            self.records.insert(id, (offset, entry.clone()));
            added.push((offset, entry.clone()));
        }

        if !added.is_empty() {
            file.sync_all()?;
        }
        Ok(added)
    }
}

/// Returns the size of the record.
fn write_record(
    file: &File,
    offset: u64,
    entry: &SavedEntry,
    state: RecordState,
) -> io::Result<u64> {
    let text = encode(entry, state);
    file.write_all_at(text.as_bytes(), offset)?;
    Ok(text.len() as u64)
}
