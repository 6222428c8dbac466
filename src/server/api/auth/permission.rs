//! Authorizes every request. The credential must cover all that the request needs (see
//! `requirements`). Otherwise the request is rejected before it has any effect.
//!
//! "Authentication" is etcd's switch for users and roles. An access token is Solder's own kind of
//! credential, and works in both modes. A token is limited if it is read-only or restricted to a
//! key prefix.
//!
//! With authentication disabled:
//!
//! - Plain HTTP may do everything, as in etcd without users. So may HTTPS with a client certificate
//!   that `--trusted-ca-file` covers.
//! - Other HTTPS clients, and clients behind a proxy, may do what their access token allows.
//!
//! With authentication enabled, over both HTTP and HTTPS:
//!
//! - A user, identified by a password, login token or certificate, may do what the user's roles
//!   permit. The root role permits everything.
//! - A client with an access token may do what the token allows.
//! - Any other client has to log in.
//!
//! A request goes through three steps:
//!
//! 1. The module `identity` identifies the client as a `Caller`, or rejects it.
//! 2. The handler passes the request's `Needs` to `authorize`. They consist of a list of `Need`s
//!    (for example, to read a range), the leases whose keys the request uses, and a `UserRule` that
//!    may replace both for users.
//! 3. A long-running response, such as a watch, ends when `wait_for_revocation` returns.

use std::cell::RefCell;
use std::{future, mem};

use solder_base::types::{AuthError, AuthState, Error, KeyRange, LeaseId, ROOT, RangeEnd};
use solder_node::access::Login;
use solder_node::auth::{Credential, Need, Rights};

use super::requirements::{LeaseAccess, Needs, UserRule};
use crate::api::codec::{ApiError, ApiResult, Code};
use crate::api::{Api, key_rules};

/// The client of a request.
///
/// `Display` describes the client in log messages.
#[derive(derive_more::Display)]
#[display("a client without a credential")]
pub(crate) enum Caller {
    /// Needs no credential.
    Trusted,
    /// Has sent a valid access token.
    #[display("access token {}", _0.credential.token_name())]
    Access(Box<AccessGrant>),
    /// Is logged in as an etcd user.
    #[display("user {}", _0.login.user)]
    User(Box<UserSession>),
    /// A client that needs a credential and has not sent a valid one. Holds the error to return.
    Unauthenticated(Box<ApiError>),
}

/// A valid access token and its rights.
pub(crate) struct AccessGrant {
    pub(crate) credential: Credential,
    pub(crate) rights: Rights,
}

/// A logged-in user, for the duration of one request.
pub(crate) struct UserSession {
    pub(crate) login: Login,
    /// The ranges that this request reads. The user needs read permission for them until the
    /// request ends.
    pub(super) reads: RefCell<Vec<KeyRange>>,
}

/// Why a user's roles do not cover a request.
#[derive(Debug, thiserror::Error)]
enum RoleError<'a> {
    #[error("this request needs the root role, which user {user} does not have")]
    NotRoot { user: &'a str },
    #[error("the roles of user {user} do not permit {}", describe_need(need))]
    Unmet { user: &'a str, need: &'a Need },
    /// This does not reveal the names of the lease's keys.
    #[error("the roles of user {user} do not permit access to all keys of the lease")]
    LeaseKeys { user: &'a str },
}

impl UserSession {
    /// Returns whether the login is still valid and the user may still read all ranges that this
    /// request reads.
    fn is_valid(&self, users: &AuthState) -> bool {
        let Login { user, auth_revision } = &self.login;
        if !users.is_login_valid(user, *auth_revision) {
            return false;
        }

        let writes = false;
        self.reads.borrow().iter().all(|range| users.permits(user, range, writes))
    }

    /// Checks that the user's roles cover `needs`. It ignores `needs.leases`. The first
    /// `direct_count` needs come from the request itself, and the rest from the keys of its leases.
    ///
    /// The root role covers everything. For other users, `needs.user_rule` decides, and only
    /// `SameAsTokens` checks the list of needs. The caller has already verified the login and
    /// replaced `EveryLease` with a list of reads.
    fn check_roles<'a>(
        &'a self,
        users: &AuthState,
        needs: &'a Needs,
        direct_count: usize,
    ) -> Result<(), RoleError<'a>> {
        let user = &self.login.user;
        let has_role =
            |role: &str| users.users.get(user).is_some_and(|found| found.roles.contains(role));
        if has_role(ROOT) {
            return Ok(());
        }

        match &needs.user_rule {
            UserRule::NoLogin | UserRule::Login | UserRule::EveryLease => Ok(()),
            UserRule::User(name) if user == name => Ok(()),
            UserRule::Role(role) if has_role(role) => Ok(()),
            UserRule::RootRole | UserRule::User(_) | UserRule::Role(_) => {
                Err(RoleError::NotRoot { user })
            }
            UserRule::SameAsTokens => {
                let first_unmet = needs.needs.iter().position(|need| !permits(users, user, need));
                match first_unmet {
                    None => Ok(()),
                    Some(index) if index >= direct_count => Err(RoleError::LeaseKeys { user }),
                    Some(index) => Err(RoleError::Unmet { user, need: &needs.needs[index] }),
                }
            }
        }
    }
}

fn describe_need(need: &Need) -> String {
    match need {
        Need::Read(range) => format!("reading {}", describe_range(range)),
        Need::Write(range) | Need::Delete(range) => format!("writing {}", describe_range(range)),
        Need::Authenticated | Need::Mutate | Need::Admin | Need::ReadAll => "this".to_owned(),
    }
}

/// Returns whether the roles of a non-root `user` meet one need.
fn permits(users: &AuthState, user: &str, need: &Need) -> bool {
    match need {
        // `Mutate` is a change to something other than a key, such as granting a lease. Roles
        // restrict only keys.
        Need::Authenticated | Need::Mutate => true,
        // Managing the cluster and reading the whole store (a snapshot) need the root role.
        Need::Admin | Need::ReadAll => false,
        // A request with an empty key is rejected later, with the error for that.
        Need::Read(range) | Need::Write(range) | Need::Delete(range) if range.key.is_empty() => {
            true
        }
        Need::Read(range) => users.permits(user, range, false),
        Need::Write(range) | Need::Delete(range) => users.permits(user, range, true),
    }
}

/// Describes a key range for error messages.
pub(crate) fn describe_range(range: &KeyRange) -> String {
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

impl Api {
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
    pub(crate) fn require(&self, caller: &Caller, need: Need) -> impl Future<Output = ApiResult> {
        self.authorize(caller, Needs::of(need))
    }

    /// Decides whether `caller` may make a request with these needs. A trusted client always may.
    /// An unauthenticated client may only make the calls that need no login.
    ///
    /// For a user, success also enables the request's writes: see `authorize_user`.
    pub(crate) async fn authorize(&self, caller: &Caller, needs: Needs) -> ApiResult {
        let is_unmapped = needs.is_unmapped;
        let result = match caller {
            Caller::Trusted => Ok(()),
            Caller::Access(grant) => self.authorize_access(grant, needs).await,
            // Boxed, because most requests never come here.
            Caller::User(user) => Box::pin(self.authorize_user(user, needs)).await,
            Caller::Unauthenticated(_) if needs.user_rule == UserRule::NoLogin => Ok(()),
            Caller::Unauthenticated(error) => Err(ApiError::clone(error)),
        };

        // For a few maintenance calls, etcd does not map authorization errors to gRPC codes.
        // `unmapped` imitates that: the code becomes `Unknown`, and the message starts with
        // "auth:". etcd has no access tokens, so their errors keep their codes.
        match caller {
            Caller::User(_) | Caller::Unauthenticated(_) if is_unmapped => {
                result.map_err(|error| error.unmapped("auth"))
            }
            _ => result,
        }
    }

    /// Authorizes a request that carries an access token. A token without limits may do everything.
    /// A limited token must pass these checks, in order:
    ///
    /// 1. The request respects the limits on value sizes and on the quota (`check_token_limits`).
    /// 2. The token's rights allow every need, including those for the keys of the request's
    ///    leases. A request that declares no need at all is denied.
    /// 3. The request writes no reserved key. Those are the outputs' limits, and the keys in which
    ///    boards report on their devices.
    async fn authorize_access(&self, grant: &AccessGrant, needs: Needs) -> ApiResult {
        if grant.rights.is_unrestricted() {
            return Ok(());
        }
        self.check_token_limits(grant, &needs)?;

        let Needs { mut needs, leases, .. } = needs;
        needs.extend(self.lease_needs(&leases).await?);

        let name = grant.credential.token_name();
        let unmet_need = needs.iter().find(|need| !grant.rights.allows(need));
        if unmet_need.is_some() || needs.is_empty() {
            return Err(ApiError::denied(name, &grant.rights, unmet_need));
        }

        key_rules::check_reserved(self, &format!("access token {name}"), &needs).await
    }

    /// Keeps one limited access token from disrupting the cluster. The last tenth of the quota is
    /// reserved for other clients, and some keys limit the size of their values.
    fn check_token_limits(&self, grant: &AccessGrant, needs: &Needs) -> ApiResult {
        let name = grant.credential.token_name();
        if needs.has_oversized_value {
            let reason = key_rules::explain_oversized(name);
            return Err(ApiError::from(AuthError::Denied).because(reason));
        }

        if needs.uses_quota && !self.member.health().allows_restricted_writes() {
            let reason = format!(
                "the store has used 90% of its quota, and limited access tokens such as {name} \
                 cannot use the rest. Delete keys, or raise --quota-backend-bytes"
            );
            return Err(ApiError::from(Error::NoSpace).because(reason));
        }
        Ok(())
    }

    /// Authorizes a put including its value, for handlers that read the value after they have
    /// authorized the key.
    pub(crate) async fn authorize_put(
        &self,
        caller: &Caller,
        key: &[u8],
        value: &[u8],
    ) -> ApiResult {
        let needs = Needs::for_put(&key.into()).merge(key_rules::value_needs(key, value));
        self.authorize(caller, needs).await
    }

    /// Returns one need for each key that is attached to the leases.
    async fn lease_needs(&self, leases: &[(LeaseId, LeaseAccess)]) -> ApiResult<Vec<Need>> {
        let mut needs = Vec::new();
        for (lease, access) in leases {
            // The check for a read may use this board's local data. The check for a write needs the
            // current keys.
            let serializable = *access == LeaseAccess::Read;
            // Boxed, because this future is part of every watch's future, although a watch never
            // gets here.
            let keys = Box::pin(self.member.leases().keys(*lease, serializable)).await?;

            for key in keys {
                let range = KeyRange::single(key);
                needs.push(match access {
                    LeaseAccess::Read => Need::Read(range),
                    LeaseAccess::Write => Need::Write(range),
                });
            }
        }
        Ok(needs)
    }

    /// Replaces the leases in a user's `needs` with needs for their keys, which it appends to the
    /// list. Returns how many needs at the start of the list come from the request itself.
    async fn expand_leases(&self, needs: &mut Needs) -> ApiResult<usize> {
        let direct_count = needs.needs.len();

        match needs.user_rule {
            UserRule::SameAsTokens => {
                let leases = mem::take(&mut needs.leases);
                needs.needs.extend(self.lease_needs(&leases).await?);
                Ok(direct_count)
            }
            UserRule::EveryLease => {
                // Listing leases needs read permission for the keys of every lease, and nothing
                // else. The new `needs` has the default rule, `SameAsTokens`.
                let ids = self.member.leases().list().await?;
                let leases: Vec<_> = ids.into_iter().map(|id| (id, LeaseAccess::Read)).collect();
                *needs = Needs { needs: self.lease_needs(&leases).await?, ..Needs::default() };
                Ok(0)
            }
            _ => Ok(direct_count),
        }
    }

    /// Authorizes a user's request against the users and roles that this board currently knows:
    ///
    /// 1. Converts leases into needs for their keys. The root role skips this, because it may use
    ///    all keys.
    /// 2. Checks that the login is still valid, and that the user's roles cover the needs.
    /// 3. Unless the user has the root role, rejects writes to the reserved device keys.
    /// 4. Records the ranges that the request reads, for `wait_for_revocation`.
    /// 5. Enables the request's writes.
    async fn authorize_user(&self, user: &UserSession, mut needs: Needs) -> ApiResult {
        let is_root = self.member.auth().users().is_root(&user.login.user);
        let direct_count =
            if is_root { needs.needs.len() } else { self.expand_leases(&mut needs).await? };

        let users = self.member.auth().users();
        if !users.is_login_valid(&user.login.user, user.login.auth_revision) {
            return Err(AuthError::InvalidToken.into());
        }
        if let Err(error) = user.check_roles(&users, &needs, direct_count) {
            return Err(ApiError::from(AuthError::Denied).because(error.to_string()));
        }

        if !is_root {
            let writer = format!("user {}", user.login.user);
            key_rules::check_reserved(self, &writer, &needs.needs).await?;
        }

        for need in needs.needs {
            if let Need::Read(range) = need {
                user.reads.borrow_mut().push(range);
            }
        }

        // `self.member` is this request's own handle, and its writes are rejected until this call.
        // From now on, each write carries this auth revision (the version of the users and roles).
        // If users or roles change before the write is applied, the store rejects the write.
        self.member.authorize(Some(users.revision));
        Ok(())
    }

    /// Waits until the client's credential becomes invalid, or no longer permits what this request
    /// reads.
    pub(crate) async fn wait_for_revocation(&self, caller: &Caller) {
        match caller {
            Caller::Access(grant) => {
                self.member.auth().wait_rights_changed(&grant.credential, &grant.rights).await;
            }
            Caller::User(user) => {
                self.member.auth().wait_while_users(|users| user.is_valid(users)).await
            }
            Caller::Trusted | Caller::Unauthenticated(_) => future::pending().await,
        }
    }
}

impl ApiError {
    /// The error for the limited access token `name`. It describes the token's rights.
    fn denied(name: &str, rights: &Rights, unmet_need: Option<&Need>) -> ApiError {
        let prefix = String::from_utf8_lossy(&rights.prefix);
        let allowed = if !rights.read_only {
            format!("can only use keys that begin with {prefix:?}")
        } else if prefix.is_empty() {
            "can only read".to_owned()
        } else {
            format!("can only read keys that begin with {prefix:?}")
        };

        let advice = match unmet_need {
            Some(Need::Admin) => {
                ". Run this command on a board, or use an access token without limits"
            }
            Some(Need::ReadAll) => {
                ". A snapshot contains all data, including secrets, so it needs an access token \
                 without limits. To create a token just for backups, run `solder access new \
                 backup` on a board"
            }
            _ => "",
        };

        ApiError::new(Code::PermissionDenied, "etcdserver: permission denied")
            .because(format!("access token {name} {allowed}{advice}"))
    }
}
