//! Plain-text and JSON requests and responses for the endpoints outside etcd's RPCs.

use std::fmt::Display;

use serde::Serialize;
use serde_json::Value;
use solder_http::{BodyError, Closed, Exchange, ResponseHead};

use crate::Api;
use crate::codec::{ApiError, Code, HandlerError, HandlerResult, send_error_with, status};

pub const NO_SNIFF: (&str, &str) = ("X-Content-Type-Options", "nosniff");
pub const NO_STORE: (&str, &str) = ("Cache-Control", "no-store");

/// Prevents scripts from running if a browser renders a value despite its content type.
pub(crate) const SANDBOX: (&str, &str) = ("Content-Security-Policy", "sandbox");

/// The longest value that the web UI can edit. Longer values are available in full at `/kv/`.
pub const TEXT_BYTES_MAX: usize = 64 << 10;

/// The maximum size of a request body: the longest editable value, escaped as JSON (`\u0000` takes
/// six bytes), plus space for the other fields.
const BODY_BYTES_MAX: usize = 6 * TEXT_BYTES_MAX + 4096;

/// Returns an `InvalidArgument` error.
pub fn bad_request(reason: impl Display) -> ApiError {
    ApiError::new(Code::InvalidArgument, reason.to_string())
}

/// Returns a `NotFound` error.
pub fn missing(reason: impl Display) -> ApiError {
    ApiError::new(Code::NotFound, reason.to_string())
}

/// Quotes a word if necessary, so that the user can paste a suggested command into a shell.
pub fn shell_word(word: &str) -> String {
    let is_plain = word.chars().all(|c| c.is_alphanumeric() || "/-_.".contains(c));
    if is_plain { word.to_owned() } else { format!("'{}'", word.replace('\'', r"'\''")) }
}

/// Reads the request body, which must be text. See [`decode_text`].
pub async fn read_text(exchange: &mut Exchange<'_>, bytes_max: usize) -> HandlerResult<String> {
    let body = exchange.body(bytes_max).await?;
    let text = String::from_utf8(body).map_err(|_| bad_request("the body is not UTF-8 text"))?;
    Ok(decode_text(exchange, text))
}

/// Returns the text in a request's body. Some generated clients cannot send plain text, so it may
/// also be a JSON string.
pub fn decode_text(exchange: &Exchange<'_>, body: String) -> String {
    let content_type = exchange.header("content-type").unwrap_or_default();
    if content_type.starts_with(b"application/json") {
        serde_json::from_str(&body).unwrap_or(body)
    } else {
        body
    }
}

/// Reads the request body, which must be one JSON object.
pub async fn read_json(exchange: &mut Exchange<'_>) -> HandlerResult<Value> {
    let body = match exchange.body(BODY_BYTES_MAX).await {
        Ok(body) => body,
        Err(BodyError::Closed) => return Err(HandlerError::Closed),
        Err(BodyError::TooLarge { .. }) => {
            let reason = "the text is too large for the web UI. Use the command line instead";
            return Err(bad_request(reason).into());
        }
        Err(error) => return Err(bad_request(error).into()),
    };

    match serde_json::from_slice::<Value>(&body) {
        Ok(json) if json.is_object() => Ok(json),
        _ => Err(bad_request("the body is not a JSON object").into()),
    }
}

/// The head of a successful JSON response outside of etcd's calls.
pub const fn json_head<'a>(headers: &'a [(&'a str, &'a str)]) -> ResponseHead<'a> {
    ResponseHead { status: status::OK, content_type: "application/json", headers }
}

/// Sends JSON that must not be cached.
pub async fn send_json(exchange: &mut Exchange<'_>, json: impl Display) -> HandlerResult {
    let body = json.to_string();
    exchange.reply(json_head(&[NO_STORE, NO_SNIFF]), body.as_bytes()).await?;
    Ok(())
}

/// Encodes `value` without building a [`Value`], which would take several times the memory.
pub fn json_text(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("the maps of a response have string keys")
}

/// Sends JSON with a final line break, for users of curl.
pub async fn send_json_line(exchange: &mut Exchange<'_>, mut json: String) -> HandlerResult {
    json.push('\n');
    Ok(exchange.reply(json_head(&[NO_SNIFF]), json.as_bytes()).await?)
}

/// Sends a confirmation with a final line break.
pub async fn send_line(exchange: &mut Exchange<'_>, mut text: String) -> HandlerResult {
    text.push('\n');
    Ok(exchange.reply(text_head(status::OK), text.as_bytes()).await?)
}

/// The head of a plain-text response.
pub fn text_head(status: u16) -> ResponseHead<'static> {
    ResponseHead { status, content_type: "text/plain; charset=utf-8", headers: &[NO_SNIFF] }
}

/// Sends the error in `result`, if any, as one line of text. Adds the cause if it is known, such as
/// a missing leader or a full disk.
pub async fn send_if_error(
    api: &Api,
    result: HandlerResult,
    exchange: &mut Exchange<'_>,
) -> Result<(), Closed> {
    match result {
        Err(HandlerError::Api(error)) => {
            let error = api.explain(error);
            let text = format!("{}\n", error.text());
            send_error_with(exchange, &error, text_head(error.status()), text.as_bytes()).await
        }
        Ok(()) => Ok(()),
        Err(HandlerError::Closed) => Err(Closed),
    }
}

pub async fn not_found(exchange: &mut Exchange<'_>) -> Result<(), Closed> {
    exchange.reply(text_head(status::NOT_FOUND), b"404 page not found\n").await
}

/// The status and the first line are those of an etcd without the v2 API.
pub(crate) async fn v2_not_found(exchange: &mut Exchange<'_>) -> Result<(), Closed> {
    let body = "404 page not found\n\
        Solder has no v2 API. Use GET, PUT or DELETE on /kv/KEY for plain values, or the v3 API:\n\
        POST /v3/kv/range, /v3/kv/put, /v3/kv/deleterange or /v3/watch, with keys and values in \
        base64.\n";
    exchange.reply(text_head(status::NOT_FOUND), body.as_bytes()).await
}

pub async fn method_not_allowed(exchange: &mut Exchange<'_>, allow: &str) -> Result<(), Closed> {
    let head = ResponseHead {
        headers: &[("Allow", allow), NO_SNIFF],
        ..text_head(status::METHOD_NOT_ALLOWED)
    };
    exchange.reply(head, b"Method Not Allowed\n").await
}

/// Redirects permanently to `location`, keeping the request's query string.
pub(crate) async fn redirect(
    exchange: &mut Exchange<'_>,
    mut location: String,
) -> Result<(), Closed> {
    if let Some(query) = exchange.query() {
        location.push('?');
        location.push_str(query);
    }

    let head = ResponseHead {
        status: status::MOVED_PERMANENTLY,
        content_type: "",
        headers: &[("Location", &location)],
    };
    exchange.reply(head, b"").await
}
