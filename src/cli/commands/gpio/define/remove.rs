//! `gpio remove`: deletes a device's file on this board, and lists the rules that outlive it.

use serde::Serialize;
use solder_device_logic::{Automation, DeviceName, DeviceState, KeyPart, Limit, Overview};

use super::error::DefineError;
use super::files::ServiceFiles;
use super::local_server::LocalServer;
use super::{parse_name, quote};
use crate::commands::gpio::automations::SCHEDULE_SOURCE;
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
    let mut commands = Vec::new();
    for (output, state) in &overview.devices {
        let Some(output) = DeviceName::parse(output) else { continue };
        commands.extend(rule_cleanup(device, &output, state));
        commands.extend(limit_cleanup(device, &output, state));
    }

    if !commands.is_empty() {
        errln!(
            "Rules or limits still refer to {device}, and apply to the next device with that \
             name. If it is safe to do without them, remove only those references:\n  {}",
            commands.join("\n  ")
        );
    }
}

/// Returns the commands that take `removed` out of the rules of `output`.
fn rule_cleanup(removed: &DeviceName, output: &DeviceName, state: &DeviceState) -> Vec<String> {
    let wires = state.wires.iter().map(|(input, text)| (input.as_str(), text));
    let schedule = state.schedule.iter().map(|text| (SCHEDULE_SOURCE, text));

    let mut commands = Vec::new();
    for (source, text) in wires.chain(schedule) {
        let part = KeyPart::from_automation_id(source);
        if output == removed || part.input() == Some(removed) {
            let output = quote(&output.to_string());
            commands.push(format!("solder gpio automations remove {} {output}", quote(source)));
        } else if let Ok(mut rule) = Automation::parse(&part, text)
            && rule.gates.iter().any(|gate| gate.reads(removed))
        {
            // `gpio wire` would reset the rule's other options, and resume a paused rule.
            rule.gates.retain(|gate| !gate.reads(removed));
            let key = quote(&String::from_utf8_lossy(&output.key(&part)));
            commands.push(format!("solder put {key} {}", quote(&rule.to_string())));
        }
    }
    commands
}

/// Returns the commands that take `removed` out of the limit of `output`. The limit's other
/// conditions must continue to protect the output.
fn limit_cleanup(removed: &DeviceName, output: &DeviceName, state: &DeviceState) -> Vec<String> {
    let Some(text) = &state.limit else { return Vec::new() };
    let remove = format!("solder gpio limit {} --remove", quote(&output.to_string()));
    if output == removed {
        return vec![remove];
    }

    let Ok(limit) = Limit::parse(text) else { return Vec::new() };
    let affected = limit.gates.iter().filter(|gate| gate.reads(removed));
    affected.map(|gate| format!("{remove} --while {}", quote(&gate.to_string()))).collect()
}
