//! Decides whether the roles of a logged-in user permit a request.
//!
//! Roles grant access to keys, so a lease stands for the keys that are attached to it. For example,
//! a put of `a` with a lease that already holds `b` needs write permission for both keys. An error
//! message may name only `a`.

use solder_auth::Need;
use solder_base::types::{AuthError, AuthState, Bytes, KeyRange};
use solder_event_loop::Authority;

use super::permission::describe_range;
use super::requirements::{LeaseAccess, Needs, UserRule};
use super::user_session::UserSession;
use crate::Api;
use crate::codec::{ApiError, ApiResult};

impl Api {
    /// Authorizes a user's request against the users and roles that this board currently knows, and
    /// enables the request's writes.
    pub(super) async fn authorize_user(&self, user: &UserSession, needs: &Needs) -> ApiResult {
        if let Some(token) = user.token_to_use() {
            Box::pin(self.use_simple_token(token)).await?;
            user.record_use();
        }

        let name = &user.login.user;
        let is_root = self.member.auth().users().is_root(name);
        let may_use_leases = is_root || self.may_use_leases(name, needs).await?;

        let users = self.member.auth().users();
        user.check_held(&users)?;
        check_rule(&users, name, &needs.user_rule)?;
        if needs.user_rule == UserRule::SameAsTokens {
            for need in &needs.needs {
                check_need(&users, name, need)?;
            }
        }
        if !may_use_leases {
            return Err(not_permitted(name, "access to all keys of the lease"));
        }
        user.hold(needs);

        if !is_root {
            self.check_reserved(&format!("user {name}"), &needs.needs).await?;
        }

        // `self.member` is this request's own handle. If users or roles change before a write is
        // applied, the store rejects the write.
        self.member.set_authority(Authority::User { auth_revision: users.revision });
        Ok(())
    }

    /// Returns `prefix` if the user may read all of it, or else the longer prefixes for which the
    /// user's roles have a permission. They are sorted and disjoint.
    pub(super) fn readable_by_roles(&self, user: &str, prefix: &[u8]) -> Vec<Bytes> {
        let users = self.member.auth().users();
        if !users.is_enabled || permits(&users, user, &Need::Read(KeyRange::prefix(prefix))) {
            return vec![prefix.into()];
        }

        let mut parts: Vec<Bytes> = users
            .permissions(user)
            .filter(|it| it.reads && it.range == KeyRange::prefix(&it.range.key))
            .map(|it| it.range.key.clone())
            .filter(|part| part.starts_with(prefix))
            .collect();
        parts.sort();
        parts.dedup_by(|later, earlier| later.starts_with(earlier));
        parts
    }

    /// Returns whether the user may use all keys of the leases in `needs`.
    async fn may_use_leases(&self, user: &str, needs: &Needs) -> ApiResult<bool> {
        let leases = match needs.user_rule {
            UserRule::SameAsTokens => needs.leases.clone(),
            UserRule::EveryLease => {
                let ids = self.member.leases().list().await?;
                ids.into_iter().map(|id| (id, LeaseAccess::Read)).collect()
            }
            _ => return Ok(true),
        };

        loop {
            let users = self.member.auth().users();
            let unmet = self.unmet_lease_need(&leases, &|need| permits(&users, user, need)).await?;

            // Search again if the roles have changed in the meantime.
            if self.member.auth().users().revision == users.revision {
                return Ok(unmet.is_none());
            }
        }
    }
}

/// Checks a user's rule. The needs and leases to which some rules refer are checked separately.
pub(super) fn check_rule(users: &AuthState, user: &str, rule: &UserRule) -> ApiResult {
    let has_role = |role: &str| users.users.get(user).is_some_and(|it| it.roles.contains(role));

    match rule {
        UserRule::SameAsTokens | UserRule::NoLogin | UserRule::Login | UserRule::EveryLease => {
            Ok(())
        }
        UserRule::User(name) if user == name => Ok(()),
        UserRule::Role(role) if has_role(role) => Ok(()),
        UserRule::ReadsAny(range) if users.can_read_any(user, range) => Ok(()),
        UserRule::ReadsAny(range) => check_need(users, user, &Need::Read(range.clone())),
        _ if users.is_root(user) => Ok(()),
        UserRule::RootRole | UserRule::User(_) | UserRule::Role(_) => Err(denied(format!(
            "this request needs the root role, which user {user} does not have"
        ))),
    }
}

pub(super) fn check_need(users: &AuthState, user: &str, need: &Need) -> ApiResult {
    if permits(users, user, need) {
        return Ok(());
    }
    Err(not_permitted(user, &describe_need(need)))
}

/// Returns whether the roles of `user` meet one need.
fn permits(users: &AuthState, user: &str, need: &Need) -> bool {
    match need {
        // `Mutate` is a change to something other than a key, such as granting a lease. Roles
        // restrict only keys.
        Need::Authenticated | Need::Mutate => true,
        // Managing the cluster and reading the whole store (a snapshot) need the root role.
        Need::Admin | Need::ReadAll => users.is_root(user),
        // A request with an empty key is rejected later, with the error for that.
        Need::Read(range) | Need::Write(range) | Need::Delete(range) if range.key.is_empty() => {
            true
        }
        Need::Read(range) => users.permits(user, range, false),
        Need::Write(range) | Need::Delete(range) | Need::Switch(range) => {
            users.permits(user, range, true)
        }
    }
}

fn denied(reason: String) -> ApiError {
    ApiError::from(AuthError::Denied).because(reason)
}

fn not_permitted(user: &str, action: &str) -> ApiError {
    denied(format!("the roles of user {user} do not permit {action}"))
}

fn describe_need(need: &Need) -> String {
    match need {
        Need::Read(range) => format!("reading {}", describe_range(range)),
        Need::Write(range) | Need::Delete(range) | Need::Switch(range) => {
            format!("writing {}", describe_range(range))
        }
        Need::Authenticated | Need::Mutate | Need::Admin | Need::ReadAll => "this".to_owned(),
    }
}
