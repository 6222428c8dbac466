//! Drives outputs to their safe level after the server has died. The systemd unit runs this as `ExecStopPost`.

use std::{path::Path, thread};

use super::{
    hardware::Hardware,
    settings::{Device, Kind, Settings},
    state_files::StateFiles,
};
use crate::{device::Level, programs::Place};

/// Returns each output that was driven, with its new level or the error. Blocks until all programs have ended.
pub fn drive_to_safe_levels(settings: &Settings, data_dir: &Path) -> Vec<(String, Result<Level, String>)> {
    let live = StateFiles::new(data_dir, "").read_live().unwrap_or_default();
    if live.is_safe {
        return Vec::new();
    }
    let mut outputs = settings.devices.clone();
    let timed = live.outputs.iter().filter(|(_, saved)| saved.timed).map(|(name, _)| name);
    outputs.retain(|name, device| {
        device.is_output() && (device.rules.is_guarded() || timed.clone().any(|timed| timed == name))
    });
    outputs.extend(
        timed
            .filter(|name| !settings.devices.contains_key(*name))
            .map(|name| (name.clone(), Device::free_line(name, None))),
    );
    // A program that must not run without need is left alone if its output is known to be safe.
    outputs.retain(|name, device| {
        let is_safe = live
            .outputs
            .get(name)
            .is_some_and(|saved| !saved.timed && saved.level() == device.rules.safe_level());
        device.rules.runs_at_startup || !is_safe
    });
    // One thread each, so that a program that hangs delays no other output.
    thread::scope(|scope| {
        let threads: Vec<_> = outputs
            .iter()
            .map(|(name, device)| (name, scope.spawn(|| drive(settings, name, device))))
            .collect();
        let result =
            |thread: thread::ScopedJoinHandle<'_, _>| thread.join().expect("a panic aborts the process");
        threads.into_iter().map(|(name, thread)| (name.clone(), result(thread))).collect()
    })
}

fn drive(settings: &Settings, name: &str, device: &Device) -> Result<Level, String> {
    let level = device.rules.safe_level();
    if let Kind::Command(program) = &device.kind {
        let place = Place(settings.command_socket.clone());
        smol::block_on(place.run(name.to_owned(), program.clone(), Some(level.to_string())))?;
    } else {
        Hardware::new(&settings.chips).output(name, device, level)?;
    }
    Ok(level)
}
