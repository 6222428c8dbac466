//! Authorizes every request. The credential must cover all that the request needs (see
//! `requirements`). Otherwise the request is rejected before it has any effect.
//!
//! "Authentication" is etcd's switch for users and roles. An access token is Solder's own kind of
//! credential, and works in both modes. A token is limited unless it may write all keys.
//!
//! With authentication disabled:
//!
//! - Plain HTTP may do everything, as in etcd without users. So may HTTPS with a client certificate
//!   that `--trusted-ca-file` covers.
//! - Other HTTPS clients, and clients behind a proxy, may do what their access token allows.
//! - A client that presents an access token may never do more than the token allows.
//!
//! With authentication enabled, over both HTTP and HTTPS:
//!
//! - A user, identified by a password, login token or certificate, may do what the user's roles
//!   permit. The root role permits everything.
//! - A client with an access token may do what the token allows.
//! - Any other client has to log in.
//!
//! `authorize` passes the decision to `token_rights` or `user_roles`. A long-running response, such
//! as a watch, ends when `wait_for_revocation` returns.

use std::cell::RefCell;
use std::future;

use solder_base::types::{Bytes, KeyRange, LeaseId, RangeEnd};
use solder_cluster::access::Login;
use solder_cluster::auth::{Credential, Need, Rights};

use super::requirements::{LeaseAccess, Needs, UserRule};
use crate::Api;
use crate::codec::{ApiError, ApiResult};

/// The client of a request.
///
/// `Display` describes the client in log messages.
#[derive(derive_more::Display)]
#[display("a client without a credential")]
pub enum Caller {
    /// Needs no credential.
    Trusted,
    /// Has sent a valid access token.
    #[display("access token {}", _0.credential.token_name())]
    AccessToken(Box<TokenGrant>),
    /// Is logged in as an etcd user.
    #[display("user {}", _0.login.user)]
    User(Box<UserSession>),
    /// A client that needs a credential and has not sent a valid one. Holds the error to return.
    Unauthenticated(Box<ApiError>),
}

impl Caller {
    /// Records that the request no longer reads a range for which it was authorized. Otherwise a
    /// stream would collect the ranges of all watches that it has ever had.
    pub(crate) fn end_read(&self, range: &KeyRange) {
        let Caller::User(user) = self else { return };

        let mut reads = user.reads.borrow_mut();
        if let Some(index) = reads.iter().rposition(|read| read == range) {
            reads.swap_remove(index);
        }
        if reads.len() < reads.capacity() / 4 {
            reads.shrink_to_fit();
        }
    }
}

/// A valid access token and its rights.
pub struct TokenGrant {
    pub credential: Credential,
    pub rights: Rights,
}

/// A logged-in user, for the duration of one request.
pub struct UserSession {
    pub login: Login,
    /// The ranges that this request reads. The user needs read permission for them until the
    /// request ends.
    pub(super) reads: RefCell<Vec<KeyRange>>,
}

impl Api {
    /// Decides whether `caller` may make a request with these needs. A trusted client always may.
    /// An unauthenticated client may only make the calls that need no login.
    ///
    /// For a user, success also enables the request's writes: see `authorize_user`.
    pub async fn authorize(&self, caller: &Caller, needs: Needs) -> ApiResult {
        match caller {
            Caller::Trusted => Ok(()),
            Caller::AccessToken(grant) => self.authorize_token(grant, needs).await,
            // Boxed, because most requests never come here.
            Caller::User(user) => Box::pin(self.authorize_user(user, needs)).await,
            Caller::Unauthenticated(_) if needs.user_rule == UserRule::NoLogin => Ok(()),
            Caller::Unauthenticated(error) => Err(ApiError::clone(error)),
        }
    }

    /// Like `authorize`, but does not compute the needs for a trusted client.
    pub(crate) async fn authorize_with(
        &self,
        caller: &Caller,
        needs: impl FnOnce() -> Needs,
    ) -> ApiResult {
        match caller {
            Caller::Trusted => Ok(()),
            // Boxed, because most requests never come here.
            _ => Box::pin(self.authorize(caller, needs())).await,
        }
    }

    /// Authorizes a request that has a single need.
    pub fn require(&self, caller: &Caller, need: Need) -> impl Future<Output = ApiResult> {
        self.authorize(caller, Needs::of(need))
    }

    /// Returns the parts of `prefix` that the client may list, as sorted and disjoint prefixes.
    /// Fails if there are none. A user must be allowed to read the whole prefix.
    pub async fn readable_under(&self, caller: &Caller, prefix: &[u8]) -> ApiResult<Vec<Bytes>> {
        if let Caller::AccessToken(grant) = caller {
            let readable = grant.rights.readable_under(prefix);
            if !readable.is_empty() {
                return Ok(readable);
            }
        }

        self.require(caller, Need::Read(KeyRange::prefix(prefix))).await?;
        Ok(vec![prefix.into()])
    }

    /// Authorizes a put including its value, for handlers that read the value after they have
    /// authorized the key.
    pub async fn authorize_put(&self, caller: &Caller, key: &[u8], value: &[u8]) -> ApiResult {
        let needs = self.guarded_keys.put_needs(key, value);
        self.authorize(caller, needs).await
    }

    /// Waits until the client's credential becomes invalid, or no longer permits what this request
    /// reads.
    pub(crate) async fn wait_for_revocation(&self, caller: &Caller) {
        match caller {
            Caller::AccessToken(grant) => {
                self.member.auth().wait_rights_changed(&grant.credential, &grant.rights).await;
            }
            Caller::User(user) => {
                self.member.auth().wait_while_users(|users| user.is_valid(users)).await
            }
            Caller::Trusted | Caller::Unauthenticated(_) => future::pending().await,
        }
    }

    /// Searches the keys of the leases for a key that a limited client may not use, and returns the
    /// need for that key. `allows` gives the client's permissions.
    pub(super) async fn unmet_lease_need(
        &self,
        leases: &[(LeaseId, LeaseAccess)],
        allows: &dyn Fn(&Need) -> bool,
    ) -> ApiResult<Option<Need>> {
        for group in leases.chunk_by(|(_, first), (_, second)| first == second) {
            let (_, access) = group[0];
            let ids = group.iter().map(|&(id, _)| id).collect();
            let is_denied = |key: &Bytes| {
                let need = self.lease_key_need(key.clone(), access);
                !allows(&need) || self.writes_reserved(&need)
            };

            // The check for a read may use this board's local data. The check for a write needs the
            // current keys.
            let serializable = access == LeaseAccess::Read;
            // Boxed, because this future is part of every watch's future, although a watch never
            // gets here.
            let search = Box::pin(self.member.leases().find_key(ids, serializable, &is_denied));
            if let Some(key) = search.await? {
                return Ok(Some(self.lease_key_need(key, access)));
            }
        }
        Ok(None)
    }

    fn lease_key_need(&self, key: Bytes, access: LeaseAccess) -> Need {
        match (access, self.guarded_keys.rules_for_key(&key)) {
            (LeaseAccess::Read, _) => Need::Read(KeyRange::single(key)),
            (LeaseAccess::Write, None) => Need::Write(KeyRange::single(key)),
            (LeaseAccess::Write, Some(rules)) => {
                Need::Write(KeyRange::single(rules.governing_key(key)))
            }
        }
    }

    fn writes_reserved(&self, need: &Need) -> bool {
        let Need::Write(range) = need else { return false };
        self.guarded_keys.rules_for_key(&range.key).is_some_and(|rules| rules.is_reserved(range))
    }
}

/// Describes a key range for error messages.
pub fn describe_range(range: &KeyRange) -> String {
    let quote = |key: &[u8]| format!("{:?}", String::from_utf8_lossy(key));
    let first = quote(&range.key);

    match range.end() {
        RangeEnd::Single => first,
        _ if *range == KeyRange::all() => "all keys".to_owned(),
        _ if *range == KeyRange::prefix(&range.key) => format!("all keys that begin with {first}"),
        RangeEnd::Open => format!("all keys from {first} onwards"),
        RangeEnd::Before(end) => format!("all keys from {first} to {}", quote(end)),
    }
}
