//! Stores join tokens and counts their uses. A board is admitted if it proves that it knows a token's secret.
//!
//! ```text
//!   /_solder/join/ID            {"public":"..","role":"auto","uses":0,"used":2,"cluster":".."}
//!                               attached to a lease, which is its lifetime
//!   /_solder/joined/ID/KEY      the member ID assigned to the board with that key; attached to the same lease
//! ```
//!
//! Tokens are ordinary keys, so every member has them and a transaction can count their uses. They are hidden from
//! clients (`types::private`).
//!
//! `public` can verify a proof of the URL's secret, but is not enough to join (`peer/protocol/join_proof`). While any
//! member runs an early build of 0.1.0 (below feature level 3), the token stores `secret` instead. The leader replaces
//! it once no member needs it.
//!
//! Tokens that came with the data of another cluster are ignored, because one URL must not lead to two clusters.
//!
//! `admission` decides which boards to admit, and `invitations` builds the URLs.

use std::time::Duration;

use async_io::Timer;
use serde::{Deserialize, Serialize};
use solder_base::types::{
    Bytes, ClusterId, Command, CompareValue, Error, KeyRange, LeaseId, NodeId, RangeRequest, Revision, TxnOp,
    from_hex, hex,
};

use crate::{
    member::{
        engine::{
            core::Core,
            handle::{JoiningHandle, Member},
        },
        requests::own_keys::{compare, delete, put},
    },
    peer::Known,
};

const TOKENS: &str = "/_solder/join/";
const USES: &str = "/_solder/joined/";

/// The most tokens at one time. It keeps the list short enough for an operator to read.
pub(super) const TOKENS_MAX: usize = 1000;

/// The most attempts to count a use. Transactions conflict when boards use one token concurrently.
const TRIES: usize = 100;

/// The feature level from which all members can verify a proof with the public key alone.
const SEALED_LEVEL: u32 = 3;

/// The retry delay after a failed write.
const AGAIN_AFTER: Duration = Duration::from_secs(1);

/// The role of boards that join by a token.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// May become a voter.
    #[default]
    Auto,
    /// Holds the data and never votes.
    Replica,
}

/// A token as it is stored.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Token {
    /// 32 hexadecimal digits, or empty.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) secret: String,
    /// 64 hexadecimal digits, or empty.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(super) public: String,
    pub(crate) role: Role,
    /// The number of boards that it admits; 0: any number.
    pub(crate) uses: u32,
    pub(crate) used: u32,
    /// The id of its cluster, set when it is stored.
    #[serde(default)]
    pub(crate) cluster: String,
}

/// A stored token with its id, lease and revision.
pub(crate) struct Kept {
    pub(crate) id: String,
    pub(crate) token: Token,
    pub(crate) lease: LeaseId,
    modified: Revision,
}

/// Why a board is not admitted.
#[derive(Debug)]
pub(super) enum No {
    /// A permanent rejection: retrying does not help.
    Refused(String),
    /// The board should ask again later.
    Later(String),
}

impl From<Error> for No {
    fn from(error: Error) -> No {
        match error {
            Error::TooManyLearners => No::Refused(
                "the cluster has as many learners as --max-learners allows: remove some with `solder member remove`, or raise \
                 the number with `solder cluster set --max-learners`"
                    .into(),
            ),
            Error::NotCapable => No::Refused("a member's build is too old for boards to join by a URL: upgrade it first".into()),
            error => No::Later(error.to_string()),
        }
    }
}

pub(super) fn unknown(token: &str) -> String {
    format!(
        "the cluster has no valid token {token}: it has expired, was used up or was revoked: make another with `solder invite` \
         on one of the cluster's boards"
    )
}

impl Token {
    pub(super) fn of(secret: [u8; 16]) -> Token {
        Token { secret: hex(secret), ..Token::default() }
    }

    pub(crate) fn known(&self) -> Option<Known> {
        match from_hex(&self.public) {
            Some(public) => Some(Known::Public(public)),
            None => from_hex(&self.secret).map(Known::Secret),
        }
    }

    fn has_secret(&self) -> bool {
        matches!(self.known(), Some(Known::Secret(_)))
    }

    /// Returns the token with its secret replaced by the derived public key.
    fn sealed(self) -> Token {
        match self.known() {
            Some(known) => Token { secret: String::new(), public: hex(known.public()), ..self },
            None => self,
        }
    }

    fn encode(&self) -> Bytes {
        serde_json::to_vec(self).expect("a token is text and numbers").into()
    }
}

impl JoiningHandle<'_> {
    /// Stores a token, unless one with this ID already exists.
    pub(super) async fn keep_token(self, id: &str, token: &Token, lease: LeaseId) -> Result<(), Error> {
        let key = token_key(id);
        let absent = compare(&key, CompareValue::Create(Revision(0)));
        let token = Token { cluster: self.engine.identity.cluster.to_string(), ..token.clone() };
        let token =
            if self.member.membership().cluster_level() >= SEALED_LEVEL { token.sealed() } else { token };
        self.member.change(vec![absent], vec![put(key, token.encode(), lease)]).await.map(drop)
    }

    pub(crate) async fn token(self, id: &str) -> Result<Option<Kept>, Error> {
        let found = self.read_tokens(KeyRange::single(token_key(id).as_bytes())).await?;
        Ok(found.into_iter().next())
    }

    /// All tokens, in the order of their ids.
    pub(crate) async fn tokens(self) -> Result<Vec<Kept>, Error> {
        self.read_tokens(KeyRange::prefix(TOKENS.as_bytes())).await
    }

    async fn read_tokens(self, range: KeyRange) -> Result<Vec<Kept>, Error> {
        let reader = self.member.range_of_all(RangeRequest { range, ..RangeRequest::default() }).await?;
        // Keys that do not hold a token are skipped.
        reader
            .filter_map(|row| {
                let id = str::from_utf8(row.key.strip_prefix(TOKENS.as_bytes())?).ok()?.to_owned();
                let token = serde_json::from_slice(row.value).ok().filter(|token| self.is_ours(token))?;
                Some(Kept { id, token, lease: row.lease, modified: row.rev.main })
            })
            .await
    }

    /// Replaces the secrets that early builds of 0.1.0 stored with public keys. Old revisions still contain the secrets
    /// until the next compaction.
    async fn seal_tokens(self) -> Result<(), Error> {
        for Kept { id, token, lease, modified } in self.tokens().await? {
            if token.has_secret() {
                let key = token_key(&id);
                let unchanged = compare(&key, CompareValue::Mod(modified));
                let update = put(key, token.sealed().encode(), lease);
                match self.member.change(vec![unchanged], vec![update]).await {
                    // If the token was used concurrently, the next pass retries it.
                    Ok(_) | Err(Error::LeaseNotFound) => {}
                    Err(error) => return Err(error),
                }
            }
        }
        Ok(())
    }

    async fn has_secrets(self) -> Result<bool, Error> {
        Ok(self.tokens().await?.iter().any(|kept| kept.token.has_secret()))
    }

    /// Whether the token belongs to this cluster, or to the cluster from whose data this one was created.
    fn is_ours(self, token: &Token) -> bool {
        let follows = self.engine.look(|core| core.member_table.cluster.follows);
        [self.engine.identity.cluster, ClusterId(follows)].iter().any(|id| id.to_string() == token.cluster)
    }

    /// Revokes an invitation by deleting its token, lease and recorded uses. Returns false if it does not exist.
    pub async fn revoke_invitation(self, id: &str) -> Result<bool, Error> {
        let Some(kept) = self.token(id).await? else { return Ok(false) };
        if !kept.lease.is_none() {
            // Propose this internally, because client commands wait while a cluster is being founded.
            match self.engine.propose(&Command::LeaseRevoke { id: kept.lease, only_in: None }).await {
                Ok(_) | Err(Error::LeaseNotFound) => {}
                Err(error) => return Err(error),
            }
        }
        let ranges =
            [KeyRange::single(token_key(id).as_bytes()), KeyRange::prefix(used_key(id, "").as_bytes())];
        self.member.change(Vec::new(), ranges.map(delete).into()).await?;
        Ok(true)
    }

    /// Records that the board with this key uses the token to become member `id`. Repeated calls for one key count
    /// once. Returns the token's role and the recorded ID, which may come from an earlier call.
    pub(super) async fn use_token(
        self,
        token: &str,
        key_hash: &str,
        id: NodeId,
    ) -> Result<(Role, NodeId), No> {
        let used = used_key(token, key_hash);
        for _ in 0..TRIES {
            let kept = self.token(token).await?.ok_or_else(|| No::Refused(unknown(token)))?;
            let (role, uses, count) = (kept.token.role, kept.token.uses, kept.token.used);
            if let Some(before) = self.used_as(&used).await? {
                return Ok((role, before));
            }
            if uses > 0 && count >= uses {
                return Err(No::Refused(format!(
                    "the token {token} has admitted as many boards as it is for: make another with `solder invite`"
                )));
            }
            let note = put(used.clone(), id.to_string().into_bytes().into(), kept.lease);
            match self.set_used(kept, count.saturating_add(1), note).await {
                Ok(true) => return Ok((role, id)),
                Ok(false) => {}
                // The token has just expired or been revoked.
                Err(Error::LeaseNotFound) => return Err(No::Refused(unknown(token))),
                Err(error) => return Err(error.into()),
            }
        }
        Err(Error::TooManyRequests.into())
    }

    /// Undoes `use_token`, so that a rejected board does not consume a use. If another member concurrently admits the
    /// same board on the strength of that use, the admission goes uncounted.
    pub(super) async fn give_back(self, token: &str, key_hash: &str, id: NodeId) -> Result<(), Error> {
        let used = used_key(token, key_hash);
        for _ in 0..TRIES {
            let Some(kept) = self.token(token).await? else { return Ok(()) };
            if self.used_as(&used).await? != Some(id) {
                return Ok(());
            }
            let fewer = kept.token.used.saturating_sub(1);
            match self.set_used(kept, fewer, delete(KeyRange::single(used.as_bytes()))).await {
                Ok(false) => {}
                // The token expired at this moment, and its uses with it.
                Ok(true) | Err(Error::LeaseNotFound) => return Ok(()),
                Err(error) => return Err(error),
            }
        }
        Err(Error::TooManyRequests)
    }

    /// Writes the new use count and applies `note` in one transaction. Returns false if the token changed since it was
    /// read.
    async fn set_used(self, kept: Kept, used: u32, note: TxnOp) -> Result<bool, Error> {
        let key = token_key(&kept.id);
        let unchanged = compare(&key, CompareValue::Mod(kept.modified));
        let counted = Token { used, ..kept.token };
        self.member.change(vec![unchanged], vec![put(key, counted.encode(), kept.lease), note]).await
    }

    async fn used_as(self, key: &str) -> Result<Option<NodeId>, Error> {
        let range = KeyRange::single(key.as_bytes());
        let mut reader = self.member.range_of_all(RangeRequest { range, ..RangeRequest::default() }).await?;
        let slice = reader.next().await?;
        let id =
            slice.rows.iter().find_map(|row| u64::from_str_radix(str::from_utf8(row.value).ok()?, 16).ok());
        Ok(id.map(NodeId))
    }
}

/// Background task that replaces stored secrets with public keys once no member needs them. It checks once each time
/// this member becomes leader.
pub(crate) async fn seal_when_possible<T>(member: Member) -> T {
    loop {
        let is_due = |core: &mut Core| core.is_leader() && core.member_table.cluster.level >= SEALED_LEVEL;
        member.engine.until_seen_at_a_tick(is_due).await;
        while member.engine.look(is_due) && !matches!(member.joining().has_secrets().await, Ok(false)) {
            if let Err(error) = member.joining().seal_tokens().await {
                log::debug!("the secrets of invitations are not replaced yet: {error}");
                Timer::after(AGAIN_AFTER).await;
            }
        }
        member.engine.until_seen_at_a_tick(|core| !core.is_leader()).await;
    }
}

fn token_key(id: &str) -> String {
    format!("{TOKENS}{id}")
}

fn used_key(id: &str, key_hash: &str) -> String {
    format!("{USES}{id}/{key_hash}")
}

#[cfg(test)]
mod tests {
    use std::rc::Rc;

    use futures_lite::future;
    use smol::LocalExecutor;

    use super::*;
    use crate::member::{self, board::options::Options};

    /// Starts a member, waits until it is ready, and runs `test`.
    fn with<F: Future<Output = ()>>(test: impl FnOnce(Member, Rc<LocalExecutor<'static>>) -> F) {
        let dir = tempfile::TempDir::new().expect("a temporary directory");
        let options = Options { wal_segment_bytes: 2 << 20, ..Options::new(dir.path()) };
        let (member, life) = member::open(options).expect("it opens").start(None);
        let executor = Rc::new(LocalExecutor::new());
        let test = test(member.clone(), executor.clone());
        let tested = async {
            member.ready().await;
            test.await;
        };
        async_io::block_on(executor.run(future::or(async { panic!("it ended: {:?}", life.await) }, tested)));
    }

    /// All boards read the same use count before the first use is committed.
    #[test]
    fn boards_that_use_it_at_one_moment() {
        with(|member, executor| async move {
            let token = Token { role: Role::Replica, uses: 2, ..Token::of([0; 16]) };
            member.joining().keep_token("t", &token, LeaseId::NONE).await.expect("it is kept");
            let uses = (1..=8).map(|board| {
                let member = member.clone();
                executor.spawn(async move {
                    member.joining().use_token("t", &board.to_string(), NodeId(board)).await
                })
            });
            let uses: Vec<_> = uses.collect();
            let mut let_in = Vec::new();
            for used in uses {
                match used.await {
                    Ok((role, id)) => let_in.push((role, id)),
                    Err(error) => {
                        let is_used_up = matches!(&error, No::Refused(why) if why.contains("as many boards"));
                        assert!(is_used_up, "{error:?}");
                    }
                }
            }
            assert_eq!(let_in.len(), 2, "{let_in:?}");
            // A board that was admitted stays a member, under the id by which its use was counted.
            let (_, first) = let_in[0];
            let again = member.joining().use_token("t", &first.0.to_string(), NodeId(99)).await;
            assert_eq!(again.ok(), Some((Role::Replica, first)));
            let used = async || {
                member.joining().token("t").await.expect("it reads").expect("it is there").token.used
            };
            assert_eq!(used().await, 2);
            // A refused board gives its use back, once, and only its own.
            let key = first.0.to_string();
            for id in [NodeId(99), first, first] {
                member.joining().give_back("t", &key, id).await.expect("it is written");
            }
            assert_eq!(used().await, 1);
            let other = member.joining().use_token("t", "other", NodeId(50)).await;
            assert_eq!(other.ok(), Some((Role::Replica, NodeId(50))));
            let unknown = member.joining().use_token("u", "1", NodeId(1)).await;
            let is_unknown = matches!(&unknown, Err(No::Refused(why)) if why.contains("no valid token u"));
            assert!(is_unknown, "{unknown:?}");
        });
    }

    /// Revoking a token also deletes its recorded uses.
    #[test]
    fn what_is_revoked_leaves_nothing() {
        with(|member, _| async move {
            member.joining().keep_token("t", &Token::of([7; 16]), LeaseId::NONE).await.expect("it is kept");
            member.joining().use_token("t", "key", NodeId(5)).await.expect("it is good");
            let keys = async || {
                let range = KeyRange::prefix(b"/_solder/");
                let request = RangeRequest { range, ..RangeRequest::default() };
                let mut reader = member.range_of_all(request).await.expect("it reads");
                reader.next().await.expect("a slice").rows.iter().count()
            };
            assert_eq!(keys().await, 2);
            assert_eq!(member.joining().revoke_invitation("t").await, Ok(true));
            assert_eq!((keys().await, member.joining().revoke_invitation("t").await), (0, Ok(false)));
        });
    }

    /// Covers a token stored by an early build of 0.1.0 and a newly stored token.
    #[test]
    fn secrets_are_replaced_once_no_member_needs_them() {
        with(|member, _| async move {
            let token = Token { cluster: member.engine.identity.cluster.to_string(), ..Token::of([7; 16]) };
            let old = put(token_key("old"), token.encode(), LeaseId::NONE);
            assert_eq!(member.change(Vec::new(), vec![old]).await, Ok(true));
            member.engine.until(|core| core.member_table.cluster.level >= SEALED_LEVEL).await;
            member.joining().keep_token("new", &token, LeaseId::NONE).await.expect("it is kept");
            member.joining().seal_tokens().await.expect("they are written");
            let tokens = member.joining().tokens().await.expect("they are read");
            let known: Vec<_> = tokens.iter().map(|kept| (&*kept.id, kept.token.known())).collect();
            let public = Some(Known::Public(Known::Secret([7; 16]).public()));
            assert_eq!(known, [("new", public), ("old", public)]);
            assert_eq!(member.joining().has_secrets().await, Ok(false));
        });
    }

    #[test]
    fn a_token_as_it_is_kept() {
        let secret = [0x0f; 16];
        let token = Token { role: Role::Auto, uses: 3, used: 1, cluster: "c".into(), ..Token::of(secret) };
        let text =
            br#"{"secret":"0f0f0f0f0f0f0f0f0f0f0f0f0f0f0f0f","role":"auto","uses":3,"used":1,"cluster":"c"}"#;
        assert_eq!(token.encode()[..], text[..], "as older builds keep it");
        assert_eq!(token.known(), Some(Known::Secret(secret)));
        assert_eq!(serde_json::from_slice::<Token>(text).ok(), Some(token.clone()));
        let sealed = token.sealed();
        let kept = String::from_utf8(sealed.encode().to_vec()).expect("text");
        assert!(kept.starts_with(r#"{"public":""#) && !kept.contains("0f0f0f0f"), "{kept}");
        assert_eq!(sealed.known(), Some(Known::Public(Known::Secret(secret).public())));
        assert_eq!(sealed.clone().sealed(), sealed);
        assert_eq!(serde_json::from_str::<Token>(&kept).ok(), Some(sealed));
    }
}
