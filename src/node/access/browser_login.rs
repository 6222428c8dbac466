//! Browser login: a phone scans a one-time code and exchanges it for its own secret, which is tied
//! to an access token.
//!
//! ```text
//!   https://10.0.0.5:2379/#phone.CODE   shown by `solder access new phone`; single use, valid for ten minutes
//!        code  -->  secret              the browser stores it in a cookie that scripts cannot read
//!
//!   /_solder/access/~code.phone         the hash of the code
//!   /_solder/access/~browser.phone      the hash of the secret; it has the rights and lifetime of the token `phone`
//! ```
//!
//! Both are stored like access tokens. Early builds of 0.1.0 grant no rights to a name that starts
//! with `~`, unless a member ID follows.

use std::time::Duration;

use solder_base::types::{CompareValue, LeaseId, TxnOp};

use super::token_cache::TokenRecord;
use super::{Access, AccessError};
use crate::auth::{AccessToken, BROWSER_PREFIX, Credential, Rights, Secret};
use crate::board::secret::random_secret;
use crate::engine::internal_keys::{compare, delete_key, put};
use crate::threads::token_feed::ACCESS_PREFIX;

/// Long enough to find the phone and to pass the browser's warning.
pub(super) const CODE_TTL_S: i64 = 600;

/// The name prefix under which the hash of an access token's one-time code is stored.
const CODE_PREFIX: &str = "~code.";

/// The longest wait for this board's cache of access tokens to reflect its own write.
const CACHE_TIMEOUT: Duration = Duration::from_secs(2);

fn browser_key(kind: &str, token_name: &str) -> String {
    format!("{ACCESS_PREFIX}{kind}{token_name}")
}

/// Returns operations that delete an access token's browser secret and unused code.
pub(super) fn delete_browser_ops(token_name: &str) -> [TxnOp; 2] {
    [BROWSER_PREFIX, CODE_PREFIX].map(|kind| delete_key(&browser_key(kind, token_name)))
}

impl Access {
    /// Returns the lease of an unused code. Revoke it when deleting the code, because clients would
    /// see a lease without keys.
    pub(super) fn code_lease(&self, token_name: &str) -> LeaseId {
        let code = format!("{CODE_PREFIX}{token_name}");
        self.cache.borrow().tokens().get(&code).map_or(LeaseId::NONE, |code| code.lease)
    }

    /// Creates a one-time code for an access token, and the operation that stores it.
    pub(super) fn new_code(&self, token_name: &str, lease: LeaseId) -> (Credential, TxnOp) {
        let secret = Secret(random_secret());
        let value = self.secret_record(&secret);
        let code = Credential { name: token_name.to_owned(), secret };
        (code, put(browser_key(CODE_PREFIX, token_name), value.encode(), lease))
    }

    /// Builds the stored value for a code or browser secret. Its rights are a placeholder that is
    /// never used.
    fn secret_record(&self, secret: &Secret) -> TokenRecord {
        let rights = Rights { read_only: true, ..Rights::default() };
        TokenRecord::new(
            &AccessToken { hash: secret.hash(), rights },
            self.engine.identity().cluster,
        )
    }

    /// Waits until this board would accept a code that it has just stored.
    pub(super) async fn wait_for_code(&self, token_name: &str) {
        let code = format!("{CODE_PREFIX}{token_name}");
        self.engine
            .wait_with_timeout(CACHE_TIMEOUT, || self.cache.borrow().tokens().contains_key(&code))
            .await;
    }

    /// Exchanges a one-time code for a browser secret. Fails if the code is wrong, used or expired.
    pub async fn redeem_browser_code(&self, code: &Credential) -> Result<Credential, AccessError> {
        let token_name = &code.name;
        // Check locally first, so that a wrong code causes no write. The board that created a code
        // knows it immediately.
        let invalid_code = || AccessError::InvalidCode { name: token_name.clone() };
        let lease = self.token_lease_for_code(code).ok_or_else(invalid_code)?;

        let (secret, code_lease) = (Secret(random_secret()), self.code_lease(token_name));
        let code_record = self.secret_record(&code.secret).encode();
        let is_unused =
            compare(&browser_key(CODE_PREFIX, token_name), CompareValue::Value(code_record));
        let [_, delete_code] = delete_browser_ops(token_name);
        let browser = put(
            browser_key(BROWSER_PREFIX, token_name),
            self.secret_record(&secret).encode(),
            lease,
        );
        if !self.engine.internal_txn(vec![is_unused], vec![delete_code, browser]).await? {
            return Err(invalid_code());
        }
        self.discard_lease(code_lease).await;
        log::info!("a browser has logged in with the access token {token_name}");
        let credential = Credential { name: format!("{BROWSER_PREFIX}{token_name}"), secret };
        self.engine.wait_with_timeout(CACHE_TIMEOUT, || self.rights(&credential).is_some()).await;
        Ok(credential)
    }

    /// Returns the lease of the access token that `code` belongs to, or `None` if the code is
    /// wrong.
    fn token_lease_for_code(&self, code: &Credential) -> Option<LeaseId> {
        let cache = self.cache.borrow();
        let stored = cache.tokens().get(&format!("{CODE_PREFIX}{}", code.name))?;
        if stored.access.hash != code.secret.hash() {
            return None;
        }
        cache.tokens().get(&code.name).map(|token| token.lease)
    }
}
