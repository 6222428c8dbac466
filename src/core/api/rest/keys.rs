//! Raw values below `/kv/<key>`, for use with curl.
//!
//! The key is everything after `/kv/`, percent-decoded and otherwise unchanged: `/kv//boards/a` is
//! the key `/boards/a`.
//!
//! - `GET /kv/a` returns the value, or 404 if there is none. `ETag` is the key's mod revision.
//! - `GET /kv/a/?prefix` returns one JSON line for each key with this prefix (see `ndjson`), in
//!   order of keys.
//! - `GET /kv/a?serializable`, with or without `prefix`, reads this board's copy and needs no quorum.
//! - `GET /kv/a?watch` and `?watch&prefix` stream server-sent events (see `watch`). With `&now`,
//!   the current values come first.
//! - `PUT /kv/a` stores the body. `ETag` is its revision. Without a quorum, the status is 202 if
//!   the key commands one of this board's outputs and was applied locally (see `key_rules`).
//! - `PUT /kv/a?ttl=10s` stores the body until that time has passed.
//! - `DELETE /kv/a` deletes the key and returns `{"deleted":1}`, or returns 404 if there was none.
//! - `DELETE /kv/a/?prefix` deletes all keys with this prefix, and returns their number.
//!
//! A read of current values omits the reports of offline boards (see `stale_keys`).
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

use solder_auth::Need;
use solder_base::input;
use solder_base::types::{
    Bytes, Command, Compare, DeleteRangeRequest, Error, KeyRange, LeaseId, OpOutcome, PutRequest,
    RangeRequest, Revision, TxnOp, TxnRequest, limits,
};
use solder_http::{Closed, Exchange, ResponseHead, decode_path};
use solder_mvcc::store;

use crate::Api;
use crate::auth::Caller;
use crate::codec::text::{self, NO_SNIFF, SANDBOX, bad_request, text_head};
use crate::codec::{ApiError, ApiResult, Code, HandlerResult, query, status};
use crate::rest::listing;
use crate::rest::precondition::{Precondition, etag, matches_etag};
use crate::rest::stale_keys::StaleKeys;
use crate::rest::watch::{self, Start};

const VALUE_TYPE: &str = "application/octet-stream";

/// Lets scripts from the origins that `--cors` allows read the `ETag`.
const EXPOSE_ETAG: (&str, &str) = ("Access-Control-Expose-Headers", "ETag");

/// `curl -d` sends a POST by default.
const POST_TEXT: &[u8] =
    b"POST does not store a key. Use PUT, for example: curl -X PUT -d VALUE URL\n";
const POST_HEAD: ResponseHead<'static> = ResponseHead {
    status: status::METHOD_NOT_ALLOWED,
    content_type: "text/plain; charset=utf-8",
    headers: &[("Allow", "GET, HEAD, PUT, DELETE"), NO_SNIFF],
};

/// Handles a request. `path` is what follows `/kv/`.
pub(crate) async fn handle(
    api: &Api,
    caller: &Caller,
    path: &str,
    exchange: &mut Exchange<'_>,
) -> Result<(), Closed> {
    let result = match exchange.method() {
        "PUT" | "DELETE" if api.member.rejects_clients() => Err(Error::IsLearner.into()),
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
    let query =
        query::parse_strict(exchange.query(), &["prefix", "watch", "now", "rev", "serializable"])?;
    let serializable = query.flag("serializable")?;
    if api.member.rejects_clients() && !serializable {
        return Err(Error::IsLearner.into());
    }

    let is_prefix = query.flag("prefix")?;
    let range = key_range(decode_key(path)?, is_prefix);
    api.require(caller, Need::Read(range.clone())).await?;

    if query.flag("watch")? {
        if serializable {
            return Err(bad_request("serializable does not work with watch. Use watch&now").into());
        }
        return watch::serve(api, range, Start::from_request(&query, exchange)?, exchange).await;
    }

    for name in ["now", "rev"] {
        if query.first(name).is_some() {
            return Err(bad_request(format!("{name} works only with watch. Add &watch")).into());
        }
    }
    if is_prefix {
        listing::send_lines(api, range, serializable, exchange).await
    } else {
        get_value(api, range, serializable, exchange).await
    }
}

async fn get_value(
    api: &Api,
    range: KeyRange,
    serializable: bool,
    exchange: &mut Exchange<'_>,
) -> HandlerResult {
    let stale = StaleKeys::read(api, &range).await;
    let request = RangeRequest { range, ..RangeRequest::default() };
    store::check_range(&request)?;
    let mut reader = api.member.range(request, serializable).await?;
    let slice = reader.next().await?;

    // The value counts against the server's memory budget until it is sent.
    exchange.hold_memory(reader.take_share());
    let Some(row) = slice.rows.iter().next() else {
        return key_not_found(exchange).await;
    };
    if stale.contains(&row) {
        let text = b"the key has no current value, because its board is offline\n";
        return Ok(exchange.reply(text_head(status::NOT_FOUND), text).await?);
    }

    let tag = etag(row.rev.main);
    let headers = &[("ETag", tag.as_str()), EXPOSE_ETAG, NO_SNIFF, SANDBOX];
    let is_cached = exchange.header("if-none-match").is_some_and(|tags| matches_etag(tags, &tag));
    if is_cached {
        let head = ResponseHead { status: status::NOT_MODIFIED, content_type: "", headers };
        return Ok(exchange.reply(head, b"").await?);
    }

    let head = ResponseHead { status: status::OK, content_type: VALUE_TYPE, headers };
    Ok(exchange.reply(head, row.value).await?)
}

/// Stores the request body. The key is authorized before the body is read, and again together with
/// the value, because some device keys restrict their values.
///
/// If this board is cut off from the cluster, a put without a condition or a TTL can still command
/// one of the board's own outputs. Every other put is proposed as a transaction.
async fn put(api: &Api, caller: &Caller, path: &str, exchange: &mut Exchange<'_>) -> HandlerResult {
    let query = query::parse_strict(exchange.query(), &["ttl"])?;
    let key = decode_key(path)?;
    api.require(caller, api.guarded_keys.write_need(&key)).await?;

    let ttl_s = query.first("ttl").map(parse_ttl).transpose()?;
    let condition = Precondition::from_request(exchange)?;
    let value = exchange.body(api.options.request_bytes_max).await?;
    api.authorize_put(caller, &key, &value).await?;

    let put = PutRequest { key, value: value.into(), ..PutRequest::default() };
    if condition == Precondition::Always
        && ttl_s.is_none()
        && let Some(rules) = api.guarded_keys.rules_for_key(&put.key)
    {
        let is_applied = rules.execute_if_cut_off(api, caller, &put, exchange).await?;
        if is_applied {
            let text = b"Applied locally. It will sync when the cluster is back\n";
            return Ok(exchange.reply(text_head(status::ACCEPTED), text).await?);
        }
    }

    let Some(revision) = propose_put(api, caller, put, ttl_s, &condition).await? else {
        return precondition_failed(exchange).await;
    };

    let tag = etag(revision);
    let headers = &[("ETag", tag.as_str()), EXPOSE_ETAG];
    let head = ResponseHead { status: status::OK, content_type: "", headers };
    Ok(exchange.reply(head, b"").await?)
}

/// Proposes a put, with a new lease if it has a TTL. Returns its revision, or `None` if the
/// condition does not hold.
async fn propose_put(
    api: &Api,
    caller: &Caller,
    mut put: PutRequest,
    ttl_s: Option<i64>,
    condition: &Precondition,
) -> ApiResult<Option<Revision>> {
    // Check first, so that an invalid put does not cost a lease.
    store::check(&Command::Put(put.clone()))?;
    let lease = match ttl_s {
        Some(seconds) => api.grant_lease(seconds).await?,
        None => LeaseId::NONE,
    };
    put.lease = lease;

    let range = KeyRange::single(put.key.clone());
    let result = propose(api, caller, condition, range, vec![TxnOp::Put(put)]).await;

    if !may_be_stored(&result) && !lease.is_none() {
        // No key uses the lease. If it cannot be revoked now, it expires.
        let _ = api.member.leases().revoke(lease).await;
    }

    match result? {
        Some(OpOutcome::Put(put)) => Ok(Some(put.revision)),
        Some(outcome) => panic!("unexpected result of a put: {outcome:?}"),
        None => Ok(None),
    }
}

/// Whether a put has taken effect or still may, as after a timeout. Revoking its lease would then
/// delete the key.
fn may_be_stored(result: &ApiResult<Option<OpOutcome>>) -> bool {
    match result {
        Ok(outcome) => outcome.is_some(),
        Err(error) => !matches!(
            error.code,
            Code::InvalidArgument | Code::PermissionDenied | Code::ResourceExhausted
        ),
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

    let condition = Precondition::from_request(exchange)?;
    let op = TxnOp::DeleteRange(DeleteRangeRequest { range: range.clone(), prev_kv: false });
    let deleted = match propose(api, caller, &condition, range, vec![op]).await? {
        Some(OpOutcome::Delete(delete)) => delete.deleted,
        Some(outcome) => panic!("unexpected result of a delete: {outcome:?}"),
        None => return precondition_failed(exchange).await,
    };

    if deleted == 0 && !is_prefix {
        return key_not_found(exchange).await;
    }
    let body = format!("{{\"deleted\":{deleted}}}\n");
    Ok(exchange.reply(text::json_head(&[]), body.as_bytes()).await?)
}

/// Runs the operations if the condition holds, and returns the outcome of the last one. Otherwise
/// returns `None`.
async fn propose(
    api: &Api,
    caller: &Caller,
    condition: &Precondition,
    range: KeyRange,
    success: Vec<TxnOp>,
) -> ApiResult<Option<OpOutcome>> {
    let Precondition::OneOf(revisions) = condition else {
        return propose_once(api, caller, condition.compares(range), success).await;
    };

    // A comparison takes only one revision, so use the key's current revision if it is in the list.
    // If the key changes in between, retry, because the new revision may also be in the list.
    let mut tried = None;
    loop {
        let Some(current) = mod_revision(api, &range).await? else { return Ok(None) };
        if !revisions.contains(&current) || tried == Some(current) {
            return Ok(None);
        }

        let compare = Precondition::Revision(current).compares(range.clone());
        let outcome = propose_once(api, caller, compare, success.clone()).await?;
        if outcome.is_some() {
            return Ok(outcome);
        }
        tried = Some(current);
    }
}

/// The revision of a key's last change.
async fn mod_revision(api: &Api, range: &KeyRange) -> ApiResult<Option<Revision>> {
    let request = RangeRequest { range: range.clone(), keys_only: true, ..RangeRequest::default() };
    store::check_range(&request)?;

    let serializable = false;
    let slice = api.member.range(request, serializable).await?.next().await?;
    Ok(slice.rows.iter().next().map(|row| row.rev.main))
}

/// Returns the outcome of the last operation, or `None` if a comparison has failed.
async fn propose_once(
    api: &Api,
    caller: &Caller,
    compare: Vec<Compare>,
    success: Vec<TxnOp>,
) -> ApiResult<Option<OpOutcome>> {
    let txn = TxnRequest { compare, success, failure: Vec::new() };
    let mut outcome = api.write_txn(caller, txn).await?;
    Ok(outcome.parts.pop())
}

async fn key_not_found(exchange: &mut Exchange<'_>) -> HandlerResult {
    Ok(exchange.reply(text_head(status::NOT_FOUND), b"key not found\n").await?)
}

async fn precondition_failed(exchange: &mut Exchange<'_>) -> HandlerResult {
    let text = b"the key does not meet the condition of If-Match or If-None-Match\n";
    Ok(exchange.reply(text_head(status::PRECONDITION_FAILED), text).await?)
}

/// Parses a TTL, and rounds it up to whole seconds. A number without a unit is in seconds.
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

    #[test]
    fn parses_a_ttl_into_whole_seconds() {
        let good =
            [("10s", 10), ("7", 7), ("5m", 300), ("10 min", 600), ("1d", 86_400), ("1500ms", 2)];
        for (text, seconds) in good {
            assert_eq!(parse_ttl(text), Ok(seconds), "{text}");
        }

        for bad in ["", "s", "10x", "-1s", "0", "1,5s", "99999999999999999999s"] {
            let error = parse_ttl(bad).expect_err(bad);
            assert_eq!(error.code, Code::InvalidArgument, "{error:?}");
            assert!(error.message.contains("10s"), "{error:?}");
        }

        assert_eq!(parse_ttl("9000000001"), Err(Error::LeaseTtlTooLarge.into()));
    }

    #[test]
    fn a_put_with_an_unknown_outcome_may_be_stored() {
        assert!(may_be_stored(&Err(Error::Timeout.into())));
        assert!(may_be_stored(&Err(Error::LeaderChanged.into())));

        assert!(!may_be_stored(&Err(Error::NoSpace.into())));
        assert!(!may_be_stored(&Ok(None)));
    }
}
