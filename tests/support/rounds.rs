//! The length of a random test with real servers.

use std::env;

/// Returns `ROUNDS` if it is set. Otherwise, `THOROUGH=1` selects the second number.
pub fn rounds(plain: u64, thorough: u64) -> u64 {
    match env::var("ROUNDS") {
        Ok(rounds) => rounds.parse().expect("ROUNDS is a number"),
        Err(_) if env::var_os("THOROUGH").is_some() => thorough,
        Err(_) => plain,
    }
}
