//! `gpio wire` and `gpio wires`.

use std::time::Duration;

use clap::Args;

use super::{Failure, Format, Output, Session, find, list::of_board, tell, unknown, values};
use crate::{
    device::{DeviceName, IfUnknown, Kind, Overview, Part, Trigger, Wire},
    devices::device_name,
    rpc::{DeleteRangeRequest, PutRequest},
};

#[derive(Args)]
pub(in crate::cli) struct WireArguments {
    /// BOARD/NAME of the input.
    input: String,
    /// BOARD/NAME of the output.
    output: String,
    /// Each press switches the output over. Without this the output is on as long as the input.
    #[arg(long, conflicts_with = "hold")]
    toggle: bool,
    /// A press switches the output on, and off again this long after its end.
    #[arg(long, value_name = "DURATION", value_parser = values::some_time)]
    hold: Option<Duration>,
    /// The input counts as pressed while it is off.
    #[arg(long)]
    invert: bool,
    /// Ignore the input for this time after each change.
    #[arg(long, value_name = "DURATION", default_value = "0", hide_default_value = true, value_parser = values::time)]
    debounce: Duration,
    /// Set the output to off or on, or hold its level, while the input has failed or its board is offline.
    #[arg(long, value_name = "off|on|hold", conflicts_with = "toggle", value_parser = IfUnknown::parse)]
    if_unknown: Option<IfUnknown>,
    /// Remove the wire.
    #[arg(long)]
    remove: bool,
}

pub(super) fn print(overview: &Overview, board: Option<&str>, session: &Session) -> Result<(), Failure> {
    let overview = of_board(overview, board);
    let wires = overview.devices.iter().flat_map(|(output, state)| {
        state.wires.iter().map(move |(input, does)| [input.clone(), output.clone(), does.clone()])
    });
    let wires: Vec<[String; 3]> = wires.collect();
    let mut output = Output::new();
    if session.style.format == Format::Json {
        let wires = wires.iter().map(
            |[input, output, does]| serde_json::json!({ "input": input, "output": output, "does": does }),
        );
        output.line(serde_json::Value::from_iter(wires));
        return Ok(());
    }
    output.columns(&[vec![["INPUT", "OUTPUT", "DOES"].map(str::to_owned)], wires].concat());
    overview.notes.iter().for_each(|note| output.single_line(format_args!("Note: {note}")));
    Ok(())
}

pub(super) async fn change(
    arguments: WireArguments,
    overview: &Overview,
    session: &Session,
) -> Result<(), Failure> {
    tell(overview.notes.iter().map(String::as_str));
    if arguments.remove {
        return remove(&arguments, overview, session).await;
    }
    let from = find(&arguments.input, overview).map_err(unknown)?;
    let to = find(&arguments.output, overview).map_err(unknown)?;
    check(&from, &to, overview)?;
    let trigger = match (arguments.toggle, arguments.hold) {
        (true, _) => Trigger::Toggle,
        (false, Some(time)) => Trigger::Hold(time),
        (false, None) => Trigger::Follow,
    };
    let wire = Wire {
        trigger,
        inverts: arguments.invert,
        debounce: arguments.debounce,
        if_unknown: arguments.if_unknown,
    };
    if wire.if_unknown.is_some() && overview.boards.get(&to.board).is_none_or(|board| board.protocol == 0) {
        return Err(Failure::error(format_args!(
            "{} or this server runs an older version of Solder, which has no --if-unknown. Upgrade it first",
            to.board
        )));
    }
    let is_momentary = overview.devices.get(&to.to_string()).is_some_and(|state| state.momentary);
    if is_momentary && wire.if_unknown.is_some() {
        return Err(Failure::error(format_args!(
            "{to} is momentary, so only presses switch it. Leave out --if-unknown"
        )));
    }
    let text = wire.to_string();
    let key = to.key(&Part::Wire(from.clone()));
    let request = PutRequest { key, value: text.clone().into_bytes().into(), ..PutRequest::default() };
    session.client.put(&request).await?;
    Output::new().line(format_args!("{from} switches {to}: {text}"));
    if trigger == Trigger::Follow && wire.if_unknown.is_none() && !is_momentary {
        tell!(
            "If {from} fails or goes offline, {to} will hold its level. Add --if-unknown off to switch it off instead."
        );
    }
    Ok(())
}

/// A free line is neither, until it is used.
fn check(from: &DeviceName, to: &DeviceName, overview: &Overview) -> Result<(), Failure> {
    let kind = |name: &DeviceName| overview.devices.get(&name.to_string()).map(|state| state.kind);
    let wrong = match (kind(from), kind(to)) {
        (Some(Kind::Output), Some(Kind::Input)) => format!(
            "{from} is an output and {to} an input: the input comes first, as in `solder gpio wire {to} {from}`"
        ),
        (Some(Kind::Output), _) => format!("{from} is an output, so it cannot switch anything"),
        (Some(Kind::Sensor), _) => format!("{from} is a sensor, so it cannot switch anything"),
        (None, _) => format!("{from} is a free line: `solder gpio set {from} input` makes an input of it"),
        (_, Some(Kind::Input | Kind::Sensor)) => format!("{to} is no output, so it cannot be switched"),
        (_, None) => format!("{to} is a free line: `solder gpio set {to} off` makes an output of it"),
        _ => return Ok(()),
    };
    Err(Failure::error(wrong))
}

/// One of its ends may not exist any more.
async fn remove(arguments: &WireArguments, overview: &Overview, session: &Session) -> Result<(), Failure> {
    let end = |given: &str| find(given, overview).or_else(|_| device_name(given)).map_err(unknown);
    let (from, to) = (end(&arguments.input)?, end(&arguments.output)?);
    let key = to.key(&Part::Wire(from.clone()));
    let request = DeleteRangeRequest { key, ..DeleteRangeRequest::default() };
    match session.client.delete_range(&request).await?.deleted {
        0 => Err(Failure::error(format_args!("{from} is not wired to {to}"))),
        _ => {
            Output::new().line(format_args!("{from} no longer switches {to}"));
            tell!(
                "Unless this was a --hold wire, {to} keeps its level. To switch it off, run `solder gpio set {to} off`."
            );
            Ok(())
        }
    }
}
