//! Serves the history of a device, fetching it from the device's board if necessary:
//! `/page/past?device=hall/temperature`. Add `&hours=24` to limit the measurements to that period.
//!
//! ```text
//!   {"measured":[[1766600100,21.6,20.9,22]],"changes":[[1766600160,"on","phone"]]}      last, lowest, highest; state and cause
//! ```

use serde_json::{Value, json};
use solder_base::types::KeyRange;
use solder_control::device::{DeviceName, KeyPart};
use solder_edge::devices::DeviceHistory;
use solder_node::auth::Need;

use super::{Api, ApiError, Caller, Code, Exchange, HandlerResult, bad_request, view};
use crate::api::codec::query;
use crate::api::codec::text::send_json;
use crate::api::peers;

/// Longer than any board keeps its history.
const HOURS_MAX: u32 = 24 * 8;

pub(crate) async fn handle_history(
    api: &Api,
    caller: &Caller,
    exchange: &mut Exchange<'_>,
) -> HandlerResult {
    let query = query::parse_strict(exchange.query(), &["device", "hours", "here"])?;
    let name = query.first("device").unwrap_or_default();
    let device = DeviceName::parse(name).ok_or_else(|| {
        bad_request(format!("invalid device name {name:?}. Use BOARD/NAME, such as kitchen/lamp"))
    })?;
    api.require(caller, Need::Read(KeyRange::single(device.key(&KeyPart::State)))).await?;
    let hours = match query.first("hours").map(str::parse::<u32>) {
        None => HOURS_MAX,
        Some(Ok(hours)) => hours,
        Some(Err(_)) => return Err(bad_request("hours must be a whole number, such as 24").into()),
    };
    // A request for another board's device is forwarded with `here=true`, which forbids forwarding
    // it again.
    let history = if device.board == api.member.name() {
        json(&view(api)?.history().query(&device.name, i64::from(hours) * 3600).await)
    } else if query.flag("here")? {
        // This board has just been renamed. It must not forward the request to itself under its old
        // name.
        let reason = format!("board {} does not have device {name}", api.member.name());
        return Err(ApiError::new(Code::Unavailable, reason).into());
    } else {
        let name: String = name.bytes().map(|byte| format!("%{byte:02x}")).collect();
        let path = format!("/page/past?device={name}&hours={hours}&here=true");
        let history = peers::get_from_board(&api.member, &device.board, &path).await;
        history.map_err(|error| ApiError::new(Code::Unavailable, error.to_string()))?
    };
    send_json(exchange, history).await
}

fn json(history: &DeviceHistory) -> Value {
    let measured =
        history.samples.iter().map(|(at, item)| json!([at, item.last, item.low, item.high]));
    let changes = history.changes.iter().map(|(at, change)| json!([at, change.state, change.by]));
    json!({ "measured": measured.collect::<Vec<_>>(), "changes": changes.collect::<Vec<_>>() })
}
