//! Hashes and verifies users' passwords. Like etcd, Solder uses bcrypt, which makes guessing a
//! password from its hash slow. Each call takes tens to hundreds of milliseconds, and longer on a
//! small board.
//!
//! The *empty hash* matches no password. A user has it after a change without a usable password,
//! and can get a password again. A user who was added with `no_password` has no hash at all.
//!
//! As in etcd, a user who was added with the empty password logs in with it. That user has a marker
//! instead of a hash. A bcrypt hash of the empty password matches nothing, because it may be left
//! from a change that was meant to end the user's logins.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bcrypt::{BcryptError, HashParts, non_truncating_hash};
use solder_base::types::PasswordHash;

/// The range of bcrypt's cost parameter. Each step doubles the time.
pub const COST_MIN: u32 = 4;
pub const COST_MAX: u32 = 31;

/// The highest cost of a hash that a client sends, unless the board's own cost is higher. Anyone
/// can make a board verify the hash, and other logins wait meanwhile. This is the highest default
/// of the common bcrypt libraries, and takes seconds on the slowest board. Cost 31 takes weeks.
const SENT_COST_MAX: u32 = 12;

/// bcrypt ignores the rest of a password.
const SIGNIFICANT_BYTES: usize = 72;

const EMPTY_HASH: PasswordHash = PasswordHash(String::new());

const EMPTY_PASSWORD_MARKER: &str = "empty password";

/// Why a password cannot be hashed.
#[derive(Debug, thiserror::Error)]
pub enum HashError {
    #[error("bcrypt: password length exceeds 71 bytes. Choose a shorter password")]
    TooLong,
    #[error("cannot hash the password: {0}")]
    Bcrypt(BcryptError),
}

/// Why the hash that a client has sent is rejected.
#[derive(Debug, thiserror::Error)]
pub enum SentHashError {
    #[error("hashedPassword is not valid base64. Send a bcrypt hash, encoded in base64")]
    NotBase64,
    #[error(
        "hashedPassword has the bcrypt cost {cost}, which would delay all logins. Use a cost of \
         at most {cost_max}"
    )]
    TooCostly { cost: u32, cost_max: u32 },
}

/// Returns whether bcrypt sees the empty password. It appends a NUL and repeats the result, so any
/// number of NULs has the same hash.
pub fn is_empty(password: &str) -> bool {
    password.bytes().take(SIGNIFICANT_BYTES).all(|byte| byte == 0)
}

/// Returns what to store for a user who is added with the empty password.
pub fn empty_password_marker() -> PasswordHash {
    PasswordHash(EMPTY_PASSWORD_MARKER.to_owned())
}

/// Hashes a password. Rejects one that is so long that bcrypt would truncate it.
pub fn hash(password: &str, cost: u32) -> Result<PasswordHash, HashError> {
    if is_empty(password) {
        return Ok(EMPTY_HASH);
    }

    match non_truncating_hash(password, cost) {
        Ok(hash) => Ok(PasswordHash(hash)),
        Err(BcryptError::Truncation(_)) => Err(HashError::TooLong),
        Err(error) => Err(HashError::Bcrypt(error)),
    }
}

/// Decodes the `hashedPassword` of a request. As in etcd, anything in base64 is accepted, and only a
/// bcrypt hash matches a password. Line breaks are ignored, which `echo HASH | base64` adds.
pub fn decode_hash(encoded: &str, own_cost: u32) -> Result<PasswordHash, SentHashError> {
    let single_line = encoded.replace(['\n', '\r'], "");
    let decoded = STANDARD.decode(single_line).map_err(|_| SentHashError::NotBase64)?;
    let hash = String::from_utf8_lossy(decoded.trim_ascii_end());
    let Ok(parts) = hash.parse::<HashParts>() else {
        return Ok(EMPTY_HASH);
    };

    let cost = parts.get_cost();
    let cost_max = own_cost.max(SENT_COST_MAX);
    if cost > cost_max {
        return Err(SentHashError::TooCostly { cost, cost_max });
    }
    Ok(PasswordHash(hash.into_owned()))
}

/// Verifies a password. `hash` is `None` if the user does not exist. That case and the empty hash
/// take equally long, so that the timing does not reveal which users exist.
///
/// As in etcd, only the first 72 bytes count. Users imported from etcd can have longer passwords.
pub fn verify(password: &str, hash: Option<&PasswordHash>, cost: u32) -> bool {
    match hash.map(|PasswordHash(hash)| bcrypt::verify(password, hash)) {
        Some(Ok(is_match)) => is_match && !is_empty(password),
        Some(Err(_)) | None => {
            let _ = bcrypt::hash(password, cost);
            password.is_empty() && hash.is_some_and(|hash| hash.0 == EMPTY_PASSWORD_MARKER)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_hashed_password_is_accepted() {
        let hashed = hash("päss", COST_MIN).expect("short enough");

        assert!(verify("päss", Some(&hashed), COST_MIN));
        assert!(!verify("pass", Some(&hashed), COST_MIN));
        assert!(!verify("", Some(&hashed), COST_MIN));
    }

    #[test]
    fn a_missing_or_invalid_hash_matches_nothing() {
        assert!(!verify("päss", None, COST_MIN));
        assert!(!verify("x", Some(&PasswordHash("no hash".into())), COST_MIN));
    }

    /// No member may accept the empty password, so no real hash of it is stored.
    #[test]
    fn hashing_the_empty_password_gives_the_empty_hash() {
        for password in ["", "\0\0"] {
            assert_eq!(hash(password, COST_MIN).expect("short enough"), EMPTY_HASH);
        }
    }

    #[test]
    fn a_sent_hash_may_cost_as_much_as_the_boards_own() {
        let sent = STANDARD.encode("$2a$14$If6bvum7DFjUnE9p2uDeDu0YHzrHM6tf.iqN8.yx.jNN1ILEf7h0i");

        assert!(matches!(decode_hash(&sent, 13), Err(SentHashError::TooCostly { .. })));
        assert_ne!(decode_hash(&sent, 14).expect("cheap enough"), EMPTY_HASH);
    }

    #[test]
    fn each_hash_has_its_own_salt() {
        let first = hash("päss", COST_MIN).expect("short enough");
        let second = hash("päss", COST_MIN).expect("short enough");

        assert_ne!(first, second);
    }

    #[test]
    fn accepts_a_long_password_that_etcd_has_truncated() {
        let password = "x".repeat(100);
        let imported = PasswordHash(bcrypt::hash(&password, COST_MIN).expect("a valid cost"));

        assert!(verify(&password, Some(&imported), COST_MIN));
        assert!(!verify(&password[..71], Some(&imported), COST_MIN));
    }

    /// The length limit of etcd 3.5.30.
    #[test]
    fn rejects_passwords_over_71_bytes() {
        assert!(hash(&"x".repeat(71), COST_MIN).is_ok());
        assert!(matches!(hash(&"x".repeat(72), COST_MIN), Err(HashError::TooLong)));
    }
}
