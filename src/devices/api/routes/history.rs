//! Serves the history of a device, fetching it from the device's board if necessary:
//! `/page/past?device=hall/temperature`. Add `&hours=24` to limit the measurements to that period.
//! `&since=UNIX_TIME` limits all entries, and adds `on_time`, which is an [`OnTime`].
//!
//! ```text
//! {"measured":[[1766600100,21.6,20.9,22]],"changes":[[1766600160,"on","phone"]]}
//! ```
//!
//! Each entry starts with a Unix time. A measurement then has the last, lowest and highest value of
//! its interval. A change has the new state and its cause.
//!
//! `events` lists the changes together with the holds. Each event is an object with `at_s`
//! and the fields of [`StateChange`]. A working sensor also has `running`,
//! the measurement of the interval that has not ended yet.
//!
//! With `&shown`, each event also has a [`ShownCause`] in `cause`, and its state in `rounded`. Each
//! measurement ends with a list of its three values, rounded.

use std::rc::Rc;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use solder_api::codec::query;
use solder_api::codec::text::send_json;
use solder_api::lists::List;
use solder_api::overview::check_origin;
use solder_api::{peers, serve_topic};
use solder_auth::Need;
use solder_base::types::KeyRange;
use solder_device_logic::controller::ShownCause;
use solder_device_logic::{DeviceName, KeyPart};
use solder_device_runtime::{DeviceHistory, OnTime, StateChange};

use super::{
    Api, ApiError, ApiResult, Caller, Code, DEVICE_LIST, Exchange, HandlerResult, bad_request, view,
};

/// Longer than any board keeps its history.
const HOURS_MAX: u32 = 24 * 8;

const SECONDS_PER_HOUR: i64 = 60 * 60;

/// The response is what `/page/past` returns for one of the board's own devices.
const TOPIC: &str = "device-history";

#[derive(Serialize, Deserialize)]
struct HistoryRequest {
    name: String,
    hours: u32,
    since_s: Option<u32>,
}

pub(crate) fn serve_history_topic(api: &Rc<Api>) {
    serve_topic(api, TOPIC, async |api, request: HistoryRequest| {
        own_history(api, &request.name, request.hours, request.since_s).await
    });
}

pub(crate) async fn handle_history(
    api: &Api,
    caller: &Caller,
    exchange: &mut Exchange<'_>,
) -> HandlerResult {
    check_origin(exchange)?;
    let query =
        query::parse_strict(exchange.query(), &["device", "hours", "since", "here", "shown"])?;
    let name = query.first("device").unwrap_or_default();
    let device = DeviceName::parse(name).ok_or_else(|| {
        bad_request(format!("invalid device name {name:?}. Use BOARD/NAME, such as kitchen/lamp"))
    })?;
    api.require(caller, Need::Read(KeyRange::single(device.key(&KeyPart::State)))).await?;

    let hours: u32 = match query.first("hours") {
        None => HOURS_MAX,
        Some(text) => {
            text.parse().map_err(|_| bad_request("hours must be a whole number, such as 24"))?
        }
    };

    let Ok(since_s) = query.first("since").map(str::parse).transpose() else {
        return Err(bad_request("since must be a Unix time in seconds").into());
    };

    let is_shown = query.flag("shown")?;
    let complete = async |mut history: Value| {
        if is_shown {
            add_shown_fields(api, &device, &mut history).await?;
        }
        ApiResult::Ok(history)
    };

    if device.board == api.member.name() {
        let build = async {
            let history = own_history(api, &device.name, hours, since_s).await?;
            Ok(List::json(&complete(history).await?))
        };
        return api.send_list(DEVICE_LIST, caller, exchange, build).await;
    }
    if query.flag("here")? {
        // The request was forwarded here, but names another board, as it does just after a rename.
        // Forwarding it again could send it back to this board.
        let reason = format!("board {} does not have device {name}", api.member.name());
        return Err(ApiError::new(Code::Unavailable, reason).into());
    }
    send_json(exchange, complete(forward(api, &device, hours, since_s).await?).await?).await
}

async fn add_shown_fields(api: &Api, device: &DeviceName, history: &mut Value) -> ApiResult {
    let registry = Box::pin(view(api)?.read_device(device)).await?;
    let state = registry.state(device).unwrap_or_default();
    let events = history.get_mut("events").and_then(Value::as_array_mut);
    for event in events.into_iter().flatten().filter(|event| event.is_object()) {
        event["rounded"] = json!(state.rounded(event["state"].as_str().unwrap_or_default()));
        event["cause"] = json!(ShownCause::parse(event["by"].as_str().unwrap_or_default()));
    }

    let measured = history.get_mut("measured").and_then(Value::as_array_mut);
    for entry in measured.into_iter().flatten().filter_map(Value::as_array_mut) {
        let numbers = entry.iter().skip(1).filter_map(Value::as_f64);
        entry.push(numbers.map(|number| state.rounded(&number.to_string())).collect());
    }
    Ok(())
}

/// Returns the history of one of this board's devices.
async fn own_history(api: &Api, name: &str, hours: u32, since_s: Option<u32>) -> ApiResult<Value> {
    let view = view(api)?;
    if let Some(agent) = view.agent().filter(|agent| agent.has_started()) {
        view.history().catch_up(agent).await;
    }

    let period_s = i64::from(hours) * SECONDS_PER_HOUR;
    let (history, on_time): (_, Option<OnTime>) = match since_s {
        Some(since_s) => view.history().query_since(name, since_s.into()).await,
        None => (view.history().query(name, period_s).await, None),
    };
    let mut response = history_json(&history);
    if let Some(on_time) = on_time {
        response["on_time"] = json!(on_time);
    }
    if let Some((at_s, sample)) = view.history().running_sample(name) {
        response["running"] = json!([at_s, sample.last, sample.low, sample.high]);
    }
    Ok(response)
}

/// Fetches the history from the device's board.
async fn forward(
    api: &Api,
    device: &DeviceName,
    hours: u32,
    since_s: Option<u32>,
) -> ApiResult<Value> {
    let request = HistoryRequest { name: device.name.clone(), hours, since_s };
    let response = peers::get_from_board(&api.member, &device.board, TOPIC, request).await;
    response.map_err(|error| ApiError::new(Code::Unavailable, error.to_string()))
}

fn history_json(history: &DeviceHistory) -> Value {
    let measured: Vec<Value> = history
        .samples
        .iter()
        .map(|(at, sample)| json!([at, sample.last, sample.low, sample.high]))
        .collect();

    let mut changes = Vec::new();
    let mut events = Vec::new();
    for (at_s, change) in &history.changes {
        let StateChange { state, by, detail, wanted_by, omitted } = change;
        if !change.is_hold() {
            changes.push(json!([at_s, state, by]));
        }
        events.push(json!({
            "at_s": at_s,
            "state": state,
            "by": by,
            "detail": detail,
            "wanted_by": wanted_by,
            "omitted": omitted,
        }));
    }

    json!({ "measured": measured, "changes": changes, "events": events })
}
