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
    /// For each HMAC of a name and password: the auth revision at which it was verified, and when
    /// the entry expires.
    entries: HashMap<[u8; 32], (u64, Instant)>,
}

impl PasswordCache {
    /// `secret` must be random.
    pub fn new(secret: [u8; 16]) -> PasswordCache {
        PasswordCache { key: hmac::Key::new(hmac::HMAC_SHA256, &secret), entries: HashMap::new() }
    }

    fn digest(&self, user: &str, password: &str) -> [u8; 32] {
        // The length keeps "a", "bc" and "ab", "c" apart.
        let text =
            [&(user.len() as u64).to_le_bytes(), user.as_bytes(), password.as_bytes()].concat();
        hmac::sign(&self.key, &text).as_ref().try_into().expect("HMAC-SHA256 has 32 bytes")
    }

    /// Returns whether the password was recently verified at exactly this auth revision.
    pub fn contains(&self, user: &str, password: &str, revision: u64, now: Instant) -> bool {
        let entry = self.entries.get(&self.digest(user, password));
        entry.is_some_and(|(at, expiry)| *at == revision && now < *expiry)
    }

    pub fn insert(&mut self, user: &str, password: &str, revision: u64, now: Instant) {
        self.entries.retain(|_, (at, expiry)| *at == revision && now < *expiry);
        if self.entries.len() >= ENTRIES_MAX
            && let Some((&next, _)) = self.entries.iter().min_by_key(|(_, (_, expiry))| *expiry)
        {
            self.entries.remove(&next);
        }
        self.entries.insert(self.digest(user, password), (revision, now + TTL));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn for_minutes_and_one_revision() {
        let (mut cache, now) = (PasswordCache::new([1; 16]), Instant::now());
        cache.insert("ab", "c", 7, now);
        assert!(cache.contains("ab", "c", 7, now));
        assert!(!cache.contains("a", "bc", 7, now) && !cache.contains("ab", "d", 7, now));
        assert!(!cache.contains("ab", "c", 8, now), "users have changed");
        assert!(!cache.contains("ab", "c", 7, now + TTL));
        for user in 0..1000 {
            cache.insert(&user.to_string(), "", 7, now + Duration::from_secs(user));
        }
        assert!(cache.entries.len() <= ENTRIES_MAX);
    }
}
