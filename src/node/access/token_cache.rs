//! The in-memory copy of the access tokens. It determines a credential's rights.
//!
//! A *credential* is what a client presents: a token's name and its secret. The name tells the kind
//! of token:
//!
//! - `laptop`: a client's token, created by an operator.
//! - `~MEMBER_ID`: a board's own token, with which its local commands reach the other boards.
//! - `~browser.laptop`: a browser's secret, which has the rights of the token `laptop`.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use solder_base::types::{Bytes, ClusterId, LeaseId, Membership, NodeId, from_hex, hex};

use crate::auth::{AccessToken, BROWSER_PREFIX, Credential, Rights};
use crate::clock::{self, BootInstant};
use crate::engine::internal_keys::decode_hex;
use crate::threads::token_feed::TokenRow;

/// The number of expired tokens to remember: as many as can exist at one time.
const EXPIRED_MAX: usize = 1000;

/// An access token as it is stored under its key.
///
/// ```text
///   /_solder/access/laptop      {"hash":"9f86..","read_only":false,"prefix":"","cluster":"8e9e05c52164694d"}
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct TokenRecord {
    /// SHA-256 of the secret.
    hash: String,
    #[serde(default)]
    read_only: bool,
    /// Hex-encoded, because keys are arbitrary bytes.
    #[serde(default)]
    prefix: String,
    /// The cluster that issued the token. Tokens that were copied along with another cluster's data
    /// are ignored, so that one secret never opens two clusters.
    cluster: String,
    /// The expiry time in Unix seconds. 0 means that the token never expires, or that no board has
    /// had a confirmed clock yet. `access::expiry` explains this limit and the next two.
    #[serde(default, skip_serializing_if = "is_zero")]
    until_s: u64,
    /// The whole lifetime. 0 means that the token never expires, or is from an older version.
    #[serde(default, skip_serializing_if = "is_zero")]
    ttl_s: u64,
    /// The expiry time by the uptime of the issuing board.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    ends: Option<BootInstant>,
    /// Only in a board's own token: the SHA-256 of the board's HTTPS key. Clients accept only
    /// boards with such a key.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    https_key: String,
}

fn is_zero(value: &u64) -> bool {
    *value == 0
}

impl TokenRecord {
    pub(super) fn new(access: &AccessToken, cluster: ClusterId) -> TokenRecord {
        let AccessToken { hash, rights: Rights { read_only, prefix } } = access;
        let (hash, prefix, cluster) = (hex(hash), hex(prefix), cluster.to_string());
        TokenRecord { hash, read_only: *read_only, prefix, cluster, ..TokenRecord::default() }
    }

    pub(super) fn with_https_key(self, https_key: &str) -> TokenRecord {
        TokenRecord { https_key: https_key.to_owned(), ..self }
    }

    /// Sets the expiry time. A `ttl_s` of 0 means that the token never expires.
    pub(super) fn with_ttl(self, ttl_s: i64) -> TokenRecord {
        let Ok(ttl_s @ 1..) = u64::try_from(ttl_s) else { return self };
        let ttl = Duration::from_secs(ttl_s);
        let record = TokenRecord { ttl_s, ends: Some(BootInstant::after(ttl)), ..self };
        if clock::is_confirmed() { record.with_date(ttl) } else { record }
    }

    /// Sets the expiry date by this board's clock, which must be confirmed.
    pub(super) fn with_date(self, remaining: Duration) -> TokenRecord {
        let until_s = clock::unix_time().saturating_add(remaining).as_secs().saturating_add(1);
        TokenRecord { until_s, ..self }
    }

    /// The uptime at which the token ends, if this board has issued it since it booted.
    pub(super) fn exact_deadline(&self) -> Option<Duration> {
        self.ends.as_ref()?.uptime()
    }

    /// The uptime by which the token has certainly ended.
    fn latest_deadline(&self) -> Option<Duration> {
        let whole_ttl = (self.ttl_s > 0)
            .then(|| clock::uptime().saturating_add(Duration::from_secs(self.ttl_s)));
        self.exact_deadline().or(whole_ttl)
    }

    pub(super) fn encode(&self) -> Bytes {
        serde_json::to_vec(self).expect("a token record serializes").into()
    }

    fn access(&self) -> Option<AccessToken> {
        let rights = Rights { read_only: self.read_only, prefix: decode_hex(&self.prefix)?.into() };
        Some(AccessToken { hash: from_hex(&self.hash)?, rights })
    }
}

/// The name prefix of the boards' own tokens. It is reserved: a client's token cannot have such a
/// name.
pub(crate) const BOARD_PREFIX: &str = "~";

/// A decoded access token, with its lease and expiry time.
#[derive(Clone, Debug)]
pub(super) struct CachedToken {
    pub(super) access: AccessToken,
    pub(super) lease: LeaseId,
    pub(super) record: TokenRecord,
    /// The bytes of `record` in the store.
    pub(super) stored: Bytes,
    /// The uptime from which this board rejects the token.
    deadline: Option<Duration>,
}

impl CachedToken {
    /// The longest time that the token can have left, or `None` if this board knows no limit.
    pub(super) fn remaining(&self) -> Option<Duration> {
        let by_uptime = self.deadline.map(|deadline| deadline.saturating_sub(clock::uptime()));
        let by_date = match self.record.until_s {
            0 => None,
            until_s => clock::earliest_now_s()
                .map(|now_s| Duration::from_secs(until_s.saturating_sub(now_s))),
        };
        by_uptime.into_iter().chain(by_date).min()
    }

    pub(super) fn is_expired(&self) -> bool {
        self.remaining() == Some(Duration::ZERO)
    }

    /// Returns whether this board should store an expiry date for a token that has a lease.
    pub(super) fn needs_date(&self) -> bool {
        let Some(earliest_now_s) = clock::earliest_now_s() else { return false };
        let until_s = self.record.until_s;
        if until_s == 0 {
            return true;
        }

        // An RTC may have confirmed a clock that was behind. The date is then too early.
        let Some(deadline) = self.record.exact_deadline() else { return false };
        let exact_s = clock::booted_at_s().saturating_add(deadline.as_secs());
        let has_stepped = clock::is_step(earliest_now_s, clock::unix_time().as_secs());
        has_stepped && exact_s > until_s && clock::is_step(until_s, exact_s)
    }
}

/// All access tokens by name.
#[derive(Default)]
pub(super) struct TokenCache {
    tokens: BTreeMap<String, CachedToken>,
    /// The hashes of the tokens that this board has found expired, oldest first.
    expired: VecDeque<[u8; 32]>,
}

impl TokenCache {
    /// Replaces the contents with the rows from the store. `cluster_ids` holds the ids of this
    /// cluster and of the cluster it was restored from.
    pub(super) fn update(&mut self, rows: &[TokenRow], cluster_ids: [ClusterId; 2]) {
        let tokens = rows.iter().filter_map(|TokenRow { name, value, lease }| {
            // Other modules store rows under the same prefix. Those do not decode as tokens.
            let record: TokenRecord = serde_json::from_slice(value).ok()?;
            let is_ours = cluster_ids.iter().any(|cluster| cluster.to_string() == record.cluster);
            let access = record.access().filter(|_| is_ours)?;

            let deadline = match self.tokens.get(name) {
                Some(known) if known.access.hash == access.hash => known.deadline,
                _ if self.expired.contains(&access.hash) => Some(Duration::ZERO),
                _ => record.latest_deadline(),
            };
            let token =
                CachedToken { access, lease: *lease, record, stored: value.clone(), deadline };
            Some((name.clone(), token))
        });
        self.tokens = tokens.collect();
    }

    /// Rejects the tokens with these hashes from now on. Returns whether any hash is new.
    pub(super) fn mark_expired(&mut self, mut hashes: Vec<[u8; 32]>) -> bool {
        hashes.retain(|hash| !self.expired.contains(hash));
        if hashes.is_empty() {
            return false;
        }

        for token in self.tokens.values_mut().filter(|token| hashes.contains(&token.access.hash)) {
            token.deadline = Some(Duration::ZERO);
        }
        self.expired.extend(hashes);
        self.expired.drain(..self.expired.len().saturating_sub(EXPIRED_MAX));
        true
    }

    pub(super) fn expired(&self) -> impl Iterator<Item = &[u8; 32]> {
        self.expired.iter()
    }

    pub(super) fn has_client_tokens(&self) -> bool {
        self.tokens.keys().any(|name| !name.starts_with(BOARD_PREFIX))
    }

    /// The hash of the HTTPS key that `member` has published, or an empty string if it has
    /// published none.
    pub(super) fn https_key(&self, member: NodeId) -> &str {
        self.tokens
            .get(&format!("{BOARD_PREFIX}{member}"))
            .map_or("", |token| &token.record.https_key)
    }

    pub(super) fn tokens(&self) -> &BTreeMap<String, CachedToken> {
        &self.tokens
    }

    /// The rights of a client with this credential. The comparison need not be constant-time,
    /// because a client cannot choose a secret that has a given hash.
    fn rights(&self, credential: &Credential) -> Option<&Rights> {
        let token = self.tokens.get(&credential.name).filter(|token| !token.is_expired())?;
        (token.access.hash == credential.secret.hash()).then_some(&token.access.rights)
    }

    /// The rights of this credential. A board's token is valid only while the board is a member. A
    /// browser's credential is valid only while its underlying access token is.
    pub(super) fn effective_rights(
        &self,
        credential: &Credential,
        membership: &Membership,
    ) -> Option<&Rights> {
        if let Some(parent_name) = credential.name.strip_prefix(BROWSER_PREFIX) {
            let parent = self.rights(credential).and_then(|_| self.tokens.get(parent_name));
            return parent
                .filter(|parent| !parent.is_expired())
                .map(|parent| &parent.access.rights);
        }
        let is_valid = match credential.name.strip_prefix(BOARD_PREFIX) {
            None => true,
            Some(id) => u64::from_str_radix(id, 16).is_ok_and(|id| membership.contains(NodeId(id))),
        };
        self.rights(credential).filter(|_| is_valid)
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
        cache.update(
            &[stored("a", &access, 7), stored("b", &access, 8)],
            [ClusterId(7), ClusterId(0)],
        );
        assert_eq!(
            cache.tokens().keys().collect::<Vec<_>>(),
            ["a"],
            "the other is of another cluster"
        );
        assert_eq!(cache.tokens()["a"].access, access);
    }

    #[test]
    fn an_access_is_over_whatever_its_lease_says() {
        let secret = Secret([5; 16]);
        let access = AccessToken { hash: secret.hash(), rights: Rights::default() };
        let is_good = |value: TokenRecord| {
            let mut cache = TokenCache::default();
            let value = value.encode();
            cache.update(
                &[TokenRow { name: "a".into(), value, lease: LeaseId(1) }],
                [ClusterId(7); 2],
            );
            cache.rights(&Credential { name: "a".into(), secret }).is_some()
        };
        let value = TokenRecord::new(&access, ClusterId(7));
        assert!(is_good(value.clone()) && is_good(value.clone().with_ttl(60)));
        assert!(!is_good(TokenRecord { ends: Some(BootInstant::after(Duration::ZERO)), ..value }));
    }

    #[test]
    fn only_the_right_secret_has_rights() {
        let secret = Secret([5; 16]);
        let access = AccessToken { hash: secret.hash(), rights: Rights::default() };
        let mut cache = TokenCache::default();
        cache.update(&[stored("laptop", &access, 7)], [ClusterId(7); 2]);
        let rights =
            |name: &str, secret| cache.rights(&Credential { name: name.into(), secret }).is_some();
        assert!(rights("laptop", secret));
        assert!(
            !rights("laptop", Secret([6; 16])) && !rights("phone", secret) && !rights("", secret)
        );
    }
}
