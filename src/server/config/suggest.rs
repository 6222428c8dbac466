//! Suggests the closest known name for a misspelled one.

use strsim::osa_distance;

use super::Key;

/// Returns the candidate with the smallest edit distance, if that distance is small enough.
/// Swapping two adjacent letters counts as one edit.
pub(super) fn nearest<'a>(
    name: &str,
    candidates: impl Iterator<Item = &'a str>,
) -> Option<&'a str> {
    let (distance, best) =
        candidates.map(|candidate| (osa_distance(name, candidate), candidate)).min()?;
    (distance <= (name.len() / 3).max(1)).then_some(best)
}

/// The advice that follows an error about an unknown name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, derive_more::Display)]
pub enum Hint {
    #[display("")]
    None,
    #[display(": did you mean `{_0}`?")]
    Similar(&'static str),
    #[display(
        ". `{_0}` is a board setting and cannot be inside a table. Move the line above the first \
         [table]"
    )]
    BoardSetting(&'static str),
    #[display(". Valid keys are {}", _0.join(", "))]
    ValidKeys(&'static [&'static str]),
}

impl Hint {
    /// Suggests a candidate, if one is close to `name`.
    pub(super) fn similar(name: &str, candidates: impl Iterator<Item = &'static str>) -> Hint {
        nearest(name, candidates).map_or(Hint::None, Hint::Similar)
    }

    /// Suggests a similar key of the table, or else to move a top-level setting out of the table.
    pub(super) fn for_table_key(key: &str, allowed: &[&'static str]) -> Hint {
        match (Hint::similar(key, allowed.iter().copied()), Key::find(key)) {
            (Hint::None, Some(key)) => Hint::BoardSetting(key.name),
            (hint, _) => hint,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_is_near() {
        let names = ["name", "data-dir", "cors"];
        assert_eq!(nearest("data_dir", names.into_iter()), Some("data-dir"));
        assert_eq!(nearest("nmae", names.into_iter()), Some("name"));
        assert_eq!(nearest("core", names.into_iter()), Some("cors"));
        assert_eq!(nearest("snapshot", names.into_iter()), None);
    }
}
