//! `/new`: creates a discovery token. The response is just the token's URL, or one line of text for an error.

use std::time::Instant;

use solder_base::{
    input::Url,
    types::{Compare, CompareResult, CompareValue, Error, KeyRange, LeaseId, Revision, TxnRequest, limits},
};
use solder_control::device::txn::put;
use solder_node::member;

use super::{Api, Closed, Exchange, FORM_BYTES_MAX, Refusal, Token, query, status};
use crate::api::forms::{
    Fault, HandlerResult, reply_refusal,
    text::{self, text_head},
};

/// The default cluster size, as in etcd's public discovery service.
const SIZE_DEFAULT: u8 = 3;

pub(super) async fn handle(api: &Api, exchange: &mut Exchange<'_>) -> Result<(), Closed> {
    // Over HTTPS a browser may send a saved password automatically, so a GET must not change anything.
    let allowed = if exchange.is_tls() { &["POST"][..] } else { &["GET", "POST"] };
    if !allowed.contains(&exchange.method()) {
        return text::method_not_allowed(exchange, &allowed.join(", ")).await;
    }
    match make(api, exchange).await {
        Ok(url) => exchange.reply(text_head(status::OK), url.as_bytes()).await,
        Err(Fault::Refused(refusal)) => {
            let text = format!("{}\n", refusal.message);
            reply_refusal(exchange, &refusal, text_head(refusal.status()), text.as_bytes()).await
        }
        Err(Fault::Closed) => Err(Closed),
    }
}

async fn make(api: &Api, exchange: &mut Exchange<'_>) -> HandlerResult<String> {
    let options = &api.options.discovery;
    if !options.public && !exchange.is_from_here() {
        return Err(Refusal::TOKEN_OF_STRANGER.into());
    }
    // The protocol creates tokens with GET, which any website can send without a CORS preflight.
    // So reject cross-site requests.
    if !matches!(exchange.header("sec-fetch-site"), None | Some(b"none" | b"same-origin")) {
        return Err(Refusal::TOKEN_OF_PAGE.into());
    }
    if api.member.only_listens() {
        return Err(Refusal::from(Error::IsLearner).into());
    }
    let size = requested_size(exchange).await?;
    let _place = api.makers.place().ok_or(Refusal::TOKENS_AT_ONCE)?;
    if api.count(Token::all(), false).await? >= options.tokens_max {
        return Err(Refusal::too_many_tokens(options.tokens_max).into());
    }
    if !exchange.is_from_here() {
        api.makers.may(exchange.peer(), Instant::now()).map_err(Refusal::too_many_tokens_of_stranger)?;
    }
    let token = Token::new(member::draw());
    let ttl_s = limits::DISCOVERY_TTL_S;
    let (lease, _) = api.member.lease_handle().lease_grant(LeaseId::NONE, ttl_s).await.map_err(Refusal::of_write)?;
    if let Err(refusal) = keep(api, &token, size, lease).await {
        // If it cannot be revoked now, it expires.
        let _ = api.member.lease_handle().lease_revoke(lease).await;
        return Err(refusal.into());
    }
    Ok(match exchange.header("host").and_then(authority) {
        Some(host) => format!("http://{host}/{token}"),
        None => format!("{}/{token}", options.url.trim_end_matches('/')),
    })
}

/// The size from the query, or from the form in the body.
async fn requested_size(exchange: &mut Exchange<'_>) -> HandlerResult<u8> {
    let body = exchange.body(FORM_BYTES_MAX).await?;
    let form = std::str::from_utf8(&body).map_err(|_| Refusal::ESCAPE)?;
    let pairs = format!("{}&{form}", exchange.query().unwrap_or_default());
    let query = query::strict(Some(&pairs), &["size"])?;
    match query.first("size") {
        None | Some("") => Ok(SIZE_DEFAULT),
        Some(text) => size_of(text).ok_or(Refusal::TOKEN_SIZE.into()),
    }
}

fn size_of(text: &str) -> Option<u8> {
    let is_digits = text.bytes().all(|byte| byte.is_ascii_digit());
    let size = text.parse().ok().filter(|_| is_digits)?;
    (1..=limits::DISCOVERY_SIZE_MAX).contains(&size).then_some(size)
}

async fn keep(api: &Api, token: &Token, size: u8, lease: LeaseId) -> Result<(), Refusal> {
    let (range, value) = (KeyRange::single(token.size()), CompareValue::Create(Revision(0)));
    let is_new = Compare { range, result: CompareResult::Equal, value };
    let txn = TxnRequest {
        compare: vec![is_new],
        success: vec![put(token.size(), &*size.to_string(), lease), put(token.mark(), "", lease)],
        failure: Vec::new(),
    };
    let outcome = api.propose_txn(txn).await?;
    assert!(outcome.succeeded, "128 drawn bits came twice");
    Ok(())
}

/// Returns the `Host` that the client used to reach this board, if other boards can use it too: `board.local`,
/// `10.0.0.1:2379`, `[fd00::1]:2379`.
fn authority(host: &[u8]) -> Option<&str> {
    let host = std::str::from_utf8(host).ok()?;
    let is_url = |host: &str| Url::parse(&format!("http://{host}")).is_ok_and(|url| url.port > 0);
    // A zone such as `%eth0` names an interface, which is only meaningful on one machine.
    let is_usable = !host.contains('%') && (is_url(host) || is_url(&format!("{host}:80")));
    is_usable.then_some(host)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_that_can_be_called() {
        for good in ["board", "board.local:80", "10.0.0.1:2379", "[fd00::1]", "[fd00::1]:2379"] {
            assert_eq!(authority(good.as_bytes()), Some(good));
        }
        for bad in [
            "",
            ":80",
            "a:",
            "a:0",
            "a:+1",
            "a:65536",
            "a b",
            "a:1:2",
            "[fe80::1%eth0]:1",
            "[::1",
            "[::1]1",
            "[a]:1",
        ] {
            assert_eq!(authority(bad.as_bytes()), None, "{bad}");
        }
    }

    #[test]
    fn sizes() {
        for (text, size) in
            [("1", Some(1)), ("9", Some(9)), ("0", None), ("10", None), ("-1", None), ("+3", None)]
        {
            assert_eq!(size_of(text), size, "{text}");
        }
    }
}
