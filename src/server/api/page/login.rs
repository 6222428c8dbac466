//! Logs a browser in: exchanges a one-time code, or a user's name and password, for a cookie.
//!
//! The browser sends the cookie only to `/page/`, and only with same-site requests. A cookie that was set over HTTPS is
//! sent only over HTTPS. Scripts cannot read it.

use serde_json::{Value, json};
use solder_node::auth::Credential;
use solder_node::member::{InviteError, Login};

use super::{
    Api, ApiError, Code, Exchange, HandlerResult, NO_SNIFF, NO_STORE, bad_request, files, read_json, text,
};
use crate::api::auth::{ACCESS_COOKIE, USER_COOKIE};

/// The cookie's lifetime. Browsers keep cookies for at most 400 days.
const COOKIE_MAX_AGE_S: u32 = 400 * 86_400;

/// Returns whether `path` is served without a credential.
pub(crate) fn is_public(path: &str) -> bool {
    path == "/login" || files::find(path).is_some()
}

pub(super) async fn login(api: &Api, exchange: &mut Exchange<'_>) -> HandlerResult {
    let request = read_json(exchange).await?;
    if let Some(user) = request["user"].as_str() {
        let password = request["password"].as_str().unwrap_or_default().to_owned();
        let auth_revision = api.check_password(user, password).await?;
        // The login expires like any other login of this user.
        let token = api.issue_token(Login { user: user.to_owned(), auth_revision }).await?;
        return set_cookie(exchange, USER_COOKIE, &token, json!({ "user": user })).await;
    }
    let code = request["code"].as_str().unwrap_or_default();
    let code = Credential::from_header(format!("Bearer {}", code.trim()).as_bytes()).ok_or_else(|| {
        bad_request("this is no code: scan the one that `solder access new phone` shows on a board, or copy what follows # in its address")
    })?;
    // The browser may be failing over from another board's web UI, see `failover`.
    if let Some(token) = api.page.failover.redeem(&code) {
        return set_cookie(exchange, ACCESS_COOKIE, &token, json!({ "access": code.token_name() })).await;
    }
    let opened = match api.member.auth().redeem_browser_code(&code).await {
        Ok(opened) => opened,
        Err(InviteError::Refused(reason)) => {
            api.log_wrong_credential(&exchange.requester());
            return Err(ApiError::new(Code::Unauthenticated, reason).into());
        }
        Err(error) => return Err(ApiError::from(error).into()),
    };
    let token = opened.cookie_value().unwrap_or_default();
    set_cookie(exchange, ACCESS_COOKIE, &token, json!({ "access": opened.token_name() })).await
}

async fn set_cookie(exchange: &mut Exchange<'_>, name: &str, token: &str, response: Value) -> HandlerResult {
    // Browsers discard a `Secure` cookie that is set over plain HTTP, which is used on the board itself.
    let secure = if exchange.is_tls() { "Secure; " } else { "" };
    let cookie =
        format!("{name}={token}; Path=/page/; Max-Age={COOKIE_MAX_AGE_S}; {secure}HttpOnly; SameSite=Strict");
    let headers = [("Set-Cookie", &*cookie), NO_STORE, NO_SNIFF];
    Ok(exchange.reply(text::json_head(&headers), response.to_string().as_bytes()).await?)
}
