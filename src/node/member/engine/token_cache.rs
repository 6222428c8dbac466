//! The in-memory copy of the access tokens. It determines a credential's rights, and wakes tasks when they change.
//!
//! A *credential* is what a client presents: a token's name and its secret. The name tells the kind of token:
//!
//! - `laptop`: a client's token, created by an operator.
//! - `~MEMBER_ID`: a board's own token, with which its local commands reach the other boards.
//! - `~browser.laptop`: a browser's secret, which has the rights of the token `laptop`.

use std::task::{Poll, Waker};
use std::{cell::Cell, future::poll_fn, time::SystemTime};

use serde::{Deserialize, Serialize};
use solder_base::collections::VecMap;
use solder_base::tls::Clock;
use solder_base::types::{Bytes, ClusterId, LeaseId, NodeId, from_hex, hex};

use super::core::Core;
use super::handle::AuthHandle;
use super::https_ca::{HttpsCa, decode_hex};
use crate::auth::{AccessToken, BROWSER_PREFIX, Credential, Rights};
use crate::member::threads::token_feed::TokenRow;

/// An access token as it is stored under its key.
///
/// ```text
///   /_solder/access/laptop      {"hash":"9f86..","read_only":false,"prefix":"","cluster":"8e9e05c52164694d"}
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TokenRecord {
    /// SHA-256 of the secret.
    hash: String,
    #[serde(default)]
    read_only: bool,
    /// Hex-encoded, because keys are arbitrary bytes.
    #[serde(default)]
    prefix: String,
    /// The cluster that issued the token. Tokens that were copied along with another cluster's data are ignored, so
    /// that one secret never opens two clusters.
    cluster: String,
    /// The expiry time in Unix seconds. The token's lease also expires it, but a lease does not count down while all
    /// boards are off, and a new leader extends it. 0 means that the token never expires, or that the issuing board's
    /// clock was not set.
    #[serde(default, skip_serializing_if = "is_zero")]
    until_s: u64,
    /// Only in a board's own token: the SHA-256 of the board's HTTPS key. Clients accept only boards with such a key.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    https_key: String,
}

fn is_zero(value: &u64) -> bool {
    *value == 0
}

impl TokenRecord {
    pub(crate) fn new(access: &AccessToken, cluster: ClusterId) -> TokenRecord {
        let AccessToken { hash, rights: Rights { read_only, prefix } } = access;
        let (hash, prefix, cluster) = (hex(hash), hex(prefix), cluster.to_string());
        TokenRecord { hash, read_only: *read_only, prefix, cluster, ..TokenRecord::default() }
    }

    pub(crate) fn with_https_key(self, https_key: &str) -> TokenRecord {
        TokenRecord { https_key: https_key.to_owned(), ..self }
    }

    /// Sets the expiry time. A `ttl_s` of 0 means that the token never expires.
    pub(crate) fn with_ttl(self, ttl_s: i64) -> TokenRecord {
        let until_s = now_s().filter(|_| ttl_s > 0).map_or(0, |now| now.saturating_add_signed(ttl_s));
        TokenRecord { until_s, ..self }
    }

    pub(crate) fn encode(&self) -> Bytes {
        serde_json::to_vec(self).expect("a token record serializes").into()
    }

    fn access(&self) -> Option<AccessToken> {
        let rights = Rights { read_only: self.read_only, prefix: decode_hex(&self.prefix)?.into() };
        Some(AccessToken { hash: from_hex(&self.hash)?, rights })
    }
}

/// The Unix time in seconds, or `None` if this board's clock is not set.
fn now_s() -> Option<u64> {
    Clock(SystemTime::now).plausible_time().map(|now| now.as_secs())
}

/// The name prefix of the boards' own tokens. It is reserved: a client's token cannot have such a name.
pub(crate) const BOARD_PREFIX: &str = "~";

/// The name prefix of key renewal requests, followed by the id of the member that must renew its key. The requests are
/// stored among the access tokens because every member sees changes there immediately. Version 0.1 skips these rows.
///
/// ```text
///   /_solder/access/~renew.8e9e05c52164694d      empty, or why that member has not renewed its key
/// ```
pub(crate) const RENEWAL_PREFIX: &str = "~renew.";

/// A decoded access token, with its lease and expiry time.
#[derive(Clone, Debug)]
pub(crate) struct CachedToken {
    pub(crate) access: AccessToken,
    pub(crate) lease: LeaseId,
    expires_at_s: u64,
    https_key: String,
}

impl CachedToken {
    /// The seconds until expiry, or `None` if the token never expires or this board's clock is not set.
    pub(crate) fn remaining_s(&self) -> Option<u64> {
        let now_s = now_s().filter(|_| self.expires_at_s > 0)?;
        Some(self.expires_at_s.saturating_sub(now_s))
    }

    pub(crate) fn is_expired(&self) -> bool {
        self.remaining_s() == Some(0)
    }
}

/// All access tokens by name, and the other rows that are stored under the same prefix.
#[derive(Default)]
pub(crate) struct TokenCache {
    tokens: VecMap<String, CachedToken>,
    /// See `RENEWAL_PREFIX`.
    renewals: VecMap<String, Bytes>,
    https_ca: HttpsCa,
    /// Tasks that are waiting for a change, by waiter id.
    waiters: VecMap<u64, Waker>,
    next_waiter_id: u64,
}

impl TokenCache {
    /// Replaces the contents with the rows from the store. `cluster_ids` holds the ids of this cluster and of the
    /// cluster it was restored from.
    pub(crate) fn update(&mut self, stored: Vec<TokenRow>, cluster_ids: [ClusterId; 2]) {
        self.https_ca = HttpsCa::read(&stored, &cluster_ids.map(|cluster| cluster.to_string()));
        let (renewals, stored): (Vec<_>, Vec<_>) =
            stored.into_iter().partition(|row| row.name.starts_with(RENEWAL_PREFIX));
        self.renewals = renewals.into_iter().map(|row| (row.name, row.value)).collect();
        let tokens = stored.into_iter().filter_map(|TokenRow { name, value, lease }| {
            let record: TokenRecord = serde_json::from_slice(&value).ok()?;
            let is_ours = cluster_ids.iter().any(|cluster| cluster.to_string() == record.cluster);
            let access = record.access().filter(|_| is_ours)?;
            let TokenRecord { until_s: expires_at_s, https_key, .. } = record;
            Some((name, CachedToken { access, lease, expires_at_s, https_key }))
        });
        self.tokens = tokens.collect();
        self.wake();
    }

    /// Wakes all waiting tasks, because a credential's rights may have changed.
    pub(crate) fn wake(&mut self) {
        std::mem::take(&mut self.waiters).into_values().for_each(Waker::wake);
    }

    pub(crate) fn has_client_tokens(&self) -> bool {
        self.tokens.keys().any(|name| !name.starts_with(BOARD_PREFIX))
    }

    /// Returns `Some` if `member` has been asked to renew its key. The value is empty, or says why it has not renewed.
    pub(crate) fn renewal(&self, member: NodeId) -> Option<&Bytes> {
        self.renewals.get(&format!("{RENEWAL_PREFIX}{member}"))
    }

    pub(crate) fn https_ca(&self) -> &HttpsCa {
        &self.https_ca
    }

    /// The hash of the HTTPS key that `member` has published, or an empty string if it has published none.
    pub(crate) fn https_key(&self, member: NodeId) -> &str {
        self.tokens.get(&format!("{BOARD_PREFIX}{member}")).map_or("", |token| &token.https_key)
    }

    pub(crate) fn tokens(&self) -> &VecMap<String, CachedToken> {
        &self.tokens
    }

    /// The rights of a client with this credential. The comparison need not be constant-time, because a client cannot
    /// choose a secret that has a given hash.
    fn rights(&self, credential: &Credential) -> Option<&Rights> {
        let token = self.tokens.get(&credential.name).filter(|token| !token.is_expired())?;
        (token.access.hash == credential.secret.hash()).then_some(&token.access.rights)
    }
}

impl Core {
    /// The rights of this credential. A board's token is valid only while the board is a member. A browser's credential
    /// is valid only while its underlying access token is.
    pub(crate) fn rights(&self, credential: &Credential) -> Option<&Rights> {
        if let Some(parent_name) = credential.name.strip_prefix(BROWSER_PREFIX) {
            let parent = self.tokens.rights(credential).and_then(|_| self.tokens.tokens.get(parent_name));
            return parent.filter(|parent| !parent.is_expired()).map(|parent| &parent.access.rights);
        }
        let is_valid = match credential.name.strip_prefix(BOARD_PREFIX) {
            None => true,
            Some(id) => u64::from_str_radix(id, 16).is_ok_and(|id| self.membership().contains(NodeId(id))),
        };
        self.tokens.rights(credential).filter(|_| is_valid)
    }
}

impl AuthHandle<'_> {
    /// The rights of this credential, or `None` if it is wrong or no longer valid.
    pub fn rights(self, credential: &Credential) -> Option<Rights> {
        self.engine.with_core(|core| core.rights(credential).cloned())
    }

    /// Returns whether any client has an access token. The boards' own tokens do not count.
    pub(crate) fn has_client_tokens(self) -> bool {
        self.engine.with_core(|core| core.tokens.has_client_tokens())
    }

    /// Returns when the credential no longer has these rights. Cancel-safe.
    pub async fn wait_rights_changed(self, credential: &Credential, rights: &Rights) {
        self.wait_until(|core| core.rights(credential) != Some(rights)).await;
    }

    /// Waits until `has_client_tokens` returns `expected`.
    pub async fn wait_client_tokens(self, expected: bool) {
        self.wait_until(|core| core.tokens.has_client_tokens() == expected).await;
    }

    /// Waits until `condition` holds. It is checked again only after `TokenCache::wake`. The task keeps one waiter id
    /// for the whole wait, so repeated polls replace its waker instead of adding more.
    pub(crate) async fn wait_until(self, condition: impl Fn(&Core) -> bool) {
        let waiter_id = Cell::new(None::<u64>);
        let remove_waker = |id: u64| drop(self.engine.with_core(|core| core.tokens.waiters.remove(&id)));
        let _guard = super::OnDrop(|| waiter_id.get().into_iter().for_each(remove_waker));
        poll_fn(|context| {
            self.engine.with_core(|core| {
                if condition(core) {
                    return Poll::Ready(());
                }
                let cache = &mut core.tokens;
                let id = waiter_id.get().unwrap_or(cache.next_waiter_id);
                cache.next_waiter_id = cache.next_waiter_id.max(id + 1);
                waiter_id.set(Some(id));
                cache.waiters.insert(id, context.waker().clone());
                Poll::Pending
            })
        })
        .await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::auth::Secret;

    fn stored(name: &str, access: &AccessToken, cluster: u64) -> TokenRow {
        TokenRow {
            name: name.into(),
            value: TokenRecord::new(access, ClusterId(cluster)).encode(),
            lease: LeaseId::NONE,
        }
    }

    #[test]
    fn an_access_as_it_is_stored() {
        let rights = Rights { read_only: true, prefix: b"\xffhall/".into() };
        let access = AccessToken { hash: [0x0f; 32], rights: rights.clone() };
        let text = format!(
            r#"{{"hash":"{}","read_only":true,"prefix":"ff68616c6c2f","cluster":"7"}}"#,
            "0f".repeat(32)
        );
        assert_eq!(stored("a", &access, 7).value[..], *text.as_bytes());
        let mut cache = TokenCache::default();
        cache.update(vec![stored("a", &access, 7), stored("b", &access, 8)], [ClusterId(7), ClusterId(0)]);
        assert_eq!(cache.tokens().keys().collect::<Vec<_>>(), ["a"], "the other is of another cluster");
        assert_eq!(cache.tokens()["a"].access, access);
    }

    /// This test needs a clock that is set.
    #[test]
    fn an_access_is_over_whatever_its_lease_says() {
        let (secret, mut cache) = (Secret([5; 16]), TokenCache::default());
        let access = AccessToken { hash: secret.hash(), rights: Rights::default() };
        let mut is_good = |value: TokenRecord| {
            let value = value.encode();
            cache.update(vec![TokenRow { name: "a".into(), value, lease: LeaseId(1) }], [ClusterId(7); 2]);
            cache.rights(&Credential { name: "a".into(), secret }).is_some()
        };
        let value = TokenRecord::new(&access, ClusterId(7));
        assert!(is_good(value.clone()) && is_good(value.clone().with_ttl(60)));
        assert!(!is_good(TokenRecord { until_s: now_s().expect("a clock") - 1, ..value }));
    }

    #[test]
    fn only_the_right_secret_has_rights() {
        let secret = Secret([5; 16]);
        let access = AccessToken { hash: secret.hash(), rights: Rights::default() };
        let mut cache = TokenCache::default();
        cache.update(vec![stored("laptop", &access, 7)], [ClusterId(7); 2]);
        let rights = |name: &str, secret| cache.rights(&Credential { name: name.into(), secret }).is_some();
        assert!(rights("laptop", secret));
        assert!(!rights("laptop", Secret([6; 16])) && !rights("phone", secret) && !rights("", secret));
    }
}
