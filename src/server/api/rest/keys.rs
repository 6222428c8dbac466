//! Raw values below `/kv/<key>`, for use with curl.
//!
//! The key is everything after `/kv/`, percent-decoded and otherwise unchanged: `/kv//boards/a` is
//! the key `/boards/a`.
//!
//! | request | response |
//! |---|---|
//! | `GET /kv/a` | the value; 404 if there is none. `ETag` is the key's mod revision |
//! | `GET /kv/a/?prefix` | one JSON line for each key with this prefix (see `ndjson`), in order of keys |
//! | `GET /kv/a?watch`, `?watch&prefix` | server-sent events (see `events`) |
//! | `PUT /kv/a` | stores the body; `ETag` is its revision |
//! | `PUT` without a quorum | 202 if this board can apply the key locally (see `key_rules`) |
//! | `PUT /kv/a?ttl=10s` | stores the body until that time has passed |
//! | `DELETE /kv/a` | 404 if there was none |
//! | `DELETE /kv/a/?prefix` | `{"deleted":3}` |
//!
//! With `ttl`, the key gets its own lease. The lease of a replaced value expires later and deletes
//! nothing.
//!
//! These headers make a PUT or DELETE conditional, with status 412 if the condition does not hold:
//!
//! - `If-Match: "7"` or `If-Match: "7", "9"`: the key has one of these mod revisions.
//! - `If-Match: *`: the key exists.
//! - `If-None-Match: *`: the key does not exist.
//!
//! A GET with `If-None-Match: "7"` returns 304 if the key has not changed.
//!
//! An error response is one line of text. Unknown parameters are rejected, because a value with a
//! misspelt `ttl` would otherwise never expire.

use solder_base::input;
use solder_base::types::{
    Bytes, Command, Compare, CompareResult, CompareValue, DeleteRangeRequest, Error, KeyRange,
    LeaseId, OpOutcome, PutRequest, RangeRequest, Revision, TxnOp, TxnRequest, limits,
};
use solder_node::auth::Need;

use crate::api::auth::{Caller, Needs};
use crate::api::codec::text::{self, NO_SNIFF, bad_request, text_head};
use crate::api::codec::{ApiError, ApiResult, HandlerError, HandlerResult, query, status};
use crate::api::rest::{events, ndjson};
use crate::api::{Api, LARGE_VALUE_BYTES, key_rules};
use crate::http::{Closed, Exchange, ResponseHead, decode_path};

/// The number of bytes of a listing to buffer before sending.
const SLICE_BYTES: usize = 64 << 10;

const VALUE_TYPE: &str = "application/octet-stream";
const NDJSON_TYPE: &str = "application/x-ndjson";
/// Lets scripts from the origins that `--cors` allows read the `ETag`.
const EXPOSE_ETAG: (&str, &str) = ("Access-Control-Expose-Headers", "ETag");

/// Prevents scripts from running if a browser renders a value despite its content type.
const SANDBOX: (&str, &str) = ("Content-Security-Policy", "sandbox");

/// `curl -d` sends a POST by default.
const POST_TEXT: &[u8] =
    b"POST does not store a key. Use PUT, for example: curl -X PUT -d VALUE URL\n";
const POST_HEAD: ResponseHead<'static> = ResponseHead {
    status: status::METHOD_NOT_ALLOWED,
    content_type: "text/plain; charset=utf-8",
    headers: &[("Allow", "GET, HEAD, PUT, DELETE"), NO_SNIFF],
};

/// The condition of a put or delete.
#[derive(Clone, Debug, PartialEq)]
enum Precondition {
    Always,
    Exists,
    Absent,
    Revision(Revision),
    /// Any of these revisions. The list is empty if all tags were weak, which never match (RFC 9110
    /// section 13.1.1).
    OneOf(Vec<Revision>),
}

pub(crate) async fn handle(
    api: &Api,
    caller: &Caller,
    path: &str,
    exchange: &mut Exchange<'_>,
) -> Result<(), Closed> {
    let result = match exchange.method() {
        "GET" | "HEAD" | "PUT" | "DELETE" if api.member.rejects_clients() => {
            Err(Error::IsLearner.into())
        }
        "GET" | "HEAD" => get(api, caller, path, exchange).await,
        "PUT" => put(api, caller, path, exchange).await,
        "DELETE" => delete(api, caller, path, exchange).await,
        "POST" => return exchange.reply(POST_HEAD, POST_TEXT).await,
        _ => return text::method_not_allowed(exchange, "GET, HEAD, PUT, DELETE").await,
    };
    text::send_if_error(api, result, exchange).await
}

fn decode_key(path: &str) -> ApiResult<Bytes> {
    decode_path(path).map(Bytes::from).map_err(|_| ApiError::bad_escape())
}

fn key_range(key: Bytes, is_prefix: bool) -> KeyRange {
    if is_prefix { KeyRange::prefix(&key) } else { KeyRange::single(key) }
}

async fn get(api: &Api, caller: &Caller, path: &str, exchange: &mut Exchange<'_>) -> HandlerResult {
    let query = query::parse_strict(exchange.query(), &["prefix", "watch", "rev"])?;
    let is_prefix = query.flag("prefix")?;
    let range = key_range(decode_key(path)?, is_prefix);
    api.require(caller, Need::Read(range.clone())).await?;
    if query.flag("watch")? {
        let start =
            query.first("rev").map(str::parse).transpose().map_err(|_| ApiError::bad_revision())?;
        return events::watch(api, range, start.map(Revision), exchange).await;
    }
    if query.first("rev").is_some() {
        return Err(ApiError::unknown_parameter(
            "rev",
            &["prefix", "watch, rev (only with watch)"],
        )
        .into());
    }
    if is_prefix { list(api, range, exchange).await } else { get_value(api, range, exchange).await }
}

async fn get_value(api: &Api, range: KeyRange, exchange: &mut Exchange<'_>) -> HandlerResult {
    let request = RangeRequest { range, ..RangeRequest::default() };
    solder_core::store::check_range(&request)?;
    let serializable = false;
    let mut reader = api.member.range(request, serializable).await?;
    let slice = reader.next().await?;
    exchange.hold_memory(reader.take_share());
    let Some(row) = slice.rows.iter().next() else {
        return Ok(exchange.reply(text_head(status::NOT_FOUND), b"key not found\n").await?);
    };
    let tag = etag(row.rev.main);
    let unchanged = exchange.header("if-none-match").is_some_and(|tags| matches_etag(tags, &tag));
    let headers = &[("ETag", &*tag), EXPOSE_ETAG, NO_SNIFF, SANDBOX];
    let (status, content_type, body) = if unchanged {
        (status::NOT_MODIFIED, "", &[][..])
    } else {
        (status::OK, VALUE_TYPE, row.value)
    };
    Ok(exchange.reply(ResponseHead { status, content_type, headers }, body).await?)
}

/// Streams one line for each key. If it cannot finish, the connection is closed.
async fn list(api: &Api, range: KeyRange, exchange: &mut Exchange<'_>) -> HandlerResult {
    let request = RangeRequest { range, ..RangeRequest::default() };
    let mut reader = api.member.range(request, false).await?;
    let head = ResponseHead {
        status: status::OK,
        content_type: NDJSON_TYPE,
        headers: &[NO_SNIFF, SANDBOX],
    };
    let mut out = Vec::new();
    loop {
        // Each slice of rows has a share of the server's memory budget. Release the previous share
        // before waiting for the next slice, and hold the new share while the rows are sent.
        exchange.hold_memory(None);
        let slice = match reader.next().await {
            Ok(slice) => slice,
            Err(_) if exchange.has_responded() => return Err(HandlerError::Closed),
            Err(error) => return Err(error.into()),
        };
        exchange.hold_memory(reader.take_share());
        for row in slice.rows.iter() {
            if row.value.len() < LARGE_VALUE_BYTES {
                ndjson::write(&row, &mut out);
            } else {
                for chunk in ndjson::chunks(&row) {
                    out.extend_from_slice(&chunk);
                    drop(chunk);
                    flush_if_full(exchange, head, &mut out).await?;
                }
            }
            out.push(b'\n');
        }
        drop(slice.rows);
        flush_if_full(exchange, head, &mut out).await?;
        match (slice.end.is_some(), exchange.has_responded()) {
            (false, _) => {}
            (true, false) => return Ok(exchange.reply(head, &out).await?),
            (true, true) => {
                exchange.chunk(&out).await?;
                return Ok(exchange.finish().await?);
            }
        }
    }
}

/// Sends the buffer if it holds at least one slice.
async fn flush_if_full(
    exchange: &mut Exchange<'_>,
    head: ResponseHead<'_>,
    out: &mut Vec<u8>,
) -> Result<(), Closed> {
    if out.len() < SLICE_BYTES {
        return Ok(());
    }
    exchange.ensure_started(head).await?;
    exchange.chunk(out).await?;
    out.clear();
    exchange.backpressure().wait().await;
    Ok(())
}

/// Stores the request body. The key is authorized before the body is read, and again together with
/// the value, because some device keys restrict their values.
///
/// If this board is cut off from the cluster, a put without a condition or a TTL can still command
/// one of the board's own outputs. Every other put is proposed as a transaction.
async fn put(api: &Api, caller: &Caller, path: &str, exchange: &mut Exchange<'_>) -> HandlerResult {
    let query = query::parse_strict(exchange.query(), &["ttl"])?;
    let key = decode_key(path)?;
    api.authorize(caller, Needs::for_put(&key)).await?;
    let ttl = query.first("ttl").map(parse_ttl).transpose()?;
    let condition = precondition(exchange)?;
    let value = exchange.body(api.options.request_bytes_max).await?;
    api.authorize_put(caller, &key, &value).await?;
    let is_plain = condition == Precondition::Always && ttl.is_none();
    if is_plain && key_rules::put_without_quorum(api, caller, &key, &value, exchange).await? {
        let text = b"Applied locally. It will sync when the cluster is back\n";
        return Ok(exchange.reply(text_head(status::ACCEPTED), text).await?);
    }
    let put = PutRequest { key, value: value.into(), ..PutRequest::default() };
    solder_core::store::check(&Command::Put(put.clone()))?;
    let lease = match ttl {
        Some(seconds) => api.grant_lease(seconds).await?,
        None => LeaseId::NONE,
    };
    let range = KeyRange::single(put.key.clone());
    let put = PutRequest { lease, ..put };
    // For a device command, this extra put records which client sent the command.
    let companion = key_rules::companion_op(api, caller, &put);
    let ops = companion.into_iter().chain([TxnOp::Put(put)]).collect();
    let result = propose(api, &condition, range, ops).await;
    if !matches!(result, Ok(Some(_))) && !lease.is_none() {
        // No key uses the lease. If it cannot be revoked now, it expires.
        let _ = api.member.leases().revoke(lease).await;
    }
    match result? {
        Some(OpOutcome::Put(put)) => {
            let tag = etag(put.revision);
            let headers = &[("ETag", &*tag), EXPOSE_ETAG];
            let head = ResponseHead { status: status::OK, content_type: "", headers };
            Ok(exchange.reply(head, b"").await?)
        }
        Some(part) => panic!("unexpected result of a put: {part:?}"),
        None => precondition_failed(exchange).await,
    }
}

async fn delete(
    api: &Api,
    caller: &Caller,
    path: &str,
    exchange: &mut Exchange<'_>,
) -> HandlerResult {
    let query = query::parse_strict(exchange.query(), &["prefix"])?;
    let is_prefix = query.flag("prefix")?;
    let range = key_range(decode_key(path)?, is_prefix);
    api.require(caller, Need::Delete(range.clone())).await?;
    let condition = precondition(exchange)?;
    let op = TxnOp::DeleteRange(DeleteRangeRequest { range: range.clone(), prev_kv: false });
    let deleted = match propose(api, &condition, range, vec![op]).await? {
        Some(OpOutcome::Delete(delete)) => delete.deleted,
        Some(part) => panic!("unexpected result of a delete: {part:?}"),
        None => return precondition_failed(exchange).await,
    };
    if is_prefix {
        exchange
            .reply(text::json_head(&[]), format!("{{\"deleted\":{deleted}}}\n").as_bytes())
            .await?;
    } else if deleted == 0 {
        exchange.reply(text_head(status::NOT_FOUND), b"key not found\n").await?;
    } else {
        exchange
            .reply(ResponseHead { status: status::OK, content_type: "", headers: &[] }, b"")
            .await?;
    }
    Ok(())
}

/// Runs the operations if the condition holds, and returns the outcome of the last one. Otherwise
/// returns `None`.
async fn propose(
    api: &Api,
    condition: &Precondition,
    range: KeyRange,
    success: Vec<TxnOp>,
) -> ApiResult<Option<OpOutcome>> {
    let Precondition::OneOf(revisions) = condition else {
        return propose_once(api, condition.compares(range), success).await;
    };
    // A comparison takes only one revision, so use the key's current revision if it is in the list.
    // If the key changes in between, retry, because the new revision may also be in the list.
    let mut tried = None;
    loop {
        let current = mod_revision(api, &range).await?;
        let current =
            current.filter(|current| revisions.contains(current) && tried != Some(*current));
        let Some(current) = current else { return Ok(None) };
        let compare = Precondition::Revision(current).compares(range.clone());
        if let Some(part) = propose_once(api, compare, success.clone()).await? {
            return Ok(Some(part));
        }
        tried = Some(current);
    }
}

/// The revision of a key's last change.
async fn mod_revision(api: &Api, range: &KeyRange) -> ApiResult<Option<Revision>> {
    let request = RangeRequest { range: range.clone(), keys_only: true, ..RangeRequest::default() };
    solder_core::store::check_range(&request)?;
    let slice = api.member.range(request, false).await?.next().await?;
    Ok(slice.rows.iter().next().map(|row| row.rev.main))
}

async fn propose_once(
    api: &Api,
    compare: Vec<Compare>,
    success: Vec<TxnOp>,
) -> ApiResult<Option<OpOutcome>> {
    let txn = TxnRequest { compare, success, failure: Vec::new() };
    Ok(api.propose_txn(txn).await?.parts.pop())
}

impl Precondition {
    fn compares(&self, range: KeyRange) -> Vec<Compare> {
        let (result, value) = match *self {
            Precondition::Always => return Vec::new(),
            Precondition::OneOf(_) => unreachable!("each revision is compared separately"),
            Precondition::Exists => (CompareResult::Greater, CompareValue::Version(0)),
            Precondition::Absent => (CompareResult::Equal, CompareValue::Version(0)),
            Precondition::Revision(revision) => (CompareResult::Equal, CompareValue::Mod(revision)),
        };
        vec![Compare { range, result, value }]
    }
}

fn precondition(exchange: &Exchange<'_>) -> ApiResult<Precondition> {
    parse_precondition(exchange.header("if-match"), exchange.header("if-none-match"))
}

fn parse_precondition(
    if_match: Option<&[u8]>,
    if_none_match: Option<&[u8]>,
) -> ApiResult<Precondition> {
    match (if_match, if_none_match) {
        (None, None) => Ok(Precondition::Always),
        (None, Some(b"*")) => Ok(Precondition::Absent),
        (Some(b"*"), None) => Ok(Precondition::Exists),
        (Some(tags), None) => {
            let tags = tags
                .split(|&byte| byte == b',')
                .map(<[u8]>::trim_ascii)
                .filter(|tag| !tag.is_empty());
            let strong: ApiResult<Vec<Option<Revision>>> = tags.map(parse_etag).collect();
            let strong: Vec<Revision> = strong?.into_iter().flatten().collect();
            Ok(match strong[..] {
                [revision] => Precondition::Revision(revision),
                _ => Precondition::OneOf(strong),
            })
        }
        _ => Err(ApiError::bad_etag()),
    }
}

/// Parses an entity tag as a revision. Returns `None` for a weak tag.
fn parse_etag(tag: &[u8]) -> ApiResult<Option<Revision>> {
    let (is_weak, tag) = tag.strip_prefix(b"W/").map_or((false, tag), |tag| (true, tag));
    let digits = tag.strip_prefix(b"\"").and_then(|tag| tag.strip_suffix(b"\""));
    let revision = digits.and_then(|digits| std::str::from_utf8(digits).ok()?.parse().ok());
    let revision = revision.filter(|&revision| revision >= 0).ok_or(ApiError::bad_etag())?;
    Ok((!is_weak).then_some(Revision(revision)))
}

async fn precondition_failed(exchange: &mut Exchange<'_>) -> HandlerResult {
    let text = b"the key does not meet the condition of If-Match or If-None-Match\n";
    Ok(exchange.reply(text_head(status::PRECONDITION_FAILED), text).await?)
}

fn etag(revision: Revision) -> String {
    format!("\"{revision}\"")
}

/// Returns whether `tag` is in a list such as `"7", W/"8"`.
fn matches_etag(tags: &[u8], tag: &str) -> bool {
    let mut tags = tags.split(|&byte| byte == b',').map(<[u8]>::trim_ascii);
    tags.any(|item| item == b"*" || item.strip_prefix(b"W/").unwrap_or(item) == tag.as_bytes())
}

/// A number without a unit is in seconds.
fn parse_ttl(text: &str) -> ApiResult<i64> {
    let ttl = input::parse_duration(text, input::SECOND)
        .map_err(|error| bad_request(format!("ttl: {error}")))?;

    match input::ceil_seconds(ttl) {
        0 => Err(bad_request("ttl: a TTL must be longer than zero, such as 10s, 5min or 1 day")),
        seconds if seconds > limits::LEASE_TTL_MAX_S => Err(Error::LeaseTtlTooLarge.into()),
        seconds => Ok(seconds),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::codec::Code;

    #[test]
    fn times() {
        let good =
            [("10s", 10), ("7", 7), ("5m", 300), ("10 min", 600), ("1d", 86_400), ("1500ms", 2)];
        for (text, seconds) in good {
            assert_eq!(parse_ttl(text), Ok(seconds), "{text}");
        }
        for bad in ["", "s", "10x", "-1s", "0", "1,5s", "99999999999999999999s"] {
            let error = parse_ttl(bad).expect_err(bad);
            assert!(
                error.code == Code::InvalidArgument && error.message.contains("10s"),
                "{error:?}"
            );
        }
        assert_eq!(parse_ttl("9000000001"), Err(Error::LeaseTtlTooLarge.into()));
    }

    #[test]
    fn conditions() {
        assert_eq!(parse_precondition(None, None), Ok(Precondition::Always));
        assert_eq!(parse_precondition(Some(b"*"), None), Ok(Precondition::Exists));
        assert_eq!(parse_precondition(None, Some(b"*")), Ok(Precondition::Absent));
        assert_eq!(
            parse_precondition(Some(b"\"7\""), None),
            Ok(Precondition::Revision(Revision(7)))
        );
        let largest = Precondition::Revision(Revision(i64::MAX));
        assert_eq!(
            parse_precondition(Some(etag(Revision(i64::MAX)).as_bytes()), None),
            Ok(largest)
        );
        let too_large = &b"\"9223372036854775808\""[..];
        let several = Precondition::OneOf(vec![Revision(7), Revision(9)]);
        assert_eq!(parse_precondition(Some(b"\"7\", W/\"8\",\"9\""), None), Ok(several));
        assert_eq!(parse_precondition(Some(b"W/\"7\""), None), Ok(Precondition::OneOf(Vec::new())));
        for bad in
            [too_large, b"7", b"\"x\"", b"W/7", b"\"7\", 8", b"\"7\" \"8\"", b"\"-1\"", b"\xff"]
        {
            assert_eq!(parse_precondition(Some(bad), None), Err(ApiError::bad_etag()), "{bad:?}");
        }
        assert_eq!(parse_precondition(None, Some(b"\"7\"")), Err(ApiError::bad_etag()));
        assert_eq!(parse_precondition(Some(b"*"), Some(b"*")), Err(ApiError::bad_etag()));
    }

    #[test]
    fn lists_of_tags() {
        let tag = etag(Revision(7));
        for tags in [&b"\"7\""[..], b"*", b"\"6\", \"7\"", b"W/\"7\""] {
            assert!(matches_etag(tags, &tag), "{tags:?}");
        }
        for tags in [&b""[..], b"7", b"\"77\"", b"\"6\" \"7\""] {
            assert!(!matches_etag(tags, &tag), "{tags:?}");
        }
    }
}
