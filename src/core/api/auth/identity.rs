//! Identifies the client of a request as a [`Caller`].
//!
//! While authentication (etcd's switch for users and roles) is disabled, a client is either trusted
//! or needs an access token. A token that is presented always applies. While authentication is
//! enabled, `authenticate` accepts:
//!
//! ```text
//!   Authorization: Basic ..             an access token, or a user's name and password
//!   Authorization: .., Bearer ..        an access token or a login token
//!   Grpc-Metadata-Token: ..             either kind of token, from etcd clients
//!   (`ExtensionRoute::token`)           either kind of token, where an extension has found it
//!   Cookie: ..                          either kind of token, from the web UI
//!   Sec-WebSocket-Protocol: Bearer, ..  either kind of token, from scripts in browsers
//!   (none)                              the user named in the client certificate
//! ```
//!
//! An access token is Solder's own credential, and has its own rights. A *login token* stands for a
//! user whose password has been verified.
//!
//! `authenticate` identifies a client without a valid credential as `Principal::Unauthenticated`
//! instead of rejecting it. Some calls need no credential, and each kind of call has its own error.

use solder_auth::{CONSOLE, Credential, Login, UNIT_SCHEME, is_basic, parse_basic, parse_bearer};
use solder_base::tls::Subject;
use solder_base::types::{AuthError, ROOT};
use solder_client::rpc::{
    AuthUserChangePasswordRequest, AuthenticateRequest, LeaseGrantRequest, LeaseRevokeRequest,
    LockRequest,
};
use solder_http::Requester;

use super::caller::{Caller, Principal};
use super::cookie::user_token;
use super::credentials::{access_token, route_authorization};
use super::user_session::{Expiry, UserSession};
use crate::Api;
use crate::codec::{ApiError, ApiResult, Code};
use crate::routes::{Credentials, Route};

impl Api {
    /// Identifies the most common client: one that needs no credential, and has sent none. Any other
    /// client needs `identify`.
    pub(crate) fn identify_trusted(
        &self,
        route: &Route,
        requester: &Requester<'_>,
    ) -> Option<Caller> {
        if self.member.auth().is_enabled()
            || route.credentials() == Credentials::None
            || route_authorization(route, requester).is_some()
            || self.needs_access_token(route, None, requester)
        {
            return None;
        }

        self.anonymous_machines.record(route, requester);
        let is_open = true;
        Some(Caller::new(Principal::Trusted, is_open))
    }

    /// Identifies any client. `self` must be the request's own instance. Fails if authentication is
    /// disabled, and the client needs an access token and has not sent a valid one.
    pub(crate) async fn identify(
        &self,
        route: &Route,
        requester: &Requester<'_>,
    ) -> ApiResult<Caller> {
        let header = route_authorization(route, requester);
        let header = header.as_deref();

        let changes_before = self.member.auth().change_count();
        let mut principal = self.find_principal(route, header, requester).await;
        let must_catch_up = self.may_be_outdated(&principal, route, header, requester);
        if must_catch_up {
            self.try_to_catch_up().await;
            if self.member.auth().change_count() != changes_before {
                principal = Box::pin(self.find_principal(route, header, requester)).await;
            }
        }

        let is_rejected = matches!(principal, Err(_) | Ok(Principal::Unauthenticated(_)));
        if is_rejected && is_presented(route, header, requester) {
            self.log_wrong_credential(requester);
        }

        let caller = Caller::new(principal?, self.is_open(route, requester));
        caller.has_caught_up.set(must_catch_up || route.is_monitoring());
        Ok(caller)
    }

    async fn find_principal(
        &self,
        route: &Route,
        header: Option<&[u8]>,
        requester: &Requester<'_>,
    ) -> ApiResult<Principal> {
        if self.member.auth().is_enabled() {
            Ok(self.authenticate(route, header, requester).await)
        } else {
            self.trust_or_require_token(route, header, requester)
        }
    }

    /// Returns whether a change that this board has not applied yet may identify the client better:
    /// a new token, user or password, or that authentication was enabled or disabled.
    fn may_be_outdated(
        &self,
        principal: &ApiResult<Principal>,
        route: &Route,
        header: Option<&[u8]>,
        requester: &Requester<'_>,
    ) -> bool {
        if route.is_monitoring() || route.credentials() == Credentials::None {
            return false;
        }

        match principal {
            Ok(Principal::Board | Principal::AccessToken(_) | Principal::User(_)) => false,
            Ok(Principal::Trusted) => header.is_some() && self.has_root_user(),
            // A call without any credential may need none. If it does, `authorize` catches up.
            Ok(Principal::Unauthenticated(_)) | Err(_) => {
                route.credentials() != Credentials::Call
                    || header.is_some()
                    || requester.client_certificate().is_some()
            }
        }
    }

    /// Identifies the client while authentication is disabled.
    fn trust_or_require_token(
        &self,
        route: &Route,
        header: Option<&[u8]>,
        requester: &Requester<'_>,
    ) -> ApiResult<Principal> {
        // The web UI's static files and login never need a token.
        if route.credentials() == Credentials::None {
            return Ok(Principal::Trusted);
        }
        if !self.needs_access_token(route, header, requester) {
            self.anonymous_machines.record(route, requester);
            return Ok(Principal::Trusted);
        }

        if let Some(credential) = access_token(route, header, requester)
            && let Some(principal) = self.token_principal(credential)
        {
            return Ok(principal);
        }

        let error = if is_presented(route, header, requester) {
            ApiError::wrong_credential()
        } else {
            ApiError::missing_credential()
        };

        // etcd clients log in first, so the access token's name and secret may be in the body of
        // this request.
        let is_login =
            matches!(route, Route::Call(endpoint) if endpoint.handles::<AuthenticateRequest>());
        if is_login { Ok(Principal::Unauthenticated(error)) } else { Err(error) }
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
        let sends_kv_password = !requester.is_restricted_tls()
            && matches!(route, Route::Key(_))
            && header.is_some_and(is_basic);

        sends_kv_password
            || !self.is_open(route, requester)
            || self.presents_access_token(route, header, requester)
    }

    /// Returns whether the connection needs no credential while authentication is disabled.
    fn is_open(&self, route: &Route, requester: &Requester<'_>) -> bool {
        if requester.is_restricted_tls() {
            requester.client_certificate().is_some()
        } else {
            !self.is_indirect(route, requester)
        }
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
    /// nothing while authentication is disabled: other servers' tokens, and users' passwords.
    pub(crate) fn is_meant_as_access_token(&self, name: &str, is_well_formed: bool) -> bool {
        let is_token_name = self.member.auth().is_token_name(name);
        if self.member.auth().users().users.contains_key(name) {
            // A password can have the form of a token's secret.
            is_token_name && is_well_formed
        } else {
            is_token_name || is_well_formed
        }
    }

    /// Returns `None` if the access token is not valid.
    pub(super) fn token_principal(&self, credential: Credential) -> Option<Principal> {
        let grant = self.member.auth().grant(credential)?;
        Some(Principal::AccessToken(Box::new(grant)))
    }

    /// Returns whether the route rejects unauthenticated clients up front. The monitoring endpoints
    /// are open over plain HTTP, as in etcd, but not through a proxy or over restricted HTTPS.
    pub(crate) fn needs_login(&self, route: &Route, requester: &Requester<'_>) -> bool {
        match route.credentials() {
            Credentials::Optional => {
                requester.is_restricted_tls() || self.is_indirect(route, requester)
            }
            credentials => credentials.is_required(),
        }
    }

    /// Identifies the client while authentication is enabled. The first case that applies decides:
    ///
    /// 1. A valid access token.
    /// 2. Without a credential header: the web UI's login cookie, or else the client certificate.
    /// 3. A header that starts with `CONSOLE`: root on this board, see `console_login`.
    /// 4. A header that starts with `UNIT_SCHEME`: a service on this board, see `unit_login`.
    /// 5. A user's name and password, or a login token.
    async fn authenticate(
        &self,
        route: &Route,
        header: Option<&[u8]>,
        requester: &Requester<'_>,
    ) -> Principal {
        if let Some(credential) = access_token(route, header, requester)
            && let Some(principal) = self.token_principal(credential)
        {
            return principal;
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

        let session = if is_basic(header) {
            self.password_login(header).await
        } else if let Some(token) = parse_bearer(header) {
            self.verify_token(token).await
        } else {
            Err(AuthError::InvalidToken.into())
        };
        user_or_error(session)
    }

    /// Identifies a client that has sent no credential header.
    async fn cookie_or_certificate_login(
        &self,
        route: &Route,
        requester: &Requester<'_>,
    ) -> Principal {
        if route.credentials() == Credentials::Cookie
            && let Some(token) = user_token(requester)
        {
            // When the login expires, the web UI asks for the password again.
            return user_or_error(self.verify_token(token).await);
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
    ) -> Principal {
        let Route::Call(endpoint) = route else {
            return Principal::Unauthenticated(AuthError::InvalidToken.into());
        };
        let sets_password = endpoint.handles::<AuthUserChangePasswordRequest>();
        let is_allowed = sets_password
            || endpoint.handles::<LeaseGrantRequest>()
            || endpoint.handles::<LockRequest>()
            || endpoint.handles::<LeaseRevokeRequest>();
        let is_local = requester.peer().is_loopback() && !requester.is_forwarded();
        if !is_allowed || !is_local {
            return Principal::Unauthenticated(AuthError::InvalidToken.into());
        }

        let is_proven = self.member.auth().verify_console_proof(proof).await;
        if !is_proven {
            return Principal::Unauthenticated(AuthError::InvalidToken.into());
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
    async fn password_login(&self, header: &[u8]) -> ApiResult<UserSession> {
        let (user, password) = parse_basic(header).ok_or(AuthError::InvalidToken)?;

        match self.check_password(&user, password).await {
            Ok(auth_revision) => Ok(UserSession::new(Login { user, auth_revision }, Expiry::Never)),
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
    fn certificate_login(&self, requester: &Requester<'_>) -> Principal {
        let Some(certificate) = requester.client_certificate() else {
            return Principal::Unauthenticated(ApiError::login_required());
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
        Principal::Unauthenticated(ApiError::from(AuthError::UserNameEmpty).because(reason))
    }
}

fn is_presented(route: &Route, header: Option<&[u8]>, requester: &Requester<'_>) -> bool {
    header.is_some() || access_token(route, header, requester).is_some()
}

fn user_or_error(session: ApiResult<UserSession>) -> Principal {
    match session {
        Ok(session) => Principal::User(Box::new(session)),
        Err(error) => Principal::Unauthenticated(error),
    }
}

fn logged_in(login: Login) -> Principal {
    Principal::User(Box::new(UserSession::new(login, Expiry::Never)))
}

/// A client with a limited token can choose the URL of a health check, so the check must bring its
/// own credential. Even the status of a GET reveals whether a key exists.
fn is_check_beyond_monitoring(route: &Route, requester: &Requester<'_>) -> bool {
    requester.is_health_check() && !route.is_monitoring()
}
