//! The in-memory copy of the access tokens. It determines a credential's rights, and wakes tasks
//! when they change.
//!
//! A *credential* is what a client presents: a token's name and its secret. The name tells the kind
//! of token:
//!
//! - `laptop`: a client's token, created by an operator.
//! - `~MEMBER_ID`: a board's own token, with which its local commands reach the other boards.
//! - `~browser.laptop`: a browser's secret, which has the rights of the token `laptop`.

use std::cell::Cell;
use std::collections::{BTreeMap, VecDeque};
use std::future::poll_fn;
use std::task::{Poll, Waker};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use solder_base::types::{Bytes, ClusterId, LeaseId, NodeId, from_hex, hex};

use super::core::Core;
use super::handle::AuthHandle;
use super::https_ca::{HttpsCa, decode_hex};
use crate::auth::{AccessToken, BROWSER_PREFIX, Credential, Rights};
use crate::clock::{self, BootInstant};
use crate::member::threads::token_feed::TokenRow;

/// The number of expired tokens to remember: as many as can exist at one time.
const EXPIRED_MAX: usize = 1000;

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
        let Ok(ttl_s @ 1..) = u64::try_from(ttl_s) else { return self };
        let ttl = Duration::from_secs(ttl_s);
        let record = TokenRecord { ttl_s, ends: Some(BootInstant::after(ttl)), ..self };
        if clock::is_confirmed() { record.with_date(ttl) } else { record }
    }

    /// Sets the expiry date by this board's clock, which must be confirmed.
    pub(crate) fn with_date(self, remaining: Duration) -> TokenRecord {
        let until_s = clock::unix_time().saturating_add(remaining).as_secs().saturating_add(1);
        TokenRecord { until_s, ..self }
    }

    /// The uptime at which the token ends, if this board has issued it since it booted.
    pub(crate) fn exact_deadline(&self) -> Option<Duration> {
        self.ends.as_ref()?.uptime()
    }

    /// The uptime by which the token has certainly ended.
    fn latest_deadline(&self) -> Option<Duration> {
        let whole_ttl = (self.ttl_s > 0)
            .then(|| clock::uptime().saturating_add(Duration::from_secs(self.ttl_s)));
        self.exact_deadline().or(whole_ttl)
    }

    pub(crate) fn encode(&self) -> Bytes {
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

/// The name prefix of key renewal requests, followed by the id of the member that must renew its
/// key. The requests are stored among the access tokens because every member sees changes there
/// immediately. Version 0.1 skips these rows.
///
/// ```text
///   /_solder/access/~renew.8e9e05c52164694d      empty, or why that member has not renewed its key
/// ```
pub(crate) const RENEWAL_PREFIX: &str = "~renew.";

/// The name prefix of corrections to the times of role changes. Older versions skip these rows.
///
/// ```text
///   /_solder/access/~since.1798300000      1798559200, the time that the rows with 1798300000 mean
/// ```
pub(crate) const ROLE_TIME_PREFIX: &str = "~since.";

/// A decoded access token, with its lease and expiry time.
#[derive(Clone, Debug)]
pub(crate) struct CachedToken {
    pub(crate) access: AccessToken,
    pub(crate) lease: LeaseId,
    pub(crate) record: TokenRecord,
    /// The bytes of `record` in the store.
    pub(crate) stored: Bytes,
    /// The uptime from which this board rejects the token.
    deadline: Option<Duration>,
}

impl CachedToken {
    /// The longest time that the token can have left, or `None` if this board knows no limit.
    pub(crate) fn remaining(&self) -> Option<Duration> {
        let by_uptime = self.deadline.map(|deadline| deadline.saturating_sub(clock::uptime()));
        let by_date = match self.record.until_s {
            0 => None,
            until_s => clock::earliest_now_s()
                .map(|now_s| Duration::from_secs(until_s.saturating_sub(now_s))),
        };
        by_uptime.into_iter().chain(by_date).min()
    }

    pub(crate) fn is_expired(&self) -> bool {
        self.remaining() == Some(Duration::ZERO)
    }

    /// Returns whether this board should store an expiry date for a token that has a lease.
    pub(crate) fn needs_date(&self) -> bool {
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

/// All access tokens by name, and the other rows that are stored under the same prefix.
#[derive(Default)]
pub(crate) struct TokenCache {
    tokens: BTreeMap<String, CachedToken>,
    /// See `RENEWAL_PREFIX`.
    renewals: BTreeMap<String, Bytes>,
    /// See `ROLE_TIME_PREFIX`.
    role_times: BTreeMap<u64, u64>,
    /// The hashes of the tokens that this board has found expired, oldest first.
    expired: VecDeque<[u8; 32]>,
    https_ca: HttpsCa,
    /// Tasks that are waiting for a change, by waiter id.
    waiters: BTreeMap<u64, Waker>,
    next_waiter_id: u64,
}

impl TokenCache {
    /// Replaces the contents with the rows from the store. `cluster_ids` holds the ids of this
    /// cluster and of the cluster it was restored from.
    pub(crate) fn update(&mut self, stored: Vec<TokenRow>, cluster_ids: [ClusterId; 2]) {
        self.https_ca = HttpsCa::read(&stored, &cluster_ids.map(|cluster| cluster.to_string()));
        let (renewals, stored): (Vec<_>, Vec<_>) =
            stored.into_iter().partition(|row| row.name.starts_with(RENEWAL_PREFIX));
        self.renewals = renewals.into_iter().map(|row| (row.name, row.value)).collect();
        self.role_times = stored.iter().filter_map(parse_role_time).collect();

        let tokens = stored.into_iter().filter_map(|TokenRow { name, value, lease }| {
            let record: TokenRecord = serde_json::from_slice(&value).ok()?;
            let is_ours = cluster_ids.iter().any(|cluster| cluster.to_string() == record.cluster);
            let access = record.access().filter(|_| is_ours)?;

            let deadline = match self.tokens.get(&name) {
                Some(known) if known.access.hash == access.hash => known.deadline,
                _ if self.expired.contains(&access.hash) => Some(Duration::ZERO),
                _ => record.latest_deadline(),
            };
            Some((name, CachedToken { access, lease, record, stored: value, deadline }))
        });
        self.tokens = tokens.collect();
        self.wake();
    }

    /// Rejects the tokens with these hashes from now on. Returns whether any hash is new.
    pub(crate) fn mark_expired(&mut self, mut hashes: Vec<[u8; 32]>) -> bool {
        hashes.retain(|hash| !self.expired.contains(hash));
        if hashes.is_empty() {
            return false;
        }

        for token in self.tokens.values_mut().filter(|token| hashes.contains(&token.access.hash)) {
            token.deadline = Some(Duration::ZERO);
        }
        self.expired.extend(hashes);
        self.expired.drain(..self.expired.len().saturating_sub(EXPIRED_MAX));
        self.wake();
        true
    }

    pub(crate) fn expired(&self) -> impl Iterator<Item = &[u8; 32]> {
        self.expired.iter()
    }

    pub(crate) fn role_times(&self) -> &BTreeMap<u64, u64> {
        &self.role_times
    }

    /// Wakes all waiting tasks, because a credential's rights may have changed.
    pub(crate) fn wake(&mut self) {
        std::mem::take(&mut self.waiters).into_values().for_each(Waker::wake);
    }

    pub(crate) fn has_client_tokens(&self) -> bool {
        self.tokens.keys().any(|name| !name.starts_with(BOARD_PREFIX))
    }

    /// Returns `Some` if `member` has been asked to renew its key. The value is empty, or says why
    /// it has not renewed.
    pub(crate) fn renewal(&self, member: NodeId) -> Option<&Bytes> {
        self.renewals.get(&format!("{RENEWAL_PREFIX}{member}"))
    }

    pub(crate) fn https_ca(&self) -> &HttpsCa {
        &self.https_ca
    }

    /// The hash of the HTTPS key that `member` has published, or an empty string if it has
    /// published none.
    pub(crate) fn https_key(&self, member: NodeId) -> &str {
        self.tokens
            .get(&format!("{BOARD_PREFIX}{member}"))
            .map_or("", |token| &token.record.https_key)
    }

    pub(crate) fn tokens(&self) -> &BTreeMap<String, CachedToken> {
        &self.tokens
    }

    /// The rights of a client with this credential. The comparison need not be constant-time,
    /// because a client cannot choose a secret that has a given hash.
    fn rights(&self, credential: &Credential) -> Option<&Rights> {
        let token = self.tokens.get(&credential.name).filter(|token| !token.is_expired())?;
        (token.access.hash == credential.secret.hash()).then_some(&token.access.rights)
    }
}

fn parse_role_time(row: &TokenRow) -> Option<(u64, u64)> {
    let issued_s = row.name.strip_prefix(ROLE_TIME_PREFIX)?.parse().ok()?;
    let corrected_s = str::from_utf8(&row.value).ok()?.parse().ok()?;
    Some((issued_s, corrected_s))
}

impl Core {
    /// The rights of this credential. A board's token is valid only while the board is a member. A
    /// browser's credential is valid only while its underlying access token is.
    pub(crate) fn rights(&self, credential: &Credential) -> Option<&Rights> {
        if let Some(parent_name) = credential.name.strip_prefix(BROWSER_PREFIX) {
            let parent =
                self.tokens.rights(credential).and_then(|_| self.tokens.tokens.get(parent_name));
            return parent
                .filter(|parent| !parent.is_expired())
                .map(|parent| &parent.access.rights);
        }
        let is_valid = match credential.name.strip_prefix(BOARD_PREFIX) {
            None => true,
            Some(id) => {
                u64::from_str_radix(id, 16).is_ok_and(|id| self.membership().contains(NodeId(id)))
            }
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

    /// Waits until `condition` holds. It is checked again only after `TokenCache::wake`. The task
    /// keeps one waiter id for the whole wait, so repeated polls replace its waker instead of
    /// adding more.
    pub(crate) async fn wait_until(self, condition: impl Fn(&Core) -> bool) {
        let waiter_id = Cell::new(None::<u64>);
        let remove_waker =
            |id: u64| drop(self.engine.with_core(|core| core.tokens.waiters.remove(&id)));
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
        cache.update(
            vec![stored("a", &access, 7), stored("b", &access, 8)],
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
                vec![TokenRow { name: "a".into(), value, lease: LeaseId(1) }],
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
        cache.update(vec![stored("laptop", &access, 7)], [ClusterId(7); 2]);
        let rights =
            |name: &str, secret| cache.rights(&Credential { name: name.into(), secret }).is_some();
        assert!(rights("laptop", secret));
        assert!(
            !rights("laptop", Secret([6; 16])) && !rights("phone", secret) && !rights("", secret)
        );
    }
}
