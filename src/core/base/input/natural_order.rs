//! Sorts names as people expect: `n2` comes before `n10`.

use std::cmp::Ordering;

/// A number or another character of a name.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Part<'a> {
    /// `digits` has no leading zeros, so a longer number is larger. It may exceed any integer type.
    Number {
        length: usize,
        digits: &'a str,
    },
    Character(char),
}

/// Compares two names, with numbers by their value and letters regardless of case. Only identical
/// names are equal.
pub fn natural_order(left: &str, right: &str) -> Ordering {
    parts(&left.to_lowercase()).cmp(&parts(&right.to_lowercase())).then_with(|| left.cmp(right))
}

fn parts(name: &str) -> Vec<Part<'_>> {
    let mut parts = Vec::new();
    let mut rest = name;

    while let Some(first) = rest.chars().next() {
        if first.is_ascii_digit() {
            let end = rest.find(|next: char| !next.is_ascii_digit()).unwrap_or(rest.len());
            let digits = rest[..end].trim_start_matches('0');
            parts.push(Part::Number { length: digits.len(), digits });
            rest = &rest[end..];
        } else {
            parts.push(Part::Character(first));
            rest = &rest[first.len_utf8()..];
        }
    }
    parts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sorts_numbers_by_value_and_ignores_case() {
        let sorted = [
            "",
            "7",
            "attic",
            "Hall",
            "hall",
            "küche2",
            "küche10",
            "n",
            "n02",
            "n2",
            "n2-3",
            "n2-10",
            "N9",
            "n10",
            "n123456789012345678901234567890",
        ];

        for (index, left) in sorted.iter().enumerate() {
            for (other, right) in sorted.iter().enumerate() {
                assert_eq!(natural_order(left, right), index.cmp(&other), "{left} and {right}");
            }
        }
    }
}
