//! Users and roles: changes go through the log, and each member knows the result. Logins, by which clients show that they are a
//! user.

use std::{
    cell::Cell,
    rc::Rc,
    time::{Duration, Instant},
};

use crate::{
    replica::{Question, Reply},
    types::{AuthChange, AuthState, Command, Error},
};

use crate::member::engine::{
    handle::Member,
    logins::{Login, make_token, maker},
};

/// A board that has just started needs a moment before the cluster has a level, and with it users.
const LEVEL_WITHIN: Duration = Duration::from_secs(3);

impl Member {
    /// Users and roles, as this board knows them.
    pub fn users(&self) -> Rc<AuthState> {
        self.engine.look(|core| core.member_table.users.clone())
    }

    /// The same, with every change that was acknowledged before this call.
    pub async fn newest_users(&self) -> Result<Rc<AuthState>, Error> {
        self.read_barrier().await?;
        Ok(self.users())
    }

    pub async fn change_users(&self, change: AuthChange) -> Result<(), Error> {
        let command = Command::Auth(change);
        self.engine.until_within(LEVEL_WITHIN, |core| core.is_known_to_all(&command)).await;
        self.propose_for_client(&command).await.map(drop)
    }

    /// A handle for the requests of one client, whose writes are refused until `allow` was called.
    pub fn for_client(&self) -> Member {
        Member { engine: self.engine.clone(), allowed_at: Cell::new(Some(0)) }
    }

    /// From now on this handle's writes are allowed, as long as the auth revision stays the same. `None`: whatever it becomes.
    pub fn allow(&self, auth_revision: Option<u64>) {
        self.allowed_at.set(auth_revision);
    }

    /// Returns once the condition no longer holds for the users and roles that this board knows. Cancel-safe.
    pub async fn while_users(&self, holds: impl Fn(&AuthState) -> bool) {
        self.until_accesses(|core| !holds(&core.member_table.users)).await;
    }

    /// Makes a token for a user whose password was right. It ends when it was not used for `ttl`.
    pub fn log_in(&self, login: Login, ttl: Duration) -> String {
        let token = make_token(self.id());
        self.engine.logins.borrow_mut().add(token.clone(), login, ttl, Instant::now());
        token
    }

    /// The login of a token. Another member's token is asked about once, and from then on known here for `ttl` after each use.
    /// `None`: it is no token, has expired, or its member cannot be reached.
    pub async fn login(&self, token: &str, ttl: Duration) -> Option<Login> {
        if let Some(login) = self.login_here(token) {
            return Some(login);
        }
        let maker = maker(token).filter(|maker| *maker != self.id())?;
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
    pub fn is_of_member(&self, key: &[u8; 32], name: &str) -> bool {
        self.engine.look(|core| {
            let members = core.membership().members();
            let mut rows = members.filter_map(|id| core.member_table.row(id));
            rows.any(|row| row.key[..] == key[..] || (row.key.is_empty() && row.name == name))
        })
    }

    fn login_here(&self, token: &str) -> Option<Login> {
        self.engine.logins.borrow_mut().used(token, Instant::now())
    }

    /// The answer to another member that was shown this member's token.
    pub(super) fn reply_of_login(&self, token: &str) -> Reply {
        Reply::Login(self.login_here(token).map(|login| (login.user, login.at)))
    }
}
