//! A logged-in user, and the permissions on which the user's request depends.
//!
//! A request *holds* every permission for which it was authorized, until it ends or releases it.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use solder_auth::{Login, Need};
use solder_base::types::{AuthError, AuthState};
use solder_datadir::clock;

use super::requirements::{Needs, UserRule};
use super::user_roles::{check_need, check_rule};
use crate::codec::ApiResult;

/// A request is authorized several times in a row, which need not count as several uses of its token.
const USE_INTERVAL: Duration = Duration::from_millis(100);

/// A logged-in user, for the duration of one request or stream.
pub struct UserSession {
    pub login: Login,
    expiry: Expiry,
    /// How often the request holds each need.
    needs: RefCell<BTreeMap<Need, usize>>,
    rules: RefCell<BTreeSet<UserRule>>,
    /// The auth revision at which the user last had everything that the request holds.
    checked_at: Cell<u64>,
}

/// When a login ends, unless the user is deleted or the password changes first.
pub(super) enum Expiry {
    /// The client has sent a password or a certificate.
    Never,
    /// A JWT ends at this uptime, and its streams end with it.
    At(Duration),
    /// This simple token ends if it is not used for a while. Its watches continue then, as in etcd.
    WhenUnused { token: String, used_at: Cell<Instant> },
}

impl UserSession {
    pub(super) fn new(login: Login, expiry: Expiry) -> UserSession {
        UserSession {
            login,
            expiry,
            needs: RefCell::default(),
            rules: RefCell::default(),
            // No auth revision is 0.
            checked_at: Cell::new(0),
        }
    }

    /// Returns the simple token if it must be looked up again, because it may have expired.
    pub(super) fn token_to_use(&self) -> Option<&str> {
        let Expiry::WhenUnused { token, used_at } = &self.expiry else { return None };
        (used_at.get().elapsed() >= USE_INTERVAL).then_some(token)
    }

    /// Records that the simple token was still valid.
    pub(super) fn record_use(&self) {
        if let Expiry::WhenUnused { used_at, .. } = &self.expiry {
            used_at.set(Instant::now());
        }
    }

    pub(super) fn is_from_jwt(&self) -> bool {
        matches!(self.expiry, Expiry::At(_))
    }

    /// How long the login has left, if it ends at a fixed time.
    pub(super) fn time_left(&self) -> Option<Duration> {
        let Expiry::At(uptime) = self.expiry else { return None };
        Some(uptime.saturating_sub(clock::uptime()))
    }

    /// Records needs that the user's roles cover, right after `check_held` has succeeded.
    pub(super) fn hold(&self, needs: &Needs) {
        if needs.user_rule != UserRule::SameAsTokens {
            self.rules.borrow_mut().insert(needs.user_rule.clone());
            return;
        }

        let mut held = self.needs.borrow_mut();
        for need in &needs.needs {
            *held.entry(need.clone()).or_default() += 1;
        }
    }

    pub(super) fn release(&self, need: &Need) {
        let mut held = self.needs.borrow_mut();
        match held.get_mut(need) {
            Some(1) => drop(held.remove(need)),
            Some(count) => *count -= 1,
            None => {}
        }
    }

    /// Fails if the login has ended, or if the roles no longer cover what the request holds.
    pub(super) fn check_held(&self, users: &AuthState) -> ApiResult {
        let Login { user, auth_revision } = &self.login;
        if self.time_left() == Some(Duration::ZERO) {
            return Err(AuthError::InvalidToken.into());
        }
        if self.checked_at.get() == users.revision {
            return Ok(());
        }

        if !users.is_login_valid(user, *auth_revision) {
            return Err(AuthError::InvalidToken.into());
        }
        for rule in self.rules.borrow().iter() {
            check_rule(users, user, rule)?;
        }
        for need in self.needs.borrow().keys() {
            check_need(users, user, need)?;
        }

        self.checked_at.set(users.revision);
        Ok(())
    }
}
