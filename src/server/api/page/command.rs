//! Device commands from the web UI: switch an output or press a simulated button. The response is sent when the command
//! has been executed or has failed.

use serde_json::json;
use solder_control::device::{Automation, DeviceName, Part};
use solder_edge::devices::When;

use super::{Api, Caller, Exchange, Fault, body, send_json, wrong};
use crate::api::rest::devices::{client, command, order, overview, withdraw};

/// Handles `{"board":"kitchen","name":"lamp","value":"on"}`. The value `cancel` withdraws a pending command. With
/// `"when":"back"`, an offline board executes the command when it is back online.
pub(super) async fn answer(api: &Api, caller: &Caller, exchange: &mut Exchange<'_>) -> Result<(), Fault> {
    let request = body(exchange).await?;
    let [board, name, value] =
        ["board", "name", "value"].map(|part| request[part].as_str().unwrap_or_default());
    let device = DeviceName::exact(&format!("{board}/{name}")).ok_or_else(|| wrong("that is no device"))?;
    let when = if request["when"] == "back" { When::Back } else { When::Now };
    let done = match value {
        "cancel" => withdraw(api, caller, &device).await,
        value => {
            let by = client(api, caller, exchange, "the page");
            order(api, caller, &device, &command(value).map_err(wrong)?, &by, when).await.map(drop)
        }
    };
    match done {
        // The web UI receives the new state through its event stream, as for any other device.
        Ok(()) => send_json(exchange, json!({})).await,
        Err(Fault::Refused(refusal)) => {
            send_json(exchange, json!({ "error": api.explain(refusal).text() })).await
        }
        Err(fault) => Err(fault),
    }
}

/// Checks `{"output":"cellar/heater","source":"hall/temp","value":"below 20 until 21"}`, and returns the value in its normal form.
pub(super) async fn check_automation(
    api: &Api,
    caller: &Caller,
    exchange: &mut Exchange<'_>,
) -> Result<(), Fault> {
    let request = body(exchange).await?;
    let [output, source, value] =
        ["output", "source", "value"].map(|part| request[part].as_str().unwrap_or_default());
    let (output, part) =
        (DeviceName::exact(output).ok_or_else(|| wrong("that is no device"))?, Part::of_source(source));
    let automation = Automation::parse(&part, value).map_err(wrong)?;
    api.check_value(caller, &output.key(&part), value.as_bytes()).await?;
    overview(api, caller, false).await?.check(&output, &part, &automation).map_err(wrong)?;
    send_json(exchange, json!({ "value": automation.to_string() })).await
}
