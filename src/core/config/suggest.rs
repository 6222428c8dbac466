//! Suggests the closest known name for a misspelled one.

use strsim::osa_distance;

/// A suggestion may need one edit for this many letters of the name. One edit is always allowed.
const LETTERS_PER_EDIT: usize = 3;

/// Returns the candidate with the smallest edit distance, if that distance is small enough.
/// Swapping two adjacent letters counts as one edit.
pub(crate) fn nearest<'a>(
    name: &str,
    candidates: impl Iterator<Item = &'a str>,
) -> Option<&'a str> {
    let (distance, best) =
        candidates.map(|candidate| (osa_distance(name, candidate), candidate)).min()?;

    let distance_max = (name.len() / LETTERS_PER_EDIT).max(1);
    if distance <= distance_max { Some(best) } else { None }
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
    pub(crate) fn similar(name: &str, candidates: impl Iterator<Item = &'static str>) -> Hint {
        nearest(name, candidates).map_or(Hint::None, Hint::Similar)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suggests_only_similar_names() {
        let names = ["name", "data-dir", "cors"];

        assert_eq!(nearest("data_dir", names.into_iter()), Some("data-dir"));
        assert_eq!(nearest("nmae", names.into_iter()), Some("name"));
        assert_eq!(nearest("core", names.into_iter()), Some("cors"));
        assert_eq!(nearest("snapshot", names.into_iter()), None);
    }
}
