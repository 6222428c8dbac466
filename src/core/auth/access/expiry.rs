//! Expires access tokens.
//!
//! A token is granted for a duration, its time to live (TTL). No single timer can measure that
//! duration: boards are switched off, lose their leader, and often have the wrong date. So a token
//! has four limits. Each can run late, and the token ends at the earliest. No correction of a clock
//! moves a limit closer:
//!
//! | limit                       | checked by                      | does not count              |
//! |-----------------------------|---------------------------------|-----------------------------|
//! | its lease                   | the leader                      | time without a leader       |
//! | an uptime                   | the issuing board               | anything after its reboot   |
//! | its TTL since it was loaded | every board                     | time before a restart       |
//! | a date                      | boards with a confirmed clock   | time before it has the date |
//!
//! A clock is *confirmed* once NTP or a real-time clock vouches for it. For example, a token for
//! one day is issued, and all boards are then switched off for a week. Only the date can show that
//! it has expired, so the token stays valid until a clock is confirmed or another limit is reached.
//!
//! `CachedToken::remaining` evaluates the three limits other than the lease. The task in this file
//! stores missing dates and deletes expired tokens.
//!
//! A token gets its date from the first board that has a confirmed clock. Any board that finds a
//! token expired deletes it. That needs a quorum, so the board first records the token on its disk:
//!
//! ```text
//!   data-dir/past/expired-tokens     a list with the SHA-256 of each secret, in hexadecimal
//! ```

use std::mem;
use std::ops::Range;
use std::time::Duration;

use async_io::Timer;
use solder_base::blocking::unblock;
use solder_base::signal::within;
use solder_base::types::{CompareValue, Error, from_hex, hex, scaled_timeout};
use solder_datadir::board::record::EXPIRED;
use solder_datadir::clock;
use solder_event_loop::internal_keys::{compare, put};

use super::Access;
use super::token_cache::{CachedToken, is_client_token};
use super::tokens::{delete_token_ops, token_key};

/// How often to check whether the clock has been confirmed, and to retry a failed write.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// Followers wait a random time before they write, so that usually only one board does.
const FOLLOWER_DELAY_MS: Range<u64> = 500..3000;

impl Access {
    /// Background task that stores missing expiry dates, and deletes expired access tokens.
    pub(super) async fn expire_tokens(&self) {
        // These two steps block, so that they finish before the first request is served.
        clock::confirm_locally();
        match EXPIRED.file(&self.engine.options().data_dir).load::<Vec<String>>() {
            Ok(saved) => {
                self.mark_expired(
                    saved.iter().flatten().filter_map(|hash| from_hex(hash)).collect(),
                );
            }
            Err(_) => self.suspend_expiring_tokens().await,
        }

        loop {
            self.waiters.wait_until(|| self.has_expiring_tokens()).await;
            let token_count = self.cache.borrow().tokens().len();

            // Record expiries before the next two steps, which can wait for a long time. Record
            // them again afterwards, because a newly confirmed clock may reveal more.
            self.record_expired().await;
            clock::confirm_with_backoff().await;
            if let Err(error) = self.update_tokens().await {
                log::debug!("cannot update the expiry of access tokens yet: {error}");
            }
            self.record_expired().await;

            // A new token may expire before the next check.
            let has_count_changed = || self.cache.borrow().tokens().len() != token_count;
            within(self.next_check_delay(), self.waiters.wait_until(has_count_changed)).await;
        }
    }

    /// The time until the next token expires, but at most `CHECK_INTERVAL`.
    fn next_check_delay(&self) -> Duration {
        let mut delay = scaled_timeout(CHECK_INTERVAL);
        for (_, token) in self.expiring_tokens() {
            if let Some(remaining) = token.remaining()
                && !remaining.is_zero()
            {
                delay = delay.min(remaining);
            }
        }
        delay
    }

    fn has_expiring_tokens(&self) -> bool {
        self.cache.borrow().tokens().iter().any(|(name, token)| expires(name, token))
    }

    /// Copies the tokens that have a limited lifetime, with their names.
    fn expiring_tokens(&self) -> Vec<(String, CachedToken)> {
        let cache = self.cache.borrow();
        let expiring = cache.tokens().iter().filter(|(name, token)| expires(name, token));
        expiring.map(|(name, token)| (name.clone(), token.clone())).collect()
    }

    /// Rejects the tokens with these hashes from now on. Returns whether any hash is new.
    fn mark_expired(&self, hashes: Vec<[u8; 32]>) -> bool {
        let has_changed = self.cache.borrow_mut().mark_expired(hashes);
        if has_changed {
            self.changes.update(|count| count + 1);
            self.waiters.wake_all();
        }
        has_changed
    }

    /// Without the list, any token with a lifetime may have expired. Only the cluster can tell.
    async fn suspend_expiring_tokens(&self) {
        self.cache.borrow_mut().has_lost_expiries = true;
        while self.engine.read_barrier().await.is_err() {
            Timer::after(scaled_timeout(CHECK_INTERVAL)).await;
        }

        self.cache.borrow_mut().has_lost_expiries = false;
        self.save_expired().await;
    }

    /// Makes the expiry of tokens final on this board, whatever its clock shows later.
    async fn record_expired(&self) {
        let hashes = self
            .expiring_tokens()
            .into_iter()
            .filter(|(_, token)| token.is_expired())
            .map(|(_, token)| token.access.hash)
            .collect();
        if self.mark_expired(hashes) || self.cache.borrow().has_unsaved_expiries {
            self.save_expired().await;
        }
    }

    async fn save_expired(&self) {
        let hashes: Vec<String> = self.cache.borrow().expired().map(hex).collect();
        let file = EXPIRED.file(&self.engine.options().data_dir);
        let result = unblock(move || file.store(&hashes)).await;

        let is_retry =
            mem::replace(&mut self.cache.borrow_mut().has_unsaved_expiries, result.is_err());
        if !is_retry && let Err(error) = result {
            log::warn!("cannot save the list of expired access tokens: {error}");
        }
    }

    /// Deletes the expired tokens from the store, and stores the missing expiry dates.
    async fn update_tokens(&self) -> Result<(), Error> {
        let has_work = self
            .expiring_tokens()
            .iter()
            .any(|(_, token)| token.is_expired() || token.needs_date());
        if !has_work || !self.engine.status().has_leader() {
            return Ok(());
        }

        if !self.engine.status().is_leader {
            Timer::after(Duration::from_millis(fastrand::u64(FOLLOWER_DELAY_MS))).await;
        }

        // Deletions come first, because a full store rejects the other writes.
        for (name, token) in self.expiring_tokens() {
            if token.is_expired() {
                self.delete_expired(&name, token).await?;
            }
        }

        for (name, token) in self.expiring_tokens() {
            if token.needs_date() {
                self.store_date(&name, token).await?;
            }
        }
        Ok(())
    }

    /// Deletes a token with its browser login, and revokes the leases of the token and of its
    /// one-time login code.
    async fn delete_expired(&self, name: &str, token: CachedToken) -> Result<(), Error> {
        // The name may belong to a new token by now.
        let unchanged = compare(&token_key(name), CompareValue::Value(token.stored));
        let code_lease = self.code_lease(name);

        let is_deleted =
            self.engine.internal_keys().txn(vec![unchanged], delete_token_ops(name)).await?;
        if is_deleted {
            self.discard_lease(token.lease).await;
            self.discard_lease(code_lease).await;
            log::info!("the access token {name} has expired");
        }
        Ok(())
    }

    /// Converts a token's remaining time to a date, and stores that in the token. The issuing board
    /// knows the remaining time exactly until it reboots. Other boards ask for the lease's time.
    async fn store_date(&self, name: &str, token: CachedToken) -> Result<(), Error> {
        let remaining_s = match token.record.exact_deadline() {
            Some(deadline) => deadline.saturating_sub(clock::uptime()).as_secs(),
            None => {
                let lease_s = self.engine.leases().remaining_s(token.lease).await?;
                token_remaining_s(&token, lease_s).try_into().unwrap_or(0)
            }
        };
        if remaining_s == 0 || token.is_expired() {
            return Ok(());
        }

        // Add a second, because the remaining time was rounded down.
        let record = token.record.with_date(Duration::from_secs(remaining_s + 1));

        let key = token_key(name);
        let unchanged = compare(&key, CompareValue::Value(token.stored));
        let put_token = put(key, record.encode(), token.lease);
        self.engine.internal_keys().txn(vec![unchanged], vec![put_token]).await?;
        Ok(())
    }
}

/// The time until the earliest limit of a token whose lease has `lease_s` left.
pub(super) fn token_remaining_s(token: &CachedToken, lease_s: i64) -> i64 {
    let Some(local_remaining) = token.remaining() else { return lease_s };

    let local_s = i64::try_from(local_remaining.as_secs()).unwrap_or(i64::MAX);
    local_s.min(lease_s)
}

/// Returns whether this is a client's token with a limited lifetime.
fn expires(name: &str, token: &CachedToken) -> bool {
    is_client_token(name) && !token.lease.is_none()
}
