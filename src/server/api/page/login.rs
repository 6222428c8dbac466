//! Logs a browser in: exchanges a one-time code, or a user's name and password, for a cookie.
//!
//! The browser sends the cookie only to `/page/`, and only with same-site requests. A cookie that was set over HTTPS is
//! sent only over HTTPS. Scripts cannot read it.

use serde_json::{Value, json};
use solder_node::{
    auth::Credential,
    member::{InviteError, Login},
};

use super::{Api, Code, Exchange, HandlerResult, NO_SNIFF, NO_STORE, Refusal, body, files, text, wrong};
use crate::api::rights::{COOKIE, USER_COOKIE};

/// The cookie's lifetime. Browsers keep cookies for at most 400 days.
const KEPT_S: u32 = 400 * 86_400;

/// Returns whether `path` is served without a credential.
pub(crate) fn is_open(path: &str) -> bool {
    path == "/login" || files::find(path).is_some()
}

pub(super) async fn login(api: &Api, exchange: &mut Exchange<'_>) -> HandlerResult {
    let request = body(exchange).await?;
    if let Some(user) = request["user"].as_str() {
        let password = request["password"].as_str().unwrap_or_default().to_owned();
        return sign_in(api, user.to_owned(), password, exchange).await;
    }
    let code = request["code"].as_str().unwrap_or_default();
    let code = Credential::read(format!("Bearer {}", code.trim()).as_bytes()).ok_or_else(|| {
        wrong("this is no code: scan the one that `solder access new phone` shows on a board, or copy what follows # in its address")
    })?;
    // The browser may be failing over from another board's web UI, see `failover`.
    if let Some(token) = api.page.onward.take(&code) {
        return grant(exchange, COOKIE, &token, json!({ "access": code.access() })).await;
    }
    let opened = match api.member.auth().open_browser(&code).await {
        Ok(opened) => opened,
        Err(InviteError::Refused(why)) => {
            api.tell_of_wrong_credential(&exchange.requester());
            return Err(Refusal::told(Code::Unauthenticated, why).into());
        }
        Err(error) => return Err(Refusal::from(error).into()),
    };
    let token = opened.of_cookie().unwrap_or_default();
    grant(exchange, COOKIE, &token, json!({ "access": opened.access() })).await
}

/// Logs in with a password. The login expires like any other login of this user.
async fn sign_in(api: &Api, user: String, password: String, exchange: &mut Exchange<'_>) -> HandlerResult {
    let at = api.check_password(&user, password).await?;
    let answer = json!({ "user": user });
    let token = api.make_token(Login { user, at }).await?;
    grant(exchange, USER_COOKIE, &token, answer).await
}

async fn grant(exchange: &mut Exchange<'_>, cookie: &str, token: &str, answer: Value) -> HandlerResult {
    // Browsers discard a `Secure` cookie that is set over plain HTTP, which is used on the board itself.
    let secure = if exchange.is_tls() { "Secure; " } else { "" };
    let cookie =
        format!("{cookie}={token}; Path=/page/; Max-Age={KEPT_S}; {secure}HttpOnly; SameSite=Strict");
    let headers = [("Set-Cookie", &*cookie), NO_STORE, NO_SNIFF];
    Ok(exchange.reply(text::json_head(&headers), answer.to_string().as_bytes()).await?)
}
