//! Parses a large TOML file in pieces, each of which ends before a table that may have lists.
//!
//! The TOML parser takes about 200 bytes for each item of a list. A whole file of services with
//! many tags could use up a small board's memory before `catalog-bytes-max` is even known.

use std::collections::BTreeSet;

use crate::Sections;
use crate::file::{FileEntry, FileError, parse_document};

/// A piece of this size takes at most a few megabytes to parse. Most files are a single piece.
const PIECE_BYTES: usize = 32 << 10;

/// Parses strict TOML into entries.
pub(crate) fn parse_toml(file: &str, sections: Sections) -> Result<Vec<FileEntry>, FileError> {
    let mut entries = Vec::new();
    let mut tables = BTreeSet::new();
    let mut lines_before = 0;

    for piece in split(file, sections) {
        let mut parsed = match parse_document(piece, sections) {
            Ok(parsed) => parsed,
            Err(FileError::Line { line, source }) if !may_end_inside_string(piece) => {
                return Err(source.at(lines_before + line));
            }
            Err(_) => return parse_document(file, sections),
        };

        // Only the whole file shows whether a table may be continued in another place.
        if parsed.iter().flat_map(|entry| &entry.table).any(|table| tables.contains(table)) {
            return parse_document(file, sections);
        }

        for entry in &mut parsed {
            entry.line += lines_before;
            tables.extend(entry.table.clone());
        }
        entries.append(&mut parsed);
        lines_before += piece.lines().count();
    }
    Ok(entries)
}

fn split(file: &str, sections: Sections) -> Vec<&str> {
    let mut pieces = Vec::new();
    let mut start = 0;
    let mut end = 0;

    for line in file.split_inclusive('\n') {
        if end - start >= PIECE_BYTES && starts_large_table(line, sections) {
            pieces.push(&file[start..end]);
            start = end;
        }
        end += line.len();
    }

    pieces.push(&file[start..]);
    pieces
}

/// Returns true for `[service.web]`, but not for `[service.web.meta]` or a table without lists.
fn starts_large_table(line: &str, sections: Sections) -> bool {
    let header = line.trim_start().strip_prefix('[').and_then(|rest| rest.split_once(']'));
    let Some((kind, name)) = header.and_then(|(header, _)| header.split_once('.')) else {
        return false;
    };

    let is_nested = name.rsplit(['"', '\'']).next().is_some_and(|unquoted| unquoted.contains('.'));
    !is_nested && sections.find_table_kind(kind).is_some_and(|kind| kind.has_collections)
}

fn may_end_inside_string(piece: &str) -> bool {
    piece.contains("'''") || piece.contains(r#"""""#)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::section::tests::SECTIONS;

    #[test]
    fn pieces_give_the_same_result_as_the_whole_file() {
        let comment = format!("#{}", "x".repeat(PIECE_BYTES));

        for text in [
            "name = 'a'\n[service.a]\n#\n[service.b]\ntags = ['x']\n#\n[service.c]\n[devices.d]",
            "[service.a]\n#\n[service.b]\n[service.a.meta]\nx = 1",
            "[service.a]\nport = 1\n#\n[service.a]\nudp = true",
            "[service.a]\ncheck-command = '''\n#\n[service.b]\n'''",
            "[service.a]\r\n#\r\n[service.b]\r\nport =",
        ] {
            let file = text.replace('#', &comment);
            assert!(split(&file, SECTIONS).len() > 1);

            let whole = parse_document(&file, SECTIONS).map_err(|error| error.to_string());
            assert_eq!(
                parse_toml(&file, SECTIONS).map_err(|error| error.to_string()),
                whole,
                "{text}"
            );
        }
    }
}
