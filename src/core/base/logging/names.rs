//! Adds names to member IDs in log messages, because people know their boards by name.
//! `member 8e9e05c52164694d` becomes `member shed (8e9e05c52164694d)`.
//!
//! The table is global, as the logger is. The member's event loop updates it.

use std::sync::{PoisonError, RwLock};

/// Longer names are cut.
const NAME_CHARS_MAX: usize = 64;

/// The word before an id.
const ID_PREFIX: &str = "member ";

static NAMES: RwLock<Vec<MemberName>> = RwLock::new(Vec::new());

struct MemberName {
    /// In hexadecimal.
    id: String,
    name: String,
}

/// Replaces the table with these pairs of a hexadecimal id and a name. Members without a name are
/// left out.
pub fn set_member_names(members: impl Iterator<Item = (String, String)>) {
    let table = members
        .map(|(id, name)| MemberName { id, name: sanitize(&name) })
        .filter(|member| !member.name.is_empty())
        .collect();

    *NAMES.write().unwrap_or_else(PoisonError::into_inner) = table;
}

/// Shortens a name and removes the characters that need escaping, because names are inserted into
/// lines that are already escaped.
fn sanitize(name: &str) -> String {
    let needs_escape = |c: char| c.is_control() || c == '"' || c == '\\';
    name.chars().filter(|&c| !needs_escape(c)).take(NAME_CHARS_MAX).collect()
}

/// Adds names to the member IDs in a text that is not logged.
pub fn with_member_names(mut text: String) -> String {
    insert(&mut text, 0);
    text
}

/// Adds names to the member IDs in `line`, starting at byte `start`.
pub(super) fn insert(line: &mut String, start: usize) {
    if line[start..].contains(ID_PREFIX) {
        let names = NAMES.read().unwrap_or_else(PoisonError::into_inner);
        insert_from_table(&names, line, start);
    }
}

fn insert_from_table(names: &[MemberName], line: &mut String, mut start: usize) {
    while let Some(offset) = line[start..].find(ID_PREFIX) {
        start += offset + ID_PREFIX.len();
        let rest = &line[start..];
        let id_len = rest.find(|c: char| !c.is_ascii_hexdigit()).unwrap_or(rest.len());
        let (id, after_id) = rest.split_at(id_len);

        // An id that is followed by a parenthesis is taken to have its name already.
        if after_id.starts_with(" (") {
            continue;
        }

        if let Some(member) = names.iter().find(|member| member.id == id) {
            let label = format!("{} ({id})", member.name);
            line.replace_range(start..start + id_len, &label);
            start += label.len();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_get_their_names() {
        let names = [
            MemberName { id: "8e9e05c52164694d".into(), name: "shed".into() },
            MemberName { id: "b".into(), name: "hall".into() },
        ];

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
        assert_eq!(line, "member b member hall (b)", "text before the message is unchanged");
    }
}
