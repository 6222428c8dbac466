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
//! (`peer/protocol/join_proof`). Early builds of 0.1.0 stored `secret` instead, which the leader
//! replaces.
//!
//! Tokens that came with the data of another cluster are ignored, because one URL must not lead to
//! two clusters. The exception is the cluster that this cluster was restored from.
//!
//! `admission` decides which boards to admit, and `invitations` builds the URLs.

use std::time::Duration;

use async_io::Timer;
use serde::{Deserialize, Serialize};
use solder_base::secret::Secret;
use solder_base::types::reserved::{INVITATION_PREFIX, INVITATION_USE_PREFIX};
use solder_base::types::{
    Bytes, Command, CompareValue, Error, KeyRange, LeaseId, NodeId, RangeRequest, Revision, TxnOp,
    from_hex, hex,
};
use solder_peer::JoinVerifier;

use super::Joining;
use super::error::AdmissionError;
use crate::engine::internal_keys::{compare, delete, delete_key, put};

/// The most tokens at one time. It keeps the list short enough for an operator to read.
pub(super) const TOKENS_MAX: usize = 1000;

/// The most attempts to count a use. Transactions conflict when boards use one token concurrently.
const ATTEMPTS_MAX: usize = 100;

/// The retry delay after a failed write.
const RETRY_DELAY: Duration = Duration::from_secs(1);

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
    /// The URL's secret as 32 hexadecimal digits. Empty once `public` has replaced it.
    #[serde(default, skip_serializing_if = "is_empty")]
    #[serde(serialize_with = "Secret::serialize_exposed")]
    pub(super) secret: Secret,
    /// The public key derived from the secret, as 64 hexadecimal digits, or empty.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(super) public: String,
    pub(super) role: JoinRole,
    /// The number of boards that it admits; 0: any number.
    pub(super) uses: u32,
    pub(super) used: u32,
    /// The id of its cluster, set when it is stored.
    #[serde(default)]
    pub(super) cluster: String,
}

fn is_empty(secret: &Secret) -> bool {
    secret.expose().is_empty()
}

/// A stored token with its id, lease and revision.
pub(super) struct StoredToken {
    pub(super) id: String,
    pub(super) token: JoinToken,
    pub(super) lease: LeaseId,
    mod_revision: Revision,
}

impl JoinToken {
    pub(super) fn from_secret(secret: [u8; 16]) -> JoinToken {
        JoinToken { secret: Secret::new(hex(secret)), ..JoinToken::default() }
    }

    /// Returns what checks a joining board's proof: the public key, or else the secret. `None` if
    /// neither is valid.
    pub(super) fn verifier(&self) -> Option<JoinVerifier> {
        match from_hex(&self.public) {
            Some(public) => Some(JoinVerifier::PublicKey(public)),
            None => from_hex(self.secret.expose()).map(JoinVerifier::Secret),
        }
    }

    fn is_used_up(&self) -> bool {
        self.uses > 0 && self.used >= self.uses
    }

    fn has_secret(&self) -> bool {
        matches!(self.verifier(), Some(JoinVerifier::Secret(_)))
    }

    /// Returns the token with its secret replaced by the derived public key.
    fn without_secret(self) -> JoinToken {
        let Some(verifier) = self.verifier() else { return self };
        JoinToken { secret: Secret::default(), public: hex(verifier.public_key()), ..self }
    }

    fn encode(&self) -> Bytes {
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
        let mut token = token.clone().without_secret();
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
        let mut tokens =
            rows.iter().filter_map(|row| serde_json::from_slice::<JoinToken>(&row.value).ok());
        Ok(tokens.any(|token| self.is_ours(&token) && !token.is_used_up()))
    }

    async fn read_tokens(&self, range: KeyRange) -> Result<Vec<StoredToken>, Error> {
        let request = RangeRequest { range, ..RangeRequest::default() };
        let reader = self.engine.internal_keys().range(request).await?;

        // Keys that do not hold a token of this cluster are skipped.
        let tokens = reader.filter_map(|row| {
            let id = row.key.strip_prefix(INVITATION_PREFIX.as_bytes())?;
            let id = str::from_utf8(id).ok()?.to_owned();
            let token: JoinToken = serde_json::from_slice(row.value).ok()?;
            if !self.is_ours(&token) {
                return None;
            }
            Some(StoredToken { id, token, lease: row.lease, mod_revision: row.rev.main })
        });
        tokens.await
    }

    /// Replaces the secrets that early builds of 0.1.0 stored with public keys. Old revisions still
    /// contain the secrets until the next compaction.
    async fn strip_secrets(&self) -> Result<(), Error> {
        for StoredToken { id, token, lease, mod_revision } in self.tokens().await? {
            if !token.has_secret() {
                continue;
            }

            let key = token_key(&id);
            let unchanged = compare(&key, CompareValue::Mod(mod_revision));
            let update = put(key, token.without_secret().encode(), lease);
            match self.engine.internal_keys().txn(vec![unchanged], vec![update]).await {
                // If the token was used concurrently, the next pass retries it.
                Ok(_) | Err(Error::LeaseNotFound) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    async fn has_secrets(&self) -> Result<bool, Error> {
        let tokens = self.tokens().await?;
        Ok(tokens.iter().any(|stored| stored.token.has_secret()))
    }

    /// Whether the token belongs to this cluster, or to the cluster from whose data this one was
    /// created.
    fn is_ours(&self, token: &JoinToken) -> bool {
        self.engine.view().own_cluster_ids().iter().any(|id| id.to_string() == token.cluster)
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

    /// Background task that replaces stored secrets with public keys. It checks once each time
    /// this member becomes leader.
    pub(super) async fn strip_secrets_as_leader(&self) {
        let is_due = || self.engine.view().is_leader();

        loop {
            self.engine.wait_on_ticks(is_due).await;

            while is_due() {
                if let Ok(false) = self.has_secrets().await {
                    break;
                }
                if let Err(error) = self.strip_secrets().await {
                    log::debug!(
                        "cannot replace the stored invitation secrets with public keys yet: {error}"
                    );
                    Timer::after(RETRY_DELAY).await;
                }
            }

            self.engine.wait_on_ticks(|| !self.engine.view().is_leader()).await;
        }
    }
}

fn token_key(id: &str) -> String {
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

    use super::*;
    use crate::board::options::Options;
    use crate::member::Member;
    use crate::startup::open;

    /// Starts a member, waits until it is ready, and runs `test`.
    fn with_member<F: Future<Output = ()>>(
        test: impl FnOnce(Member, Rc<LocalExecutor<'static>>) -> F,
    ) {
        let dir = tempfile::TempDir::new().expect("a temporary directory");
        let mut options = Options::new(dir.path());
        options.storage.wal_segment_bytes = 2 << 20;
        let (member, running) = open(options).expect("the member opens").start(None);

        let executor = Rc::new(LocalExecutor::new());
        let test = test(Member::clone(&member), executor.clone());
        let run_member = async { panic!("the member stopped: {:?}", running.await) };
        let run_test = async {
            member.ready().await;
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
        with_member(|member, executor| async move {
            let joining = member.joining();
            let token = JoinToken {
                role: JoinRole::PermanentLearner,
                uses: 2,
                ..JoinToken::from_secret([0; 16])
            };
            joining.store_token("t", &token, LeaseId::NONE).await.expect("the write succeeds");

            let mut attempts = Vec::new();
            for board in 1..=8 {
                let member = member.clone();
                attempts.push(executor.spawn(async move {
                    member.joining().use_token("t", &board.to_string(), NodeId(board)).await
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
            assert_eq!(use_count(joining, "t").await, 2);

            // A rejected board gives its use back, once, and only its own.
            for id in [NodeId(99), first, first] {
                joining.undo_token_use("t", &key, id).await.expect("the write succeeds");
            }
            assert_eq!(use_count(joining, "t").await, 1);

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
        with_member(|member, _| async move {
            let joining = member.joining();
            let token = JoinToken::from_secret([7; 16]);
            joining.store_token("t", &token, LeaseId::NONE).await.expect("the write succeeds");
            joining.use_token("t", "key", NodeId(5)).await.expect("the token is valid");
            assert_eq!(hidden_key_count(joining).await, 2);

            assert_eq!(joining.revoke_invitation("t").await, Ok(true));

            assert_eq!(hidden_key_count(joining).await, 0);
            assert_eq!(joining.revoke_invitation("t").await, Ok(false));
        });
    }

    /// Covers a token stored by an early build of 0.1.0 and a newly stored token.
    #[test]
    fn secrets_are_replaced_once_no_member_needs_them() {
        with_member(|member, _| async move {
            let joining = member.joining();
            let engine = &joining.engine;
            let cluster = engine.identity().cluster.to_string();
            let token = JoinToken { cluster, ..JoinToken::from_secret([7; 16]) };
            let old = put(token_key("old"), token.encode(), LeaseId::NONE);
            assert_eq!(engine.internal_keys().txn(Vec::new(), vec![old]).await, Ok(true));

            joining.store_token("new", &token, LeaseId::NONE).await.expect("the write succeeds");
            joining.strip_secrets().await.expect("the write succeeds");

            let tokens = joining.tokens().await.expect("the read succeeds");
            let known: Vec<_> =
                tokens.iter().map(|stored| (&*stored.id, stored.token.verifier())).collect();
            let public = Some(JoinVerifier::PublicKey(JoinVerifier::Secret([7; 16]).public_key()));
            assert_eq!(known, [("new", public), ("old", public)]);
            assert_eq!(joining.has_secrets().await, Ok(false));
        });
    }

    #[test]
    fn the_stored_format_is_stable() {
        let secret = [0x0f; 16];
        let token =
            JoinToken { uses: 3, used: 1, cluster: "c".into(), ..JoinToken::from_secret(secret) };
        let text = concat!(
            r#"{"secret":"0f0f0f0f0f0f0f0f0f0f0f0f0f0f0f0f","#,
            r#""role":"auto","uses":3,"used":1,"cluster":"c"}"#,
        )
        .as_bytes();

        assert_eq!(token.encode()[..], text[..], "the format of older versions");
        assert_eq!(token.verifier(), Some(JoinVerifier::Secret(secret)));
        assert_eq!(serde_json::from_slice::<JoinToken>(text).ok(), Some(token.clone()));

        let stripped = token.without_secret();
        let stored = String::from_utf8(stripped.encode().to_vec()).expect("text");
        assert!(stored.starts_with(r#"{"public":""#) && !stored.contains("0f0f0f0f"), "{stored}");
        let public = JoinVerifier::Secret(secret).public_key();
        assert_eq!(stripped.verifier(), Some(JoinVerifier::PublicKey(public)));
        assert_eq!(stripped.clone().without_secret(), stripped);
        assert_eq!(serde_json::from_str::<JoinToken>(&stored).ok(), Some(stripped));
    }
}
