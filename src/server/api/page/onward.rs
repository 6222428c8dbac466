//! Failover for the web UI. The browser gets the URLs of the other boards in advance, each with a one-time login code.
//!
//! ```text
//!   browser --/page/onward--> this board --/page/keep, with the browser's credential--> each other board
//!      <-- addresses with codes --'  <-------------- code ------------------------------------'
//!
//!   browser --the code, once this board is offline--> another board, which returns the credential as a cookie
//! ```
//!
//! A code works once and expires after a day. Codes are kept only in memory, so a board forgets them when it restarts.

use std::{
    cell::RefCell,
    collections::VecDeque,
    time::{Duration, Instant},
};

use serde_json::{Value, json};
use solder_node::{
    auth::{Credential, Secret},
    member::draw,
};

use super::{Api, Caller, Exchange, HandlerResult, body, send_json, told, wrong};
use crate::api::overview;

const KEPT_FOR: Duration = Duration::from_secs(86_400);

/// Enough for a few codes for each phone in a large household. The oldest code is evicted first.
const KEPT_MAX: usize = 100;

struct Kept {
    /// The one-time code, with the name of the access token.
    code: Credential,
    /// The value of the browser's cookie.
    token: String,
    since: Instant,
}

/// The one-time codes that this board has issued for other boards' browsers.
#[derive(Default)]
pub(super) struct Onward(RefCell<VecDeque<Kept>>);

impl Onward {
    fn keep(&self, one: Kept) {
        let mut kept = self.0.borrow_mut();
        if kept.len() >= KEPT_MAX {
            kept.pop_front();
        }
        kept.push_back(one);
    }

    /// Redeems a code and returns the cookie value. Each code works once.
    pub(super) fn take(&self, code: &Credential) -> Option<String> {
        let mut kept = self.0.borrow_mut();
        kept.retain(|one| one.since.elapsed() < KEPT_FOR);
        let place = kept
            .iter()
            .position(|one| one.code.secret.hash() == code.secret.hash() && one.code.name == code.name)?;
        kept.remove(place).map(|one| one.token)
    }
}

/// Handles another board's request to issue a code for one of its browsers.
pub(super) async fn issue_code(api: &Api, caller: &Caller, exchange: &mut Exchange<'_>) -> HandlerResult {
    if !matches!(caller, Caller::Access(granted) if granted.credential.is_board()) {
        return Err(told("only another board may ask for this").into());
    }
    let request = body(exchange).await?;
    let token = request["token"].as_str().unwrap_or_default();
    let credential = Credential::read(format!("Bearer {token}").as_bytes());
    let credential = credential.ok_or_else(|| wrong("there is no credential"))?;
    let code = Credential { name: credential.access().to_owned(), secret: Secret(draw()) };
    let answer = json!({ "code": code.token() });
    api.page.onward.keep(Kept { code, token: token.to_owned(), since: Instant::now() });
    send_json(exchange, answer).await
}

/// Lists the URLs to which this browser can fail over. The list is empty for a browser without an access token cookie,
/// which either needs no credential or logs in another way.
pub(super) async fn list(api: &Api, caller: &Caller, exchange: &mut Exchange<'_>) -> HandlerResult {
    let own = match caller {
        Caller::Access(granted) => granted.credential.of_cookie(),
        _ => None,
    };
    let mut pages = Vec::new();
    if let Some(token) = own {
        let request = json!({ "token": token }).to_string();
        for (board, url, answer) in overview::ask_all(&api.member, "/page/keep", &request).await {
            let code = answer.as_ref().ok().and_then(|answer: &Value| answer["code"].as_str());
            pages.extend(code.map(|code| json!({ "board": board, "url": format!("{url}/#{code}") })));
        }
    }
    send_json(exchange, json!({ "pages": pages })).await
}
