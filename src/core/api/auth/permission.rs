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
//! `authorize` passes the decision to `token_rights` or `user_roles`.

use solder_auth::Need;
use solder_base::types::{Bytes, KeyRange, LeaseId, RangeEnd};

use super::caller::{Caller, Principal};
use super::requirements::{LeaseAccess, Needs, UserRule};
use crate::Api;
use crate::codec::ApiResult;

impl Api {
    /// Decides whether `caller` may make a request with these needs. Success enables the request's
    /// writes, and the request then ends if the caller loses the permission.
    pub async fn authorize(&self, caller: &Caller, needs: Needs) -> ApiResult {
        if let Principal::AccessToken(grant) = &caller.principal {
            self.check_rights(caller)?;
            caller.mark_authorized();
            return self.authorize_token(grant, needs).await;
        }

        if needs.user_rule == UserRule::NoLogin || self.pass_if_trusted(caller) {
            return Ok(());
        }
        // Boxed, because most requests never come here.
        Box::pin(self.authorize_with_latest_roles(caller, &needs)).await
    }

    /// Like `authorize`, but does not compute the needs for a trusted client.
    pub(crate) async fn authorize_with(
        &self,
        caller: &Caller,
        needs: impl FnOnce() -> Needs,
    ) -> ApiResult {
        if self.pass_if_trusted(caller) {
            return Ok(());
        }
        // Boxed, because most requests never come here.
        Box::pin(self.authorize(caller, needs())).await
    }

    /// Authorizes a client that has needed no credential, and still needs none.
    fn pass_if_trusted(&self, caller: &Caller) -> bool {
        let is_trusted = caller.is_trusted() && self.check_rights(caller).is_ok();
        if is_trusted {
            caller.mark_authorized();
        }
        is_trusted
    }

    /// The client may just have received the permission through another board. So this board
    /// catches up before it denies a request.
    async fn authorize_with_latest_roles(&self, caller: &Caller, needs: &Needs) -> ApiResult {
        let changes_before = self.member.auth().change_count();
        let Err(error) = self.authorize_with_known_roles(caller, needs).await else {
            return Ok(());
        };

        if !caller.has_caught_up.replace(true) {
            self.try_to_catch_up().await;
        }
        if self.member.auth().change_count() == changes_before {
            return Err(error);
        }
        self.authorize_with_known_roles(caller, needs).await
    }

    async fn authorize_with_known_roles(&self, caller: &Caller, needs: &Needs) -> ApiResult {
        self.check_rights(caller)?;
        caller.mark_authorized();

        match caller.user() {
            Some(user) if self.member.auth().is_enabled() => self.authorize_user(user, needs).await,
            _ => Ok(()),
        }
    }

    /// Authorizes a request that has a single need.
    pub fn require(&self, caller: &Caller, need: Need) -> impl Future<Output = ApiResult> {
        self.authorize(caller, Needs::of(need))
    }

    /// Returns the parts of `prefix` that the client may list, as sorted and disjoint prefixes.
    /// Fails if there are none. A user's permissions for single keys or other ranges give no parts.
    pub async fn readable_under(&self, caller: &Caller, prefix: &[u8]) -> ApiResult<Vec<Bytes>> {
        if let Some(grant) = caller.access_token() {
            let readable = grant.rights.readable_under(prefix);
            if !readable.is_empty() {
                return Ok(readable);
            }
        }

        let parts = caller.user().map(|user| self.readable_by_roles(&user.login.user, prefix));
        let parts = parts.filter(|parts| !parts.is_empty()).unwrap_or_else(|| vec![prefix.into()]);
        for part in &parts {
            self.require(caller, Need::Read(KeyRange::prefix(part))).await?;
        }
        Ok(parts)
    }

    /// Authorizes a put including its value, for handlers that read the value after they have
    /// authorized the key.
    pub async fn authorize_put(&self, caller: &Caller, key: &[u8], value: &[u8]) -> ApiResult {
        let needs = self.guarded_keys.put_needs(key, value);
        self.authorize(caller, needs).await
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
