//! Authorizes every request. The credential must cover all that the request needs (see `needs`). Otherwise the request
//! is rejected before it has any effect.
//!
//! | client | allowed with authentication disabled | allowed with authentication enabled |
//! |---|---|---|
//! | plain HTTP, as in etcd without users | everything | log in |
//! | plain HTTP through a proxy, no credential | nothing | log in |
//! | HTTPS with a certificate that `--trusted-ca-file` covers | everything | what the named user may do |
//! | a user, by password or login token | | what the user's roles permit; everything for the root role |
//! | an access token | what the token allows, over HTTPS | what the token allows, also over plain HTTP |
//! | HTTPS, no credential | nothing | log in |

use std::{borrow::Cow, cell::RefCell, fmt, time::Instant};

use solder_base::types::{AuthError, AuthState, Error, KeyRange, LeaseId, ROOT, RangeEnd};
use solder_client::rpc::AuthenticateRequest;
use solder_node::{
    auth::{Credential, Need, Rights, is_basic},
    member::Login,
};

use super::{
    cookie::cookie,
    needs::{Needs, OfUsers},
};
use crate::{
    api::{
        Api,
        forms::{
            Code, Refusal, refuse, reply_refusal,
            text::{NO_SNIFF, text_head},
        },
        key_rules,
        routes::Route,
    },
    http::{Closed, Exchange, Head, Requester},
};

/// The client of a request.
pub(crate) enum Caller {
    /// Needs no credential.
    Open,
    Access(Box<Granted>),
    User(Box<LoggedIn>),
    /// A client that needs a credential and has not sent a valid one. Holds the error to return.
    Stranger(Box<Refusal>),
}

/// A valid access token and its rights.
pub(crate) struct Granted {
    pub(crate) credential: Credential,
    pub(crate) rights: Rights,
}

pub(crate) struct LoggedIn {
    pub(crate) login: Login,
    /// The ranges that this request reads. The user needs read permission for them until the request ends.
    reads: RefCell<Vec<KeyRange>>,
}

/// Describes the client in log messages.
impl fmt::Display for Caller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Caller::Open | Caller::Stranger(_) => f.write_str("a client without a credential"),
            Caller::Access(granted) => write!(f, "the access {}", granted.credential.access()),
            Caller::User(user) => write!(f, "the user {}", user.login.user),
        }
    }
}

impl LoggedIn {
    pub(crate) fn new(login: Login) -> LoggedIn {
        LoggedIn { login, reads: RefCell::default() }
    }

    /// Returns whether the login is still valid and the user may still read all ranges that this request reads.
    fn is_valid(&self, users: &AuthState) -> bool {
        let Login { user, at } = &self.login;
        users.is_login_valid(user, *at)
            && self.reads.borrow().iter().all(|range| users.permits(user, range, false))
    }

    /// Returns why the user's roles do not cover `needs`, or `None` if they do. It ignores `needs.leases`. The first
    /// `own` needs come from the request itself, and the rest from the keys of its leases.
    fn lacks(&self, users: &AuthState, needs: &Needs, own: usize) -> Option<String> {
        let user = &self.login.user;
        let has_role = |role: &str| users.users.get(user).is_some_and(|known| known.roles.contains(role));
        let is_denied = match &needs.of_users {
            _ if has_role(ROOT) => false,
            OfUsers::Nothing | OfUsers::Login | OfUsers::EveryLease => false,
            OfUsers::RoleRoot => true,
            OfUsers::User(name) => user != name,
            OfUsers::Role(role) => !has_role(role),
            OfUsers::Same => {
                let place = needs.needs.iter().position(|need| !permits(users, user, need))?;
                let what = match &needs.needs[place] {
                    // Do not reveal the names of the lease's keys.
                    Need::Read(_) | Need::Write(_) | Need::Delete(_) if place >= own => {
                        "the use of all keys of the lease".to_owned()
                    }
                    Need::Read(range) => format!("reading {}", describe_range(range)),
                    Need::Write(range) | Need::Delete(range) => format!("writing {}", describe_range(range)),
                    Need::Known | Need::Change | Need::Manage | Need::Everything => "this".to_owned(),
                };
                return Some(format!("the roles of the user {user} do not permit {what}"));
            }
        };
        is_denied.then(|| format!("this needs the role root, which the user {user} does not have"))
    }
}

fn permits(users: &AuthState, user: &str, need: &Need) -> bool {
    match need {
        Need::Known | Need::Change => true,
        Need::Manage | Need::Everything => false,
        // A request with an empty key is rejected later, with the error for that.
        Need::Read(range) | Need::Write(range) | Need::Delete(range) if range.key.is_empty() => true,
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
        RangeEnd::Open => format!("all keys from {first} on"),
        RangeEnd::Before(end) => format!("all keys from {first} to {}", text(end)),
    }
}

impl Api {
    /// Identifies the client while authentication is disabled. Fails if the client needs a credential and has not sent
    /// a valid one.
    pub(crate) fn caller(&self, route: &Route, requester: &Requester<'_>) -> Result<Caller, Refusal> {
        if matches!(route, Route::OpenPage(_)) {
            return Ok(Caller::Open);
        }
        let header = authorization(requester);
        let header = header.as_deref();
        // Plain HTTP needs no password. But if a client sends one to `/kv/`, a wrong password must not appear to work.
        let is_checked = if requester.is_tls() {
            requester.client_certificate().is_none()
        } else {
            // A proxy's address says nothing about its clients. A public discovery service accepts all of them.
            let is_public = matches!(route, Route::Discovery(_)) && self.options.discovery.public;
            requester.is_forwarded() && !is_public
                || matches!(route, Route::Key(_)) && header.is_some_and(is_basic)
        };
        if !is_checked {
            return Ok(Caller::Open);
        }
        let credential = shown(route, header, requester);
        let is_given = header.is_some() || credential.is_some();
        if let Some(caller) = credential.and_then(|given| self.access(given)) {
            return Ok(caller);
        }
        if is_given {
            self.tell_of_wrong_credential(requester);
        }
        let refusal = Refusal::no_credential(is_given);
        // etcd clients log in first, so the access token's name and secret may be in the body of this request.
        let is_login = matches!(route, Route::Call(row) if row.takes::<AuthenticateRequest>());
        if is_login { Ok(Caller::Stranger(Box::new(refusal))) } else { Err(refusal) }
    }

    /// Returns the caller for an access token, or `None` if the credential is not valid.
    pub(crate) fn access(&self, credential: Credential) -> Option<Caller> {
        let rights = self.member.auth().rights(&credential)?;
        Some(Caller::Access(Box::new(Granted { credential, rights })))
    }

    pub(crate) fn tell_of_wrong_credential(&self, requester: &Requester<'_>) {
        if let Some(left_out) = self.wrong_credentials.borrow_mut().may(Instant::now()) {
            log::warn!(
                "a client at {} has shown a credential that is wrong or was revoked{left_out}",
                requester.peer()
            );
        }
    }

    /// Authorizes a decoded request.
    pub(crate) async fn check(&self, caller: &Caller, needs: impl FnOnce() -> Needs) -> Result<(), Refusal> {
        match caller {
            Caller::Open => Ok(()),
            // Boxed, because most requests never come here.
            _ => Box::pin(self.authorize(caller, needs())).await,
        }
    }

    /// Authorizes a request that has a single need.
    pub(crate) fn require(&self, caller: &Caller, need: Need) -> impl Future<Output = Result<(), Refusal>> {
        self.authorize(caller, Needs::of(need))
    }

    /// Decides whether `caller` may make a request with these needs.
    pub(crate) async fn authorize(&self, caller: &Caller, needs: Needs) -> Result<(), Refusal> {
        let is_unmapped = needs.is_unmapped;
        let result = match caller {
            Caller::Open => Ok(()),
            Caller::Access(granted) => self.authorize_access(granted, needs).await,
            // Boxed, because most requests never come here.
            Caller::User(user) => Box::pin(self.authorize_user(user, needs)).await,
            Caller::Stranger(_) if needs.of_users == OfUsers::Nothing => Ok(()),
            Caller::Stranger(refusal) => Err(Refusal::clone(refusal)),
        };
        match caller {
            Caller::User(_) | Caller::Stranger(_) if is_unmapped => {
                result.map_err(|refusal| refusal.unmapped("auth"))
            }
            _ => result,
        }
    }

    async fn authorize_access(&self, granted: &Granted, needs: Needs) -> Result<(), Refusal> {
        if granted.rights.are_full() {
            return Ok(());
        }
        self.check_values(granted, &needs)?;
        let Needs { mut needs, leases, .. } = needs;
        needs.extend(self.needs_of_leases(&leases).await?);
        let name = granted.credential.access();
        match needs.iter().find(|need| !granted.rights.allows(need)) {
            None if !needs.is_empty() => {
                key_rules::check_reserved(self, &format!("the access {name}"), &needs).await
            }
            denied => Err(Refusal::denied(name, &granted.rights, denied)),
        }
    }

    /// Keeps one limited access token from disrupting the cluster. The last tenth of the quota is reserved for other
    /// clients, and some keys limit the size of their values.
    fn check_values(&self, granted: &Granted, needs: &Needs) -> Result<(), Refusal> {
        let name = granted.credential.access();
        if needs.has_oversized_value {
            return Err(Refusal::from(AuthError::Denied).because(key_rules::explain_oversized(name)));
        }
        if !needs.takes_room || self.member.health().has_room_for_limited() {
            return Ok(());
        }
        let why = format!(
            "nine tenths of the store's quota are used, and the rest is not for accesses with limits, as {name} has them: delete keys, \
             or raise --quota-backend-bytes"
        );
        Err(Refusal::from(Error::NoSpace).because(why))
    }

    /// Authorizes a put including its value, for handlers that read the value after they have authorized the key.
    pub(crate) async fn check_value(&self, caller: &Caller, key: &[u8], value: &[u8]) -> Result<(), Refusal> {
        self.authorize(caller, Needs::of_put(&key.into()).join(key_rules::value_needs(key, value))).await
    }

    /// Returns the needs for the keys of the leases that a request reads or ends.
    async fn needs_of_leases(&self, leases: &[(LeaseId, bool)]) -> Result<Vec<Need>, Refusal> {
        let mut needs = Vec::new();
        for (lease, writes) in leases {
            // Boxed, because this future is part of every watch's future, although a watch never gets here.
            let keys = Box::pin(self.member.lease_handle().keys_of_lease(*lease, !writes)).await?;
            let need = |key| {
                if *writes { Need::Write(KeyRange::single(key)) } else { Need::Read(KeyRange::single(key)) }
            };
            needs.extend(keys.into_iter().map(need));
        }
        Ok(needs)
    }

    /// Authorizes against the users and roles that this board currently knows. If they change before a write is
    /// applied, the write is rejected at that point.
    async fn authorize_user(&self, user: &LoggedIn, mut needs: Needs) -> Result<(), Refusal> {
        let is_root = self.member.auth().users().is_root(&user.login.user);
        let mut own = needs.needs.len();
        match needs.of_users {
            _ if is_root => {}
            OfUsers::Same => {
                let leases = std::mem::take(&mut needs.leases);
                needs.needs.extend(self.needs_of_leases(&leases).await?);
            }
            OfUsers::EveryLease => {
                let leases: Vec<_> = self.member.lease_handle().leases().await?.into_iter().map(|id| (id, false)).collect();
                let needs_of_leases = self.needs_of_leases(&leases).await?;
                needs = Needs { needs: needs_of_leases, ..Needs::default() };
                own = 0;
            }
            _ => {}
        }
        let users = self.member.auth().users();
        if !users.is_login_valid(&user.login.user, user.login.at) {
            return Err(AuthError::InvalidToken.into());
        }
        if let Some(why) = user.lacks(&users, &needs, own) {
            return Err(Refusal::from(AuthError::Denied).because(why));
        }
        if !is_root {
            key_rules::check_reserved(self, &format!("the user {}", user.login.user), &needs.needs).await?;
        }
        let reads = needs.needs.into_iter().filter_map(|need| match need {
            Need::Read(range) => Some(range),
            _ => None,
        });
        user.reads.borrow_mut().extend(reads);
        self.member.allow(Some(users.revision));
        Ok(())
    }

    /// Waits until the client's credential becomes invalid, or no longer permits what this request reads.
    pub(crate) async fn until_access_ends(&self, caller: &Caller) {
        match caller {
            Caller::Access(granted) => {
                self.member.auth().until_access_ends(&granted.credential, &granted.rights).await;
            }
            Caller::User(user) => self.member.auth().while_users(|users| user.is_valid(users)).await,
            Caller::Open | Caller::Stranger(_) => std::future::pending().await,
        }
    }
}

/// Returns the client's credential header. In order of precedence: the token header of etcd clients, `Authorization`,
/// or the token in a WebSocket handshake.
pub(crate) fn authorization<'x>(requester: &Requester<'x>) -> Option<Cow<'x, [u8]>> {
    let header = requester.header("grpc-metadata-token").or_else(|| requester.header("authorization"));
    let of_socket = || requester.socket_token().map(|token| [b"Bearer ", token].concat().into());
    header.map(Cow::from).or_else(of_socket)
}

/// Returns the access token that a request carries. Requests from the web UI carry it in a cookie.
pub(crate) fn shown(route: &Route, header: Option<&[u8]>, requester: &Requester<'_>) -> Option<Credential> {
    match (header, route) {
        (Some(header), _) => Credential::read(header),
        (None, Route::Browser(_)) => cookie(requester),
        (None, _) => None,
    }
}

/// Rejects a client without a valid credential, in the route's format. On most routes, browsers then prompt for one.
pub(crate) async fn unauthorized(
    route: &Route,
    exchange: &mut Exchange<'_>,
    refusal: &Refusal,
) -> Result<(), Closed> {
    match route {
        Route::Call(_) | Route::NoCall => refuse(exchange, refusal).await,
        // The web UI explains what to do. The browser's password prompt would only get in the way.
        Route::Browser(_) => {
            let text = match cookie(&exchange.requester()) {
                Some(_) => b"the access of this device has ended\n".as_slice(),
                None => b"this device is not connected yet\n",
            };
            exchange.reply(text_head(refusal.status()), text).await
        }
        _ => {
            let headers = &[("WWW-Authenticate", "Basic realm=\"solder\""), NO_SNIFF];
            let head = Head { headers, ..text_head(refusal.status()) };
            reply_refusal(exchange, refusal, head, format!("{}\n", refusal.text()).as_bytes()).await
        }
    }
}

impl Refusal {
    pub(crate) fn no_credential(is_given: bool) -> Refusal {
        let what = if is_given {
            "this credential is wrong, or was revoked"
        } else {
            "this address needs a credential"
        };
        Refusal::told(Code::Unauthenticated, "etcdserver: invalid auth token").because(format!(
            "{what}: `solder access new NAME` on a board makes one; then `solder login` here, or `curl -u NAME:SECRET`"
        ))
    }

    fn denied(name: &str, rights: &Rights, denied: Option<&Need>) -> Refusal {
        let keys = || format!("keys that begin with {:?}", String::from_utf8_lossy(&rights.prefix));
        let may = match (rights.read_only, rights.prefix.is_empty()) {
            (true, true) => "can only read".to_owned(),
            (true, false) => format!("can only read {}", keys()),
            (false, _) => format!("can only use {}", keys()),
        };
        let advice = match denied {
            Some(Need::Manage) => ": run this command on a board, or with an access without limits",
            Some(Need::Everything) => {
                ": a snapshot holds everything, secrets too, so it needs an access without limits. Make one for backups alone: run `solder \
                 access new backup` on a board"
            }
            _ => "",
        };
        Refusal::told(Code::PermissionDenied, "etcdserver: permission denied")
            .because(format!("the access {name} {may}{advice}"))
    }
}
