//! Reads `services.toml` one instance at a time. Parsed TOML takes many times the memory of its
//! text, and damage to one instance must not affect the others.
//!
//! Text outside a record is *plain* TOML, such as an entry that an operator has edited.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, BufRead};
use std::mem;

use toml::Table;

use super::entry::table_id;
use super::record::RawRecord;
use super::{SavedEntries, migrate};

#[derive(Default)]
pub(crate) struct FileContents {
    pub(super) format: Option<i64>,
    pub(crate) entries: SavedEntries,
    /// The first line of the first part that had to be skipped.
    pub(crate) damaged_line: Option<usize>,
    /// A write was interrupted, so the file may have other entries when it is read as plain TOML.
    pub(crate) is_interrupted: bool,
}

#[derive(Default)]
struct FileReader {
    contents: FileContents,
    /// The number of lines before the current part, which is either `record` or `plain`.
    part_start: usize,
    lines_read: usize,
    record: Option<RawRecord>,
    plain: Vec<u8>,
    /// The delimiter of the multi-line string in which `plain` ends.
    open_quote: Option<&'static [u8]>,
    /// The entries that come from a record, and whether that record has visible lines.
    recorded: BTreeMap<String, bool>,
    /// The entries whose record has hidden lines.
    hidden: BTreeSet<String>,
    /// An unreadable record may have replaced or removed the hidden entries.
    may_lack_records: bool,
}

pub(super) fn read(mut file: impl BufRead) -> io::Result<FileContents> {
    let mut reader = FileReader::default();
    let mut line = Vec::new();

    loop {
        line.clear();
        file.read_until(b'\n', &mut line)?;
        reader.push_line(&line);
        if !line.ends_with(b"\n") {
            return Ok(reader.finish());
        }
    }
}

impl FileReader {
    fn push_line(&mut self, line: &[u8]) {
        if self.open_quote.is_some() {
            self.push_plain(line);
        } else if let Some(record) = RawRecord::start(line) {
            self.end_part();
            self.record = Some(record);
        } else if let Some(record) = &mut self.record {
            match line {
                b"\n" => self.end_part(),
                _ => record.push_line(line),
            }
        } else {
            if table_id(line).is_some() {
                self.end_part();
            }
            self.push_plain(line);
        }
        self.lines_read += 1;
    }

    fn push_plain(&mut self, line: &[u8]) {
        self.open_quote = open_quote_after(line, self.open_quote);
        self.plain.extend(line);
    }

    fn end_part(&mut self) {
        let plain = mem::take(&mut self.plain);
        // A hidden record with a damaged header looks like comments.
        self.may_lack_records |= !self.recorded.is_empty() && plain.contains(&b'[');

        let added = match self.record.take() {
            Some(record) => self.add_record(&record),
            None => self.add_plain(&plain),
        };
        if added.is_none() {
            self.may_lack_records = true;
            self.mark_damaged();
        }
        self.part_start = self.lines_read;
    }

    fn mark_damaged(&mut self) {
        self.contents.damaged_line.get_or_insert(self.part_start + 1);
    }

    /// Returns `None` if the record is damaged.
    fn add_record(&mut self, record: &RawRecord) -> Option<()> {
        let (id, entry) = record.verify()?;
        self.contents.is_interrupted |= self.recorded.remove(&id) == Some(true);
        self.hidden.remove(&id);

        if record.is_removed {
            self.contents.is_interrupted |= record.has_visible_lines;
            self.contents.entries.remove(&id);
            return Some(());
        }

        if record.has_hidden_lines {
            self.hidden.insert(id.clone());
        }
        self.recorded.insert(id.clone(), record.has_visible_lines);
        self.contents.entries.insert(id, entry);
        Some(())
    }

    /// Returns `None` if the text is damaged.
    fn add_plain(&mut self, text: &[u8]) -> Option<()> {
        let mut document: Table = toml::from_slice(text).ok()?;
        if let Some(format) = document.remove("format") {
            self.contents.format = Some(format.as_integer()?);
        }

        for section in [migrate::SECTION, "instances"] {
            let Some(tables) = document.remove(section) else { continue };
            for (id, table) in tables.try_into::<BTreeMap<String, Table>>().ok()? {
                if self.recorded.remove(&id).is_some() {
                    self.hidden.remove(&id);
                    self.contents.entries.remove(&id);
                }
                let entry = self.contents.entries.entry(id.clone()).or_default();
                entry.merge_table(section, &id, table);
            }
        }
        document.is_empty().then_some(())
    }

    /// Drops what an interrupted append has left: a part of a record, or zeros.
    fn drop_torn_tail(&mut self) {
        while self.plain.pop_if(|byte| *byte == 0).is_some() {
            self.contents.is_interrupted = true;
        }

        let torn = self.record.take_if(|record| !record.is_removed && record.verify().is_none());
        if let Some(record) = torn {
            self.contents.is_interrupted = true;
            // A record becomes visible only after it is complete.
            if record.has_visible_lines {
                self.mark_damaged();
            }
        }
    }

    fn finish(mut self) -> FileContents {
        self.drop_torn_tail();
        self.end_part();

        self.contents.is_interrupted |= !self.hidden.is_empty();
        if self.may_lack_records {
            self.contents.entries.retain(|id, _| !self.hidden.contains(id));
        }
        if self.contents.format.is_none() {
            self.contents.damaged_line = Some(1);
        }
        self.contents
    }
}

/// Returns the delimiter of the multi-line string that is open after a line of TOML. `open` is the
/// delimiter that was open before the line.
fn open_quote_after(mut line: &[u8], mut open: Option<&'static [u8]>) -> Option<&'static [u8]> {
    const QUOTES: [&[u8]; 4] = [b"\"\"\"", b"'''", b"\"", b"'"];

    while let Some(&byte) = line.first() {
        let length = match open {
            None if byte == b'#' => break,
            None => {
                open = QUOTES.into_iter().find(|quote| line.starts_with(quote));
                open.map_or(1, <[u8]>::len)
            }
            Some([b'"', ..]) if byte == b'\\' => 2,
            Some(quote) if line.starts_with(quote) => {
                open = None;
                // The content of a multi-line string may end with quotes.
                line.iter().take_while(|next| **next == byte).count()
            }
            Some(_) => 1,
        };
        line = line.get(length..).unwrap_or_default();
    }
    open.filter(|quote| quote.len() > 1)
}
