//! Users, roles and logins. Changes to users and roles go through the Raft log, so every member has
//! a copy. A client authenticates as a user with a login token.

use std::rc::Rc;
use std::time::{Duration, Instant};

use solder_base::types::reserved::{ACCESS_PREFIX, STOLEN_JWT_KEY_PREFIX};
use solder_base::types::{AuthState, Bytes, Error, LeaseId};
use solder_event_loop::internal_keys::put;
use solder_replica::{PeerRequest, PeerResponse};

use super::Access;
use super::logins::{Login, generate_token, issuer};
use crate::credentials::Jwt;

impl Access {
    /// Users and roles, as this board knows them.
    pub fn users(&self) -> Rc<AuthState> {
        self.engine.member_table().users.clone()
    }

    /// Returns whether authentication is enabled, as far as this board knows.
    pub fn is_enabled(&self) -> bool {
        self.engine.member_table().users.is_enabled
    }

    /// Waits until this board has applied every acknowledged change to the users and tokens.
    pub async fn catch_up(&self) -> Result<(), Error> {
        self.engine.catch_up().await
    }

    /// Like `users`, but linearizable: includes every change that was acknowledged before this
    /// call.
    pub async fn users_linearizable(&self) -> Result<Rc<AuthState>, Error> {
        self.engine.read_barrier().await?;
        Ok(self.users())
    }

    /// Returns once the condition no longer holds for the users and roles that this board knows.
    /// Cancel-safe.
    pub async fn wait_while_users(&self, condition: impl Fn(&AuthState) -> bool) {
        self.waiters.wait_until(|| !condition(&self.users())).await;
    }

    /// Issues a token for a user whose password has been verified. The token expires after `ttl`
    /// without use.
    pub fn issue_login_token(&self, login: Login, ttl: Duration) -> String {
        let token = generate_token(self.engine.id());
        self.logins.borrow_mut().add(token.clone(), login, ttl, Instant::now());
        token
    }

    /// Looks up the login for a token. A token from another member is verified with that member
    /// once, and then cached until it is unused for `ttl`. Returns `None` if the token is invalid
    /// or expired, or if its issuer is unreachable.
    pub async fn verify_login_token(&self, token: &str, ttl: Duration) -> Option<Login> {
        if let Some(login) = self.local_login(token) {
            return Some(login);
        }

        let issuer_id = issuer(token)?;
        if issuer_id == self.engine.id() || !self.engine.membership().contains(issuer_id) {
            return None;
        }

        let reply =
            self.engine.peer_calls().call(issuer_id, PeerRequest::Login(token.to_owned())).await?;
        let PeerResponse::Login(Some((user, auth_revision))) = reply else { return None };

        let login = Login { user, auth_revision };
        self.logins.borrow_mut().add(token.to_owned(), login.clone(), ttl, Instant::now());
        Some(login)
    }

    /// Makes all boards stop using this key for JSON Web Tokens, with which a thief could log in as
    /// any user.
    pub async fn report_stolen_jwt_key(&self, jwt: &Jwt) -> Result<(), Error> {
        let key = format!("{ACCESS_PREFIX}{STOLEN_JWT_KEY_PREFIX}{}", jwt.fingerprint());
        self.certificates.write_rows(vec![put(key, Bytes::default(), LeaseId::NONE)]).await
    }

    pub fn is_jwt_key_stolen(&self, jwt: &Jwt) -> bool {
        self.cache.borrow().stolen_jwt_keys.iter().any(|stolen| stolen == jwt.fingerprint())
    }

    /// Returns whether a client certificate with this key hash and common name belongs to a member.
    /// Such a certificate must not log in as the user of the same name. Members whose keys are not
    /// known here are recognized by name.
    pub fn is_member_identity(&self, key: &[u8; 32], name: &str) -> bool {
        let table = self.engine.member_table();
        let membership = self.engine.membership();

        let mut rows = membership.members().filter_map(|id| table.row(id));
        rows.any(|row| row.key[..] == key[..] || (row.key.is_empty() && row.name == name))
    }

    /// Looks up a token in this member's memory, and extends its lifetime.
    fn local_login(&self, token: &str) -> Option<Login> {
        self.logins.borrow_mut().touch(token, Instant::now())
    }

    /// The response to another member that wants to verify a token issued by this member.
    pub fn login_reply(&self, token: &str) -> PeerResponse {
        let login = self.local_login(token);
        PeerResponse::Login(login.map(|login| (login.user, login.auth_revision)))
    }
}
