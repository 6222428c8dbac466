//! The client of a request, and how far its request has come.

use std::cell::Cell;
use std::fmt;

use solder_auth::{Need, TokenGrant};

use super::user_session::UserSession;
use crate::codec::ApiError;
use crate::routes::Route;

/// The client of one request or stream. `Display` describes it in log messages.
pub struct Caller {
    pub principal: Principal,
    /// The connection needs no credential while authentication is disabled.
    pub(super) is_open: bool,
    pub(super) stage: Cell<Stage>,
    /// This board has tried to catch up with the cluster since the client's last message.
    pub(super) has_caught_up: Cell<bool>,
}

/// Who the client was when it sent its headers. That may have ended since, so only
/// [`Api::authorize`](crate::Api::authorize) knows what the client may do.
#[derive(derive_more::Display)]
#[display("a client without a credential")]
pub enum Principal {
    /// Solder itself, which needs no permission.
    #[display("this board")]
    Board,
    /// Needs no credential while authentication is disabled.
    Trusted,
    /// Has sent a valid access token.
    #[display("access token {}", _0.credential.token_name())]
    AccessToken(Box<TokenGrant>),
    /// Is logged in as an etcd user.
    #[display("user {}", _0.login.user)]
    User(Box<UserSession>),
    /// Needs a credential, and has not sent a valid one. Holds the error to return.
    Unauthenticated(ApiError),
}

/// Decides what happens to a request if its client loses a right. See `revocation`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    /// The request has not used any right, and continues.
    Started,
    /// The request is rejected.
    Authorized,
    /// The request ends, but may have taken effect.
    Changing,
    /// The request continues, so that the client learns its true result.
    Committed,
}

impl Caller {
    pub(super) fn new(principal: Principal, is_open: bool) -> Caller {
        let stage = Cell::new(Stage::Started);
        Caller { principal, is_open, stage, has_caught_up: Cell::new(false) }
    }

    /// For what Solder does on its own behalf.
    pub(crate) fn board() -> Caller {
        let is_open = true;
        Caller::new(Principal::Board, is_open)
    }

    /// Returns whether the client needed no credential when it sent its headers.
    pub fn is_trusted(&self) -> bool {
        matches!(self.principal, Principal::Board | Principal::Trusted)
    }

    pub fn access_token(&self) -> Option<&TokenGrant> {
        match &self.principal {
            Principal::AccessToken(grant) => Some(grant),
            _ => None,
        }
    }

    pub fn user(&self) -> Option<&UserSession> {
        match &self.principal {
            Principal::User(user) => Some(user),
            _ => None,
        }
    }

    pub(crate) fn is_unauthenticated(&self) -> bool {
        matches!(self.principal, Principal::Unauthenticated(_))
    }

    /// Call this before serving a route. A stream ends with its credential even while it is idle,
    /// and most routes admit only clients that are logged in or trusted.
    pub(crate) fn admit_to(&self, route: &Route) {
        let has_credential = self.access_token().is_some() || self.user().is_some();
        if has_credential || route.credentials().is_required() {
            self.mark_authorized();
        }
    }

    /// From now on, the request ends when the client loses a right.
    pub(super) fn mark_authorized(&self) {
        if self.stage.get() == Stage::Started {
            self.stage.set(Stage::Authorized);
        }
    }

    /// Call this between authorizing a write and proposing it. The store rejects the write of a
    /// user or a trusted client who has lost a right, but knows nothing about access tokens.
    pub(crate) fn begin_write(&self) {
        let is_checked_by_store = self.access_token().is_none();
        self.stage.set(if is_checked_by_store { Stage::Committed } else { Stage::Changing });
    }

    /// From now on, a request that loses its right reports that its change may still apply.
    pub(crate) fn begin_change(&self) {
        self.stage.set(Stage::Changing);
    }

    /// From now on, the request continues whichever right the client loses.
    pub(crate) fn commit(&self) {
        self.stage.set(Stage::Committed);
    }

    /// Returns whether `begin_write`, `begin_change` or `commit` was called.
    pub(crate) fn has_begun_change(&self) -> bool {
        matches!(self.stage.get(), Stage::Changing | Stage::Committed)
    }

    /// Call this for each message of a stream, before authorizing it.
    pub(crate) fn begin_message(&self) {
        self.has_caught_up.set(false);
    }

    /// Records that the request no longer has a need for which it was authorized. Otherwise a
    /// stream would depend on the ranges of all watches that it has ever had.
    pub(crate) fn release(&self, need: &Need) {
        if let Some(user) = self.user() {
            user.release(need);
        }
    }
}

impl fmt::Display for Caller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.principal.fmt(f)
    }
}
