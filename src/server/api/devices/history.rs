//! Serves the history of a device, fetching it from the device's board if necessary:
//! `/page/past?device=hall/temperature`. Add `&hours=24` to limit the measurements to that period.
//!
//! ```text
//!   {"measured":[[1766600100,21.6,20.9,22]],"changes":[[1766600160,"on","phone"]]}      last, lowest, highest; state and cause
//! ```

use serde_json::{Value, json};
use solder_base::types::KeyRange;
use solder_control::device::{DeviceName, Part};
use solder_edge::devices::Told;
use solder_node::auth::Need;

use super::{Api, Caller, Code, Exchange, HandlerResult, Refusal, view, wrong};
use crate::api::{
    forms::{query, text::send_json},
    overview,
};

/// Longer than any board keeps its history.
const HOURS_MAX: u32 = 24 * 8;

pub(crate) async fn handle_history(api: &Api, caller: &Caller, exchange: &mut Exchange<'_>) -> HandlerResult {
    let query = query::strict(exchange.query(), &["device", "hours", "here"])?;
    let name = query.first("device").unwrap_or_default();
    let device = DeviceName::exact(name)
        .ok_or_else(|| wrong(format!("device={name} is no device: it is called like kitchen/lamp")))?;
    api.require(caller, Need::Read(KeyRange::single(device.key(&Part::State)))).await?;
    let hours = match query.first("hours").map(str::parse::<u32>) {
        None => HOURS_MAX,
        Some(Ok(hours)) => hours,
        Some(Err(_)) => return Err(wrong("hours: give a number, for example 24").into()),
    };
    let told = if device.board == api.member.name() {
        json(&view(api)?.past().of(&device.name, i64::from(hours) * 3600).await)
    } else if query.switch("here")? {
        // This board has just been renamed. It must not forward the request to itself under its old name.
        let why = format!("{} is not the board of {name}", api.member.name());
        return Err(Refusal::told(Code::Unavailable, why).into());
    } else {
        let name: String = name.bytes().map(|byte| format!("%{byte:02x}")).collect();
        let path = format!("/page/past?device={name}&hours={hours}&here=true");
        let told = overview::of_board(&api.member, &device.board, &path).await;
        told.map_err(|why| Refusal::told(Code::Unavailable, why))?
    };
    send_json(exchange, told).await
}

fn json(told: &Told) -> Value {
    let measured = told.measured.iter().map(|(at, one)| json!([at, one.last, one.low, one.high]));
    let changes = told.changes.iter().map(|(at, change)| json!([at, change.state, change.by]));
    json!({ "measured": measured.collect::<Vec<_>>(), "changes": changes.collect::<Vec<_>>() })
}
