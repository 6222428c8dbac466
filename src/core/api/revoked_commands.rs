//! Withdraws the device commands that still wait for their board when their access token ends.
//!
//! The board that revokes a token does this before it responds. Every board also does it whenever
//! it sees a token end. That covers an expiry and an interrupted revocation. A board that returns
//! before that has happened checks the token itself.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use solder_base::signal::within;
use solder_base::types::scaled_timeout;

use super::Api;

/// A command that was authorized just before its token ended reaches the store within this time.
/// So does a waiting command that returns because its replacement is withdrawn.
const RECHECK_DELAY: Duration = Duration::from_secs(15);

/// Once after a token has ended, and once more after `RECHECK_DELAY`.
const CHECKS: u32 = 2;

/// Runs until it is dropped. Does not wake up while the tokens stay the same.
pub async fn watch_revocations(api: Rc<Api>) {
    let auth = api.member.auth();
    let mut known = BTreeMap::new();
    let mut checks_left = 0;

    loop {
        let changed = auth.wait_validity_changed(&known);
        let is_due = if checks_left == 0 {
            changed.await;
            false
        } else {
            within(scaled_timeout(RECHECK_DELAY), changed).await.is_none()
        };

        let current = auth.token_validity();
        let has_ended = has_any_ended(&known, &current);
        known = current;
        if has_ended {
            checks_left = CHECKS;
        }

        if has_ended || is_due {
            match api.withdraw_revoked().await {
                Ok(()) => checks_left -= 1,
                Err(error) => log::debug!("cannot withdraw the commands of a token yet: {error}"),
            }
        }
    }
}

/// A token may have expired already when this board first loads it.
fn has_any_ended(before: &BTreeMap<String, bool>, now: &BTreeMap<String, bool>) -> bool {
    let is_deleted = |name| !now.contains_key(name);
    let has_expired =
        |(name, &is_valid): (&String, &bool)| !is_valid && before.get(name) != Some(&false);
    before.keys().any(is_deleted) || now.iter().any(has_expired)
}
