//! Authorizes every request. The credential must cover all that the request needs (see
//! `requirements`). Otherwise the request is rejected before it has any effect.
//!
//! | client | allowed with authentication disabled | allowed with authentication enabled |
//! |---|---|---|
//! | plain HTTP, as in etcd without users | everything | log in |
//! | plain HTTP through a proxy, no credential | nothing | log in |
//! | HTTPS with a certificate that `--trusted-ca-file` covers | everything | what the named user may do |
//! | a user, by password or login token | | what the user's roles permit; everything for the root role |
//! | an access token | what the token allows, over HTTPS | what the token allows, also over plain HTTP |
//! | HTTPS, no credential | nothing | log in |
//!
//! "Authentication" is etcd's switch for users and roles. An access token is Solder's own kind of
//! credential, and works in both modes. A token is limited if it is read-only or restricted to a
//! key prefix.
//!
//! 1. The client is identified as a `Caller`: by `identify_caller` while authentication is
//!    disabled, and otherwise by the module `identity`. `send_unauthorized` rejects a client at
//!    this step.
//! 2. The handler passes the request's `Needs` to `authorize`. They consist of a list of `Need`s
//!    (for example, to read a range), the leases whose keys the request uses, and a `UserRule` that
//!    may replace both for users.
//! 3. A long-running response, such as a watch, ends when `wait_for_revocation` returns.

use std::borrow::Cow;
use std::cell::RefCell;
use std::fmt;
use std::time::Instant;

use solder_base::types::{AuthError, AuthState, Error, KeyRange, LeaseId, ROOT, RangeEnd};
use solder_client::rpc::AuthenticateRequest;
use solder_node::access::Login;
use solder_node::auth::{Credential, Need, Rights, is_basic};

use super::cookie::access_cookie;
use super::requirements::{LeaseAccess, Needs, UserRule};
use crate::api::codec::text::{NO_SNIFF, text_head};
use crate::api::codec::{ApiError, ApiResult, Code, send_error, send_error_with};
use crate::api::routes::Route;
use crate::api::{Api, key_rules};
use crate::http::{Closed, Exchange, Requester, ResponseHead};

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
        let writes = false;
        users.is_login_valid(user, *auth_revision)
            && self.reads.borrow().iter().all(|range| users.permits(user, range, writes))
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
    let text = |key: &[u8]| format!("{:?}", String::from_utf8_lossy(key));
    let first = text(&range.key);
    match range.end() {
        RangeEnd::Single => first,
        _ if *range == KeyRange::all() => "all keys".to_owned(),
        _ if *range == KeyRange::prefix(&range.key) => format!("all keys that begin with {first}"),
        RangeEnd::Open => format!("all keys from {first} onwards"),
        RangeEnd::Before(end) => format!("all keys from {first} to {}", text(end)),
    }
}

impl Api {
    /// Identifies the client while authentication is disabled. Fails if the client needs a
    /// credential and has not sent a valid one.
    ///
    /// A client needs an access token in three cases, and is trusted otherwise:
    ///
    /// - It uses HTTPS without a trusted client certificate.
    /// - It uses plain HTTP through a proxy, whose address says nothing about its clients. A public
    ///   discovery service is exempt.
    /// - It uses plain HTTP and sends a password to `/kv/`. None is required, but a wrong one must
    ///   not appear to work.
    ///
    /// The web UI's static files and login never need a token.
    pub(crate) fn identify_caller(
        &self,
        route: &Route,
        requester: &Requester<'_>,
    ) -> ApiResult<Caller> {
        if matches!(route, Route::PublicWebUi(_)) {
            return Ok(Caller::Trusted);
        }
        let header = authorization(requester);
        let header = header.as_deref();
        let needs_credential = if requester.is_tls() {
            requester.client_certificate().is_none()
        } else {
            let is_public = matches!(route, Route::Discovery(_)) && self.options.discovery.public;
            let sends_kv_password = matches!(route, Route::Key(_)) && header.is_some_and(is_basic);
            (requester.is_forwarded() && !is_public) || sends_kv_password
        };
        if !needs_credential {
            return Ok(Caller::Trusted);
        }
        let credential = credential(route, header, requester);
        let is_presented = header.is_some() || credential.is_some();
        if let Some(caller) = credential.and_then(|presented| self.access_caller(presented)) {
            return Ok(caller);
        }
        if is_presented {
            self.log_wrong_credential(requester);
        }
        let error = ApiError::no_credential(is_presented);
        // etcd clients log in first, so the access token's name and secret may be in the body of
        // this request.
        let is_login =
            matches!(route, Route::Call(endpoint) if endpoint.handles::<AuthenticateRequest>());
        if is_login { Ok(Caller::Unauthenticated(Box::new(error))) } else { Err(error) }
    }

    /// Returns the caller for an access token, or `None` if the credential is not valid.
    pub(crate) fn access_caller(&self, credential: Credential) -> Option<Caller> {
        let rights = self.member.auth().rights(&credential)?;
        Some(Caller::Access(Box::new(AccessGrant { credential, rights })))
    }

    pub(crate) fn log_wrong_credential(&self, requester: &Requester<'_>) {
        self.log_failed_login(requester.peer(), format_args!("a wrong or revoked credential"));
    }

    /// Logs what a client sent instead of a valid credential. The warning is rate-limited.
    pub(super) fn log_failed_login(&self, client: impl fmt::Display, sent: fmt::Arguments<'_>) {
        if let Some(suppressed) = self.auth_log_limit.borrow_mut().try_acquire(Instant::now()) {
            log::warn!("a client at {client} sent {sent}{suppressed}");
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
    /// 3. The request writes no reserved key. Those are the keys in which boards report on their
    ///    devices.
    async fn authorize_access(&self, grant: &AccessGrant, needs: Needs) -> ApiResult {
        if grant.rights.is_unrestricted() {
            return Ok(());
        }
        self.check_token_limits(grant, &needs)?;
        let Needs { mut needs, leases, .. } = needs;
        needs.extend(self.lease_needs(&leases).await?);
        let name = grant.credential.token_name();
        match needs.iter().find(|need| !grant.rights.allows(need)) {
            None if !needs.is_empty() => {
                key_rules::check_reserved(self, &format!("access token {name}"), &needs).await
            }
            unmet_need => Err(ApiError::denied(name, &grant.rights, unmet_need)),
        }
    }

    /// Keeps one limited access token from disrupting the cluster. The last tenth of the quota is
    /// reserved for other clients, and some keys limit the size of their values.
    fn check_token_limits(&self, grant: &AccessGrant, needs: &Needs) -> ApiResult {
        let name = grant.credential.token_name();
        if needs.has_oversized_value {
            return Err(
                ApiError::from(AuthError::Denied).because(key_rules::explain_oversized(name))
            );
        }
        if !needs.uses_quota || self.member.health().allows_restricted_writes() {
            return Ok(());
        }
        let reason = format!(
            "the store has used 90% of its quota, and limited access tokens such as {name} cannot use the \
             rest. Delete keys, or raise --quota-backend-bytes"
        );
        Err(ApiError::from(Error::NoSpace).because(reason))
    }

    /// Authorizes a put including its value, for handlers that read the value after they have
    /// authorized the key.
    pub(crate) async fn authorize_put(
        &self,
        caller: &Caller,
        key: &[u8],
        value: &[u8],
    ) -> ApiResult {
        self.authorize(
            caller,
            Needs::for_put(&key.into()).merge(key_rules::value_needs(key, value)),
        )
        .await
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

            let need = match access {
                LeaseAccess::Read => Need::Read,
                LeaseAccess::Write => Need::Write,
            };
            needs.extend(keys.into_iter().map(|key| need(KeyRange::single(key))));
        }
        Ok(needs)
    }

    /// Authorizes a user's request against the users and roles that this board currently knows:
    ///
    /// 1. Converts leases into needs for their keys. The root role skips this, because it may use
    ///    all keys.
    /// 2. Checks that the login is still valid, and that the user's roles cover the needs.
    /// 3. Unless the user has the root role, rejects writes to the keys in which boards report on
    ///    their devices.
    /// 4. Records the ranges that the request reads, for `wait_for_revocation`.
    /// 5. Enables the request's writes.
    async fn authorize_user(&self, user: &UserSession, mut needs: Needs) -> ApiResult {
        let is_root = self.member.auth().users().is_root(&user.login.user);
        let mut direct_count = needs.needs.len();
        match needs.user_rule {
            _ if is_root => {}
            UserRule::SameAsTokens => {
                let leases = std::mem::take(&mut needs.leases);
                needs.needs.extend(self.lease_needs(&leases).await?);
            }
            UserRule::EveryLease => {
                // Listing leases needs read permission for the keys of every lease, and nothing
                // else. The new `needs` has the default rule, `SameAsTokens`.
                let ids = self.member.leases().list().await?;
                let leases: Vec<_> = ids.into_iter().map(|id| (id, LeaseAccess::Read)).collect();
                needs = Needs { needs: self.lease_needs(&leases).await?, ..Needs::default() };
                direct_count = 0;
            }
            _ => {}
        }
        let users = self.member.auth().users();
        if !users.is_login_valid(&user.login.user, user.login.auth_revision) {
            return Err(AuthError::InvalidToken.into());
        }
        if let Err(error) = user.check_roles(&users, &needs, direct_count) {
            return Err(ApiError::from(AuthError::Denied).because(error.to_string()));
        }
        if !is_root {
            key_rules::check_reserved(self, &format!("user {}", user.login.user), &needs.needs)
                .await?;
        }
        let reads = needs.needs.into_iter().filter_map(|need| match need {
            Need::Read(range) => Some(range),
            _ => None,
        });
        user.reads.borrow_mut().extend(reads);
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
            Caller::Trusted | Caller::Unauthenticated(_) => std::future::pending().await,
        }
    }
}

/// Returns the client's credential header. In order of precedence: the token header of etcd
/// clients, `Authorization`, or the token in a WebSocket handshake.
pub(crate) fn authorization<'x>(requester: &Requester<'x>) -> Option<Cow<'x, [u8]>> {
    let header =
        requester.header("grpc-metadata-token").or_else(|| requester.header("authorization"));
    let from_websocket =
        || requester.websocket_token().map(|token| [b"Bearer ", token].concat().into());
    header.map(Cow::from).or_else(from_websocket)
}

/// Returns the access token that a request carries. Requests from the web UI carry it in a cookie.
pub(crate) fn credential(
    route: &Route,
    header: Option<&[u8]>,
    requester: &Requester<'_>,
) -> Option<Credential> {
    match (header, route) {
        (Some(header), _) => Credential::from_header(header),
        (None, Route::WebUi(_)) => access_cookie(requester),
        (None, _) => None,
    }
}

/// Rejects a client without a valid credential, in the route's format. On most routes, browsers
/// then prompt for one.
pub(crate) async fn send_unauthorized(
    route: &Route,
    exchange: &mut Exchange<'_>,
    error: &ApiError,
) -> Result<(), Closed> {
    match route {
        Route::Call(_) | Route::UnknownCall => send_error(exchange, error).await,
        // The web UI explains what to do. The browser's password prompt would only get in the way.
        Route::WebUi(_) => {
            let text = match access_cookie(&exchange.requester()) {
                Some(_) => b"this device's access token has expired or was revoked\n".as_slice(),
                None => b"this device is not connected yet\n",
            };
            exchange.reply(text_head(error.status()), text).await
        }
        _ => {
            let headers = &[("WWW-Authenticate", "Basic realm=\"solder\""), NO_SNIFF];
            let head = ResponseHead { headers, ..text_head(error.status()) };
            send_error_with(exchange, error, head, format!("{}\n", error.text()).as_bytes()).await
        }
    }
}

impl ApiError {
    /// The error for a client without a valid credential. `is_presented`: the client did send a
    /// credential.
    pub(crate) fn no_credential(is_presented: bool) -> ApiError {
        let what = if is_presented {
            "this credential is wrong, or was revoked"
        } else {
            "this address needs a credential"
        };
        ApiError::new(Code::Unauthenticated, "etcdserver: invalid auth token").because(format!(
            "{what}. Create an access token with `solder access new NAME` on a board. Then run `solder \
             login` here, or use `curl -u NAME:SECRET`"
        ))
    }

    /// The error for the limited access token `name`. It describes the token's rights. `denied` is
    /// the unmet need.
    fn denied(name: &str, rights: &Rights, denied: Option<&Need>) -> ApiError {
        let keys = || format!("keys that begin with {:?}", String::from_utf8_lossy(&rights.prefix));
        let allowed = match (rights.read_only, rights.prefix.is_empty()) {
            (true, true) => "can only read".to_owned(),
            (true, false) => format!("can only read {}", keys()),
            (false, _) => format!("can only use {}", keys()),
        };
        let advice = match denied {
            Some(Need::Admin) => {
                ". Run this command on a board, or use an access token without limits"
            }
            Some(Need::ReadAll) => {
                ". A snapshot contains all data, including secrets, so it needs an access token without \
                 limits. To create a token just for backups, run `solder access new backup` on a board"
            }
            _ => "",
        };
        ApiError::new(Code::PermissionDenied, "etcdserver: permission denied")
            .because(format!("access token {name} {allowed}{advice}"))
    }
}
