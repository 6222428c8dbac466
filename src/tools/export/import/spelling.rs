//! Suggests what a misspelled key under `devices/` was meant to be.

/// What a user may write after `devices/BOARD/DEVICE/` in an export file.
const PARTS: [&str; 4] = ["label", "limit", "rule/NAME", "wire/BOARD/INPUT"];

/// Allows one wrong letter, or two letters that are missing or extra.
const DIFFERENCE_MAX: usize = 2;

/// Names the nearest configuration part, or all parts if none is near.
pub(super) fn advice(key: &[u8]) -> String {
    let key = String::from_utf8_lossy(key).to_lowercase();
    let given = key.split('/').nth(3).unwrap_or_default();

    let differences = PARTS.map(|part| {
        let name = part.split_once('/').map_or(part, |(name, _)| name);
        (letter_difference(given, name), part)
    });
    match differences.into_iter().min() {
        Some((difference, part)) if difference <= DIFFERENCE_MAX => {
            format!("Did you mean `{part}`?")
        }
        _ => format!("After devices/BOARD/DEVICE/, use one of: {}", PARTS.join(", ")),
    }
}

/// Counts the letters that only one of the words has, in any order.
fn letter_difference(left: &str, right: &str) -> usize {
    let mut only_right: Vec<char> = right.chars().collect();
    let mut only_left = 0;
    for letter in left.chars() {
        if let Some(index) = only_right.iter().position(|other| *other == letter) {
            only_right.swap_remove(index);
        } else {
            only_left += 1;
        }
    }
    only_left + only_right.len()
}
