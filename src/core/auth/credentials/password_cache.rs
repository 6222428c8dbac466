//! A cache of recently verified passwords. With `curl -u`, every request carries a password, and
//! bcrypt takes longer than the request itself.
//!
//! The *auth revision* changes with every change to users or roles. An entry is valid only at the
//! revision at which it was verified, so an old password stops working immediately.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use ring::hmac;

/// How long a password is remembered after it was checked.
const TTL: Duration = Duration::from_secs(300);

/// The maximum number of entries, at about 60 bytes each. A full cache evicts the entry that
/// expires next.
const ENTRIES_MAX: usize = 256;

pub struct PasswordCache {
    /// A random key for each process. The cache stores only HMACs, never passwords.
    key: hmac::Key,
    /// By the HMAC of the name and the password.
    entries: HashMap<[u8; 32], Verification>,
}

/// A successful password check.
struct Verification {
    auth_revision: u64,
    expires_at: Instant,
}

impl Verification {
    fn is_valid(&self, auth_revision: u64, now: Instant) -> bool {
        self.auth_revision == auth_revision && now < self.expires_at
    }
}

impl PasswordCache {
    /// `secret` must be random.
    pub fn new(secret: [u8; 16]) -> PasswordCache {
        PasswordCache { key: hmac::Key::new(hmac::HMAC_SHA256, &secret), entries: HashMap::new() }
    }

    fn digest(&self, user: &str, password: &str) -> [u8; 32] {
        // The length keeps "a", "bc" and "ab", "c" apart.
        let user_length = (user.len() as u64).to_le_bytes();
        let message = [&user_length, user.as_bytes(), password.as_bytes()].concat();

        let tag = hmac::sign(&self.key, &message);
        tag.as_ref().try_into().expect("HMAC-SHA256 has 32 bytes")
    }

    /// Returns whether the password was recently verified at exactly this auth revision.
    pub fn contains(&self, user: &str, password: &str, revision: u64, now: Instant) -> bool {
        let entry = self.entries.get(&self.digest(user, password));
        entry.is_some_and(|entry| entry.is_valid(revision, now))
    }

    /// Remembers that the password is correct at this auth revision.
    pub fn insert(&mut self, user: &str, password: &str, revision: u64, now: Instant) {
        self.entries.retain(|_, entry| entry.is_valid(revision, now));
        if self.entries.len() >= ENTRIES_MAX {
            self.evict_next_to_expire();
        }

        let entry = Verification { auth_revision: revision, expires_at: now + TTL };
        self.entries.insert(self.digest(user, password), entry);
    }

    fn evict_next_to_expire(&mut self) {
        let next = self.entries.iter().min_by_key(|(_, entry)| entry.expires_at);
        if let Some((&digest, _)) = next {
            self.entries.remove(&digest);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_is_valid_for_its_ttl_and_one_revision() {
        let mut cache = PasswordCache::new([1; 16]);
        let now = Instant::now();

        cache.insert("ab", "c", 7, now);

        assert!(cache.contains("ab", "c", 7, now));
        assert!(!cache.contains("a", "bc", 7, now));
        assert!(!cache.contains("ab", "d", 7, now));
        assert!(!cache.contains("ab", "c", 8, now), "users have changed");
        assert!(!cache.contains("ab", "c", 7, now + TTL));
    }

    #[test]
    fn memory_is_bounded() {
        let mut cache = PasswordCache::new([1; 16]);
        let now = Instant::now();

        for user in 0..1000 {
            cache.insert(&user.to_string(), "", 7, now + Duration::from_secs(user));
        }

        assert!(cache.entries.len() <= ENTRIES_MAX);
    }
}
