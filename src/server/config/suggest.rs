//! Suggests the closest known name for a misspelled one.

use strsim::osa_distance;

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

/// Returns ": did you mean `x`?", or an empty string if no candidate is close.
pub(super) fn suggestion<'a>(name: &str, candidates: impl Iterator<Item = &'a str>) -> String {
    nearest(name, candidates).map(|best| format!(": did you mean `{best}`?")).unwrap_or_default()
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
