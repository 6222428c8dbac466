//! Remembers verified JWTs. This saves the signature check, which takes a small board milliseconds.
//! It also fixes each token's end as an uptime, which a correction of the clock does not move.

use std::collections::HashMap;

use solder_base::tls::sha256;

use super::jwt::VerifiedJwt;

/// The maximum number of entries, at about 100 bytes each.
const ENTRIES_MAX: usize = 1024;

#[derive(Default)]
pub struct JwtCache {
    /// By the SHA-256 of the token. Expired tokens stay, in case the clock is set back.
    entries: HashMap<[u8; 32], VerifiedJwt>,
}

impl JwtCache {
    /// Returns the cached result for this token, or else the result of `verify`.
    pub fn get_or_verify(
        &mut self,
        token: &str,
        verify: impl FnOnce() -> Option<VerifiedJwt>,
    ) -> Option<VerifiedJwt> {
        let hash = sha256(token.as_bytes());
        if let Some(verified) = self.entries.get(&hash) {
            return Some(verified.clone());
        }

        let verified = verify()?;
        if self.entries.len() >= ENTRIES_MAX {
            self.evict_next_to_expire();
        }
        self.entries.insert(hash, verified.clone());
        Some(verified)
    }

    fn evict_next_to_expire(&mut self) {
        let next = self.entries.iter().min_by_key(|(_, entry)| entry.ends_at_uptime);
        if let Some((&hash, _)) = next {
            self.entries.remove(&hash);
        }
    }
}
