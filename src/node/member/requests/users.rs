//! Users, roles and logins. Changes to users and roles go through the Raft log, so every member has a copy. A client
//! authenticates as a user with a login token.

use std::{
    rc::Rc,
    time::{Duration, Instant},
};

use solder_base::types::{AuthChange, AuthState, Command, Error};
use solder_core::replica::{Question, Reply};

use crate::member::engine::{
    handle::AuthHandle,
    logins::{Login, make_token, maker},
};

/// How long to wait for the feature level that supports users. A newly started cluster needs a moment to set its level.
const LEVEL_WITHIN: Duration = Duration::from_secs(3);

impl AuthHandle<'_> {
    /// Users and roles, as this board knows them.
    pub fn users(self) -> Rc<AuthState> {
        self.engine.look(|core| core.member_table.users.clone())
    }

    /// Like `users`, but linearizable: includes every change that was acknowledged before this call.
    pub async fn newest_users(self) -> Result<Rc<AuthState>, Error> {
        self.member.read_barrier().await?;
        Ok(self.users())
    }

    pub async fn change_users(self, change: AuthChange) -> Result<(), Error> {
        let command = Command::Auth(change);
        self.engine.until_within(LEVEL_WITHIN, |core| core.is_known_to_all(&command)).await;
        self.member.propose_for_client(&command).await.map(drop)
    }

    /// Returns once the condition no longer holds for the users and roles that this board knows. Cancel-safe.
    pub async fn while_users(self, holds: impl Fn(&AuthState) -> bool) {
        self.until_accesses(|core| !holds(&core.member_table.users)).await;
    }

    /// Issues a token for a user whose password has been verified. The token expires after `ttl` without use.
    pub fn log_in(self, login: Login, ttl: Duration) -> String {
        let token = make_token(self.member.id());
        self.engine.logins.borrow_mut().add(token.clone(), login, ttl, Instant::now());
        token
    }

    /// Looks up the login for a token. A token from another member is verified with that member once, and then cached
    /// until it is unused for `ttl`. Returns `None` if the token is invalid or expired, or if its issuer is
    /// unreachable.
    pub async fn login(self, token: &str, ttl: Duration) -> Option<Login> {
        if let Some(login) = self.login_here(token) {
            return Some(login);
        }
        let maker = maker(token).filter(|maker| *maker != self.member.id())?;
        if !self.engine.look(|core| core.membership().contains(maker)) {
            return None;
        }
        let reply = self.engine.ask_of(maker, Question::Login(token.to_owned())).await?;
        let Reply::Login(Some((user, at))) = reply else { return None };
        let login = Login { user, at };
        self.engine.logins.borrow_mut().add(token.to_owned(), login.clone(), ttl, Instant::now());
        Some(login)
    }

    /// Is this the key or the name of a member? Members whose keys are not known here are recognized by name.
    pub fn is_of_member(self, key: &[u8; 32], name: &str) -> bool {
        self.engine.look(|core| {
            let members = core.membership().members();
            let mut rows = members.filter_map(|id| core.member_table.row(id));
            rows.any(|row| row.key[..] == key[..] || (row.key.is_empty() && row.name == name))
        })
    }

    fn login_here(self, token: &str) -> Option<Login> {
        self.engine.logins.borrow_mut().used(token, Instant::now())
    }

    /// The response to another member that wants to verify a token issued by this member.
    pub(super) fn reply_of_login(self, token: &str) -> Reply {
        Reply::Login(self.login_here(token).map(|login| (login.user, login.at)))
    }
}
