//! Stores join tokens and counts their uses. A *token* is the cluster's record of an invitation or
//! a discovery URL. A board is admitted if it proves that it knows the secret in that URL.
//!
//! ```text
//!   /_solder/join/ID            {"public":"..","role":"auto","uses":0,"used":2,"cluster":".."}
//!                               attached to a lease, which is its lifetime
//!   /_solder/joined/ID/KEY      the member ID assigned to the board with that key
//!                               attached to the same lease
//! ```
//!
//! Tokens are ordinary keys, so every member has them and a transaction can count their uses. They
//! are hidden from clients (`types::private`).
//!
//! `public` can verify a proof of the URL's secret, but is not enough to join
//! (`peer/protocol/join_proof`).
//!
//! Tokens that came with the data of another cluster are ignored, because one URL must not lead to
//! two clusters. The exception is the cluster that this cluster was restored from.
//!
//! `admission` decides which boards to admit, and `invitations` builds the URLs.

use serde::{Deserialize, Serialize};
use solder_base::types::reserved::{INVITATION_PREFIX, INVITATION_USE_PREFIX};
use solder_base::types::{
    Bytes, Command, CompareValue, Error, KeyRange, LeaseId, NodeId, RangeRequest, Revision, TxnOp,
    from_hex, hex,
};
use solder_event_loop::internal_keys::{compare, delete, delete_key, put};
use solder_peer::JoinVerifier;

use super::error::AdmissionError;
use super::{Joining, legacy};

/// The most tokens at one time. It keeps the list short enough for an operator to read.
pub(super) const TOKENS_MAX: usize = 1000;

/// The most attempts to count a use. Transactions conflict when boards use one token concurrently.
const ATTEMPTS_MAX: usize = 100;

/// The role of boards that join by a token.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum JoinRole {
    /// May become a voter.
    #[default]
    Auto,
    /// Holds the data and never votes.
    #[serde(rename = "replica")]
    PermanentLearner,
}

/// A token as it is stored.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct JoinToken {
    /// The public key derived from the URL's secret, as 64 hexadecimal digits.
    #[serde(default)]
    pub(super) public: String,
    pub(super) role: JoinRole,
    /// The number of boards that it admits; 0: any number.
    pub(super) uses: u32,
    pub(super) used: u32,
    /// The id of its cluster, set when it is stored.
    #[serde(default)]
    pub(super) cluster: String,
}

/// A stored token with its id, lease and revision.
pub(super) struct StoredToken {
    pub(super) id: String,
    pub(super) token: JoinToken,
    pub(super) lease: LeaseId,
    pub(super) mod_revision: Revision,
    /// The stored value has the secret instead of the public key.
    pub(super) is_legacy: bool,
}

impl JoinToken {
    pub(super) fn from_secret(secret: [u8; 16]) -> JoinToken {
        let public = hex(JoinVerifier::from_secret(&secret).public_key);
        JoinToken { public, ..JoinToken::default() }
    }

    /// Returns what checks a joining board's proof, or `None` if the public key is invalid.
    pub(super) fn verifier(&self) -> Option<JoinVerifier> {
        Some(JoinVerifier { public_key: from_hex(&self.public)? })
    }

    fn is_used_up(&self) -> bool {
        self.uses > 0 && self.used >= self.uses
    }

    fn decode(bytes: &[u8]) -> Option<JoinToken> {
        let token: JoinToken = serde_json::from_slice(bytes).ok()?;
        Some(JoinToken { public: legacy::public_key(bytes).unwrap_or(token.public), ..token })
    }

    pub(super) fn encode(&self) -> Bytes {
        serde_json::to_vec(self).expect("a token serializes to JSON").into()
    }
}

impl Joining {
    /// Stores a token, unless one with this ID already exists.
    pub(super) async fn store_token(
        &self,
        id: &str,
        token: &JoinToken,
        lease: LeaseId,
    ) -> Result<(), Error> {
        let mut token = token.clone();
        token.cluster = self.engine.identity().cluster.to_string();

        let key = token_key(id);
        let absent = compare(&key, CompareValue::Create(Revision(0)));
        let create = put(key, token.encode(), lease);
        self.engine.internal_keys().txn(vec![absent], vec![create]).await?;
        Ok(())
    }

    pub(super) async fn token(&self, id: &str) -> Result<Option<StoredToken>, Error> {
        let found = self.read_tokens(KeyRange::single(token_key(id).as_bytes())).await?;
        Ok(found.into_iter().next())
    }

    /// All tokens, in the order of their ids.
    pub(super) async fn tokens(&self) -> Result<Vec<StoredToken>, Error> {
        self.read_tokens(KeyRange::prefix(INVITATION_PREFIX.as_bytes())).await
    }

    /// Returns whether a token can still admit a board. Voters announce themselves by mDNS while
    /// that is so. This needs no quorum, because voters whose addresses have all changed must find
    /// each other too.
    pub(super) async fn has_open_token(&self) -> Result<bool, Error> {
        let range = KeyRange::prefix(INVITATION_PREFIX.as_bytes());
        let rows = self.engine.internal_keys().read(range).await?;
        let mut tokens = rows.iter().filter_map(|row| JoinToken::decode(&row.value));
        Ok(tokens.any(|token| self.is_ours(&token) && !token.is_used_up()))
    }

    async fn read_tokens(&self, range: KeyRange) -> Result<Vec<StoredToken>, Error> {
        let request = RangeRequest { range, ..RangeRequest::default() };
        let reader = self.engine.internal_keys().range(request).await?;

        // Keys that do not hold a token of this cluster are skipped.
        let tokens = reader.filter_map(|row| {
            let id = row.key.strip_prefix(INVITATION_PREFIX.as_bytes())?;
            let id = str::from_utf8(id).ok()?.to_owned();
            let token = JoinToken::decode(row.value)?;
            if !self.is_ours(&token) {
                return None;
            }
            let is_legacy = legacy::public_key(row.value).is_some();
            Some(StoredToken { id, token, lease: row.lease, mod_revision: row.rev.main, is_legacy })
        });
        tokens.await
    }

    /// Whether the token belongs to this cluster, or to the cluster from whose data this one was
    /// created.
    fn is_ours(&self, token: &JoinToken) -> bool {
        self.engine.status().own_cluster_ids().iter().any(|id| id.to_string() == token.cluster)
    }

    /// Revokes an invitation by deleting its token, lease and recorded uses. Returns false if it
    /// does not exist.
    pub async fn revoke_invitation(&self, id: &str) -> Result<bool, Error> {
        let Some(stored) = self.token(id).await? else { return Ok(false) };

        if !stored.lease.is_none() {
            // Propose this internally, because client commands wait while a cluster is being
            // founded.
            let revoke = Command::LeaseRevoke { id: stored.lease, only_in: None };
            match self.engine.propose(&revoke).await {
                Ok(_) | Err(Error::LeaseNotFound) => {}
                Err(error) => return Err(error),
            }
        }

        let uses = KeyRange::prefix(use_key(id, "").as_bytes());
        self.engine.internal_keys().write(vec![delete_key(&token_key(id)), delete(uses)]).await?;
        Ok(true)
    }

    /// Records that the board with this key uses the token to become member `id`. Repeated calls
    /// for one key count once. Returns the token's role and the recorded ID, which may come from an
    /// earlier call.
    ///
    /// Several members may admit boards at once. So each attempt reads the count, and writes it
    /// back only if the token is unchanged. Two boards therefore cannot both take the last use.
    pub(super) async fn use_token(
        &self,
        token: &str,
        key_hash: &str,
        id: NodeId,
    ) -> Result<(JoinRole, NodeId), AdmissionError> {
        let record_key = use_key(token, key_hash);

        for _ in 0..ATTEMPTS_MAX {
            let Some(stored) = self.token(token).await? else {
                return Err(AdmissionError::UnknownToken(token.to_owned()));
            };
            let role = stored.token.role;
            if let Some(earlier_id) = self.recorded_member(&record_key).await? {
                return Ok((role, earlier_id));
            }
            if stored.token.is_used_up() {
                return Err(AdmissionError::TokenUsedUp(token.to_owned()));
            }

            let count = stored.token.used.saturating_add(1);
            let record = put(record_key.clone(), id.to_string().into_bytes().into(), stored.lease);
            match self.set_use_count(stored, count, record).await {
                Ok(true) => return Ok((role, id)),
                // The token has changed since it was read, so retry.
                Ok(false) => {}
                // The token has just expired or been revoked.
                Err(Error::LeaseNotFound) => {
                    return Err(AdmissionError::UnknownToken(token.to_owned()));
                }
                Err(error) => return Err(error.into()),
            }
        }
        Err(Error::TooManyRequests.into())
    }

    /// Undoes `use_token`, so that a rejected board does not consume a use. If another member
    /// concurrently admits the same board on the strength of that use, the admission goes
    /// uncounted.
    pub(super) async fn undo_token_use(
        &self,
        token: &str,
        key_hash: &str,
        id: NodeId,
    ) -> Result<(), Error> {
        let record_key = use_key(token, key_hash);

        for _ in 0..ATTEMPTS_MAX {
            let Some(stored) = self.token(token).await? else { return Ok(()) };
            if self.recorded_member(&record_key).await? != Some(id) {
                return Ok(());
            }

            let count = stored.token.used.saturating_sub(1);
            match self.set_use_count(stored, count, delete_key(&record_key)).await {
                Ok(false) => {}
                // The token expired at this moment, and its uses with it.
                Ok(true) | Err(Error::LeaseNotFound) => return Ok(()),
                Err(error) => return Err(error),
            }
        }
        Err(Error::TooManyRequests)
    }

    /// Writes the new use count and applies `use_op` in one transaction. Returns false if the token
    /// changed since it was read.
    async fn set_use_count(
        &self,
        stored: StoredToken,
        used: u32,
        use_op: TxnOp,
    ) -> Result<bool, Error> {
        let key = token_key(&stored.id);
        let unchanged = compare(&key, CompareValue::Mod(stored.mod_revision));
        let update = put(key, JoinToken { used, ..stored.token }.encode(), stored.lease);
        self.engine.internal_keys().txn(vec![unchanged], vec![update, use_op]).await
    }

    /// Returns the member ID that `use_token` recorded under this key, if any.
    async fn recorded_member(&self, key: &str) -> Result<Option<NodeId>, Error> {
        let request =
            RangeRequest { range: KeyRange::single(key.as_bytes()), ..RangeRequest::default() };
        let mut reader = self.engine.internal_keys().range(request).await?;
        let slice = reader.next().await?;
        Ok(slice.rows.iter().find_map(|row| parse_member_id(row.value)))
    }
}

pub(super) fn token_key(id: &str) -> String {
    format!("{INVITATION_PREFIX}{id}")
}

fn use_key(id: &str, key_hash: &str) -> String {
    format!("{INVITATION_USE_PREFIX}{id}/{key_hash}")
}

fn parse_member_id(value: &[u8]) -> Option<NodeId> {
    let text = str::from_utf8(value).ok()?;
    u64::from_str_radix(text, 16).ok().map(NodeId)
}

#[cfg(test)]
mod tests {
    use std::rc::Rc;

    use futures_lite::future;
    use smol::LocalExecutor;
    use solder_datadir::board::Options;
    use solder_event_loop::EngineHandle;
    use solder_health::Health;
    use solder_member::open;

    use super::*;
    use crate::certificates::Certificates;

    /// Starts a member's engine and its `Joining`, waits until it is ready, and runs `test`.
    fn with_joining<F: Future<Output = ()>>(
        test: impl FnOnce(Rc<Joining>, Rc<LocalExecutor<'static>>) -> F,
    ) {
        let dir = tempfile::TempDir::new().expect("a temporary directory");
        let mut options = Options::new(dir.path());
        options.storage.wal_segment_bytes = 2 << 20;
        let engine = EngineHandle::start(open(options).expect("the member opens"), None);
        let health = Rc::new(Health::new(engine.clone()));
        let certificates = Rc::new(Certificates::new(engine.clone(), health.clone(), None));
        let joining = Joining::start(engine.clone(), health, certificates);

        let executor = Rc::new(LocalExecutor::new());
        let test = test(joining, executor.clone());
        let run_member = async { panic!("the member stopped: {:?}", engine.run(|_| {}).await) };
        let run_test = async {
            while engine.read_barrier().await.is_err() {
                engine.wait_until(|| engine.status().has_leader()).await;
            }
            test.await;
        };

        async_io::block_on(executor.run(future::or(run_member, run_test)));
    }

    async fn use_count(joining: &Joining, id: &str) -> u32 {
        let stored = joining.token(id).await.expect("the read succeeds");
        stored.expect("the token exists").token.used
    }

    async fn hidden_key_count(joining: &Joining) -> usize {
        let range = KeyRange::prefix(b"/_solder/");
        let request = RangeRequest { range, ..RangeRequest::default() };
        let mut reader = joining.engine.internal_keys().range(request).await.expect("a reader");
        reader.next().await.expect("a slice").rows.iter().count()
    }

    /// All boards read the same use count before the first use is committed.
    #[test]
    fn concurrent_uses_are_counted() {
        with_joining(|joining, executor| async move {
            let token = JoinToken {
                role: JoinRole::PermanentLearner,
                uses: 2,
                ..JoinToken::from_secret([0; 16])
            };
            joining.store_token("t", &token, LeaseId::NONE).await.expect("the write succeeds");

            let mut attempts = Vec::new();
            for board in 1..=8 {
                let joining = joining.clone();
                attempts.push(executor.spawn(async move {
                    joining.use_token("t", &board.to_string(), NodeId(board)).await
                }));
            }

            let mut admitted = Vec::new();
            for attempt in attempts {
                match attempt.await {
                    Ok((_, id)) => admitted.push(id),
                    Err(AdmissionError::TokenUsedUp(_)) => {}
                    Err(error) => panic!("{error:?}"),
                }
            }
            assert_eq!(admitted.len(), 2, "{admitted:?}");

            // A board that was admitted stays a member, under the id by which its use was counted.
            let first = admitted[0];
            let key = first.0.to_string();
            let again = joining.use_token("t", &key, NodeId(99)).await;
            assert_eq!(again.ok(), Some((JoinRole::PermanentLearner, first)));
            assert_eq!(use_count(&joining, "t").await, 2);

            // A rejected board gives its use back, once, and only its own.
            for id in [NodeId(99), first, first] {
                joining.undo_token_use("t", &key, id).await.expect("the write succeeds");
            }
            assert_eq!(use_count(&joining, "t").await, 1);

            let other = joining.use_token("t", "other", NodeId(50)).await;
            assert_eq!(other.ok(), Some((JoinRole::PermanentLearner, NodeId(50))));

            let unknown_token = joining.use_token("u", "1", NodeId(1)).await;
            let is_unknown =
                matches!(&unknown_token, Err(AdmissionError::UnknownToken(id)) if id == "u");
            assert!(is_unknown, "{unknown_token:?}");
        });
    }

    /// Revoking a token also deletes its recorded uses.
    #[test]
    fn revoking_leaves_no_keys() {
        with_joining(|joining, _| async move {
            let token = JoinToken::from_secret([7; 16]);
            joining.store_token("t", &token, LeaseId::NONE).await.expect("the write succeeds");
            joining.use_token("t", "key", NodeId(5)).await.expect("the token is valid");
            assert_eq!(hidden_key_count(&joining).await, 2);

            assert_eq!(joining.revoke_invitation("t").await, Ok(true));

            assert_eq!(hidden_key_count(&joining).await, 0);
            assert_eq!(joining.revoke_invitation("t").await, Ok(false));
        });
    }

    #[test]
    fn a_stored_secret_is_replaced_by_its_public_key() {
        with_joining(|joining, _| async move {
            let cluster = joining.engine.identity().cluster;
            let secret = hex([7; 16]);
            let value = format!(
                r#"{{"secret":"{secret}","role":"auto","uses":3,"used":1,"cluster":"{cluster}"}}"#
            );
            let old = put(token_key("old"), value.into_bytes().into(), LeaseId::NONE);
            assert_eq!(joining.engine.internal_keys().txn(Vec::new(), vec![old]).await, Ok(true));

            let read = async || joining.token("old").await.unwrap().expect("the token exists");
            assert_eq!(read().await.token.verifier(), Some(JoinVerifier::from_secret(&[7; 16])));

            while !joining.strip_secrets().await.expect("the write succeeds") {}
            let StoredToken { token, is_legacy, .. } = read().await;
            assert!(!is_legacy);
            assert_eq!(token.verifier(), Some(JoinVerifier::from_secret(&[7; 16])));
            assert_eq!((token.uses, token.used), (3, 1));
        });
    }

    #[test]
    fn the_stored_format_is_stable() {
        let token =
            JoinToken { uses: 3, used: 1, cluster: "c".into(), ..JoinToken::from_secret([15; 16]) };
        let public = &token.public;
        let text =
            format!(r#"{{"public":"{public}","role":"auto","uses":3,"used":1,"cluster":"c"}}"#);

        assert_eq!(token.encode()[..], *text.as_bytes());
        assert_eq!(JoinToken::decode(text.as_bytes()), Some(token));
    }
}
