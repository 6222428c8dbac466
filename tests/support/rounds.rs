//! The length of a random test with real servers.

use std::env;

/// Returns `ROUNDS` if it is set. Otherwise, CI runs more rounds than a plain `cargo test`.
pub fn rounds(plain: u64, in_ci: u64) -> u64 {
    match env::var("ROUNDS") {
        Ok(rounds) => rounds.parse().expect("ROUNDS is a number"),
        Err(_) if env::var_os("CI").is_some_and(|ci| ci == "true") => in_ci,
        Err(_) => plain,
    }
}
