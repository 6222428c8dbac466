//! The web UI's view of one key: its value, lease and history. An edit or deletion succeeds only if
//! the key still has the revision that the web UI displays.

use serde_json::{Value, json};
use solder_base::input::{Rounding, SizeStyle, format_duration, format_size};
use solder_base::types::{
    Bytes, Error, KeyRange, LeaseId, PutRequest, RangeRequest, Revision, TxnOp, hex,
};
use solder_control::device::txn;
use solder_core::store::{RecordRef, RevRecord};

use super::tree::text;
use super::{
    Api, ApiError, ApiResult, Caller, Code, Exchange, HandlerResult, Need, bad_request,
    decode_hex_key, key_param, query, read_json, send_json,
};
use crate::api::codec::text::TEXT_BYTES_MAX;

/// The maximum number of versions in one response. Each version takes a separate read.
const VERSIONS_MAX: usize = 10;

fn range_request(key: &Bytes, revision: Revision) -> RangeRequest {
    RangeRequest { range: KeyRange::single(key.clone()), revision, ..RangeRequest::default() }
}

/// Reads a key as of `revision` from this board's local data. Revision 0 means the newest version.
async fn read_at(api: &Api, key: &Bytes, revision: Revision) -> Result<Option<RevRecord>, Error> {
    let serializable = true;
    let mut reader = api.member.range(range_request(key, revision), serializable).await?;
    let slice = reader.next().await?;
    Ok(slice.rows.iter().next().map(RevRecord::from))
}

/// Encodes a value: in full if it is editable text, otherwise only its start. The response has an
/// age in seconds instead of a time, because a browser's clock is more reliable than a board's.
fn value_json(api: &Api, row: &RecordRef<'_>) -> Value {
    let full = str::from_utf8(row.value)
        .ok()
        .filter(|text| text.len() <= TEXT_BYTES_MAX && !text.contains('\0'));
    let preview = &row.value[..row.value.len().min(256)];
    json!({
        "value": full.map_or_else(|| json!(text(preview)), |full| json!(full)),
        "canEdit": full.is_some(),
        "revision": row.rev.main.0,
        "age": api.member.revision_age(row.rev.main).map(|age| age.as_secs()),
    })
}

pub(super) async fn get(api: &Api, caller: &Caller, exchange: &mut Exchange<'_>) -> HandlerResult {
    let query = query::parse_strict(exchange.query(), &["key"])?;
    let key = key_param(&query, "key")?;
    api.require(caller, Need::Read(KeyRange::single(key.clone()))).await?;
    solder_core::store::check_range(&range_request(&key, Revision(0)))?;
    let Some(row) = read_at(api, &key, Revision(0)).await? else {
        return send_json(
            exchange,
            json!({ "key": hex(&key), "text": text(&key), "isGone": true }),
        )
        .await;
    };
    let mut response = value_json(api, &row.as_record());
    response["key"] = json!(hex(&key));
    response["text"] = json!(text(&key));
    response["size"] = json!(format_size(row.value.len() as u64, SizeStyle::Plain));
    response["version"] = json!(row.version);
    if !row.lease.is_none() {
        response["lease"] = json!(describe_lease(api, row.lease).await);
    }
    send_json(exchange, response).await
}

/// Describes a lease. Only the leader tracks the remaining time, so it is unknown while there is no
/// leader.
async fn describe_lease(api: &Api, id: LeaseId) -> String {
    let name = format!("lease {:016x}", id.0);
    let with_keys = false;
    match api.member.leases().time_to_live(id, with_keys).await {
        Ok(Some(remaining)) => {
            let [remaining, full] = [remaining.ttl_s, remaining.granted_ttl_s]
                .map(|seconds| format_duration(seconds.max(0).unsigned_abs(), Rounding::Down));
            format!("{name}: expires in {remaining} unless it is renewed (TTL {full})")
        }
        Ok(None) => format!("{name}: expired"),
        Err(error) => format!("{name}: {}", api.explain(error.into()).text()),
    }
}

/// Sends the versions before the revision `before`, newest first. In the response, `end` explains
/// why there are no older versions. If `end` is null, the web UI can continue with the returned
/// `before`.
pub(super) async fn history(
    api: &Api,
    caller: &Caller,
    exchange: &mut Exchange<'_>,
) -> HandlerResult {
    let query = query::parse_strict(exchange.query(), &["key", "before"])?;
    let key = key_param(&query, "key")?;
    api.require(caller, Need::Read(KeyRange::single(key.clone()))).await?;
    let before = query
        .first("before")
        .and_then(|text| text.parse::<i64>().ok())
        .filter(|before| *before > 0);
    let mut before = before.ok_or(ApiError::bad_revision())?;
    let mut versions = Vec::new();
    let end = loop {
        if versions.len() == VERSIONS_MAX {
            break None;
        }
        // Revision 0 would read the newest version.
        let found =
            if before > 1 { read_at(api, &key, Revision(before - 1)).await } else { Ok(None) };
        match found {
            Ok(Some(row)) => {
                versions.push(value_json(api, &row.as_record()));
                before = row.rev.main.0;
            }
            Ok(None) => break Some("The key did not exist before this."),
            Err(Error::Compacted(_)) => {
                break Some("Older values were removed by compaction.");
            }
            Err(error) => return Err(error.into()),
        }
    };
    send_json(exchange, json!({ "versions": versions, "before": before, "end": end })).await
}

/// Parses the key and the revision that the web UI displays. Revision 0 means that the key does not
/// exist.
fn parse_key_revision(request: &Value) -> ApiResult<(Bytes, Revision)> {
    let key = decode_hex_key(request["key"].as_str().unwrap_or_default())?;
    let revision = request["revision"]
        .as_i64()
        .filter(|revision| *revision >= 0)
        .ok_or(ApiError::bad_revision())?;
    Ok((key, Revision(revision)))
}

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
    write_if_unchanged(api, key, shown, TxnOp::Put(put), exchange).await
}

pub(super) async fn delete(
    api: &Api,
    caller: &Caller,
    exchange: &mut Exchange<'_>,
) -> HandlerResult {
    let (key, shown) = parse_key_revision(&read_json(exchange).await?)?;
    let range = KeyRange::single(key.clone());
    api.require(caller, Need::Delete(range.clone())).await?;
    write_if_unchanged(api, key, shown, txn::delete(range), exchange).await
}

async fn write_if_unchanged(
    api: &Api,
    key: Bytes,
    shown: Revision,
    op: TxnOp,
    exchange: &mut Exchange<'_>,
) -> HandlerResult {
    let txn = api.propose_txn(txn::if_unchanged(key, shown, vec![op])).await?;
    if txn.succeeded {
        return send_json(exchange, json!({ "revision": txn.revision.0 })).await;
    }
    let reason = match shown {
        Revision(0) => "the key already exists. Choose another name, or edit the existing key",
        _ => "the key was changed by another client. Load the new value and try again",
    };
    Err(ApiError::new(Code::FailedPrecondition, reason).into())
}
