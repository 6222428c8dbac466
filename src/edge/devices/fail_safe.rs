//! Drives outputs to their safe level while no server controls them, for example after a crash.
//!
//! An output's safe level is its `failsafe` level, or else "off". The server records the state of
//! its outputs in the file `devices.live`, and marks that file as safe when it stops cleanly. In
//! that case nothing is driven. Otherwise an output is driven if either rule applies:
//!
//! 1. It was *timed*: a deadline or an automation of the dead server would have switched it off.
//! 2. It *needs supervision*: its config has `failsafe`, `longest-on` or `pulse`, or a [`Marker`]
//!    says that its last run was timed. The exception is an output with `run-at-startup = false`
//!    that is recorded at its safe level and has not failed.
//!
//! An output with a limit, or with a running `off --for` or `off --keep`, is *guarded*. Whatever
//! its config says, it is treated as having `failsafe = "off"`, and the exception applies only
//! if it has `pulse`.
//!
//! All other outputs are left alone. After a reboot the file is missing or ignored, so only rule 2
//! applies.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use solder_control::device::controller::SavedState;
use solder_control::device::{Failsafe, Level, LineMode};

use super::guard_file::GuardFile;
use super::hardware::{Hardware, HardwareError};
use super::markers::Marker;
use super::settings::{DeviceConfig, DeviceSettings, HardwareKind};
use super::state_files::{LiveFile, StateFiles};
use crate::programs::ProgramRunner;

/// It does not matter here which member has written the state files.
const ANY_MEMBER: &str = "";

/// A removed program that hangs must not use up the 90 s in which the service has to start.
const RETIRE_TIME_LIMIT: Duration = Duration::from_secs(45);

/// How long to retry a removed program. After a power cut, a relay on the network is still booting.
const RETIRE_RETRY_TIME: Duration = Duration::from_secs(20);
const RETIRE_RETRY_DELAY: Duration = Duration::from_secs(2);

/// Each output that was driven, with its new level or the error.
type Results = Vec<(String, Result<Level, HardwareError>)>;

/// Blocks until all programs have ended. After a success, further calls drive nothing until a
/// server has controlled the outputs again.
pub fn drive_to_safe_levels(settings: &DeviceSettings, data_dir: &Path) -> Results {
    let results = drive_all(settings, &unsafe_outputs(settings, data_dir));

    let all_succeeded = results.iter().all(|(_, result)| result.is_ok());
    if !results.is_empty() && all_succeeded {
        StateFiles::new(data_dir, ANY_MEMBER).mark_safe();
    }
    results
}

/// Like `drive_to_safe_levels`, but only for the programs in the `old` settings that `new` removes
/// or changes, and writes no file. Lines need no such step: a power cut resets them, and they may
/// have been rewired since.
pub fn retire_programs(
    old: &DeviceSettings,
    new: Option<&DeviceSettings>,
    data_dir: &Path,
) -> Results {
    let mut retired = BTreeMap::new();
    for (name, mut device) in unsafe_outputs(old, data_dir) {
        let successor = new.and_then(|new| new.devices.get(&name));
        if successor.is_some_and(|successor| successor.kind == device.kind) {
            continue;
        }

        if let HardwareKind::Program(program) = &mut device.kind {
            program.time_limit = program.time_limit.min(RETIRE_TIME_LIMIT);
            retired.insert(name, device);
        }
    }

    drive_all_with_retries(old, retired)
}

/// Drives the outputs in `names` to their safe level, because no server will control them again.
/// This includes plain outputs, but not those that an extra run of their program could trigger.
pub fn drive_named_to_safe_levels(
    settings: &DeviceSettings,
    data_dir: &Path,
    names: &BTreeSet<String>,
) -> Results {
    let recorded = StateFiles::new(data_dir, ANY_MEMBER).read_live().unwrap_or_default();

    let mut outputs = known_outputs(settings, &recorded, data_dir);
    outputs.retain(|name, output| names.contains(name) && !is_idle(name, output, &recorded));
    drive_all(settings, &outputs)
}

/// Returns whether an output with `pulse` or `run-at-startup = false` rests at its safe level.
fn is_idle(name: &str, output: &DeviceConfig, recorded: &LiveFile) -> bool {
    let saved = recorded.outputs.get(name);
    if output.rules.pulse.is_none() {
        return is_exempt(name, output, recorded) && !saved.is_some_and(|saved| saved.timed);
    }

    let was_running = saved.is_some_and(|saved| saved.timed || saved.level().is_on());
    let has_failed = recorded.failed.iter().any(|failed| failed == name);
    recorded.is_safe || !(was_running || has_failed)
}

/// Returns the outputs that must be driven to their safe level.
fn unsafe_outputs(settings: &DeviceSettings, data_dir: &Path) -> BTreeMap<String, DeviceConfig> {
    let recorded = StateFiles::new(data_dir, ANY_MEMBER).read_live().unwrap_or_default();
    if recorded.is_safe {
        return BTreeMap::new();
    }

    let mut outputs = known_outputs(settings, &recorded, data_dir);
    outputs.retain(|name, output| is_unsafe(name, output, &recorded, data_dir));
    outputs
}

/// Returns all configured and recorded outputs. The safe level of those that are guarded is off.
fn known_outputs(
    settings: &DeviceSettings,
    recorded: &LiveFile,
    data_dir: &Path,
) -> BTreeMap<String, DeviceConfig> {
    // A recorded output that the config does not name is a *free line*: a GPIO line that a command
    // has made an output. It has the default rules.
    let mut devices = BTreeMap::new();
    for name in recorded.outputs.keys() {
        devices.insert(name.clone(), DeviceConfig::free_line(name, LineMode::Output));
    }
    devices.extend(settings.devices.clone());

    let guarded = GuardFile::new(data_dir, settings).guarded_outputs().ok();
    for (name, device) in &mut devices {
        if is_guarded(name, guarded.as_ref(), recorded.outputs.get(name)) {
            apply_guarded_rules(device);
        }
    }

    devices.retain(|_, device| device.is_output());
    devices
}

/// Checks both `guards.json` (`guarded`) and `devices.live` (`saved`), because a crash may come
/// between their writes. `guarded` is `None` if its file is unreadable.
fn is_guarded(name: &str, guarded: Option<&BTreeSet<String>>, saved: Option<&SavedState>) -> bool {
    if saved.is_some_and(|saved| saved.limited || saved.off.is_some()) {
        return true;
    }

    match guarded {
        Some(guarded) => guarded.contains(name),
        // Without any record, the output may have a limit.
        None => saved.is_none(),
    }
}

fn apply_guarded_rules(device: &mut DeviceConfig) {
    device.rules.failsafe = Some(Failsafe { level: Level::OFF, after: None });

    // An extra run of its program could trigger a momentary output.
    if device.rules.pulse.is_none() {
        device.rules.runs_at_startup = true;
    }
}

/// Applies the two rules at the top of this file to one output.
fn is_unsafe(name: &str, output: &DeviceConfig, recorded: &LiveFile, data_dir: &Path) -> bool {
    let saved = recorded.outputs.get(name);
    if saved.is_some_and(|saved| saved.timed) {
        return true;
    }

    // The file records the end of a timer before the hardware has followed.
    let is_on = saved.is_some_and(|saved| saved.level().is_on());
    let was_timed = !is_on && Marker::timed(data_dir, name).is_set();
    let needs_supervision = was_timed || output.rules.needs_supervision();

    needs_supervision && !is_exempt(name, output, recorded)
}

/// The exception to rule 2.
fn is_exempt(name: &str, output: &DeviceConfig, recorded: &LiveFile) -> bool {
    let saved = recorded.outputs.get(name);
    let is_at_safe_level = saved.is_some_and(|saved| saved.level() == output.rules.safe_level());
    let has_failed = recorded.failed.iter().any(|failed| failed == name);
    !output.rules.runs_at_startup && is_at_safe_level && !has_failed
}

/// Drives the outputs, and retries those that fail for up to `RETIRE_RETRY_TIME`.
fn drive_all_with_retries(
    settings: &DeviceSettings,
    mut outputs: BTreeMap<String, DeviceConfig>,
) -> Results {
    let started_at = Instant::now();
    let mut results = BTreeMap::new();

    loop {
        results.extend(drive_all(settings, &outputs));
        outputs.retain(|name, _| results[name].is_err());

        if outputs.is_empty() || started_at.elapsed() >= RETIRE_RETRY_TIME {
            return results.into_iter().collect();
        }
        thread::sleep(RETIRE_RETRY_DELAY);
    }
}

/// Uses one thread for each output, so that a program that hangs delays no other output.
fn drive_all(settings: &DeviceSettings, outputs: &BTreeMap<String, DeviceConfig>) -> Results {
    thread::scope(|scope| {
        let mut threads = Vec::new();
        for (name, device) in outputs {
            threads.push(scope.spawn(move || (name.clone(), drive(settings, name, device))));
        }

        threads
            .into_iter()
            .map(|thread| thread.join().expect("a panic aborts the process"))
            .collect()
    })
}

/// Sets one output to its safe level: runs its program, or opens its line with that level.
fn drive(
    settings: &DeviceSettings,
    name: &str,
    device: &DeviceConfig,
) -> Result<Level, HardwareError> {
    let level = device.rules.safe_level();
    if let HardwareKind::Program(program) = &device.kind {
        let runner = ProgramRunner(settings.command_socket.clone());
        smol::block_on(runner.run(name.to_owned(), program.clone(), Some(level.to_string())))?;
    } else {
        Hardware::new(&settings.chips).open_output(name, device, level)?;
    }
    Ok(level)
}
