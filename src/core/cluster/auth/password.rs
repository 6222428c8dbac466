//! Hashes and verifies users' passwords. Like etcd, Solder uses bcrypt, which makes guessing a
//! password from its hash slow. Each call takes tens to hundreds of milliseconds, and longer on a
//! small board.

use bcrypt::{BcryptError, non_truncating_hash};
use solder_base::types::PasswordHash;

/// The range of bcrypt's cost parameter. Each step doubles the time.
pub const COST_MIN: u32 = 4;
pub const COST_MAX: u32 = 31;

/// Why a password cannot be hashed.
#[derive(Debug, thiserror::Error)]
pub enum HashError {
    #[error("bcrypt: password length exceeds 71 bytes. Choose a shorter password")]
    TooLong,
    #[error("cannot hash the password: {0}")]
    Bcrypt(BcryptError),
}

/// Hashes a password. Rejects one that is so long that bcrypt would truncate it.
pub fn hash(password: &str, cost: u32) -> Result<PasswordHash, HashError> {
    match non_truncating_hash(password, cost) {
        Ok(hash) => Ok(PasswordHash(hash)),
        Err(BcryptError::Truncation(_)) => Err(HashError::TooLong),
        Err(error) => Err(HashError::Bcrypt(error)),
    }
}

/// Verifies a password. `hash` is `None` if the user does not exist. That case takes equally long,
/// so that the timing does not reveal which users exist.
///
/// As in etcd, only the first 72 bytes count. Users imported from etcd can have longer passwords.
pub fn verify(password: &str, hash: Option<&PasswordHash>, cost: u32) -> bool {
    match hash {
        Some(PasswordHash(hash)) => bcrypt::verify(password, hash).unwrap_or(false),
        None => {
            let _ = bcrypt::hash(password, cost);
            false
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
