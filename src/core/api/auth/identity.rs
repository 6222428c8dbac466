//! Identifies the client of a request as a [`Caller`].
//!
//! While authentication (etcd's switch for users and roles) is disabled, `identify_caller` either
//! trusts a client or requires an access token. A token that is presented always applies. While
//! authentication is enabled, `authenticate` accepts:
//!
//! ```text
//!   Authorization: Basic ..             an access token, or a user's name and password
//!   Authorization: .., Bearer ..        an access token or a login token
//!   Grpc-Metadata-Token: ..             either kind of token, from etcd clients
//!   X-Consul-Token: .., ?token=..       either kind of token, on Consul's routes
//!   Cookie: ..                          either kind of token, from the web UI
//!   Sec-WebSocket-Protocol: Bearer, ..  either kind of token, from scripts in browsers
//!   (none)                              the user named in the client certificate
//! ```
//!
//! An access token is Solder's own credential, and has its own rights. A *login token* stands for a
//! user whose password has been verified.
//!
//! `authenticate` identifies a client without a valid credential as `Caller::Unauthenticated`
//! instead of rejecting it. Some calls need no credential, and each kind of call has its own error.

use std::cell::RefCell;

use solder_base::tls::Subject;
use solder_base::types::{AuthError, ROOT};
use solder_client::rpc::{
    AuthUserChangePasswordRequest, AuthenticateRequest, LeaseGrantRequest, LeaseRevokeRequest,
    LockRequest,
};
use solder_cluster::access::{CONSOLE, Login, UNIT_SCHEME};
use solder_cluster::auth::{Credential, is_basic, parse_basic, parse_bearer};
use solder_http::{Closed, Exchange, Requester};

use super::cookie::user_token;
use super::credentials::{access_token, route_authorization, send_unauthorized};
use super::permission::{Caller, TokenGrant, UserSession};
use crate::Api;
use crate::codec::{ApiError, ApiResult, Code};
use crate::routes::{Credentials, Route};

impl Api {
    /// Identifies the client while authentication is disabled. Fails if the client needs a
    /// credential and has not sent a valid one.
    pub(crate) fn identify_caller(
        &self,
        route: &Route,
        requester: &Requester<'_>,
    ) -> ApiResult<Caller> {
        // The web UI's static files and login never need a token.
        if route.credentials() == Credentials::None {
            return Ok(Caller::Trusted);
        }

        let header = route_authorization(route, requester);
        let header = header.as_deref();
        if !self.needs_access_token(route, header, requester) {
            self.anonymous_machines.record(route, requester);
            return Ok(Caller::Trusted);
        }

        let credential = access_token(route, header, requester);
        let is_presented = header.is_some() || credential.is_some();
        if let Some(credential) = credential
            && let Some(caller) = self.token_caller(credential)
        {
            return Ok(caller);
        }

        if is_presented {
            self.log_wrong_credential(requester);
        }
        let error = ApiError::no_credential(is_presented);

        // etcd clients log in first, so the access token's name and secret may be in the body of
        // this request.
        let is_login =
            matches!(route, Route::Call(endpoint) if endpoint.handles::<AuthenticateRequest>());
        if is_login { Ok(unauthenticated(error)) } else { Err(error) }
    }

    /// While authentication is disabled, a client needs an access token in these cases:
    ///
    /// - It presents one. Its limits then apply on the board itself too, as they do elsewhere.
    /// - It uses HTTPS without a trusted client certificate. Open HTTPS, such as that of
    ///   `--auto-tls`, counts as plain HTTP.
    /// - It uses plain HTTP through a proxy, whose address says nothing about its clients. A public
    ///   discovery service is exempt.
    /// - It uses plain HTTP and sends a password to `/kv/`. None is required, but a wrong one must
    ///   not appear to work.
    /// - It is a service's health check, and requests more than a monitoring endpoint.
    fn needs_access_token(
        &self,
        route: &Route,
        header: Option<&[u8]>,
        requester: &Requester<'_>,
    ) -> bool {
        if self.presents_access_token(route, header, requester) {
            return true;
        }
        if requester.is_restricted_tls() {
            return requester.client_certificate().is_none();
        }

        let sends_kv_password = matches!(route, Route::Key(_)) && header.is_some_and(is_basic);
        sends_kv_password || self.is_indirect(route, requester)
    }

    /// Tells whether the client is hidden behind a proxy or a health check, and so needs a credential
    /// even over plain HTTP.
    fn is_indirect(&self, route: &Route, requester: &Requester<'_>) -> bool {
        let is_public = matches!(route, Route::Discovery(_)) && self.options.discovery.public;
        (requester.is_forwarded() && !is_public) || is_check_beyond_monitoring(route, requester)
    }

    fn presents_access_token(
        &self,
        route: &Route,
        header: Option<&[u8]>,
        requester: &Requester<'_>,
    ) -> bool {
        let is_well_formed = access_token(route, header, requester).is_some();
        match header.and_then(Credential::name_in) {
            Some(name) => self.is_meant_as_access_token(&name, is_well_formed),
            None => is_well_formed,
        }
    }

    /// Tells an access token, which may be expired or mistyped, from the credentials that mean
    /// nothing while authentication is disabled: etcd's and Consul's tokens, and users' passwords.
    pub(crate) fn is_meant_as_access_token(&self, name: &str, is_well_formed: bool) -> bool {
        let is_token_name = self.member.auth().is_token_name(name);
        if self.member.auth().users().users.contains_key(name) {
            // A password can have the form of a token's secret.
            is_token_name && is_well_formed
        } else {
            is_token_name || is_well_formed
        }
    }

    /// Returns the caller for an access token, or `None` if the credential is not valid.
    pub(crate) fn token_caller(&self, credential: Credential) -> Option<Caller> {
        let rights = self.member.auth().rights(&credential)?;
        Some(Caller::AccessToken(Box::new(TokenGrant { credential, rights })))
    }

    /// Serves a request while authentication is enabled. Identifies the client, and ends a
    /// long-running response if the client loses its permission.
    pub(crate) async fn authenticate_and_serve(
        &self,
        route: Route,
        exchange: &mut Exchange<'_>,
    ) -> Result<(), Closed> {
        let caller = self.authenticate(&route, &exchange.requester()).await;
        match &caller {
            // `self.member` is this request's own handle, and rejects writes until it is
            // authorized. `None` allows them at any auth revision (the version of the users and
            // roles), because access tokens do not depend on users.
            Caller::AccessToken(_) => self.member.authorize(None),
            Caller::Unauthenticated(error) if self.needs_login(&route, &exchange.requester()) => {
                return send_unauthorized(&route, exchange, &as_401(error)).await;
            }
            _ => {}
        }

        if route.is_authorized_once() {
            return self.serve(route, &caller, exchange).await;
        }
        self.serve_until_revoked(route, &caller, exchange).await
    }

    /// Returns whether the route rejects unauthenticated clients up front. The monitoring endpoints
    /// are open over plain HTTP, as in etcd, but not through a proxy or over restricted HTTPS.
    fn needs_login(&self, route: &Route, requester: &Requester<'_>) -> bool {
        match route.credentials() {
            Credentials::Header | Credentials::Cookie | Credentials::Consul => true,
            Credentials::None | Credentials::Call => false,
            Credentials::Optional => {
                requester.is_restricted_tls() || self.is_indirect(route, requester)
            }
        }
    }

    /// Identifies the client while authentication is enabled. The first case that applies decides:
    ///
    /// 1. A valid access token.
    /// 2. Without a credential header: the web UI's login cookie, or else the client certificate.
    /// 3. A header that starts with `CONSOLE`: root on this board, see `console_login`.
    /// 4. A header that starts with `UNIT_SCHEME`: a service on this board, see `unit_login`.
    /// 5. A user's name and password, or a login token.
    pub(crate) async fn authenticate(&self, route: &Route, requester: &Requester<'_>) -> Caller {
        let header = route_authorization(route, requester);
        let header = header.as_deref();
        if let Some(credential) = access_token(route, header, requester)
            && let Some(caller) = self.token_caller(credential)
        {
            return caller;
        }

        let Some(header) = header else {
            return self.cookie_or_certificate_login(route, requester).await;
        };
        if let Some(proof) = header.strip_prefix(CONSOLE.as_bytes()) {
            return self.console_login(route, proof.trim_ascii(), requester).await;
        }
        if let Some(token) = header.strip_prefix(UNIT_SCHEME.as_bytes()) {
            return Box::pin(self.unit_login(token, requester)).await;
        }

        let login = if is_basic(header) {
            self.password_login(header).await
        } else if let Some(token) = parse_bearer(header) {
            self.verify_token(token).await
        } else {
            Err(AuthError::InvalidToken.into())
        };
        match login {
            Ok(login) => logged_in(login),
            Err(error) => {
                self.log_wrong_credential(requester);
                unauthenticated(error)
            }
        }
    }

    /// Identifies a client that has sent no credential header.
    async fn cookie_or_certificate_login(
        &self,
        route: &Route,
        requester: &Requester<'_>,
    ) -> Caller {
        if route.credentials() == Credentials::Cookie
            && let Some(token) = user_token(requester)
        {
            return match self.verify_token(token).await {
                Ok(login) => logged_in(login),
                // When the login expires, the web UI asks for the password again.
                Err(error) => unauthenticated(error),
            };
        }

        self.certificate_login(requester)
    }

    /// A local client that proves it can write this board's data directory may replace a lost
    /// password, and hold a lock during an upgrade.
    async fn console_login(
        &self,
        route: &Route,
        proof: &[u8],
        requester: &Requester<'_>,
    ) -> Caller {
        let Route::Call(endpoint) = route else {
            return unauthenticated(AuthError::InvalidToken.into());
        };
        let sets_password = endpoint.handles::<AuthUserChangePasswordRequest>();
        let is_allowed = sets_password
            || endpoint.handles::<LeaseGrantRequest>()
            || endpoint.handles::<LockRequest>()
            || endpoint.handles::<LeaseRevokeRequest>();
        let is_local = requester.peer().is_loopback() && !requester.is_forwarded();
        if !is_allowed || !is_local {
            return unauthenticated(AuthError::InvalidToken.into());
        }

        let is_proven = self.member.auth().verify_console_proof(proof).await;
        if !is_proven {
            return unauthenticated(AuthError::InvalidToken.into());
        }

        if sets_password {
            log::warn!(
                "a local client with write access to the data directory is setting a password"
            );
        }
        let auth_revision = self.member.auth().users().revision;
        logged_in(Login { user: ROOT.to_owned(), auth_revision })
    }

    /// Checks the user name and password in a `Basic` header.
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
            return unauthenticated(login_required());
        };

        let users = self.member.auth().users();
        if let Some(subject) = Subject::parse(&certificate)
            && !self.member.auth().is_member_identity(&subject.key_hash, &subject.common_name)
            && users.users.contains_key(&subject.common_name)
        {
            return logged_in(Login { user: subject.common_name, auth_revision: users.revision });
        }

        let reason = "the client certificate's common name matches no user, or the certificate \
                      belongs to a member";
        unauthenticated(ApiError::from(AuthError::UserNameEmpty).because(reason))
    }
}

fn logged_in(login: Login) -> Caller {
    Caller::User(Box::new(UserSession { login, reads: RefCell::default() }))
}

fn unauthenticated(error: ApiError) -> Caller {
    Caller::Unauthenticated(Box::new(error))
}

fn login_required() -> ApiError {
    let reason = "authentication is enabled. Use `--user NAME:PASSWORD`, `curl -u`, or an access \
                  token from `solder access new`";
    ApiError::from(AuthError::UserNameEmpty).because(reason)
}

/// A client with a limited token can choose the URL of a health check, so the check must bring its
/// own credential. Even the status of a GET reveals whether a key exists.
fn is_check_beyond_monitoring(route: &Route, requester: &Requester<'_>) -> bool {
    requester.is_health_check() && !matches!(route, Route::Probe(_) | Route::Metrics)
}

/// Converts the error for a missing credential to status 401, which makes browsers prompt for a
/// password.
fn as_401(error: &ApiError) -> ApiError {
    // `UserNameEmpty` is etcd's error for a missing credential.
    if error.cause == Some(AuthError::UserNameEmpty.into()) {
        ApiError::from(AuthError::InvalidToken).with_explanation(error.explanation.clone())
    } else {
        error.clone()
    }
}
