//! Identifies clients. Users log in with a password and receive a login token. Laptops, phones and
//! programs on other machines present an access token.
//!
//! - `users`, `logins`: users, roles and login tokens.
//! - `tokens`, `url`, `revoked`, `expiry`: creating, revoking and expiring access tokens.
//! - `token_cache`: the copy in memory against which each request is checked.
//! - `browser_login`, `board_token`: the credentials of browsers and of the boards themselves.
//! - `console`: proof that a client has administrator rights on this board.
//! - `unit_token`: the credentials of this board's systemd services.
//! - `running_command`: which commands on this board have no credential.

mod board_token;
mod browser_login;
mod console;
mod error;
mod expiry;
mod logins;
mod revoked;
mod running_command;
mod token_cache;
mod tokens;
mod unit_token;
mod url;
mod users;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use futures_lite::FutureExt as _;
use solder_base::types::Term;
use solder_engine::EngineEvent;
use solder_event_loop::{EngineHandle, Waiters};
use solder_join::Joining;
use solder_join::certificates::Certificates;
use solder_raft::Node;

pub use self::console::{SCHEME as CONSOLE, prove as prove_console, withdraw as withdraw_console};
pub use self::error::AccessError;
pub use self::logins::Login;
use self::logins::Logins;
pub use self::running_command::RunningCommand;
pub use self::token_cache::limited_tokens;
use self::token_cache::{TokenCache, is_client_token};
pub use self::tokens::{AccessTokenInfo, NewAccessToken};
use self::unit_token::UnitTokens;
pub use self::unit_token::{SCHEME as UNIT_SCHEME, issue as issue_unit_token};
pub use self::url::{AccessUrl, AccessUrlError};
use crate::credentials::{Credential, Rights};

/// A credential that was valid when it was presented, and its rights.
pub struct TokenGrant {
    pub credential: Credential,
    pub rights: Rights,
    /// The hash of the secret, so that each later check is cheap.
    hash: [u8; 32],
}

/// Users, logins and access tokens.
pub struct Access {
    engine: Rc<EngineHandle>,
    certificates: Rc<Certificates>,
    /// Creates the cluster's CA if the first access token needs one.
    joining: Rc<Joining>,
    /// What clients must pin while the board serves a certificate from a file.
    provided_pin: Cell<Option<[u8; 32]>>,
    cache: RefCell<TokenCache>,
    logins: RefCell<Logins>,
    unit_tokens: RefCell<UnitTokens>,
    /// Woken when the tokens, the members or the users may have changed.
    waiters: Waiters,
    /// Counts the events that may have changed the tokens, the members or the users.
    changes: Cell<u64>,
    /// The Raft term in which this member stopped before its current run.
    term_at_start: Term,
}

impl Access {
    pub fn new(
        engine: Rc<EngineHandle>,
        certificates: Rc<Certificates>,
        joining: Rc<Joining>,
    ) -> Access {
        let term_at_start = engine.read_raft(Node::term);
        Access {
            term_at_start,
            engine,
            certificates,
            joining,
            provided_pin: Cell::default(),
            cache: RefCell::default(),
            logins: RefCell::default(),
            unit_tokens: RefCell::default(),
            waiters: Waiters::default(),
            changes: Cell::default(),
        }
    }

    /// Runs the background tasks. Never returns.
    pub async fn run(&self) {
        self.expire_tokens().or(self.publish_own_token()).await;
    }

    pub fn handle_event(&self, event: &EngineEvent) {
        match event {
            EngineEvent::AccessRows { rows, cluster_ids } => {
                self.cache.borrow_mut().update(rows, *cluster_ids);
            }
            EngineEvent::MembersChanged => {}
            _ => return,
        }
        self.changes.update(|count| count + 1);
        self.waiters.wake_all();
    }

    /// A number that changes whenever this board applies a change to the tokens or the users, or
    /// finds that a token has expired.
    pub fn change_count(&self) -> u64 {
        self.changes.get()
    }

    /// Waits until `find` returns a value, which may depend on the tokens and the users.
    /// Cancel-safe.
    pub fn wait_for<T>(&self, find: impl FnMut() -> Option<T>) -> impl Future<Output = T> {
        self.waiters.wait_for(find)
    }

    /// Returns `None` if the credential is wrong or no longer valid.
    pub fn grant(&self, credential: Credential) -> Option<TokenGrant> {
        let hash = credential.secret.hash();
        let rights = self.with_rights(&credential, &hash, Rights::clone)?;
        Some(TokenGrant { credential, rights, hash })
    }

    /// Returns whether the credential still has the granted rights.
    pub fn is_granted(&self, grant: &TokenGrant) -> bool {
        let is_unchanged = |rights: &Rights| *rights == grant.rights;
        self.with_rights(&grant.credential, &grant.hash, is_unchanged).unwrap_or(false)
    }

    fn with_rights<T>(
        &self,
        credential: &Credential,
        hash: &[u8; 32],
        inspect: impl FnOnce(&Rights) -> T,
    ) -> Option<T> {
        if let Some(rights) = self.unit_tokens.borrow().rights(credential) {
            return Some(inspect(rights));
        }

        let cache = self.cache.borrow();
        cache.effective_rights(&credential.name, hash, &self.engine.membership()).map(inspect)
    }

    /// Returns whether any client has an access token. The boards' own tokens do not count.
    pub fn has_client_tokens(&self) -> bool {
        self.cache.borrow().has_client_tokens()
    }

    /// Returns whether an access token with this name exists, and has not expired.
    pub fn is_token_valid(&self, name: &str) -> bool {
        self.cache.borrow().tokens().get(name).is_some_and(|token| !token.is_expired())
    }

    /// Returns whether the token may have expired while this member was not running, without any
    /// board knowing it. See `expiry` for the limits of a token.
    ///
    /// The token's lease rules that out if the cluster has kept its leader in the meantime.
    pub fn may_have_expired_unseen(&self, name: &str) -> bool {
        let cache = self.cache.borrow();
        let Some(token) = cache.tokens().get(name) else { return false };
        let has_kept_leader = self.engine.read_raft(Node::term) == self.term_at_start;
        !token.lease.is_none() && !token.has_known_end() && !has_kept_leader
    }

    /// The valid tokens [for single devices](Rights::is_for_single_devices) by name, each with the
    /// hash of its secret.
    pub fn single_device_tokens(&self) -> BTreeMap<String, [u8; 32]> {
        let mut tokens = BTreeMap::new();
        for (name, token) in self.cache.borrow().tokens() {
            if is_client_token(name)
                && token.access.rights.is_for_single_devices()
                && !token.is_expired()
            {
                tokens.insert(name.clone(), token.access.hash);
            }
        }
        tokens
    }

    /// The names of the clients' stored tokens, each with the result of `is_token_valid`.
    pub fn token_validity(&self) -> BTreeMap<String, bool> {
        let cache = self.cache.borrow();
        let tokens = cache.tokens().iter().filter(|(name, _)| is_client_token(name));
        tokens.map(|(name, token)| (name.clone(), !token.is_expired())).collect()
    }

    /// Waits until `token_validity` differs from `known`. Cancel-safe.
    pub async fn wait_validity_changed(&self, known: &BTreeMap<String, bool>) {
        self.waiters.wait_until(|| self.token_validity() != *known).await;
    }

    /// Waits until `has_client_tokens` returns `expected`.
    pub async fn wait_client_tokens(&self, expected: bool) {
        self.waiters.wait_until(|| self.has_client_tokens() == expected).await;
    }
}
