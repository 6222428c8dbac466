//! Decides whether the roles of a logged-in user permit a request.
//!
//! Roles grant access to keys, so a lease stands for the keys that are attached to it. For example,
//! a put of `a` with a lease that already holds `b` needs write permission for both keys. Only `a`
//! is a *direct* need, which an error message may name.

use std::mem;

use solder_base::types::{AuthError, AuthState, ROOT};
use solder_cluster::access::Login;
use solder_cluster::auth::Need;

use super::permission::{UserSession, describe_range};
use super::requirements::{LeaseAccess, Needs, UserRule};
use crate::Api;
use crate::codec::{ApiError, ApiResult};

impl Api {
    /// Authorizes a user's request against the users and roles that this board currently knows:
    ///
    /// 1. Looks for a key of the leases that the user may not use. The root role skips this,
    ///    because it may use all keys.
    /// 2. Checks that the login is still valid, and that the user's roles cover the needs.
    /// 3. Unless the user has the root role, rejects writes to the reserved device keys.
    /// 4. Records the ranges that the request reads, for `wait_for_revocation`.
    /// 5. Enables the request's writes.
    pub(super) async fn authorize_user(&self, user: &UserSession, mut needs: Needs) -> ApiResult {
        let is_root = self.member.auth().users().is_root(&user.login.user);
        let direct_count =
            if is_root { needs.needs.len() } else { self.check_leases(user, &mut needs).await? };

        let users = self.member.auth().users();
        if !users.is_login_valid(&user.login.user, user.login.auth_revision) {
            return Err(AuthError::InvalidToken.into());
        }
        if let Err(error) = user.check_roles(&users, &needs, direct_count) {
            return Err(ApiError::from(AuthError::Denied).because(error.to_string()));
        }

        if !is_root {
            let writer = format!("user {}", user.login.user);
            self.check_reserved(&writer, &needs.needs).await?;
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

    /// If the user may not use a key of the leases in `needs`, appends the need for that key to the
    /// list. Returns how many needs at the start of the list come from the request itself.
    async fn check_leases(&self, user: &UserSession, needs: &mut Needs) -> ApiResult<usize> {
        let leases = match needs.user_rule {
            UserRule::SameAsTokens => mem::take(&mut needs.leases),
            UserRule::EveryLease => {
                // Listing leases needs read permission for the keys of every lease, and nothing
                // else. The new `needs` has the default rule, `SameAsTokens`.
                *needs = Needs::default();
                let ids = self.member.leases().list().await?;
                ids.into_iter().map(|id| (id, LeaseAccess::Read)).collect()
            }
            _ => Vec::new(),
        };

        let direct_count = needs.needs.len();
        loop {
            let users = self.member.auth().users();
            let allows = |need: &Need| permits(&users, &user.login.user, need);
            let unmet = self.unmet_lease_need(&leases, &allows).await?;

            // Search again if the roles have changed in the meantime.
            if self.member.auth().users().revision == users.revision {
                needs.needs.extend(unmet);
                return Ok(direct_count);
            }
        }
    }
}

impl UserSession {
    /// Checks that the user's roles cover `needs`. It ignores `needs.leases`. The first
    /// `direct_count` needs come from the request itself, and the rest from the keys of its leases.
    ///
    /// The root role covers everything. For other users, `needs.user_rule` decides, and only
    /// `SameAsTokens` checks the list of needs. The caller has already verified the login and
    /// resolved `EveryLease`.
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

    /// Returns whether the login is still valid and the user may still read all ranges that this
    /// request reads.
    pub(super) fn is_valid(&self, users: &AuthState) -> bool {
        let Login { user, auth_revision } = &self.login;
        if !users.is_login_valid(user, *auth_revision) {
            return false;
        }

        let writes = false;
        self.reads.borrow().iter().all(|range| users.permits(user, range, writes))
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
        Need::Write(range) | Need::Delete(range) | Need::Switch(range) => {
            users.permits(user, range, true)
        }
    }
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

fn describe_need(need: &Need) -> String {
    match need {
        Need::Read(range) => format!("reading {}", describe_range(range)),
        Need::Write(range) | Need::Delete(range) | Need::Switch(range) => {
            format!("writing {}", describe_range(range))
        }
        Need::Authenticated | Need::Mutate | Need::Admin | Need::ReadAll => "this".to_owned(),
    }
}
