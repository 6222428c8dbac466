//! The keys of the core and of the extensions together.

use super::{parser, sections};

#[test]
fn flag_names_are_unique() {
    let keys = sections().keys();
    let mut names: Vec<&str> =
        keys.iter().flat_map(|key| [Some(key.name), key.alias]).flatten().collect();
    let count = names.len();

    names.sort_unstable();
    names.dedup();

    assert_eq!(names.len(), count);
    parser().debug_assert();
}
