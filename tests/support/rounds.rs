//! The environment variables that set the length and the seed of a random test with real servers.

use std::env;
use std::str::FromStr;

/// Returns the number in an environment variable, or `None` if the variable is not set.
pub fn env_number<T: FromStr>(name: &str) -> Option<T> {
    let text = env::var(name).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{name}={text} is not a number")))
}

/// Returns `ROUNDS` if it is set. Otherwise, `THOROUGH=1` selects the second number.
pub fn rounds(plain: u64, thorough: u64) -> u64 {
    env_number("ROUNDS").unwrap_or(if env::var_os("THOROUGH").is_some() { thorough } else { plain })
}

/// Returns `SEED` if it is set, or else a random seed. Consecutive seeds after it do not overflow.
pub fn seed() -> u64 {
    env_number("SEED").unwrap_or_else(|| fastrand::u64(..1 << 32))
}
