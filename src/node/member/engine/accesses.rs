//! The in-memory copy of the access tokens. It determines a credential's rights, and wakes tasks when they change.

use std::{
    cell::Cell,
    collections::BTreeMap,
    future::poll_fn,
    task::{Poll, Waker},
    time::SystemTime,
};

use serde::{Deserialize, Serialize};
use solder_base::{
    tls::Clock,
    types::{Bytes, ClusterId, LeaseId, NodeId, from_hex, hex},
};

use super::{
    core::Core,
    handle::{AuthHandle, Member},
    https_ca::{HttpsCa, decode_hex},
};
use crate::{
    auth::{Access, BROWSER, Credential, Rights},
    member::threads::access_feed::StoredAccess,
};

/// An access token as it is stored under its key.
///
/// ```text
///   /_solder/access/laptop      {"hash":"9f86..","read_only":false,"prefix":"","cluster":"8e9e05c52164694d"}
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Value {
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

fn is_zero(number: &u64) -> bool {
    *number == 0
}

impl Value {
    pub(crate) fn new(access: &Access, cluster: ClusterId) -> Value {
        let Access { hash, rights: Rights { read_only, prefix } } = access;
        let (read_only, prefix) = (*read_only, hex(prefix));
        Value { hash: hex(hash), read_only, prefix, cluster: cluster.to_string(), ..Value::default() }
    }

    pub(crate) fn of_board(self, https_key: &str) -> Value {
        Value { https_key: https_key.to_owned(), ..self }
    }

    /// Sets the expiry time. A `ttl_s` of 0 means that the token never expires.
    pub(crate) fn ends_after(self, ttl_s: i64) -> Value {
        let until_s = now_s().filter(|_| ttl_s > 0).map_or(0, |now| now.saturating_add_signed(ttl_s));
        Value { until_s, ..self }
    }

    pub(crate) fn encode(&self) -> Bytes {
        serde_json::to_vec(self).expect("an access is text").into()
    }

    fn access(&self) -> Option<Access> {
        let rights = Rights { read_only: self.read_only, prefix: decode_hex(&self.prefix)?.into() };
        Some(Access { hash: from_hex(&self.hash)?, rights })
    }
}

/// The Unix time in seconds, or `None` if this board's clock is not set.
fn now_s() -> Option<u64> {
    Clock(SystemTime::now).plausible().map(|now| now.as_secs())
}

/// The name prefix of the boards' own tokens. It is reserved: a client's token cannot have such a name.
pub(crate) const BOARD: &str = "~";

/// The name prefix of key renewal requests, followed by the id of the member that must renew its key. The requests are
/// stored among the access tokens because every member sees changes there immediately. Version 0.1 skips these rows.
///
/// ```text
///   /_solder/access/~renew.8e9e05c52164694d      empty, or why that member has not renewed its key
/// ```
pub(crate) const RENEWAL: &str = "~renew.";

/// A decoded access token, with its lease and expiry time.
#[derive(Clone, Debug)]
pub(crate) struct Known {
    pub(crate) access: Access,
    pub(crate) lease: LeaseId,
    until_s: u64,
    https_key: String,
}

impl Known {
    /// The seconds until expiry, or `None` if the token never expires or this board's clock is not set.
    pub(crate) fn left_s(&self) -> Option<u64> {
        let now_s = now_s().filter(|_| self.until_s > 0)?;
        Some(self.until_s.saturating_sub(now_s))
    }

    pub(crate) fn is_over(&self) -> bool {
        self.left_s() == Some(0)
    }
}

/// All access tokens by name, and the other rows that are stored under the same prefix.
#[derive(Default)]
pub(crate) struct Accesses {
    known: BTreeMap<String, Known>,
    /// See `RENEWAL`.
    renewals: BTreeMap<String, Bytes>,
    https_ca: HttpsCa,
    /// Tasks that are waiting for a change, by waiter id.
    waiting: BTreeMap<u64, Waker>,
    next: u64,
}

impl Accesses {
    /// Replaces the contents with the rows from the store. `ours` holds the ids of this cluster and of the cluster it
    /// was restored from.
    pub(crate) fn update(&mut self, stored: Vec<StoredAccess>, ours: [ClusterId; 2]) {
        self.https_ca = HttpsCa::read(&stored, &ours.map(|cluster| cluster.to_string()));
        let (renewals, stored): (Vec<_>, Vec<_>) =
            stored.into_iter().partition(|row| row.name.starts_with(RENEWAL));
        self.renewals = renewals.into_iter().map(|row| (row.name, row.value)).collect();
        let known = stored.into_iter().filter_map(|StoredAccess { name, value, lease }| {
            let value: Value = serde_json::from_slice(&value).ok()?;
            let is_ours = ours.iter().any(|cluster| cluster.to_string() == value.cluster);
            let access = value.access().filter(|_| is_ours)?;
            Some((name, Known { access, lease, until_s: value.until_s, https_key: value.https_key }))
        });
        self.known = known.collect();
        self.wake();
    }

    /// Wakes all waiting tasks, because a credential's rights may have changed.
    pub(crate) fn wake(&mut self) {
        std::mem::take(&mut self.waiting).into_values().for_each(Waker::wake);
    }

    pub(crate) fn is_any(&self) -> bool {
        self.known.keys().any(|name| !name.starts_with(BOARD))
    }

    /// Returns `Some` if `member` has been asked to renew its key. The value is empty, or says why it has not renewed.
    pub(crate) fn renewal(&self, member: NodeId) -> Option<&Bytes> {
        self.renewals.get(&format!("{RENEWAL}{member}"))
    }

    pub(crate) fn https_ca(&self) -> &HttpsCa {
        &self.https_ca
    }

    /// The hash of the HTTPS key that `member` has published, or an empty string if it has published none.
    pub(crate) fn https_key(&self, member: NodeId) -> &str {
        self.known.get(&format!("{BOARD}{member}")).map_or("", |known| &known.https_key)
    }

    pub(crate) fn known(&self) -> &BTreeMap<String, Known> {
        &self.known
    }

    /// The rights of a client with this credential. The comparison need not be constant-time, because a client cannot
    /// choose a secret that has a given hash.
    fn rights(&self, credential: &Credential) -> Option<&Rights> {
        let known = self.known.get(&credential.name).filter(|known| !known.is_over())?;
        (known.access.hash == credential.secret.hash()).then_some(&known.access.rights)
    }
}

impl Core {
    /// The rights of this credential. A board's token is valid only while the board is a member. A browser's credential
    /// is valid only while its underlying access token is.
    pub(crate) fn rights(&self, credential: &Credential) -> Option<&Rights> {
        if let Some(access) = credential.name.strip_prefix(BROWSER) {
            let used = self.accesses.rights(credential).and_then(|_| self.accesses.known.get(access));
            return used.filter(|used| !used.is_over()).map(|used| &used.access.rights);
        }
        let is_valid = match credential.name.strip_prefix(BOARD) {
            None => true,
            Some(id) => u64::from_str_radix(id, 16).is_ok_and(|id| self.membership().contains(NodeId(id))),
        };
        self.accesses.rights(credential).filter(|_| is_valid)
    }
}

impl AuthHandle<'_> {
    /// The rights of this credential, or `None` if it is wrong or no longer valid.
    pub fn rights(self, credential: &Credential) -> Option<Rights> {
        self.engine.look(|core| core.rights(credential).cloned())
    }

    /// Returns whether any client has an access token. The boards' own tokens do not count.
    pub(crate) fn is_accessible(self) -> bool {
        self.engine.look(|core| core.accesses.is_any())
    }

    /// Returns when the credential no longer has these rights. Cancel-safe.
    pub async fn until_access_ends(self, credential: &Credential, rights: &Rights) {
        self.until_accesses(|core| core.rights(credential) != Some(rights)).await;
    }

    /// Waits until `is_accessible` returns `is`.
    pub async fn until_accessible(self, is: bool) {
        self.until_accesses(|core| core.accesses.is_any() == is).await;
    }

    pub(crate) async fn until_accesses(self, holds: impl Fn(&Core) -> bool) {
        let place = Place { member: self.member, number: Cell::new(None) };
        poll_fn(|context| {
            self.engine.look(|core| {
                if holds(core) {
                    return Poll::Ready(());
                }
                let accesses = &mut core.accesses;
                let number = place.number.get().unwrap_or(accesses.next);
                accesses.next = accesses.next.max(number + 1);
                place.number.set(Some(number));
                accesses.waiting.insert(number, context.waker().clone());
                Poll::Pending
            })
        })
        .await;
    }
}

/// A task's entry in `Accesses::waiting`. Dropping it removes the task's waker.
struct Place<'a> {
    member: &'a Member,
    number: Cell<Option<u64>>,
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        if let Some(number) = self.number.get() {
            self.member.engine.look(|core| core.accesses.waiting.remove(&number));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::auth::Secret;

    fn stored(name: &str, access: &Access, cluster: u64) -> StoredAccess {
        StoredAccess {
            name: name.into(),
            value: Value::new(access, ClusterId(cluster)).encode(),
            lease: LeaseId::NONE,
        }
    }

    #[test]
    fn an_access_as_it_is_stored() {
        let rights = Rights { read_only: true, prefix: b"\xffhall/".into() };
        let access = Access { hash: [0x0f; 32], rights: rights.clone() };
        let text = format!(
            r#"{{"hash":"{}","read_only":true,"prefix":"ff68616c6c2f","cluster":"7"}}"#,
            "0f".repeat(32)
        );
        assert_eq!(stored("a", &access, 7).value[..], *text.as_bytes());
        let mut accesses = Accesses::default();
        accesses.update(vec![stored("a", &access, 7), stored("b", &access, 8)], [ClusterId(7), ClusterId(0)]);
        assert_eq!(accesses.known().keys().collect::<Vec<_>>(), ["a"], "the other is of another cluster");
        assert_eq!(accesses.known()["a"].access, access);
    }

    /// This test needs a clock that is set.
    #[test]
    fn an_access_is_over_whatever_its_lease_says() {
        let (secret, mut accesses) = (Secret([5; 16]), Accesses::default());
        let access = Access { hash: secret.hash(), rights: Rights::default() };
        let mut is_good = |value: Value| {
            let value = value.encode();
            accesses
                .update(vec![StoredAccess { name: "a".into(), value, lease: LeaseId(1) }], [ClusterId(7); 2]);
            accesses.rights(&Credential { name: "a".into(), secret }).is_some()
        };
        let value = Value::new(&access, ClusterId(7));
        assert!(is_good(value.clone()) && is_good(value.clone().ends_after(60)));
        assert!(!is_good(Value { until_s: now_s().expect("a clock") - 1, ..value }));
    }

    #[test]
    fn only_the_right_secret_has_rights() {
        let secret = Secret([5; 16]);
        let access = Access { hash: secret.hash(), rights: Rights::default() };
        let mut accesses = Accesses::default();
        accesses.update(vec![stored("laptop", &access, 7)], [ClusterId(7); 2]);
        let rights =
            |name: &str, secret| accesses.rights(&Credential { name: name.into(), secret }).is_some();
        assert!(rights("laptop", secret));
        assert!(!rights("laptop", Secret([6; 16])) && !rights("phone", secret) && !rights("", secret));
    }
}
