//! `/self`: lets a program read the name, addresses, services and settings of the board that it
//! runs on. This also works without a leader.
//!
//! ```text
//! GET /self
//! {"board":"kitchen","addresses":[..],"services":{..},"settings":{"interval":"5"},"revision":17}
//!
//! GET /self/settings/interval    5
//! GET /self?wait=17              responds when any of this has changed after revision 17
//! GET /self?wait                 responds at the next change
//! ```
//!
//! A setting is stored in the key `settings/<board>/interval`. The key `settings/all/interval` is
//! the default for all boards.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use solder_api::Api;
use solder_api::auth::Caller;
use solder_api::calls::next_while_connected;
use solder_api::codec::text::{self, bad_request, text_head};
use solder_api::codec::{ApiError, ApiResult, HandlerError, HandlerResult, query, status};
use solder_api::lists::{List, ListKind};
use solder_auth::Need;
use solder_base::types::{Error, KeyRange, Revision};
use solder_datadir::board::{addresses, distinct};
use solder_http::{Closed, Exchange, decode_path};
use solder_member::{changes_after, into_events};
use solder_mvcc::watch::WatchId;
use solder_service_runtime::views::listing;
use solder_service_runtime::{Query, SERVICES_PREFIX, parse_instance_key};

use super::catalog;

const SETTINGS: &str = "settings/";

/// Handles a request. `path` is what follows `/self`.
pub(crate) async fn handle(
    api: &Api,
    caller: &Caller,
    path: &str,
    exchange: &mut Exchange<'_>,
) -> Result<(), Closed> {
    if api.member.rejects_clients() {
        return text::send_if_error(api, Err(Error::IsLearner.into()), exchange).await;
    }

    let result = match exchange.method() {
        "GET" | "HEAD" => get(api, caller, path, exchange).await,
        _ => return text::method_not_allowed(exchange, "GET, HEAD").await,
    };
    text::send_if_error(api, result, exchange).await
}

/// Returns the ranges that `/self` reads: the default settings, the board's own settings, and the
/// services.
fn ranges(board: &str) -> [KeyRange; 3] {
    [
        KeyRange::prefix(format!("{SETTINGS}all/").as_bytes()),
        KeyRange::prefix(format!("{SETTINGS}{board}/").as_bytes()),
        KeyRange::prefix(SERVICES_PREFIX.as_bytes()),
    ]
}

async fn get(api: &Api, caller: &Caller, path: &str, exchange: &mut Exchange<'_>) -> HandlerResult {
    let query = query::parse_strict(exchange.query(), &["wait"])?;

    let board = api.member.name();
    for range in ranges(&board) {
        api.require(caller, Need::Read(range)).await?;
    }

    if let Some(wait) = query.first("wait") {
        let after = if wait.is_empty() { api.member.header().revision } else { parse_wait(wait)? };
        wait_for_change(api, &board, after, exchange).await?;
    }

    let path = decode_path(path.trim_matches('/')).map_err(|_| ApiError::bad_escape())?;
    let path = String::from_utf8_lossy(&path).into_owned();

    let build = Box::pin(build_response(api, &board, &path, wants_text(exchange)));
    if lists_all_services(&path) {
        api.send_list(ListKind::CATALOG, caller, exchange, build).await
    } else {
        Ok(build.await?.send(exchange).await?)
    }
}

fn lists_all_services(path: &str) -> bool {
    matches!(path.trim_matches('/'), "" | "services")
}

async fn build_response(api: &Api, board: &str, path: &str, as_text: bool) -> ApiResult<List> {
    let info = board_info(api, board, path).await?;

    let (head, text) = match select(&info, path) {
        None => (text_head(status::NOT_FOUND), format!("{board} has no {path}\n")),
        Some(Value::String(text)) => (text_head(status::OK), text.clone()),
        Some(value) if as_text => (text_head(status::OK), to_lines(value, "")),
        Some(value) => (text::json_head(&[text::NO_SNIFF]), format!("{value}\n")),
    };
    Ok(List::new(head, text))
}

fn parse_wait(text: &str) -> ApiResult<Revision> {
    match text.parse::<i64>() {
        // The watch starts at the following revision, which must not overflow.
        Ok(revision) if (0..i64::MAX).contains(&revision) => Ok(Revision(revision)),
        _ => {
            let reason = format!("wait must be a revision from an earlier response, not {text:?}");
            Err(bad_request(reason))
        }
    }
}

/// Returns the part of `info` that a path such as `services/web/port` names.
fn select<'a>(info: &'a Value, path: &str) -> Option<&'a Value> {
    // Names of settings may have slashes.
    if let Some(name) = path.strip_prefix("settings/") {
        return info["settings"].get(name);
    }
    // So may the IDs of instances.
    if let Some(id) = path.strip_prefix("services/")
        && let Some(instance) = info["services"].get(id)
    {
        return Some(instance);
    }

    let mut selected = info;
    for field in path.split('/').filter(|field| !field.is_empty()) {
        selected = selected.get(field)?;
    }
    Some(selected)
}

/// Tells settings from services among the keys in `ranges`.
fn is_setting(key: &[u8]) -> bool {
    !key.starts_with(SERVICES_PREFIX.as_bytes())
}

fn is_instance_on(board: &str, key: &[u8]) -> bool {
    parse_instance_key(key).is_some_and(|(_, owner)| owner == board)
}

fn wants_text(exchange: &Exchange<'_>) -> bool {
    exchange.header("accept").is_some_and(|accept| accept.starts_with(b"text/plain"))
}

/// Builds the response of `/self` from this board's local data, without the instances that `path`
/// cannot select.
async fn board_info(api: &Api, board: &str, path: &str) -> Result<Value, Error> {
    let mut settings = BTreeMap::new();
    let mut oldest = Revision(0);

    // The board's own settings are read second, so they override the defaults.
    let [default_settings, own_settings, _] = ranges(board);
    for range in [default_settings, own_settings] {
        let prefix_len = range.key.len();
        let (rows, revision) = api.member.read_local(range).await?;

        // Report the oldest revision, so that the next `?wait` sees a change that happened between
        // two reads.
        if oldest == Revision(0) || revision < oldest {
            oldest = revision;
        }

        for row in rows {
            let name = String::from_utf8_lossy(&row.key[prefix_len..]).into_owned();
            settings.insert(name, String::from_utf8_lossy(&row.value).into_owned());
        }
    }

    // The catalog is read last, so it has all changes up to the reported revision.
    let query = Query { board: Some(board.to_owned()), ..Query::default() };
    let mut entries = catalog(api).list(&query).await?.entries;
    if !lists_all_services(path) {
        entries.retain(|entry| path.contains(&entry.id.id));
    }

    let preferred = api.member.membership().service_address();
    let mut info = json!({
        "board": board,
        "member": api.member.id().to_string(),
        "addresses": distinct(preferred.into_iter().chain(addresses())),
        "hasLeader": api.member.health().has_leader(),
        "settings": settings,
        "revision": oldest.0,
    });
    // `json!` would copy the instances.
    info["services"] = listing::own_instances(&entries);
    Ok(info)
}

/// Waits until something that belongs to the board has changed after a revision.
async fn wait_for_change(
    api: &Api,
    board: &str,
    after: Revision,
    exchange: &mut Exchange<'_>,
) -> HandlerResult {
    // A future revision comes from a store that has since been replaced, so the client's data may
    // be wrong.
    if after > api.member.header().revision {
        return Ok(());
    }

    let mut stream = api.member.watch_stream();
    for (id, range) in (0..).zip(ranges(board)) {
        stream.create(WatchId(id), changes_after(range, after))?;
    }

    let is_relevant = |key: &[u8]| is_setting(key) || is_instance_on(board, key);
    loop {
        let Some(message) = next_while_connected(&mut stream, exchange).await else {
            return Err(HandlerError::Closed);
        };
        let Some(events) = into_events(message?.payload) else {
            // The history was compacted, so a change may have been missed.
            return Ok(());
        };
        if events.iter().any(|event| is_relevant(&event.record.key)) {
            return Ok(());
        }
    }
}

/// Formats one value per line, for shell scripts: `settings/interval=5`.
fn to_lines(value: &Value, path: &str) -> String {
    match value {
        Value::Object(fields) => {
            let mut lines = String::new();
            for (name, field) in fields {
                let field_path =
                    if path.is_empty() { name.clone() } else { format!("{path}/{name}") };
                lines += &to_lines(field, &field_path);
            }
            lines
        }
        Value::Array(items) => {
            let items: Vec<String> = items.iter().map(plain_text).collect();
            format!("{path}={}\n", items.join(","))
        }
        value => format!("{path}={}\n", plain_text(value)),
    }
}

/// Formats a value without quotes, and escapes line breaks so that it stays on one line.
fn plain_text(value: &Value) -> String {
    match value {
        Value::String(text) => text.replace('\\', "\\\\").replace('\n', "\\n"),
        value => value.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_one_value_per_line() {
        let value = json!({
            "board": "hall",
            "addresses": ["10.0.0.7"],
            "settings": { "a/b": "1\n2" },
            "revision": 7,
        });

        assert_eq!(
            to_lines(&value, ""),
            "addresses=10.0.0.7\nboard=hall\nrevision=7\nsettings/a/b=1\\n2\n"
        );
    }
}
