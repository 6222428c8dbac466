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
//! A client without a valid credential is identified as `Caller::Unauthenticated` instead of being
//! rejected. Some calls need no credential, and each kind of call has its own error.

use solder_base::tls::Subject;
use solder_base::types::{AuthError, ROOT};
use solder_client::rpc::AuthUserChangePasswordRequest;
use solder_node::access::{CONSOLE, Login};
use solder_node::auth::{is_basic, parse_basic, parse_bearer};

use super::cookie::user_token;
use super::permission::{Caller, UserSession, authorization, credential, send_unauthorized};
use crate::api::Api;
use crate::api::codec::{ApiError, ApiResult, Code};
use crate::api::routes::Route;
use crate::http::{Closed, Exchange, Requester};

impl Api {
    /// Identifies the client, and serves the request for as long as the client has permission.
    pub(crate) async fn authenticate_and_serve(
        &self,
        route: Route,
        exchange: &mut Exchange<'_>,
    ) -> Result<(), Closed> {
        let caller = self.authenticate(&route, &exchange.requester()).await;
        match &caller {
            // This request's handle rejects writes until it is authorized. `None` allows them at
            // any auth revision (the version of the users and roles), because access tokens do not
            // depend on users.
            Caller::Access(_) => self.member.authorize(None),
            Caller::Unauthenticated(error) if needs_login(&route, exchange) => {
                return send_unauthorized(&route, exchange, &as_401(error)).await;
            }
            _ => {}
        }
        if route.is_authorized_once() {
            return self.serve(route, &caller, exchange).await;
        }
        self.serve_until_revoked(route, &caller, exchange).await
    }

    /// Identifies the client. The first case that applies decides:
    ///
    /// 1. A valid access token.
    /// 2. Without a credential header: the web UI's login cookie, or else the client certificate.
    /// 3. A header that starts with `CONSOLE`: a password reset, see `console_login`.
    /// 4. A user's name and password, or a login token.
    pub(crate) async fn authenticate(&self, route: &Route, requester: &Requester<'_>) -> Caller {
        let header = authorization(requester);
        let header = header.as_deref();
        let presented = credential(route, header, requester);
        if let Some(caller) = presented.and_then(|credential| self.access_caller(credential)) {
            return caller;
        }
        let Some(header) = header else {
            let token = user_token(requester).filter(|_| matches!(route, Route::WebUi(_)));
            return match token {
                // When the login expires, the web UI asks for the password again.
                Some(token) => self.verify_token(token).await.map_or_else(unauthenticated, user),
                None => self.certificate_login(requester),
            };
        };
        if let Some(digits) = header.strip_prefix(CONSOLE.as_bytes()) {
            return self.console_login(route, digits.trim_ascii(), requester).await;
        }
        let login = if is_basic(header) {
            self.password_login(header).await
        } else {
            match parse_bearer(header) {
                Some(token) => self.verify_token(token).await,
                None => Err(AuthError::InvalidToken.into()),
            }
        };
        match login {
            Ok(login) => user(login),
            Err(error) => {
                self.log_wrong_credential(requester);
                unauthenticated(error)
            }
        }
    }

    /// Recovers from a lost root password. A local client that proves it can write this board's
    /// data directory may set a new password, and do nothing else. `digits` is that proof.
    async fn console_login(
        &self,
        route: &Route,
        digits: &[u8],
        requester: &Requester<'_>,
    ) -> Caller {
        let sets_password = matches!(route, Route::Call(endpoint) if endpoint.handles::<AuthUserChangePasswordRequest>());
        let is_local = requester.peer().is_loopback() && !requester.is_forwarded();
        if !sets_password || !is_local || !self.member.auth().verify_console_proof(digits).await {
            return unauthenticated(AuthError::InvalidToken.into());
        }
        log::warn!("a local client with write access to the data directory is setting a password");
        let auth_revision = self.member.auth().users().revision;
        user(Login { user: ROOT.to_owned(), auth_revision })
    }

    async fn password_login(&self, header: &[u8]) -> ApiResult<Login> {
        let (user, password) = parse_basic(header).ok_or(AuthError::InvalidToken)?;
        match self.check_password(&user, password).await {
            Ok(auth_revision) => Ok(Login { user, auth_revision }),
            // Keep the message of a failed login, but use status 401, which makes browsers prompt
            // again.
            Err(error) if error == AuthError::WrongPassword.into() => {
                Err(error.with_code(Code::Unauthenticated))
            }
            Err(error) => Err(error),
        }
    }

    /// Authenticates the user named in a certificate that `--trusted-ca-file` covers. A member's
    /// certificate never counts as a user, because anyone with a board's SD card could then act as
    /// that user.
    fn certificate_login(&self, requester: &Requester<'_>) -> Caller {
        let Some(certificate) = requester.client_certificate() else {
            return unauthenticated(no_credential());
        };
        let is_member =
            |id: &Subject| self.member.auth().is_member_identity(&id.key_hash, &id.common_name);
        let subject = Subject::parse(&certificate).filter(|subject| !is_member(subject));
        let users = self.member.auth().users();
        match subject.filter(|subject| users.users.contains_key(&subject.common_name)) {
            Some(subject) => {
                user(Login { user: subject.common_name, auth_revision: users.revision })
            }
            None => {
                let reason = "the client certificate's common name matches no user, or the certificate \
                    belongs to a member";
                unauthenticated(ApiError::from(AuthError::UserNameEmpty).because(reason))
            }
        }
    }
}

fn user(login: Login) -> Caller {
    Caller::User(Box::new(UserSession { login, reads: Default::default() }))
}

fn unauthenticated(error: ApiError) -> Caller {
    Caller::Unauthenticated(Box::new(error))
}

fn no_credential() -> ApiError {
    let reason = "authentication is enabled. Use `--user NAME:PASSWORD`, `curl -u`, or an access token from \
        `solder access new`";
    ApiError::from(AuthError::UserNameEmpty).because(reason)
}

/// Returns whether the route rejects unauthenticated clients up front. The monitoring endpoints are
/// open over plain HTTP, as in etcd, but never over HTTPS.
fn needs_login(route: &Route, exchange: &Exchange<'_>) -> bool {
    match route {
        Route::Key(_) | Route::Services(_) | Route::SelfInfo(_) | Route::WebUi(_) => true,
        Route::Call(_) | Route::UnknownCall | Route::PublicWebUi(_) => false,
        _ => exchange.is_tls(),
    }
}

/// Converts the error for a missing credential to status 401, which makes browsers prompt for a
/// password.
fn as_401(error: &ApiError) -> ApiError {
    if error.cause == Some(AuthError::UserNameEmpty.into()) {
        ApiError::from(AuthError::InvalidToken).with_explanation(error.explanation.clone())
    } else {
        error.clone()
    }
}
