//! The web UI's view of one key: its value, lease and history. An edit or deletion succeeds only if
//! the key still has the revision that the web UI displays.

use std::collections::VecDeque;

use serde_json::{Value, json};
use solder_api::codec::text::TEXT_BYTES_MAX;
use solder_base::input::{Rounding, SizeStyle, format_duration, format_elapsed, format_size};
use solder_base::types::{
    Bytes, Error, KeyRange, LeaseId, PutRequest, RangeRequest, Revision, TxnOp, hex, txn,
};
use solder_mvcc::store::{self, RecordRef, RevRecord};

use super::deleted::last_deletions;
use super::tree::text;
use super::{
    Api, ApiError, ApiResult, Caller, Code, Exchange, HandlerResult, Need, bad_request,
    decode_hex_key, key_param, query, read_json, send_json,
};

/// The maximum number of versions in one response. Each version takes a separate read.
const VERSIONS_MAX: usize = 10;

/// How much is shown of a value that cannot be edited.
const PREVIEW_BYTES: usize = 256;

/// A read at revision 0 returns the newest version.
const NEWEST: Revision = Revision(0);

fn range_request(key: &Bytes, revision: Revision) -> RangeRequest {
    RangeRequest { range: KeyRange::single(key.clone()), revision, ..RangeRequest::default() }
}

/// Reads a key as of `revision` from this board's local data.
async fn read_at(api: &Api, key: &Bytes, revision: Revision) -> Result<Option<RevRecord>, Error> {
    let serializable = true;
    let mut reader = api.member.range(range_request(key, revision), serializable).await?;
    let slice = reader.next().await?;
    Ok(slice.rows.iter().next().map(RevRecord::from))
}

/// Reads the version that a key had just before `revision`.
async fn read_before(api: &Api, key: &Bytes, revision: i64) -> Result<Option<RevRecord>, Error> {
    // Nothing precedes revision 1, and subtracting from it would give `NEWEST`.
    if revision <= 1 {
        return Ok(None);
    }
    read_at(api, key, Revision(revision - 1)).await
}

/// Encodes a value: in full if it is editable text, otherwise only its start. The response has an
/// age in seconds instead of a time, because a browser's clock is more reliable than a board's. The
/// age counts from when this board saw the change.
fn value_json(api: &Api, row: &RecordRef<'_>) -> Value {
    let can_edit = str::from_utf8(row.value)
        .is_ok_and(|text| text.len() <= TEXT_BYTES_MAX && !text.contains('\0'));
    let shown = if can_edit { row.value } else { &row.value[..row.value.len().min(PREVIEW_BYTES)] };

    json!({
        "value": String::from_utf8_lossy(shown),
        "canEdit": can_edit,
        "bytes": row.value.len(),
        "revision": row.rev.main.0,
        "age": age_s(api, row.rev.main),
    })
}

fn age_s(api: &Api, revision: Revision) -> Option<u64> {
    api.member.revision_age(revision).map(|age| age.as_secs())
}

/// Sends a key's newest value and its details, or `isGone` if the key does not exist. `key` is in
/// hexadecimal, and `text` is the key for display. `historyBefore` is the `before` with which to
/// request the history.
pub(super) async fn get(api: &Api, caller: &Caller, exchange: &mut Exchange<'_>) -> HandlerResult {
    let query = query::parse_strict(exchange.query(), &["key"])?;
    let key = key_param(&query, "key")?;
    api.require(caller, Need::Read(KeyRange::single(key.clone()))).await?;

    store::check_range(&range_request(&key, NEWEST))?;
    let mut response = match read_at(api, &key, NEWEST).await? {
        Some(row) => record_json(api, &row).await,
        None => json!({ "isGone": true, "historyBefore": api.member.header().revision.next().0 }),
    };
    response["key"] = json!(hex(&key));
    response["text"] = json!(text(&key));
    response["canWrite"] =
        json!(api.require(caller, Need::Delete(KeyRange::single(key))).await.is_ok());
    send_json(exchange, response).await
}

async fn record_json(api: &Api, row: &RevRecord) -> Value {
    let mut json = value_json(api, &row.as_record());
    json["size"] = json!(format_size(row.value.len() as u64, SizeStyle::Plain));
    json["version"] = json!(row.version);
    json["historyBefore"] = json!(row.rev.main.0);
    if !row.lease.is_none() {
        json["lease"] = json!(describe_lease(api, row.lease).await);
    }
    json
}

/// Describes a lease. Only the leader tracks the remaining time, so it is unknown while there is no
/// leader.
async fn describe_lease(api: &Api, id: LeaseId) -> String {
    let name = format!("lease {:016x}", id.0);
    let with_keys = false;
    match api.member.leases().time_to_live(id, with_keys).await {
        Ok(Some(lease)) => {
            let remaining = format_ttl(lease.ttl_s);
            let granted = format_ttl(lease.granted_ttl_s);
            format!("{name}: expires in {remaining} unless it is renewed (TTL {granted})")
        }
        Ok(None) => format!("{name}: expired"),
        Err(_) => format!("{name}: its remaining time is unknown"),
    }
}

fn format_ttl(seconds: i64) -> String {
    format_duration(u64::try_from(seconds).unwrap_or(0), Rounding::Down)
}

/// Sends the versions and deletions before the revision `before`, newest first. In the response,
/// `end` explains why there are no older versions. If `end` is null, the client can continue with
/// the returned `before`. `solder history` uses this too.
pub(super) async fn history(
    api: &Api,
    caller: &Caller,
    exchange: &mut Exchange<'_>,
) -> HandlerResult {
    let query = query::parse_strict(exchange.query(), &["key", "before"])?;
    let key = key_param(&query, "key")?;
    api.require(caller, Need::Read(KeyRange::single(key.clone()))).await?;
    let mut before = match query.first("before").map(str::parse::<i64>) {
        Some(Ok(before)) if before > 0 => before,
        _ => return Err(ApiError::bad_revision().into()),
    };

    let mut versions = Vec::new();
    let mut deletions = VecDeque::new();
    let mut oldest = Revision(0);
    let end = loop {
        if versions.len() == VERSIONS_MAX {
            break None;
        }
        match read_before(api, &key, before).await {
            Ok(Some(row)) => {
                versions.push(value_json(api, &row.as_record()));
                before = row.rev.main.0;
            }
            Ok(None) => {
                if deletions.is_empty() {
                    (deletions, oldest) =
                        last_deletions(api, &key, Revision(before), VERSIONS_MAX).await?;
                }
                let Some(revision) = deletions.pop_back() else {
                    break Some(describe_start(api, oldest));
                };

                let age = age_s(api, revision);
                versions.push(json!({ "isDeleted": true, "revision": revision.0, "age": age }));
                before = revision.0;
            }
            Err(Error::Compacted(oldest)) => break Some(describe_start(api, oldest)),
            Err(error) => return Err(error.into()),
        }
    };

    send_json(exchange, json!({ "versions": versions, "before": before, "end": end })).await
}

/// Says how far back the history goes. `oldest` is 0 if nothing was compacted.
fn describe_start(api: &Api, oldest: Revision) -> String {
    if oldest == Revision(0) {
        return "The key did not exist before this.".to_owned();
    }

    let age = api.member.revision_age(oldest).map(|age| format!(", {} ago", format_elapsed(age)));
    format!(
        "The history goes back to revision {}{}. Compaction has removed any older values.",
        oldest.0,
        age.unwrap_or_default()
    )
}

/// Parses the key and the revision that the web UI displays. Revision 0 means that the key does not
/// exist.
fn parse_key_revision(request: &Value) -> ApiResult<(Bytes, Revision)> {
    let key = decode_hex_key(request["key"].as_str().unwrap_or_default())?;
    match request["revision"].as_i64() {
        Some(revision) if revision >= 0 => Ok((key, Revision(revision))),
        _ => Err(ApiError::bad_revision()),
    }
}

/// Creates a key or changes its value.
pub(super) async fn change(
    api: &Api,
    caller: &Caller,
    exchange: &mut Exchange<'_>,
) -> HandlerResult {
    let request = read_json(exchange).await?;
    let (key, shown) = parse_key_revision(&request)?;
    let value =
        request["value"].as_str().ok_or_else(|| bad_request("the field `value` is missing"))?;
    api.authorize_put(caller, &key, value.as_bytes()).await?;

    // A changed value keeps its lease.
    let ignore_lease = shown > Revision(0);
    let put =
        PutRequest { key: key.clone(), value: value.into(), ignore_lease, ..PutRequest::default() };
    write_if_unchanged(api, caller, key, shown, TxnOp::Put(put), exchange).await
}

pub(super) async fn delete(
    api: &Api,
    caller: &Caller,
    exchange: &mut Exchange<'_>,
) -> HandlerResult {
    let (key, shown) = parse_key_revision(&read_json(exchange).await?)?;
    let range = KeyRange::single(key.clone());
    api.require(caller, Need::Delete(range.clone())).await?;

    write_if_unchanged(api, caller, key, shown, txn::delete(range), exchange).await
}

/// Runs `op` if the key still has the revision `shown`, and responds with the new revision.
async fn write_if_unchanged(
    api: &Api,
    caller: &Caller,
    key: Bytes,
    shown: Revision,
    op: TxnOp,
    exchange: &mut Exchange<'_>,
) -> HandlerResult {
    let outcome = api.write_txn(caller, txn::if_unchanged(key, shown, vec![op])).await?;
    if outcome.succeeded {
        return send_json(exchange, json!({ "revision": outcome.revision.0 })).await;
    }

    let reason = match shown {
        Revision(0) => "the key already exists. Choose another name, or edit the existing key",
        _ => "the key was changed or deleted in the meantime. Check its value, and try again",
    };
    Err(ApiError::new(Code::FailedPrecondition, reason).into())
}
