//! Logs a browser in: exchanges a one-time code, or a user's name and password, for a cookie.
//!
//! The browser sends the cookie only to `/page/`, and only with same-site requests. A cookie that
//! was set over HTTPS is sent only over HTTPS. Scripts cannot read it. Browsers limit its lifetime,
//! so the server renews it while it is in use. The boards store only a hash of the cookie.

use serde_json::{Value, json};
use solder_api::auth::{Principal, TOKEN_COOKIE, USER_COOKIE};
use solder_auth::{AccessError, Credential, Login};

use super::{
    Api, ApiError, Caller, Code, Exchange, HandlerResult, NO_SNIFF, NO_STORE, WebUiApi,
    bad_request, read_json, text,
};

/// The cookie's lifetime. Browsers keep cookies for at most 400 days.
const COOKIE_MAX_AGE_S: u32 = 400 * 86_400;

/// Returns whether `path` is served without a credential.
pub(crate) fn is_public(path: &str) -> bool {
    path == "/login" || crate::assets::find(path).is_some()
}

/// Handles `{"user":"..","password":".."}` or `{"code":".."}`.
pub(super) async fn login(api: &Api, exchange: &mut Exchange<'_>) -> HandlerResult {
    let request = read_json(exchange).await?;

    // The password or the code may just have been set through another board.
    api.try_to_catch_up().await;
    if let Some(user) = request["user"].as_str() {
        let password = request["password"].as_str().unwrap_or_default();
        login_with_password(api, user, password, exchange).await
    } else {
        let code = request["code"].as_str().unwrap_or_default();
        login_with_code(api, code.trim(), exchange).await
    }
}

async fn login_with_password(
    api: &Api,
    user: &str,
    password: &str,
    exchange: &mut Exchange<'_>,
) -> HandlerResult {
    let auth_revision = api.check_password(user, password.to_owned()).await?;

    // The login expires like any other login of this user.
    let token = api.issue_token(Login { user: user.to_owned(), auth_revision }).await?;
    set_cookie(exchange, USER_COOKIE, &token, json!({ "user": user })).await
}

async fn login_with_code(api: &Api, code: &str, exchange: &mut Exchange<'_>) -> HandlerResult {
    // A code has the form of a bearer token, `NAME.SECRET`.
    let Some(code) = Credential::from_header(format!("Bearer {code}").as_bytes()) else {
        let reason = "the login code is invalid. Scan the QR code again, or paste the whole URL";
        return Err(bad_request(reason).into());
    };

    // The browser may be failing over from another board's web UI, see `failover`.
    if let Some(token) = api.extension::<WebUiApi>().failover.redeem(&code) {
        let response = json!({ "access": code.token_name() });
        return set_cookie(exchange, TOKEN_COOKIE, &token, response).await;
    }

    let credential = match api.member.auth().redeem_browser_code(&code).await {
        Ok(credential) => credential,
        Err(AccessError::Failed(error)) => return Err(ApiError::from_write(error).into()),
        Err(rejection) => {
            api.log_wrong_credential(&exchange.requester());
            return Err(ApiError::new(Code::Unauthenticated, rejection.to_string()).into());
        }
    };

    let token = credential.cookie_value().unwrap_or_default();
    set_cookie(exchange, TOKEN_COOKIE, &token, json!({ "access": credential.token_name() })).await
}

/// Returns a `Set-Cookie` value that restarts the lifetime of the cookie with which the caller is
/// logged in.
///
/// The cookie keeps its value, and no token is issued or extended. An expiring token still expires
/// on time, after which the server rejects the cookie.
pub(super) fn renewed_cookie(caller: &Caller, exchange: &Exchange<'_>) -> Option<String> {
    let cookies = str::from_utf8(exchange.header("cookie")?).ok()?;
    match &caller.principal {
        Principal::AccessToken(grant) => {
            let token = grant.credential.cookie_value()?;
            Some(format_cookie(exchange, TOKEN_COOKIE, &token))
        }
        Principal::User(_) => {
            let mut pairs = cookies.split(';').filter_map(|pair| pair.trim().split_once('='));
            let (name, token) = pairs.find(|(name, _)| *name == USER_COOKIE)?;
            Some(format_cookie(exchange, name, token))
        }
        Principal::Board | Principal::Trusted | Principal::Unauthenticated(_) => None,
    }
}

fn format_cookie(exchange: &Exchange<'_>, name: &str, token: &str) -> String {
    // Browsers discard a `Secure` cookie that is set over plain HTTP, which is used on the board
    // itself.
    let secure = if exchange.is_tls() { "Secure; " } else { "" };
    format!(
        "{name}={token}; Path=/page/; Max-Age={COOKIE_MAX_AGE_S}; {secure}HttpOnly; SameSite=Strict"
    )
}

async fn set_cookie(
    exchange: &mut Exchange<'_>,
    name: &str,
    token: &str,
    response: Value,
) -> HandlerResult {
    let cookie = format_cookie(exchange, name, token);
    send_json_with_cookie(exchange, Some(&cookie), response).await
}

pub(super) async fn send_json_with_cookie(
    exchange: &mut Exchange<'_>,
    cookie: Option<&str>,
    response: Value,
) -> HandlerResult {
    let mut headers = vec![NO_STORE, NO_SNIFF];
    if let Some(cookie) = cookie {
        headers.push(("Set-Cookie", cookie));
    }

    let body = response.to_string();
    Ok(exchange.reply(text::json_head(&headers), body.as_bytes()).await?)
}
