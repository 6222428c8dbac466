//! `gpio add`: defines a device on this board, and waits for its first state.

use clap::Args;
use solder_cli::{Session, print_new_warnings};
use solder_cli_base::CliResult;
use solder_device_logic::DeviceName;

use super::device_report::DeviceReport;
use super::{note_if_it_stays_off, parse_name};
use crate::definitions::device_flags::{DeviceFlags, format_flags};
use crate::definitions::error::DefineError;
use crate::definitions::files::{DeviceFile, ServiceFiles};
use crate::definitions::hazards::{self, is_safety_setting};
use crate::definitions::line_check::check_line;
use crate::definitions::local_server::LocalServer;
use crate::definitions::{leftovers, meaning, reject_mistakes};
use crate::settings::HasDevices as _;
use crate::suggestions::quote;

#[derive(Args)]
pub(crate) struct AddArgs {
    /// The device's name, for example lamp.
    name: String,
    /// Replace all settings of an existing device. An output first goes to its safe level.
    /// On a terminal, asks before it inverts an output or drops a safety setting.
    #[arg(long)]
    replace: bool,
    #[command(flatten)]
    settings: DeviceFlags,
}

pub(crate) async fn run(args: &AddArgs, session: &Session) -> CliResult {
    let (board, name) = parse_name(&args.name)?;
    let mut files = ServiceFiles::lock("gpio add")?;
    let file = match files.find(&name)? {
        Some(file) => file,
        None => files.new_file(name).map_err(DefineError::coded)?,
    };

    let old_table = files.table(&file);
    require_hardware(args, &file, &old_table).map_err(DefineError::coded)?;

    // The old definition may be invalid, which is a reason to replace it.
    let old = files.settings().ok();
    let flags = args.settings.with_defaults(&old_table);
    files.stage(&file, Some(&flags.to_toml(&file.name)));
    let new = files.staged_settings(&file)?;
    reject_mistakes(&file.name, &flags, old.as_ref(), &new)?;
    let server = LocalServer::find(session, &files.unit, &new, board).await?;
    let devices = new.devices().ok_or_else(|| DefineError::GpioOff.coded())?;

    let old_device = old.as_ref().and_then(|old| old.devices()?.devices.get(&file.name));
    let changed = old_device.is_none() || old_device != devices.devices.get(&file.name);
    if !changed {
        // An earlier command may have been interrupted before its reload.
        files.reload()?;
    } else if file.path.exists() && !args.replace {
        return Err(DefineError::AlreadyDefined { name: file.name, path: file.path }.coded());
    } else {
        check_line(&file.name, devices)?;
        if let Some(new_device) = devices.devices.get(&file.name) {
            let found = hazards::of_replacement(&old_table, old_device, &flags, new_device);
            hazards::confirm_replacement(&file.name, &found)?;
        }
        if let Some(old) = &old {
            meaning::confirm(old, &new, &files.unit, session).await?;
        }
        files.commit(&file)?;
        print_dropped_settings(&old_table, &flags);
        print_new_warnings(old.as_ref(), &new);
        note_if_it_stays_off(&file.name, old_device, devices.devices.get(&file.name));
    }

    let report = DeviceReport::collect(files, &file, &server).await;
    session.printer().print_change(&report, changed)?;
    if report.running && old_table.is_empty() {
        leftovers::print_inherited(&DeviceName::new(&server.board, &file.name), &server).await;
    }
    if let Some(reason) = report.failure() {
        errln!(
            "Warning: {} is defined, but does not work: {reason}\nCorrect the problem, or remove \
             the device with `sudo solder gpio remove {}`",
            file.name,
            quote(&file.name)
        );
    }
    Ok(())
}

fn require_hardware(
    args: &AddArgs,
    file: &DeviceFile,
    old: &toml::Table,
) -> Result<(), DefineError> {
    if args.settings.has_hardware() {
        Ok(())
    } else if old.is_empty() {
        Err(DefineError::NoHardware)
    } else if !args.replace {
        Err(DefineError::AlreadyDefined { name: file.name.clone(), path: file.path.clone() })
    } else {
        Err(DefineError::PartialReplacement { name: file.name.clone(), flags: format_flags(old) })
    }
}

/// The safety settings have been listed before the change.
fn print_dropped_settings(old: &toml::Table, new: &DeviceFlags) {
    for (key, value) in old.iter().filter(|(key, _)| !new.contains(key) && !is_safety_setting(key))
    {
        errln!("Warning: --replace has dropped the setting `{key} = {value}`.");
    }
}
