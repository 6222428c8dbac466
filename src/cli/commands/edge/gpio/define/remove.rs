//! `gpio remove`: deletes a device's file on this board, and lists the rules that outlive it.

use solder_control::device::{Automation, DeviceName, DeviceState, KeyPart, Limit, Overview};

use super::error::DefineError;
use super::files::ServiceFiles;
use super::local_server::LocalServer;
use super::parse_name;
use crate::commands::edge::gpio::automations::{LIMIT_SOURCE, SCHEDULE_SOURCE};
use crate::{CliResult, Session, print_line};

pub(crate) async fn run(name: &str, session: &Session) -> CliResult {
    let (board, name) = parse_name(name)?;
    let mut files = ServiceFiles::lock("gpio remove")?;
    let file = files.find(&name)?.ok_or(DefineError::NotDefined { name })?;

    files.stage(&file, None);
    let settings = files.settings()?;
    let server = LocalServer::find(session, &files.unit, &settings, board).await?;

    if !files.unit.is_running {
        files.commit(&file)?;
        print_line(format!("Deleted {}", file.path.display()))?;
        return print_line("The service is stopped, so nothing was switched");
    }

    // The server lists a device's rules with the device, so read them first.
    let overview = server.overview().await;
    files.commit(&file)?;
    print_line(format!("Deleted {}", file.path.display()))?;

    let device = DeviceName { board: server.board, name: file.name };
    if let Some(other) = files.path_of(&device.name)? {
        return print_line(format!("{device} is still defined in {}", other.display()));
    }
    print_line(format!("{device} was removed"))?;

    match overview {
        Ok(overview) => print_remaining_rules(&device, &overview),
        Err(error) => errln!("Warning: cannot check for rules that refer to {device}: {error}"),
    }
    Ok(())
}

fn print_remaining_rules(device: &DeviceName, overview: &Overview) {
    let mut lines = String::new();
    for (output, state) in &overview.devices {
        for (source, inputs) in rules(state) {
            if *output == device.to_string() || inputs.contains(device) {
                lines += &format!("\n  {source} {output}");
            }
        }
    }

    if !lines.is_empty() {
        errln!(
            "These rules and limits still refer to {device}, and apply to the next device with \
             that name. Remove each with `solder gpio automations remove`:{lines}"
        );
    }
}

/// Lists the rules and the limit of an output, named as `gpio automations remove` expects, each
/// with the devices that it reads.
fn rules(state: &DeviceState) -> Vec<(&str, Vec<DeviceName>)> {
    let wires = state.wires.iter().map(|(input, text)| (input.as_str(), text));
    let schedule = state.schedule.iter().map(|text| (SCHEDULE_SOURCE, text));

    let mut rules = Vec::new();
    for (source, text) in wires.chain(schedule) {
        let part = KeyPart::from_automation_id(source);
        let inputs =
            Automation::parse(&part, text).map(|rule| rule.inputs(&part).cloned().collect());
        rules.push((source, inputs.unwrap_or_default()));
    }
    if let Some(text) = &state.limit {
        let inputs = Limit::parse(text).map(|limit| limit.inputs().cloned().collect());
        rules.push((LIMIT_SOURCE, inputs.unwrap_or_default()));
    }
    rules
}
