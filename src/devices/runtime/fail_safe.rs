//! Drives outputs to their safe level while no server controls them, for example after a crash.
//!
//! The server records the state of its outputs in the file `devices.live`, and marks that file as
//! safe when it stops cleanly. In that case nothing is driven. Otherwise `start_level` decides, as
//! it does when a server starts. After a reboot the file is missing or ignored, so only the config
//! and the board's `record` are known.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use solder_base::system::act_as_owner;
use solder_device_logic::controller::{OutputMemory, SavedState, StartLevel, start_level};
use solder_device_logic::{Level, LineMode};
use solder_program_runner::ProgramRunner;

use super::chip_file;
use super::guard_file::GuardFile;
use super::hardware::{ChipBindings, Hardware, HardwareError};
use super::markers::Marker;
use super::settings::{DeviceConfig, DeviceSettings, HardwareKind};
use super::state_files::{LiveFile, StateFiles};

/// It does not matter here which member has written the state files.
const ANY_MEMBER: &str = "";

/// A removed program that hangs must not use up the 90 s in which the service has to start.
const RETIRE_TIME_LIMIT: Duration = Duration::from_secs(45);

/// How long to retry a removed program. After a power cut, a relay on the network is still booting.
const RETIRE_RETRY_TIME: Duration = Duration::from_secs(20);
const RETIRE_RETRY_DELAY: Duration = Duration::from_secs(2);

/// Each output that was driven, with its new level or the error.
type Results = Vec<(String, Result<Level, HardwareError>)>;

/// An output, with what the board remembers of it.
struct KnownOutput {
    device: DeviceConfig,
    memory: OutputMemory,
}

/// By name.
type KnownOutputs = BTreeMap<String, KnownOutput>;

impl KnownOutput {
    fn start_level(&self) -> StartLevel {
        start_level(&self.device.rules, &self.memory)
    }

    /// Returns whether an output with `pulse` or `run-at-startup = false` rests at its safe level.
    fn is_idle(&self, has_stopped_safely: bool) -> bool {
        if self.device.rules.pulse.is_none() {
            let start = self.start_level();
            return start.assumed == Some(start.safe);
        }

        let was_running = self.memory.is_timed || self.memory.level.is_some_and(Level::is_on);
        has_stopped_safely || !(was_running || self.memory.has_failed)
    }
}

/// Blocks until all programs have ended. After a success, further calls drive nothing until a
/// server has controlled the outputs again.
pub fn drive_to_safe_levels(settings: &DeviceSettings, data_dir: &Path) -> Results {
    let results = drive_all(settings, data_dir, &unsafe_outputs(settings, data_dir));

    let all_succeeded = results.iter().all(|(_, result)| result.is_ok());
    if !results.is_empty() && all_succeeded {
        StateFiles::new(data_dir, ANY_MEMBER).mark_safe();
    }
    results
}

/// Like `drive_to_safe_levels`, but only for the programs in the `old` settings that `new` removes
/// or changes, and creates no file. Lines need no such step: a power cut resets them, and they may
/// have been rewired since.
pub fn retire_programs(
    old: &DeviceSettings,
    new: Option<&DeviceSettings>,
    data_dir: &Path,
) -> Results {
    let mut retired = BTreeMap::new();
    for (name, mut output) in unsafe_outputs(old, data_dir) {
        let successor = new.and_then(|new| new.devices.get(&name));
        if successor.is_some_and(|successor| successor.kind == output.device.kind) {
            continue;
        }

        if let HardwareKind::Program(program) = &mut output.device.kind {
            program.time_limit = program.time_limit.min(RETIRE_TIME_LIMIT);
            retired.insert(name, output);
        }
    }

    drive_all_with_retries(old, data_dir, retired)
}

/// Drives the outputs in `names` to their safe level, because no server will control them again.
/// This includes plain outputs, but not those that an extra run of their program could trigger.
pub fn drive_named_to_safe_levels(
    settings: &DeviceSettings,
    data_dir: &Path,
    names: &BTreeSet<String>,
) -> Results {
    let (recorded, mut outputs) = read_outputs(settings, data_dir);
    outputs.retain(|name, output| names.contains(name) && !output.is_idle(recorded.is_safe));
    drive_all(settings, data_dir, &outputs)
}

/// Drives the outputs that keep their level at an ordinary stop, unless that level is safe already.
pub fn drive_plain_to_safe_levels(settings: &DeviceSettings, data_dir: &Path) -> Results {
    let (recorded, mut outputs) = read_outputs(settings, data_dir);
    outputs.retain(|_, output| {
        let start = output.start_level();
        let is_safe = output.memory.level == Some(start.safe) || output.is_idle(recorded.is_safe);
        !start.is_unsafe && !is_safe
    });
    drive_all(settings, data_dir, &outputs)
}

/// Returns the outputs that must be driven to their safe level.
fn unsafe_outputs(settings: &DeviceSettings, data_dir: &Path) -> KnownOutputs {
    let (recorded, mut outputs) = read_outputs(settings, data_dir);
    if recorded.is_safe {
        return BTreeMap::new();
    }

    outputs.retain(|_, output| output.start_level().is_unsafe);
    outputs
}

fn read_outputs(settings: &DeviceSettings, data_dir: &Path) -> (LiveFile, KnownOutputs) {
    // No failure may keep an output on, so root reads the files even if it cannot act as their
    // owner. Nothing is written here.
    let _owner = act_as_owner(data_dir).ok();

    let recorded = StateFiles::new(data_dir, ANY_MEMBER).read_live().unwrap_or_default();
    let outputs = known_outputs(settings, &recorded, data_dir);
    (recorded, outputs)
}

/// Returns all configured and recorded outputs.
fn known_outputs(settings: &DeviceSettings, recorded: &LiveFile, data_dir: &Path) -> KnownOutputs {
    // A recorded output that the config does not name is a free line that a command has made an
    // output. It has the default rules.
    let mut devices = BTreeMap::new();
    for (name, saved) in &recorded.outputs {
        // A removed device can have the name of its line.
        let is_active_low = saved.active_low == Some(true);
        let line = DeviceConfig::free_line(name, LineMode::Output);
        devices.insert(name.clone(), DeviceConfig { is_active_low, ..line });
    }
    devices.extend(settings.devices.clone());

    let guarded = GuardFile::new(data_dir, settings).guarded_outputs().ok();
    let mut outputs = KnownOutputs::new();
    for (name, device) in devices.into_iter().filter(|(_, device)| device.is_output()) {
        let saved = recorded.outputs.get(&name);
        let memory = OutputMemory {
            level: saved.map(SavedState::level),
            is_timed: saved.is_some_and(|saved| saved.timed),
            was_last_run_timed: Marker::timed(data_dir, &name).is_set(),
            // After a rename, the kind of guard is unknown. A limit is the stricter kind.
            has_limit: is_guarded(&name, guarded.as_ref(), saved),
            is_kept_off: saved.is_some_and(|saved| saved.off.is_some()),
            is_left_on: Marker::left_on(data_dir, &name).is_set(),
            has_failed: recorded.failed.contains(&name),
        };
        outputs.insert(name, KnownOutput { device, memory });
    }
    outputs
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

/// Drives the outputs, and retries those that fail for up to `RETIRE_RETRY_TIME`.
fn drive_all_with_retries(
    settings: &DeviceSettings,
    data_dir: &Path,
    mut outputs: KnownOutputs,
) -> Results {
    let started_at = Instant::now();
    let mut results = BTreeMap::new();

    loop {
        results.extend(drive_all(settings, data_dir, &outputs));
        outputs.retain(|name, _| results[name].is_err());

        if outputs.is_empty() || started_at.elapsed() >= RETIRE_RETRY_TIME {
            return results.into_iter().collect();
        }
        thread::sleep(RETIRE_RETRY_DELAY);
    }
}

/// Uses one thread for each output, so that a program that hangs delays no other output.
fn drive_all(settings: &DeviceSettings, data_dir: &Path, outputs: &KnownOutputs) -> Results {
    let bindings = &{
        let _owner = act_as_owner(data_dir).ok();
        chip_file::read(data_dir)
    };

    thread::scope(|scope| {
        let mut threads = Vec::new();
        for (name, output) in outputs {
            let drive = move || (name.clone(), drive(settings, data_dir, bindings, name, output));
            threads.push(scope.spawn(drive));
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
    data_dir: &Path,
    bindings: &ChipBindings,
    name: &str,
    output: &KnownOutput,
) -> Result<Level, HardwareError> {
    let device = &output.device;
    let level = output.start_level().safe;
    if let HardwareKind::Program(program) = &device.kind {
        let runner = ProgramRunner(settings.command_socket.clone());
        smol::block_on(runner.run(name.to_owned(), program.clone(), Some(level.to_string())))?;

        // A marker that stays only causes another run or a warning.
        let _ = Marker::left_on(data_dir, name).set(false);
    } else {
        Hardware::new(&settings.chips, bindings.clone()).open_output(name, device, level, level)?;
    }
    Ok(level)
}
