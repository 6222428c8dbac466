//! Reads the invitations of the first release of 0.1.0, which stored `secret` instead of `public`.
//!
//! Whoever reads such a token can join, so the leader rewrites it. Old revisions still contain the
//! secret until the next compaction.

use std::time::Duration;

use async_io::Timer;
use serde::Deserialize;
use solder_base::secret::Secret;
use solder_base::types::{CompareValue, Error, from_hex, hex};
use solder_event_loop::internal_keys::{compare, put};
use solder_peer::JoinVerifier;

use super::Joining;
use super::tokens::token_key;

/// The retry delay after a failed write.
const RETRY_DELAY: Duration = Duration::from_secs(1);

#[derive(Deserialize)]
struct StoredSecret {
    /// 32 hexadecimal digits.
    secret: Secret,
}

/// Returns the public key in hexadecimal, or `None` if the stored token has no secret.
pub(super) fn public_key(token: &[u8]) -> Option<String> {
    let StoredSecret { secret } = serde_json::from_slice(token).ok()?;
    Some(hex(JoinVerifier::from_secret(&from_hex(secret.expose())?).public_key))
}

impl Joining {
    /// Replaces the stored secrets each time this member becomes leader. Never returns.
    pub(super) async fn strip_secrets_as_leader(&self) {
        let is_leader = || self.engine.status().is_leader;

        loop {
            self.engine.wait_on_ticks(is_leader).await;

            while is_leader() {
                match self.strip_secrets().await {
                    Ok(true) => break,
                    Ok(false) => {}
                    Err(error) => {
                        log::debug!("cannot replace the stored invitation secrets yet: {error}");
                        Timer::after(RETRY_DELAY).await;
                    }
                }
            }

            self.engine.wait_on_ticks(|| !is_leader()).await;
        }
    }

    /// Tries once to replace each stored secret with its public key. Returns true if there was none.
    pub(super) async fn strip_secrets(&self) -> Result<bool, Error> {
        let mut tokens = self.tokens().await?;
        tokens.retain(|stored| stored.is_legacy);

        for stored in &tokens {
            let key = token_key(&stored.id);
            let unchanged = compare(&key, CompareValue::Mod(stored.mod_revision));
            let update = put(key, stored.token.encode(), stored.lease);
            match self.engine.internal_keys().txn(vec![unchanged], vec![update]).await {
                Ok(_) | Err(Error::LeaseNotFound) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(tokens.is_empty())
    }
}
