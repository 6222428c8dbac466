//! Remembers the names of revoked access tokens. Revoking a token again is harmless, but a mistyped
//! name leaves a token valid, so clients must be able to tell the two apart.
//!
//! ```text
//!   /_solder/access/~revoked      one name per line, oldest first
//! ```

use solder_base::types::reserved::REVOKED_ROW;
use solder_base::types::{CompareValue, Error, LeaseId, Revision};
use solder_event_loop::internal_keys::{compare, put};

use super::Access;
use super::tokens::token_key;

/// Keeps a typical row within one WAL block.
const NAMES_MAX: usize = 100;

/// In each round one revocation wins, so this many can record their names at the same time.
const ATTEMPTS_MAX: usize = 8;

impl Access {
    /// The most recently revoked names that no token has now.
    pub fn revoked_names(&self) -> Vec<String> {
        let cache = self.cache.borrow();
        let mut names = parse_names(cache.revoked.as_deref());
        names.retain(|name| !cache.tokens().contains_key(name));
        names
    }

    /// Returns whether an access token has this name, or had it until a recent revocation.
    pub fn is_token_name(&self, name: &str) -> bool {
        let cache = self.cache.borrow();
        cache.tokens().contains_key(name)
            || parse_names(cache.revoked.as_deref()).iter().any(|revoked| revoked == name)
    }

    pub(super) async fn remember_revoked(&self, name: &str) -> Result<(), Error> {
        for _ in 0..ATTEMPTS_MAX {
            if self.try_append_revoked(name).await? {
                break;
            }
            self.engine.read_barrier().await?;
        }
        Ok(())
    }

    /// Returns false if another revocation has changed the row in the meantime.
    async fn try_append_revoked(&self, name: &str) -> Result<bool, Error> {
        let stored = self.cache.borrow().revoked.clone();
        let mut names = parse_names(stored.as_deref());
        names.retain(|other| other != name);
        names.push(name.to_owned());
        let newest = names[names.len().saturating_sub(NAMES_MAX)..].join("\n");

        let key = token_key(REVOKED_ROW);
        let expected = stored.map_or(CompareValue::Create(Revision(0)), CompareValue::Value);
        let is_unchanged = compare(&key, expected);
        let put_names = put(key, newest.into_bytes().into(), LeaseId::NONE);
        self.engine.internal_keys().txn(vec![is_unchanged], vec![put_names]).await
    }
}

fn parse_names(row: Option<&[u8]>) -> Vec<String> {
    String::from_utf8_lossy(row.unwrap_or_default()).lines().map(str::to_owned).collect()
}
