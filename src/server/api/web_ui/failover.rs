//! Failover for the web UI. The browser gets the URLs of the other boards in advance, each with a
//! one-time login code.
//!
//! ```text
//!   browser --/page/onward--> this board --/page/keep, with the browser's credential--> each other board
//!      <-- addresses with codes --'  <-------------- code ------------------------------------'
//!
//!   browser --the code, once this board is offline--> another board, which returns the credential as a cookie
//! ```
//!
//! A code works once and expires after a day. Codes are kept only in memory, so a board forgets
//! them when it restarts.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::time::{Duration, Instant};

use serde_json::json;
use solder_node::auth::{Credential, Secret};
use solder_node::board::random_secret;

use super::{
    Api, Caller, Exchange, HandlerResult, bad_request, forbidden, login, read_json, send_json,
};
use crate::api::peers;

const CODE_TTL: Duration = Duration::from_secs(86_400);

/// Enough for a few codes for each phone in a large household. The oldest code is evicted first.
const CODES_MAX: usize = 100;

struct IssuedCode {
    /// The one-time code, with the name of the access token.
    code: Credential,
    /// The value of the browser's cookie.
    token: String,
    issued_at: Instant,
}

/// The one-time codes that this board has issued for other boards' browsers.
#[derive(Default)]
pub(super) struct FailoverCodes(RefCell<VecDeque<IssuedCode>>);

impl FailoverCodes {
    fn insert(&self, item: IssuedCode) {
        let mut codes = self.0.borrow_mut();
        if codes.len() >= CODES_MAX {
            codes.pop_front();
        }
        codes.push_back(item);
    }

    /// Redeems a code and returns the cookie value. Each code works once.
    pub(super) fn redeem(&self, code: &Credential) -> Option<String> {
        let mut codes = self.0.borrow_mut();
        codes.retain(|item| item.issued_at.elapsed() < CODE_TTL);
        let index = codes.iter().position(|item| {
            item.code.secret.hash() == code.secret.hash() && item.code.name == code.name
        })?;
        codes.remove(index).map(|item| item.token)
    }
}

/// Handles another board's request to issue a code for one of its browsers.
pub(super) async fn issue_code(
    api: &Api,
    caller: &Caller,
    exchange: &mut Exchange<'_>,
) -> HandlerResult {
    if !matches!(caller, Caller::Access(grant) if grant.credential.is_board()) {
        return Err(forbidden("only a board of this cluster can request a failover code").into());
    }
    let request = read_json(exchange).await?;
    let token = request["token"].as_str().unwrap_or_default();
    let credential = Credential::from_header(format!("Bearer {token}").as_bytes());
    let credential =
        credential.ok_or_else(|| bad_request("the field `token` is missing or invalid"))?;
    let code =
        Credential { name: credential.token_name().to_owned(), secret: Secret(random_secret()) };
    let response = json!({ "code": code.to_token() });
    api.web_ui.failover.insert(IssuedCode {
        code,
        token: token.to_owned(),
        issued_at: Instant::now(),
    });
    send_json(exchange, response).await
}

/// Lists the URLs to which this browser can fail over. The list is empty for a browser without an
/// access token cookie, which either needs no credential or logs in another way.
///
/// An open web UI repeats this request every 12 hours. The response renews the cookie, because the
/// event stream of a wall display may never reconnect.
pub(super) async fn list(api: &Api, caller: &Caller, exchange: &mut Exchange<'_>) -> HandlerResult {
    let cookie = match caller {
        Caller::Access(grant) => grant.credential.cookie_value(),
        _ => None,
    };
    let mut pages = Vec::new();
    if let Some(token) = cookie {
        let request = json!({ "token": token }).to_string();
        for response in peers::post_to_all(&api.member, "/page/keep", &request).await {
            if let Some(code) = response.json["code"].as_str() {
                let url = format!("{}/#{code}", response.endpoint);
                pages.push(json!({ "board": response.board, "url": url }));
            }
        }
    }
    let renewed = login::renewed_cookie(caller, exchange);
    login::send_json_with_cookie(exchange, renewed.as_deref(), json!({ "pages": pages })).await
}
