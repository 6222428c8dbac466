//! The in-memory copy of the access tokens. It determines a credential's rights.
//!
//! A *credential* is what a client presents: a token's name and its secret. The name tells the kind
//! of token:
//!
//! - `laptop`: a client's token, created by an operator.
//! - `~MEMBER_ID`: a board's own token, with which its local commands reach the other boards.
//! - `~browser.laptop`: a browser's secret, which has the rights of the token `laptop`.
//!
//! A board's date may be wrong, so the cache rejects a token at the earlier of two limits:
//!
//! - Its *deadline* is an uptime of this board. It is exact if this board has issued the token
//!   since it booted. Otherwise the board allows a whole lifetime from when it first loaded the
//!   token.
//! - Its *date* is a Unix time. It applies only while this board's clock is *confirmed* by NTP or a
//!   real-time clock (RTC). `clock::earliest_now_s` returns `None` until then. It also ignores
//!   later forward jumps of the clock, so that a jump expires no token.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use solder_base::types::reserved::{
    BOARD_PREFIX, BROWSER_PREFIX, REVOKED_ROW, STOLEN_JWT_KEY_PREFIX,
};
use solder_base::types::{Bytes, ClusterId, LeaseId, Membership, NodeId, from_hex, hex};
use solder_datadir::clock::{self, BootInstant};
use solder_datadir::offline::InheritedTokens;
use solder_engine::storage::token_feed::TokenRow;
use solder_event_loop::internal_keys::decode_hex;

use crate::credentials::{AccessToken, Rights};

/// The number of expired tokens to remember: as many as can exist at one time.
const EXPIRED_MAX: usize = 1000;

/// Returns whether `name` belongs to a token that an operator has created.
pub(super) fn is_client_token(name: &str) -> bool {
    !name.starts_with(BOARD_PREFIX)
}

/// All access tokens by name.
#[derive(Default)]
pub(super) struct TokenCache {
    tokens: BTreeMap<String, CachedToken>,
    /// The hashes of the tokens that this board has found expired, oldest first. Loading such a
    /// token again does not give it a new lifetime.
    expired: VecDeque<[u8; 32]>,
    /// `expired` is incomplete, so every token with a lifetime is rejected.
    pub(super) has_lost_expiries: bool,
    /// The last attempt to save `expired` has failed.
    pub(super) has_unsaved_expiries: bool,
    /// The value of `REVOKED_ROW`.
    pub(super) revoked: Option<Bytes>,
    /// The fingerprints of the keys for JSON Web Tokens that a thief may have.
    pub(super) stolen_jwt_keys: Vec<String>,
}

impl TokenCache {
    /// The rights of a credential, given its name and the hash of its secret. A board's token is
    /// valid only while the board is a member. A browser's credential is valid only while its
    /// underlying access token is.
    pub(super) fn effective_rights(
        &self,
        name: &str,
        hash: &[u8; 32],
        membership: &Membership,
    ) -> Option<&Rights> {
        let rights = self.rights(name, hash)?;

        // This comes first, because `BROWSER_PREFIX` starts with `BOARD_PREFIX`.
        if let Some(parent_name) = name.strip_prefix(BROWSER_PREFIX) {
            let parent = self.unexpired_token(parent_name)?;
            return Some(&parent.access.rights);
        }

        if let Some(id) = name.strip_prefix(BOARD_PREFIX) {
            let id = u64::from_str_radix(id, 16).ok()?;
            if !membership.contains(NodeId(id)) {
                return None;
            }
        }
        Some(rights)
    }

    /// The rights of a client with this credential. The comparison need not be constant-time,
    /// because a client cannot choose a secret that has a given hash.
    fn rights(&self, name: &str, hash: &[u8; 32]) -> Option<&Rights> {
        let token = self.unexpired_token(name)?;
        if token.access.hash != *hash {
            return None;
        }
        Some(&token.access.rights)
    }

    fn unexpired_token(&self, name: &str) -> Option<&CachedToken> {
        let token = self.tokens.get(name)?;
        let may_be_expired = self.has_lost_expiries && !token.lease.is_none();
        (!token.is_expired() && !may_be_expired).then_some(token)
    }

    /// Replaces the contents with the rows from the store. `cluster_ids` holds the ids of this
    /// cluster and of the cluster it was restored from.
    pub(super) fn update(&mut self, rows: &[TokenRow], cluster_ids: [ClusterId; 2]) {
        let mut tokens = BTreeMap::new();
        for row in rows {
            if let Some(token) = self.decode_row(row, cluster_ids) {
                tokens.insert(row.name.clone(), token);
            }
        }
        self.tokens = tokens;
        self.revoked = rows.iter().find(|row| row.name == REVOKED_ROW).map(|row| row.value.clone());

        let stolen = rows.iter().filter_map(|row| row.name.strip_prefix(STOLEN_JWT_KEY_PREFIX));
        self.stolen_jwt_keys = stolen.map(str::to_owned).collect();
    }

    /// Returns `None` if the row is not a token of one of these clusters.
    fn decode_row(&self, row: &TokenRow, cluster_ids: [ClusterId; 2]) -> Option<CachedToken> {
        // Other modules store rows under the same prefix. Those do not decode as tokens.
        let record: TokenRecord = serde_json::from_slice(&row.value).ok()?;
        let is_ours = cluster_ids.iter().any(|cluster| cluster.to_string() == record.cluster);
        if !is_ours {
            return None;
        }
        let access = record.access()?;

        // Loading a token again must not extend its life.
        let deadline = match self.tokens.get(&row.name) {
            Some(known) if known.access.hash == access.hash => known.deadline,
            _ if self.expired.contains(&access.hash) => Some(Duration::ZERO),
            _ => record.latest_deadline(),
        };
        Some(CachedToken { access, lease: row.lease, record, stored: row.value.clone(), deadline })
    }

    /// Rejects the tokens with these hashes from now on. Returns whether any hash is new.
    pub(super) fn mark_expired(&mut self, mut hashes: Vec<[u8; 32]>) -> bool {
        hashes.retain(|hash| !self.expired.contains(hash));
        if hashes.is_empty() {
            return false;
        }

        for token in self.tokens.values_mut() {
            if hashes.contains(&token.access.hash) {
                token.deadline = Some(Duration::ZERO);
            }
        }

        self.expired.extend(hashes);
        let excess = self.expired.len().saturating_sub(EXPIRED_MAX);
        self.expired.drain(..excess);
        true
    }

    pub(super) fn expired(&self) -> impl Iterator<Item = &[u8; 32]> {
        self.expired.iter()
    }

    pub(super) fn has_client_tokens(&self) -> bool {
        self.tokens.keys().any(|name| is_client_token(name))
    }

    /// The hash of the HTTPS key that `member` has published, or an empty string if it has
    /// published none.
    pub(super) fn https_key(&self, member: NodeId) -> &str {
        match self.tokens.get(&format!("{BOARD_PREFIX}{member}")) {
            Some(token) => &token.record.https_key,
            None => "",
        }
    }

    pub(super) fn tokens(&self) -> &BTreeMap<String, CachedToken> {
        &self.tokens
    }
}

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
        let by_date = self.remaining_by_date();

        match (by_uptime, by_date) {
            (Some(by_uptime), Some(by_date)) => Some(by_uptime.min(by_date)),
            _ => by_uptime.or(by_date),
        }
    }

    /// The time until the expiry date, if the token has a date and this board knows the time.
    fn remaining_by_date(&self) -> Option<Duration> {
        if self.record.until_s == 0 {
            return None;
        }

        let now_s = clock::earliest_now_s()?;
        Some(Duration::from_secs(self.record.until_s.saturating_sub(now_s)))
    }

    /// Returns whether `remaining` also counts the time before this board started.
    pub(super) fn has_known_end(&self) -> bool {
        self.record.exact_deadline().is_some() || self.remaining_by_date().is_some()
    }

    pub(super) fn is_expired(&self) -> bool {
        self.remaining() == Some(Duration::ZERO)
    }

    /// Returns whether this board should store an expiry date for a token that has a lease, because
    /// the date is missing or too early.
    pub(super) fn needs_date(&self) -> bool {
        let Some(earliest_now_s) = clock::earliest_now_s() else { return false };
        self.record.until_s == 0 || self.was_dated_by_slow_clock(earliest_now_s)
    }

    /// Suppose that an RTC that is a day behind confirms the clock, and this board dates a token.
    /// NTP then sets the clock forward. The date is a day too early, and other boards would reject
    /// the token. Only the issuing board can tell, from its exact deadline.
    fn was_dated_by_slow_clock(&self, earliest_now_s: u64) -> bool {
        let until_s = self.record.until_s;
        let Some(deadline) = self.record.exact_deadline() else { return false };
        let correct_until_s = clock::booted_at_s().saturating_add(deadline.as_secs());

        // `is_step` means that two times differ by more than a minute.
        let has_clock_jumped = clock::is_step(earliest_now_s, clock::unix_time().as_secs());
        let is_too_early = correct_until_s > until_s && clock::is_step(until_s, correct_until_s);
        has_clock_jumped && is_too_early
    }
}

/// An access token as it is stored under its key, such as `/_solder/access/laptop`.
///
/// ```text
///   {"hash":"9f86..","read_only":false,"prefix":"","cluster":"8e9e05c52164694d"}
/// ```
///
/// With [scoped](Rights::is_scoped) rights, every bit of `hash` is inverted. A reader that does not
/// know scopes therefore accepts no secret for the token.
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
    /// The token's date: its expiry time in Unix seconds. 0 means that the token never expires, or
    /// that no board has had a confirmed clock yet.
    #[serde(default, skip_serializing_if = "is_zero")]
    until_s: u64,
    /// The whole lifetime. 0 means that the token never expires, or that its lifetime is unknown.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub(super) ttl_s: u64,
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

/// Converts between the hash of a secret and `TokenRecord::hash`, in either direction.
fn invert_if_scoped(hash: [u8; 32], rights: &Rights) -> [u8; 32] {
    if rights.is_scoped() { hash.map(|byte| !byte) } else { hash }
}

/// The names and rights of the operators' tokens that have limits.
pub fn limited_tokens(inherited: &InheritedTokens) -> Vec<(&str, Rights)> {
    let mut tokens = Vec::new();
    for (name, value) in inherited.stored_values() {
        if !name.starts_with(BOARD_PREFIX)
            && let Some(rights) = stored_rights(value)
            && !rights.is_unrestricted()
        {
            tokens.push((name, rights));
        }
    }
    tokens
}

/// Returns the rights in the value of a token's key.
fn stored_rights(value: &[u8]) -> Option<Rights> {
    let record: TokenRecord = serde_json::from_slice(value).ok()?;
    Some(record.access()?.rights)
}

impl TokenRecord {
    pub(super) fn new(access: &AccessToken, cluster: ClusterId) -> TokenRecord {
        let AccessToken { hash, rights } = access;
        TokenRecord {
            hash: hex(invert_if_scoped(*hash, rights)),
            read_only: rights.is_read_only() || rights.is_scoped(),
            prefix: hex(rights.encode_prefix()),
            cluster: cluster.to_string(),
            ..TokenRecord::default()
        }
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
        let expires_at = clock::unix_time().saturating_add(remaining);
        // Round up, so that the token does not expire early.
        let until_s = expires_at.as_secs().saturating_add(1);
        TokenRecord { until_s, ..self }
    }

    /// The uptime at which the token ends, if this board has issued it since it booted.
    pub(super) fn exact_deadline(&self) -> Option<Duration> {
        self.ends.as_ref()?.uptime()
    }

    /// The uptime by which the token has certainly ended.
    fn latest_deadline(&self) -> Option<Duration> {
        if let Some(deadline) = self.exact_deadline() {
            return Some(deadline);
        }
        if self.ttl_s == 0 {
            return None;
        }

        // The token's age is unknown, so assume that it is new.
        Some(clock::uptime().saturating_add(Duration::from_secs(self.ttl_s)))
    }

    pub(super) fn encode(&self) -> Bytes {
        serde_json::to_vec(self).expect("a token record serializes").into()
    }

    /// Decodes the hash and the rights. Returns `None` if they are invalid.
    fn access(&self) -> Option<AccessToken> {
        let rights = Rights::decode(self.read_only, &decode_hex(&self.prefix)?)?;
        let hash = invert_if_scoped(from_hex(&self.hash)?, &rights);
        Some(AccessToken { hash, rights })
    }
}

#[cfg(test)]
mod tests {
    use solder_base::secret::Secret;

    use super::*;
    use crate::credentials::Scope;

    fn stored(name: &str, access: &AccessToken, cluster: u64) -> TokenRow {
        TokenRow {
            name: name.into(),
            value: TokenRecord::new(access, ClusterId(cluster)).encode(),
            lease: LeaseId::NONE,
        }
    }

    fn restricted_token() -> AccessToken {
        let rights = Rights::read_only(b"\xffhall/".into());
        AccessToken { hash: [0x0f; 32], rights }
    }

    #[test]
    fn a_token_is_stored_as_json() {
        let row = stored("a", &restricted_token(), 7);

        let expected = format!(
            r#"{{"hash":"{}","read_only":true,"prefix":"ff68616c6c2f","cluster":"7"}}"#,
            "0f".repeat(32)
        );
        assert_eq!(row.value[..], *expected.as_bytes());
    }

    #[test]
    fn a_scoped_token_is_stored_without_a_usable_hash() {
        let rights = Scope { switch_devices: true, ..Scope::default() }.try_into().unwrap();
        let token = AccessToken { hash: [0x0f; 32], rights };

        let record = TokenRecord::new(&token, ClusterId(7));

        assert_eq!(record.hash, "f0".repeat(32));
        assert!(record.read_only);
        assert!(record.prefix.starts_with(&hex(b"/_solder/")));
        assert_eq!(record.access(), Some(token));
    }

    #[test]
    fn loads_only_the_tokens_of_this_cluster() {
        let token = restricted_token();
        let rows = [stored("a", &token, 7), stored("b", &token, 8)];
        let mut cache = TokenCache::default();

        cache.update(&rows, [ClusterId(7), ClusterId(0)]);

        assert_eq!(cache.tokens().keys().collect::<Vec<_>>(), ["a"]);
        assert_eq!(cache.tokens()["a"].access, token);
    }

    #[test]
    fn a_token_expires_even_if_its_lease_remains() {
        let secret = Secret::new([5; 16]);
        let is_accepted = |record: TokenRecord| {
            let row = TokenRow { name: "a".into(), value: record.encode(), lease: LeaseId(1) };
            let mut cache = TokenCache::default();
            cache.update(&[row], [ClusterId(7); 2]);
            cache.rights("a", &secret.hash()).is_some()
        };
        let token = AccessToken { hash: secret.hash(), rights: Rights::unrestricted() };
        let record = TokenRecord::new(&token, ClusterId(7));

        assert!(is_accepted(record.clone()));
        assert!(is_accepted(record.clone().with_ttl(60)));

        let expired = TokenRecord { ends: Some(BootInstant::after(Duration::ZERO)), ..record };
        assert!(!is_accepted(expired));
    }

    #[test]
    fn only_the_right_secret_has_rights() {
        let secret = Secret::new([5; 16]);
        let access = AccessToken { hash: secret.hash(), rights: Rights::unrestricted() };
        let mut cache = TokenCache::default();
        cache.update(&[stored("laptop", &access, 7)], [ClusterId(7); 2]);
        let has_rights =
            |name: &str, secret: Secret<[u8; 16]>| cache.rights(name, &secret.hash()).is_some();

        assert!(has_rights("laptop", secret));
        assert!(!has_rights("laptop", Secret::new([6; 16])));
        assert!(!has_rights("phone", secret));
        assert!(!has_rights("", secret));
    }
}
