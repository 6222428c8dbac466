//! Identifies the client of a request when authentication is enabled.
//!
//! ```text
//!   Authorization: Basic ..             an access token, or a user's name and password
//!   Authorization: .., Bearer ..        an access token or a login token
//!   Grpc-Metadata-Token: ..             an access token or a login token, from etcd clients
//!   Cookie: ..                          an access token or a login token, from the web UI
//!   Sec-WebSocket-Protocol: Bearer, ..  an access token or a login token, from scripts in browsers
//!   (none)                              the user named in the client certificate
//! ```
//!
//! A client without a valid credential is identified as `Caller::Stranger` instead of being rejected. Some calls need
//! no credential, and each kind of call has its own error.

use solder_base::{
    tls::Subject,
    types::{AuthError, ROOT},
};
use solder_client::rpc::AuthUserChangePasswordRequest;
use solder_node::{
    auth::{basic, is_basic, token},
    member::{CONSOLE, Login},
};

use super::{
    cookie::user_token,
    permission::{Caller, LoggedIn, authorization, shown, unauthorized},
};
use crate::{
    api::{
        Api,
        forms::{Code, Refusal},
        routes::Route,
    },
    http::{Closed, Exchange, Requester},
};

impl Api {
    /// Identifies the client, and serves the request for as long as the client has permission.
    pub(crate) async fn serve_identified(
        &self,
        route: Route,
        exchange: &mut Exchange<'_>,
    ) -> Result<(), Closed> {
        let caller = self.identify(&route, &exchange.requester()).await;
        match &caller {
            // Access tokens do not depend on users or on the auth revision.
            Caller::Access(_) => self.member.allow(None),
            Caller::Stranger(refusal) if needs_login(&route, exchange) => {
                return unauthorized(&route, exchange, &for_browsers(refusal)).await;
            }
            _ => {}
        }
        if route.is_decided_once() {
            return self.serve(route, &caller, exchange).await;
        }
        self.serve_while_valid(route, &caller, exchange).await
    }

    pub(crate) async fn identify(&self, route: &Route, requester: &Requester<'_>) -> Caller {
        let header = authorization(requester);
        let header = header.as_deref();
        if let Some(caller) = shown(route, header, requester).and_then(|given| self.access(given)) {
            return caller;
        }
        let Some(header) = header else {
            let token = user_token(requester).filter(|_| matches!(route, Route::Browser(_)));
            return match token {
                // When the login expires, the web UI asks for the password again.
                Some(token) => self.login_of(token).await.map_or_else(stranger, user),
                None => self.by_certificate(requester),
            };
        };
        if let Some(digits) = header.strip_prefix(CONSOLE.as_bytes()) {
            return self.by_console(route, digits.trim_ascii(), requester).await;
        }
        let login = if is_basic(header) {
            self.by_password(header).await
        } else {
            match token(header) {
                Some(token) => self.login_of(token).await,
                None => Err(AuthError::InvalidToken.into()),
            }
        };
        match login {
            Ok(login) => user(login),
            Err(refusal) => {
                self.tell_of_wrong_credential(requester);
                stranger(refusal)
            }
        }
    }

    /// Recovers from a lost root password. A local client that proves it can write this board's data directory may set
    /// a new password, and do nothing else.
    async fn by_console(&self, route: &Route, digits: &[u8], requester: &Requester<'_>) -> Caller {
        let sets_password = matches!(route, Route::Call(row) if row.takes::<AuthUserChangePasswordRequest>());
        let is_here = requester.peer().is_loopback() && !requester.is_forwarded();
        if !sets_password || !is_here || !self.member.auth().is_from_console(digits).await {
            return stranger(AuthError::InvalidToken.into());
        }
        log::warn!("a password is set on this board by a client that can write its data");
        let at = self.member.auth().users().revision;
        user(Login { user: ROOT.to_owned(), at })
    }

    async fn by_password(&self, header: &[u8]) -> Result<Login, Refusal> {
        let (user, password) = basic(header).ok_or(AuthError::InvalidToken)?;
        match self.check_password(&user, password).await {
            Ok(at) => Ok(Login { user, at }),
            // Keep the message of a failed login, but use status 401, which makes browsers prompt again.
            Err(refusal) if refusal == AuthError::WrongPassword.into() => {
                Err(Refusal { code: Code::Unauthenticated, ..refusal })
            }
            Err(refusal) => Err(refusal),
        }
    }

    /// Authenticates the user named in a certificate that `--trusted-ca-file` covers. A member's certificate never
    /// counts as a user, because anyone with a board's SD card could then act as that user.
    fn by_certificate(&self, requester: &Requester<'_>) -> Caller {
        let Some(certificate) = requester.client_certificate() else { return stranger(no_credential()) };
        let subject = Subject::of(&certificate);
        let subject = subject.filter(|subject| !self.member.auth().is_of_member(&subject.key, &subject.common_name));
        let users = self.member.auth().users();
        match subject.filter(|subject| users.users.contains_key(&subject.common_name)) {
            Some(Subject { common_name, .. }) => user(Login { user: common_name, at: users.revision }),
            None => {
                let why = "the common name of this client's certificate is that of no user, or the certificate is a member's";
                stranger(Refusal::from(AuthError::UserNameEmpty).because(why))
            }
        }
    }
}

fn user(login: Login) -> Caller {
    Caller::User(Box::new(LoggedIn::new(login)))
}

fn stranger(refusal: Refusal) -> Caller {
    Caller::Stranger(Box::new(refusal))
}

fn no_credential() -> Refusal {
    let why = "authentication is enabled: use `--user NAME:PASSWORD`, `curl -u`, or an access made by `solder access new`";
    Refusal::from(AuthError::UserNameEmpty).because(why)
}

/// Returns whether the route rejects unauthenticated clients up front. The monitoring endpoints are open over plain
/// HTTP, as in etcd, but never over HTTPS.
fn needs_login(route: &Route, exchange: &Exchange<'_>) -> bool {
    match route {
        Route::Key(_) | Route::Services(_) | Route::Own(_) | Route::Browser(_) => true,
        Route::Call(_) | Route::NoCall | Route::OpenPage(_) => false,
        _ => exchange.is_tls(),
    }
}

/// Converts the error for a missing credential to status 401, which makes browsers prompt for a password.
fn for_browsers(refusal: &Refusal) -> Refusal {
    if refusal.message == AuthError::UserNameEmpty.to_string() {
        Refusal { explanation: refusal.explanation.clone(), ..AuthError::InvalidToken.into() }
    } else {
        refusal.clone()
    }
}
