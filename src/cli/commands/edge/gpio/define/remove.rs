//! `gpio remove`: deletes a device's file on this board, and lists the rules that outlive it.

use serde::Serialize;
use solder_control::device::{Automation, DeviceName, DeviceState, KeyPart, Limit, Overview};

use super::error::DefineError;
use super::files::ServiceFiles;
use super::local_server::LocalServer;
use super::parse_name;
use crate::commands::edge::gpio::automations::{LIMIT_SOURCE, SCHEDULE_SOURCE};
use crate::{CliResult, Format, Output, Report, Session};

#[derive(Serialize)]
struct RemoveReport {
    device: String,
    /// The file that was deleted.
    path: String,
    /// The service is running, and so has applied the change.
    running: bool,
    /// False if another file still defines the device.
    removed: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    defined_in: Option<String>,
}

impl Report for RemoveReport {
    fn write_text(&self, output: &mut Output, _: Format) {
        let device = &self.device;
        output.line(format_args!("Deleted {}", self.path));
        output.line(match &self.defined_in {
            _ if !self.running => "The service is stopped, so nothing was switched".to_owned(),
            Some(other) => format!("{device} is still defined in {other}"),
            None => format!("{device} was removed"),
        });
    }
}

pub(crate) async fn run(name: &str, session: &Session) -> CliResult {
    let (board, name) = parse_name(name)?;
    let mut files = ServiceFiles::lock("gpio remove")?;
    let file = files.find(&name)?.ok_or_else(|| DefineError::NotDefined { name }.coded())?;

    files.stage(&file, None);
    let settings = files.settings()?;
    let server = LocalServer::find(session, &files.unit, &settings, board).await?;
    let other_file = files.path_of(&file.name)?;

    // The server lists a device's rules with the device, so read them first.
    let running = files.unit.is_running;
    let removed = other_file.is_none();
    let overview = if running && removed { Some(server.overview().await) } else { None };
    files.commit(&file)?;

    let device = DeviceName { board: server.board, name: file.name };
    session.printer().print(&RemoveReport {
        device: device.to_string(),
        path: file.path.display().to_string(),
        running,
        removed,
        defined_in: other_file.map(|path| path.display().to_string()),
    })?;

    match overview {
        Some(Ok(overview)) => print_remaining_rules(&device, &overview),
        Some(Err(error)) => {
            errln!("Warning: cannot check for rules that refer to {device}: {error}");
        }
        None => {}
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
