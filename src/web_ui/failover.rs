//! Failover for the web UI. The browser gets the URLs of the other boards in advance, each with a
//! one-time login code.
//!
//! 1. The browser requests `/page/onward` from this board.
//! 2. This board posts the browser's credential to `/page/keep` on the other boards. Each board
//!    stores the credential and returns a code.
//! 3. This board sends the browser the boards' URLs, with the codes.
//! 4. Once this board is offline, the browser presents a code to another board, which returns the
//!    credential as a cookie.
//!
//! A code works once and expires after a day. Codes are kept only in memory, so a board forgets
//! them when it restarts.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use solder_api::peers;
use solder_auth::Credential;
use solder_base::secret::{Secret, random_secret};

use super::{
    Api, Caller, Exchange, HandlerResult, WebUiApi, bad_request, forbidden, login, read_json,
    send_json,
};

/// Long enough that an open web UI, which fetches new codes every 12 hours, always has valid ones.
const CODE_TTL: Duration = Duration::from_hours(24);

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
pub(super) struct FailoverCodes {
    /// The oldest code is first.
    codes: RefCell<VecDeque<IssuedCode>>,
}

impl FailoverCodes {
    fn insert(&self, code: Credential, token: String) {
        let mut codes = self.codes.borrow_mut();
        if codes.len() >= CODES_MAX {
            codes.pop_front();
        }
        codes.push_back(IssuedCode { code, token, issued_at: Instant::now() });
    }

    /// Redeems a code and returns the cookie value. Each code works once.
    pub(super) fn redeem(&self, code: &Credential) -> Option<String> {
        let mut codes = self.codes.borrow_mut();
        codes.retain(|issued| issued.issued_at.elapsed() < CODE_TTL);

        // Comparing hashes reveals nothing about a secret through the time that it takes.
        let index = codes.iter().position(|issued| {
            issued.code.secret.hash() == code.secret.hash() && issued.code.name == code.name
        })?;
        codes.remove(index).map(|issued| issued.token)
    }
}

/// Handles another board's request to issue a code for one of its browsers.
pub(super) async fn issue_code(
    api: &Api,
    caller: &Caller,
    exchange: &mut Exchange<'_>,
) -> HandlerResult {
    let is_board = caller.access_token().is_some_and(|grant| grant.credential.is_board());
    if !is_board {
        return Err(forbidden("only a board of this cluster can request a failover code").into());
    }

    let request = read_json(exchange).await?;
    let token = request["token"].as_str().unwrap_or_default();
    let Some(credential) = Credential::from_header(format!("Bearer {token}").as_bytes()) else {
        return Err(bad_request("the field `token` is missing or invalid").into());
    };

    let code = Credential {
        name: credential.token_name().to_owned(),
        secret: Secret::new(random_secret()),
    };
    let response = json!({ "code": code.to_token() });
    api.extension::<WebUiApi>().failover.insert(code, token.to_owned());
    send_json(exchange, response).await
}

/// Lists the URLs to which this browser can fail over. The list is empty for a browser without an
/// access token cookie, which either needs no credential or logs in another way.
///
/// An open web UI repeats this request every 12 hours. The response renews the cookie, because the
/// event stream of a wall display may never reconnect.
pub(super) async fn list(api: &Api, caller: &Caller, exchange: &mut Exchange<'_>) -> HandlerResult {
    let targets = if let Some(grant) = caller.access_token()
        && let Some(token) = grant.credential.cookie_value()
    {
        request_codes(api, &token).await
    } else {
        Vec::new()
    };

    let renewed = login::renewed_cookie(caller, exchange);
    login::send_json_with_cookie(exchange, renewed.as_deref(), json!({ "pages": targets })).await
}

/// Asks the other boards for codes that stand for `token`. Returns their names and login URLs.
async fn request_codes(api: &Api, token: &str) -> Vec<Value> {
    let request = json!({ "token": token }).to_string();

    let mut targets = Vec::new();
    for response in peers::post_to_all(&api.member, "/page/keep", &request).await {
        if let Some(code) = response.json["code"].as_str() {
            let url = format!("{}/#{code}", response.endpoint);
            targets.push(json!({ "board": response.board, "url": url }));
        }
    }
    targets
}
