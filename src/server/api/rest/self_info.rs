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
use solder_base::types::{Error, KeyRange, Revision};
use solder_edge::services::{Instance, SERVICES_PREFIX, parse_key};
use solder_node::auth::Need;
use solder_node::board::addresses;
use solder_node::member::{WatchId, changes_after, into_events};

use crate::api::Api;
use crate::api::auth::Caller;
use crate::api::calls::next_while_connected;
use crate::api::codec::text::{self, bad_request, text_head};
use crate::api::codec::{ApiError, HandlerError, HandlerResult, query, status};
use crate::http::{Closed, Exchange, decode_path};

const SETTINGS: &str = "settings/";

/// Handles a request. `path` is what follows `/self`.
pub(crate) async fn handle(
    api: &Api,
    caller: &Caller,
    path: &str,
    exchange: &mut Exchange<'_>,
) -> Result<(), Closed> {
    let result = match exchange.method() {
        _ if api.member.rejects_clients() => Err(Error::IsLearner.into()),
        "GET" | "HEAD" => get(api, caller, path, exchange).await,
        _ => return text::method_not_allowed(exchange, "GET, HEAD").await,
    };
    text::send_if_error(api, result, exchange).await
}

/// Returns the ranges that `/self` reads: the default settings, the board's own settings, and the
/// services.
fn ranges(board: &str) -> [KeyRange; 3] {
    let prefix =
        [format!("{SETTINGS}all/"), format!("{SETTINGS}{board}/"), SERVICES_PREFIX.to_owned()];
    prefix.map(|prefix| KeyRange::prefix(prefix.as_bytes()))
}

async fn get(api: &Api, caller: &Caller, path: &str, exchange: &mut Exchange<'_>) -> HandlerResult {
    let query = query::parse_strict(exchange.query(), &["wait"])?;
    let board = api.member.name();
    for range in ranges(&board) {
        api.require(caller, Need::Read(range)).await?;
    }
    match query.first("wait") {
        None => {}
        Some("") => wait_for_change(api, &board, api.member.header().revision, exchange).await?,
        Some(text) => {
            let after = text.parse().ok().filter(|revision| (0..i64::MAX).contains(revision));
            let invalid = || {
                bad_request(format!(
                    "wait must be a revision from an earlier response, not {text:?}"
                ))
            };
            let after = after.ok_or_else(invalid)?;
            wait_for_change(api, &board, Revision(after), exchange).await?;
        }
    }
    let info = board_info(api, &board).await?;
    let path = decode_path(path.trim_matches('/')).map_err(|_| ApiError::bad_escape())?;
    let path = String::from_utf8_lossy(&path).into_owned();
    let found = match path.strip_prefix("settings/") {
        // Names of settings may have slashes.
        Some(name) => info["settings"].get(name),
        None => path
            .split('/')
            .filter(|part| !part.is_empty())
            .try_fold(&info, |found, part| found.get(part)),
    };

    let (head, text) = match found {
        None => (text_head(status::NOT_FOUND), format!("{board} has no {path}\n")),
        Some(Value::String(text)) => (text_head(status::OK), text.clone()),
        Some(value) if wants_text(exchange) => (text_head(status::OK), to_lines(value, "")),
        Some(value) => (text::json_head(&[text::NO_SNIFF]), format!("{value}\n")),
    };
    Ok(exchange.reply(head, text.as_bytes()).await?)
}

fn wants_text(exchange: &Exchange<'_>) -> bool {
    exchange.header("accept").is_some_and(|accept| accept.starts_with(b"text/plain"))
}

async fn board_info(api: &Api, board: &str) -> Result<Value, Error> {
    let (mut settings, mut services) = (BTreeMap::new(), BTreeMap::new());
    let mut oldest = Revision(0);
    // The board's own settings are read second, so they override the defaults.
    for range in ranges(board) {
        let prefix = range.key.len();
        let (rows, revision) = api.member.read_local(range).await?;
        // Report the oldest revision, so that the next `?wait` sees a change that happened between
        // two reads.
        oldest = if oldest == Revision(0) { revision } else { oldest.min(revision) };
        for row in rows {
            if !row.key.starts_with(SERVICES_PREFIX.as_bytes()) {
                let name = String::from_utf8_lossy(&row.key[prefix..]).into_owned();
                settings.insert(name, String::from_utf8_lossy(&row.value).into_owned());
            } else if let Some((service, of)) = parse_key(&row.key)
                && of == board
            {
                services.insert(service.to_owned(), Instance::parse(&row.value));
            }
        }
    }
    Ok(json!({
        "board": board,
        "member": format!("{}", api.member.id()),
        "addresses": addresses(),
        "hasLeader": api.member.health().has_leader(),
        "services": services,
        "settings": settings,
        "revision": oldest.0,
    }))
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
    let is_own = |key: &[u8]| {
        !key.starts_with(SERVICES_PREFIX.as_bytes())
            || parse_key(key).is_some_and(|of| of.1 == board)
    };
    loop {
        let message =
            next_while_connected(&mut stream, exchange).await.ok_or(HandlerError::Closed)??;
        let changes = into_events(message.payload);
        // `None` means that the history was compacted, so a change may have been missed.
        if changes.is_none_or(|events| events.iter().any(|event| is_own(&event.record.key))) {
            return Ok(());
        }
    }
}

/// Formats one value per line, for shell scripts: `settings/interval=5`.
fn to_lines(value: &Value, path: &str) -> String {
    let prefix =
        |name: &str| if path.is_empty() { name.to_owned() } else { format!("{path}/{name}") };
    let plain = |value: &Value| match value {
        Value::String(text) => text.replace('\\', "\\\\").replace('\n', "\\n"),
        value => value.to_string(),
    };
    match value {
        Value::Object(map) => {
            map.iter().map(|(name, value)| to_lines(value, &prefix(name))).collect()
        }
        Value::Array(items) => {
            format!("{path}={}\n", items.iter().map(plain).collect::<Vec<_>>().join(","))
        }
        value => format!("{path}={}\n", plain(value)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn as_lines() {
        let value = json!({"board": "hall", "addresses": ["10.0.0.7"], "settings": {"a/b": "1\n2"}, "revision": 7});
        assert_eq!(
            to_lines(&value, ""),
            "addresses=10.0.0.7\nboard=hall\nrevision=7\nsettings/a/b=1\\n2\n"
        );
    }
}
