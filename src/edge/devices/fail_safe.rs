//! Drives outputs to their safe level after the server has died. The systemd unit runs this as `ExecStopPost`.
//!
//! An output's safe level is its `failsafe` level, or else "off". The server records the state of its outputs in the
//! file `devices.live`, and marks that file as safe when it stops cleanly. In that case nothing is driven. Otherwise an
//! output is driven if either rule applies:
//!
//! 1. It was *timed*: a deadline or an automation of the dead server would have switched it off.
//! 2. It *needs supervision*: its config has `failsafe`, `longest-on` or `pulse`. The exception is an output with
//!    `run-at-startup = false` that is recorded at its safe level already.
//!
//! All other outputs are left alone. If the file is missing, only rule 2 can apply.

use std::{path::Path, thread};

use solder_base::collections::VecMap;
use solder_control::device::Level;

use super::settings::{DeviceConfig, DeviceSettings, HardwareKind};
use super::{hardware::Hardware, state_files::StateFiles};
use crate::programs::ProgramRunner;

/// Returns each output that was driven, with its new level or the error. Blocks until all programs have ended.
pub fn drive_to_safe_levels(
    settings: &DeviceSettings,
    data_dir: &Path,
) -> Vec<(String, Result<Level, String>)> {
    // `read_live` does not check which member wrote the file.
    let any_member = "";
    let recorded = StateFiles::new(data_dir, any_member).read_live().unwrap_or_default();
    if recorded.is_safe {
        return Vec::new();
    }
    let must_drive = |(name, device): &(&String, &DeviceConfig)| {
        let saved = recorded.outputs.get(*name);
        let is_timed = saved.is_some_and(|saved| saved.timed);
        let is_at_safe_level = saved.is_some_and(|saved| saved.level() == device.rules.safe_level());
        let is_exempt = !device.rules.runs_at_startup && is_at_safe_level;
        is_timed || (device.rules.needs_supervision() && !is_exempt)
    };
    // A recorded output that the config does not name is a *free line*: a GPIO line that a command has made an output.
    // It has the default rules. The config comes second, so it replaces the entries of the same name.
    let free_lines = recorded.outputs.keys().map(|name| (name.clone(), DeviceConfig::free_line(name, None)));
    let devices: VecMap<String, DeviceConfig> = free_lines.chain(settings.devices.clone()).collect();
    let outputs = devices.iter().filter(|(_, device)| device.is_output()).filter(must_drive);
    // One thread each, so that a program that hangs delays no other output.
    thread::scope(|scope| {
        let start = |(name, device): (&String, &DeviceConfig)| {
            let (name, device) = (name.clone(), device.clone());
            scope.spawn(move || (name.clone(), drive(settings, &name, &device)))
        };
        let threads: Vec<_> = outputs.map(start).collect();
        threads.into_iter().map(|thread| thread.join().expect("a panic aborts the process")).collect()
    })
}

/// Sets one output to its safe level: runs its program, or opens its line with that level.
fn drive(settings: &DeviceSettings, name: &str, device: &DeviceConfig) -> Result<Level, String> {
    let level = device.rules.safe_level();
    if let HardwareKind::Program(program) = &device.kind {
        let runner = ProgramRunner(settings.command_socket.clone());
        smol::block_on(runner.run(name.to_owned(), program.clone(), Some(level.to_string())))?;
    } else {
        Hardware::new(&settings.chips).open_output(name, device, level)?;
    }
    Ok(level)
}
