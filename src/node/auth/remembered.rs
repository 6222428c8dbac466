//! A cache of recently verified passwords. With `curl -u`, every request carries a password, and bcrypt takes longer
//! than the request itself.

use std::{
    collections::HashMap,
    time::{Duration, Instant},
};

use ring::hmac;

/// How long a password is remembered after it was checked.
const FOR: Duration = Duration::from_secs(300);

/// The maximum number of entries, at about 60 bytes each. A full cache evicts the entry that expires next.
const KNOWN_MAX: usize = 256;

pub struct Remembered {
    /// A random key for each process. The cache stores only HMACs, never passwords.
    key: hmac::Key,
    /// For each HMAC of a name and password: the auth revision at which it was verified, and when the entry expires.
    known: HashMap<[u8; 32], (u64, Instant)>,
}

impl Remembered {
    /// `secret` must be random.
    pub fn new(secret: [u8; 16]) -> Remembered {
        Remembered { key: hmac::Key::new(hmac::HMAC_SHA256, &secret), known: HashMap::new() }
    }

    fn sum(&self, user: &str, password: &str) -> [u8; 32] {
        // The length keeps "a", "bc" and "ab", "c" apart.
        let text = [&(user.len() as u64).to_le_bytes(), user.as_bytes(), password.as_bytes()].concat();
        hmac::sign(&self.key, &text).as_ref().try_into().expect("HMAC-SHA256 has 32 bytes")
    }

    /// Returns whether the password was recently verified at exactly this auth revision.
    pub fn knows(&self, user: &str, password: &str, revision: u64, now: Instant) -> bool {
        self.known.get(&self.sum(user, password)).is_some_and(|known| known.0 == revision && now < known.1)
    }

    pub fn add(&mut self, user: &str, password: &str, revision: u64, now: Instant) {
        self.known.retain(|_, (at, until)| *at == revision && now < *until);
        if self.known.len() >= KNOWN_MAX
            && let Some(next) = self.known.iter().min_by_key(|(_, known)| known.1).map(|(sum, _)| *sum)
        {
            self.known.remove(&next);
        }
        self.known.insert(self.sum(user, password), (revision, now + FOR));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn for_minutes_and_one_revision() {
        let (mut remembered, now) = (Remembered::new([1; 16]), Instant::now());
        remembered.add("ab", "c", 7, now);
        assert!(remembered.knows("ab", "c", 7, now));
        assert!(!remembered.knows("a", "bc", 7, now) && !remembered.knows("ab", "d", 7, now));
        assert!(!remembered.knows("ab", "c", 8, now), "users have changed");
        assert!(!remembered.knows("ab", "c", 7, now + FOR));
        for user in 0..1000 {
            remembered.add(&user.to_string(), "", 7, now + Duration::from_secs(user));
        }
        assert!(remembered.known.len() <= KNOWN_MAX);
    }
}
