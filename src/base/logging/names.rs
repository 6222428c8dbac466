//! Adds names to member IDs in log messages, because people know their boards by name.
//! `member 8e9e05c52164694d` becomes `member shed (8e9e05c52164694d)`.
//!
//! The table is global, as the logger is. The member's event loop updates it.

use std::sync::{PoisonError, RwLock};

/// Longer names are cut.
const NAME_CHARS_MAX: usize = 64;

/// The word before an id.
const ID_PREFIX: &str = "member ";

/// Ids in hexadecimal, and names.
static NAMES: RwLock<Vec<(String, String)>> = RwLock::new(Vec::new());

/// Replaces the table with these pairs of a hexadecimal id and a name. Members without a name are
/// left out.
pub fn set_member_names(members: impl Iterator<Item = (String, String)>) {
    let sanitize = |name: String| {
        name.chars()
            .filter(|c| !c.is_control() && !"\"\\".contains(*c))
            .take(NAME_CHARS_MAX)
            .collect()
    };
    let named = members
        .map(|(id, name)| (id, sanitize(name)))
        .filter(|(_, name): &(_, String)| !name.is_empty());
    *NAMES.write().unwrap_or_else(PoisonError::into_inner) = named.collect();
}

/// Adds names to the member IDs in a text that is not logged.
pub fn with_member_names(mut text: String) -> String {
    insert(&mut text, 0);
    text
}

/// Adds names to the member IDs in `line`, starting at byte `start`.
pub(super) fn insert(line: &mut String, start: usize) {
    if line[start..].contains(ID_PREFIX) {
        insert_from_table(&NAMES.read().unwrap_or_else(PoisonError::into_inner), line, start);
    }
}

fn insert_from_table(names: &[(String, String)], line: &mut String, mut start: usize) {
    while let Some(offset) = line[start..].find(ID_PREFIX) {
        start += offset + ID_PREFIX.len();
        let rest = &line[start..];
        let id = &rest[..rest.find(|c: char| !c.is_ascii_hexdigit()).unwrap_or(rest.len())];
        // An id that is followed by a parenthesis is taken to have its name already.
        let is_named = rest[id.len()..].starts_with(" (");
        let Some((id, name)) = names.iter().find(|(member_id, _)| member_id == id && !is_named)
        else {
            continue;
        };
        let label = format!("{name} ({id})");
        line.replace_range(start..start + id.len(), &label);
        start += label.len();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_get_their_names() {
        let names = [("8e9e05c52164694d", "shed"), ("b", "hall")]
            .map(|(id, name)| (id.to_owned(), name.to_owned()));
        for (line, expected) in [
            (
                "connected with member 8e9e05c52164694d",
                "connected with member shed (8e9e05c52164694d)",
            ),
            ("member b: member c, member b", "member hall (b): member c, member hall (b)"),
            ("member b (hall) votes", "member b (hall) votes"),
            (
                "member bb, `solder member remove b`, member ",
                "member bb, `solder member remove b`, member ",
            ),
        ] {
            let mut line = line.to_owned();
            insert_from_table(&names, &mut line, 0);
            assert_eq!(line, expected);
        }
        let mut line = "member b member b".to_owned();
        insert_from_table(&names, &mut line, 2);
        assert_eq!(line, "member b member hall (b)", "what stands before the message stays");
    }
}
