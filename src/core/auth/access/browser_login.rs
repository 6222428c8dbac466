//! Browser login: a phone scans a one-time code and exchanges it for its own secret, which is tied
//! to an access token.
//!
//! `solder access new phone` shows the code in a URL, `https://10.0.0.5:2379/#phone.CODE`. The code
//! works once, within ten minutes. The browser stores its secret in a cookie that scripts cannot
//! read. The secret has the rights and the lifetime of the token `phone`.
//!
//! ```text
//!   /_solder/access/~code.phone         the hash of the code
//!   /_solder/access/~browser.phone      the hash of the secret
//! ```
//!
//! Both are stored like access tokens. A name that starts with `~` has no rights, unless a member
//! ID follows.

use solder_base::secret::{Secret, random_secret};
use solder_base::types::reserved::{ACCESS_PREFIX, BROWSER_PREFIX, CODE_PREFIX};
use solder_base::types::{Bytes, CompareValue, Error, LeaseId, TxnOp};
use solder_event_loop::internal_keys::{compare, delete_key, put};

use super::token_cache::{CachedToken, TokenRecord};
use super::{Access, AccessError};
use crate::credentials::{AccessToken, Credential, Rights, TokenSecret};

/// Long enough to find the phone and to pass the browser's warning.
pub(super) const CODE_TTL_S: i64 = 600;

/// The name under which an access token's one-time code is stored.
fn code_name(token_name: &str) -> String {
    format!("{CODE_PREFIX}{token_name}")
}

/// The key that holds the hash of an access token's unused code.
pub(super) fn code_key(token_name: &str) -> String {
    format!("{ACCESS_PREFIX}{CODE_PREFIX}{token_name}")
}

/// The key that holds the hash of an access token's browser secret.
pub(super) fn browser_key(token_name: &str) -> String {
    format!("{ACCESS_PREFIX}{BROWSER_PREFIX}{token_name}")
}

impl Access {
    /// Returns the lease of an unused code. Revoke it when deleting the code, because clients would
    /// see a lease without keys.
    pub(super) fn code_lease(&self, token_name: &str) -> LeaseId {
        match self.cache.borrow().tokens().get(&code_name(token_name)) {
            Some(code) => code.lease,
            None => LeaseId::NONE,
        }
    }

    /// Creates a one-time code for an access token, and the operation that stores it.
    pub(super) fn new_code(
        &self,
        token_name: &str,
        rights: &Rights,
        lease: LeaseId,
    ) -> (Credential, TxnOp) {
        let secret = Secret::new(random_secret());
        let record = self.secret_record(&secret, rights);
        let put_code = put(code_key(token_name), record.encode(), lease);

        let code = Credential { name: token_name.to_owned(), secret };
        (code, put_code)
    }

    /// Builds the stored value for a code or browser secret. Its own rights are never used. But
    /// `replace_code` compares it with what another member has stored, so it must keep its bytes.
    fn secret_record(&self, secret: &TokenSecret, token_rights: &Rights) -> TokenRecord {
        let rights = if token_rights.is_scoped() {
            token_rights.clone()
        } else {
            Rights::read_only(Bytes::new())
        };
        let token = AccessToken { hash: secret.hash(), rights };
        TokenRecord::new(&token, self.engine.identity().cluster)
    }

    /// Waits until this board would accept a code that it has just stored.
    pub(super) async fn wait_for_code(&self, token_name: &str) {
        let name = code_name(token_name);
        let is_cached = || self.cache.borrow().tokens().contains_key(&name);
        self.engine.wait_with_timeout(self.engine.timing().calls().quorum, is_cached).await;
    }

    /// Exchanges a one-time code for a browser secret. Fails if the code is wrong, used or expired.
    pub async fn redeem_browser_code(&self, code: &Credential) -> Result<Credential, AccessError> {
        let token_name = &code.name;
        let invalid_code = || AccessError::InvalidCode { name: token_name.clone() };

        // Check locally first, so that a wrong code causes no write. The board that created a code
        // knows it immediately.
        let token = self.token_for_code(code).ok_or_else(invalid_code)?;
        let code_lease = self.code_lease(token_name);

        let secret = Secret::new(random_secret());
        let is_redeemed = self.replace_code(code, &secret, &token).await?;
        if !is_redeemed {
            return Err(invalid_code());
        }
        self.discard_lease(code_lease).await;
        log::info!("a browser has logged in with the access token {token_name}");

        let credential = Credential { name: format!("{BROWSER_PREFIX}{token_name}"), secret };
        self.engine
            .wait_with_timeout(self.engine.timing().calls().quorum, || {
                self.grant(credential.clone()).is_some()
            })
            .await;
        Ok(credential)
    }

    /// Deletes a code and stores a browser secret in one transaction, so that only one browser can
    /// use the code. Returns false if the code is no longer stored.
    async fn replace_code(
        &self,
        code: &Credential,
        secret: &TokenSecret,
        token: &CachedToken,
    ) -> Result<bool, Error> {
        let code_key = code_key(&code.name);
        let code_record = self.secret_record(&code.secret, &token.access.rights).encode();
        let is_unused = compare(&code_key, CompareValue::Value(code_record));

        let browser_record = self.secret_record(secret, &token.access.rights).encode();
        let put_secret = put(browser_key(&code.name), browser_record, token.lease);
        let ops = vec![delete_key(&code_key), put_secret];
        self.engine.internal_keys().txn(vec![is_unused], ops).await
    }

    /// Returns the access token that `code` belongs to, or `None` if the code is wrong.
    fn token_for_code(&self, code: &Credential) -> Option<CachedToken> {
        let cache = self.cache.borrow();
        let stored = cache.tokens().get(&code_name(&code.name))?;
        if stored.access.hash != code.secret.hash() {
            return None;
        }

        cache.tokens().get(&code.name).cloned()
    }
}
