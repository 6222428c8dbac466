//! Publishes this board's own access token, with which local commands reach the other boards.
//!
//! The token's name is `BOARD_PREFIX` followed by the member id. Its secret is derived from the
//! board's key, so it need not be stored, and using it needs no leader. The token also carries the
//! hash of the board's HTTPS key, by which clients recognize the cluster's boards.

use std::collections::BTreeMap;
use std::time::Duration;

use async_io::Timer;
use solder_base::types::reserved::BOARD_PREFIX;
use solder_base::types::{Error, LeaseId, NodeId};
use solder_event_loop::internal_keys::put;

use super::Access;
use super::token_cache::TokenRecord;
use super::tokens::token_key;
use crate::credentials::{AccessToken, Credential, Rights, TokenSecret};

/// The delay after each attempt to publish the token.
const RETRY_DELAY: Duration = Duration::from_secs(1);

impl Access {
    /// Returns the URL of this board's own access token, or `None` if it is not published yet.
    pub fn own_token_url(&self) -> Option<String> {
        let credential = self.own_credential()?;
        if !self.is_published(&credential) {
            return None;
        }

        let Credential { name, secret } = credential;
        let hosts = self.client_hosts().join(",");
        let pin = self.certificates.https_ca_fingerprint().ok()?;
        Some(format!("https://{hosts}/access/{name}#{}.{pin}", secret.expose_hex()))
    }

    /// Returns the hash of each board's HTTPS key in hexadecimal. Omits boards whose key is
    /// unknown.
    pub fn https_keys(&self) -> BTreeMap<NodeId, String> {
        let cache = self.cache.borrow();
        let mut keys = BTreeMap::new();
        for id in self.engine.membership().members() {
            let key = cache.https_key(id);
            if !key.is_empty() {
                keys.insert(id, key.to_owned());
            }
        }
        keys
    }

    /// Background task that publishes this board's own access token to the other boards. It does so
    /// once a client token exists, and again when this board's HTTPS key changes.
    pub(super) async fn publish_own_token(&self) {
        let needs_publishing = || self.has_client_tokens() && !self.is_own_token_current();

        loop {
            self.wait_on_tokens_and_key(needs_publishing).await;
            if let Err(error) = self.store_own_token().await {
                log::debug!("cannot publish this board's access token yet: {error}");
            }
            Timer::after(RETRY_DELAY).await;
        }
    }

    /// Returns whether the stored token matches this board's keys.
    fn is_own_token_current(&self) -> bool {
        // A board without a key has no token to publish.
        if let Some(credential) = self.own_credential()
            && !self.is_published(&credential)
        {
            return false;
        }

        self.cache.borrow().https_key(self.engine.id()) == self.certificates.https_key()
    }

    async fn store_own_token(&self) -> Result<(), Error> {
        let Some(credential) = self.own_credential() else { return Ok(()) };

        let token = AccessToken { hash: credential.secret.hash(), rights: Rights::unrestricted() };
        let record = TokenRecord::new(&token, self.engine.identity().cluster)
            .with_https_key(&self.certificates.https_key());

        let put_token = put(token_key(&credential.name), record.encode(), LeaseId::NONE);
        self.engine.internal_keys().write(vec![put_token]).await
    }

    /// Returns `None` if this board has no key.
    fn own_credential(&self) -> Option<Credential> {
        let secret =
            TokenSecret::new(self.certificates.derive_secret(b"access to the other boards")?);
        Some(Credential { name: format!("{BOARD_PREFIX}{}", self.engine.id()), secret })
    }

    fn is_published(&self, credential: &Credential) -> bool {
        self.grant(credential.clone()).is_some()
    }
}
