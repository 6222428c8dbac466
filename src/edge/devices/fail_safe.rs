//! Drives outputs to their safe level after the server has died. The systemd unit runs this as `ExecStopPost`.

use std::{collections::BTreeMap, path::Path, thread};

use solder_control::device::Level;

use super::settings::{DeviceConfig, DeviceSettings, HardwareKind};
use super::{hardware::Hardware, state_files::StateFiles};
use crate::programs::ProgramRunner;

/// Returns each output that was driven, with its new level or the error. Blocks until all programs have ended.
pub fn drive_to_safe_levels(
    settings: &DeviceSettings,
    data_dir: &Path,
) -> Vec<(String, Result<Level, String>)> {
    let live = StateFiles::new(data_dir, "").read_live().unwrap_or_default();
    if live.is_safe {
        return Vec::new();
    }
    let is_needed = |(name, device): &(&String, &DeviceConfig)| {
        let saved = live.outputs.get(*name);
        let is_timed = saved.is_some_and(|saved| saved.timed);
        // With `run-at-startup = false`, the program is not run if its output is known to be safe already.
        let is_safe = saved.is_some_and(|saved| saved.level() == device.rules.safe_level());
        is_timed || device.rules.needs_supervision() && (device.rules.runs_at_startup || !is_safe)
    };
    let free_lines = live.outputs.keys().map(|name| (name.clone(), DeviceConfig::free_line(name, None)));
    let devices: BTreeMap<String, DeviceConfig> = free_lines.chain(settings.devices.clone()).collect();
    let outputs = devices.iter().filter(|(_, device)| device.is_output()).filter(is_needed);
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
