//! Finds the credential in a request's headers, and rejects clients that lack a valid credential.

use std::borrow::Cow;
use std::fmt;
use std::time::Instant;

use solder_auth::Credential;
use solder_base::types::AuthError;
use solder_http::{Closed, Exchange, Requester, ResponseHead};

use super::cookie::{DELETE_TOKEN_COOKIE, token_cookie};
use crate::codec::text::{NO_SNIFF, json_head, text_head};
use crate::codec::{ApiError, Code, send_error, send_error_with, status};
use crate::routes::{Credentials, Route};
use crate::{Api, ExtensionRoute};

const INVALID_COOKIE_TEXT: &[u8] = b"this device's access token has expired or was revoked\n";

/// Returns the client's credential header. In order of precedence: the token header of etcd
/// clients, `Authorization`, or the token in a WebSocket handshake.
pub fn authorization<'x>(requester: &Requester<'x>) -> Option<Cow<'x, [u8]>> {
    if let Some(token) = requester.header("grpc-metadata-token") {
        return Some(Cow::Borrowed(token));
    }
    if let Some(header) = requester.header("authorization") {
        return Some(Cow::Borrowed(header));
    }

    let token = requester.websocket_token()?;
    Some(Cow::Owned([b"Bearer ", token].concat()))
}

/// Like [`authorization`], but prefers a token that the route has found in another place.
pub(super) fn route_authorization<'x>(
    route: &'x Route,
    requester: &Requester<'x>,
) -> Option<Cow<'x, [u8]>> {
    match route {
        Route::Extension(_, ExtensionRoute { token: Some(token), .. }) => {
            Some(Cow::Borrowed(token))
        }
        _ => authorization(requester),
    }
}

/// Returns the access token in `header`, which is the result of [`route_authorization`]. Requests
/// from the web UI carry the token in a cookie instead.
pub(super) fn access_token(
    route: &Route,
    header: Option<&[u8]>,
    requester: &Requester<'_>,
) -> Option<Credential> {
    match (header, route.credentials()) {
        (Some(header), _) => Credential::from_header(header),
        (None, Credentials::Cookie) => token_cookie(requester),
        (None, _) => None,
    }
}

/// Rejects a client without a valid credential, in the route's format. On most routes, browsers
/// then prompt for one.
pub(crate) async fn send_unauthorized(
    route: &Route,
    exchange: &mut Exchange<'_>,
    error: &ApiError,
) -> Result<(), Closed> {
    if route.credentials() == Credentials::Call {
        return send_error(exchange, error).await;
    }

    let error = &as_401(error);
    match route.credentials() {
        // The web UI explains what to do. The browser's password prompt would only get in the way.
        Credentials::Cookie if error.code != Code::PermissionDenied => {
            let text = match token_cookie(&exchange.requester()) {
                Some(_) => INVALID_COOKIE_TEXT,
                None => b"this device is not connected yet\n",
            };
            exchange.reply(text_head(error.status()), text).await
        }
        Credentials::HeaderOr403 if error.code == Code::Unauthenticated => {
            let text = format!("Permission denied: {}\n", error.text());
            exchange.reply(text_head(status::FORBIDDEN), text.as_bytes()).await
        }
        _ => {
            let headers = &[("WWW-Authenticate", "Basic realm=\"solder\""), NO_SNIFF];
            if route.has_json_errors() {
                return send_error_with(exchange, error, json_head(headers), &error.body()).await;
            }

            let head = ResponseHead { headers, ..text_head(error.status()) };
            let text = format!("{}\n", error.text());
            send_error_with(exchange, error, head, text.as_bytes()).await
        }
    }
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

/// Like [`send_unauthorized`], while authentication is disabled. An invalid cookie must not lock a
/// browser out of an address that needs no token, so the response deletes it.
pub(crate) async fn reject_access_token(
    route: &Route,
    exchange: &mut Exchange<'_>,
    error: &ApiError,
) -> Result<(), Closed> {
    let requester = exchange.requester();
    let has_cookie =
        route.credentials() == Credentials::Cookie && token_cookie(&requester).is_some();
    if !has_cookie || requester.is_restricted_tls() || requester.is_forwarded() {
        return send_unauthorized(route, exchange, error).await;
    }

    let headers = &[NO_SNIFF, DELETE_TOKEN_COOKIE];
    exchange.reply(ResponseHead { headers, ..text_head(error.status()) }, INVALID_COOKIE_TEXT).await
}

impl Api {
    pub fn log_wrong_credential(&self, requester: &Requester<'_>) {
        self.log_failed_login(requester.peer(), format_args!("a wrong or revoked credential"));
    }

    /// Logs what a client sent instead of a valid credential. The warning is rate-limited.
    pub(super) fn log_failed_login(&self, client: impl fmt::Display, sent: fmt::Arguments<'_>) {
        if let Some(suppressed) = self.auth_log_limit.borrow_mut().try_acquire(Instant::now()) {
            log::warn!("a client at {client} sent {sent}{suppressed}");
        }
    }
}

impl ApiError {
    pub(crate) fn wrong_credential() -> ApiError {
        ApiError::token_required(
            "this credential is wrong, has expired, or was revoked. To renew an access token, \
             repeat its `solder access new` command on a board, with the same flags",
        )
    }

    /// For a client that needs an access token while authentication is disabled.
    pub(super) fn missing_credential() -> ApiError {
        ApiError::token_required(
            "this address needs a credential. Create an access token with `solder access new \
             NAME` on a board",
        )
    }

    fn token_required(advice: &str) -> ApiError {
        let reason =
            format!("{advice}. Then run `solder login` here, or use `curl -u NAME:SECRET`");
        ApiError::new(Code::Unauthenticated, "etcdserver: invalid auth token").because(reason)
    }

    pub(super) fn login_required() -> ApiError {
        let reason = "authentication is enabled. Use `--user NAME:PASSWORD`, `curl -u`, or an \
                      access token from `solder access new`";
        ApiError::from(AuthError::UserNameEmpty).because(reason)
    }
}
