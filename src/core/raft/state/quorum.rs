//! Quorum checks. A quorum is a majority of the voters.

use std::collections::BTreeSet;

use solder_base::types::NodeId;

/// The greatest value that a majority of `voters` has reached.
pub(crate) fn quorum_value<T: Ord + Copy>(
    voters: &BTreeSet<NodeId>,
    value: impl Fn(NodeId) -> T,
) -> Option<T> {
    let mut values: Vec<T> = voters.iter().map(|id| value(*id)).collect();

    // In descending order, the values up to and including the middle one are a majority.
    values.sort_unstable_by(|a, b| b.cmp(a));
    values.get(voters.len() / 2).copied()
}

/// Tells whether `predicate` is true for a majority of these voters.
pub(crate) fn has_quorum(voters: &BTreeSet<NodeId>, predicate: impl Fn(NodeId) -> bool) -> bool {
    let matching = voters.iter().filter(|&&id| predicate(id)).count();
    matching > voters.len() / 2
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quorum_value_is_the_greatest_that_a_majority_has_reached() {
        let cases: [(&[u64], Option<u64>); 6] = [
            (&[], None),
            (&[7], Some(7)),
            (&[7, 3], Some(3)),
            (&[7, 3, 5], Some(5)),
            (&[7, 3, 5, 1], Some(3)),
            (&[7, 3, 5, 1, 1], Some(3)),
        ];

        for (values, expected) in cases {
            let voters = (0..values.len() as u64).map(NodeId).collect();
            assert_eq!(quorum_value(&voters, |id| values[id.0 as usize]), expected, "{values:?}");
        }
    }
}
