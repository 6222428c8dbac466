//! Resolves the GPIO settings, and checks this board's devices against each other.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use solder_base::input;
use solder_config::{ConfigError, FileEntry, SettingsReader};
use solder_device_logic::{Interlock, Level, Location};
use solder_device_runtime::pigpio::{PigpioSettings, double_inversion_warning};
use solder_device_runtime::{
    DeviceConfig, DeviceCounts, DeviceSettings, GpioBackend, HardwareKind, parse_line_name,
};

use super::SettingMistake;
use super::error::DeviceValueError;
use super::table::{self, DeviceTable, DeviceTableError};

/// The smallest daily budget for publishing device states: one WAL block.
const REPORT_BYTES_MIN: i64 = 4096;

/// The maximum is beyond any board, so it turns the warning off.
const CAPACITY: RangeInclusive<i64> = 1..=1_000_000;

type DevicesByName = BTreeMap<String, DeviceConfig>;

/// Returns `None` if GPIO is off, or if no setting needs it.
///
/// `gpio` selects the kernel's chips or simulated ones. If it is unset, GPIO is on only if there
/// are devices, `gpio-all` or pigpio listeners. Clients may drive free lines with `gpio-all`, and
/// always on simulated chips.
pub(super) fn settings(
    reader: &mut SettingsReader<'_>,
    mistakes: &mut Vec<SettingMistake>,
) -> Result<Option<DeviceSettings>, ConfigError> {
    let gpio = reader.text("gpio");
    let gpio_all = reader.parse_bool("gpio-all")?;
    let report_bytes_per_day =
        reader.bytes("device-report-bytes", REPORT_BYTES_MIN..=i64::MAX)? as u64;
    let capacity = DeviceCounts {
        devices: reader.number("device-capacity", CAPACITY)? as usize,
        rules: reader.number("rule-capacity", CAPACITY)? as usize,
    };
    let devices = devices(reader, mistakes)?;
    let location = reader.optional("location", Location::parse)?;
    let trusts_clock = reader.parse_bool("trust-clock")?;
    let pigpio_listeners = reader.list("pigpio");

    let is_needed = !devices.is_empty() || gpio_all || !pigpio_listeners.is_empty();
    if gpio.is_empty() && !is_needed {
        return Ok(None);
    }
    let Some(chips) = reader.parse("gpio", parse_backend)? else { return Ok(None) };

    let allows_free_lines = gpio_all || chips != GpioBackend::Kernel;
    let command_socket = reader.command_socket()?;
    Ok(Some(DeviceSettings {
        chips,
        allows_free_lines,
        report_bytes_per_day,
        capacity,
        devices,
        command_socket,
        location,
        trusts_clock,
    }))
}

/// This is separate from `settings`, because switching outputs off must not depend on `mqtt`.
pub(super) fn require_broker_for_topics(reader: &SettingsReader<'_>) -> Result<(), ConfigError> {
    if reader.is_empty("mqtt") {
        for table in table::all(reader) {
            table.reject_topic()?;
        }
    }
    Ok(())
}

/// Parses the device tables, and warns about settings that are valid but probably mistakes.
fn devices(
    reader: &mut SettingsReader<'_>,
    mistakes: &mut Vec<SettingMistake>,
) -> Result<DevicesByName, ConfigError> {
    let tables = table::all(reader);
    let mut devices = DevicesByName::new();
    for table in &tables {
        let (name, device) = table::parse(table)?;
        if devices.contains_key(&name) {
            return Err(table.error(DeviceTableError::DuplicateName { name }));
        }
        mistakes.extend(table.ambiguous_levels(&name));
        mistakes.extend(table.foreign_field(&name));
        devices.insert(name, device);
    }

    let warnings = &mut reader.warnings;
    warnings.extend(mistakes.iter().map(ToString::to_string));
    for (name, device) in &mut devices {
        round_up_levels(name, device, warnings);
        warn_about_unused_initial(name, device, warnings);
    }
    warn_about_shared_lines(&devices, warnings);
    unify_interlock_pauses(&mut devices, warnings);
    for table in &tables {
        warn_about_missing_units(table, warnings);
        warn_about_padded_topics(table, warnings);
    }

    Ok(devices)
}

/// Parses the value of `gpio`. Returns `None` for `off`.
fn parse_backend(text: &str) -> Result<Option<GpioBackend>, DeviceValueError> {
    let backend = match text.to_ascii_lowercase().as_str() {
        "off" | "false" | "no" => return Ok(None),
        "" | "auto" | "on" | "true" | "yes" => GpioBackend::Kernel,
        "simulated" => GpioBackend::Simulated(Vec::new()),
        _ => GpioBackend::Simulated(parse_connections(text)?),
    };
    Ok(Some(backend))
}

/// Parses the simulated lines that are connected to each other:
/// `simulated:GPIO22=GPIO27,GPIO5=GPIO6`.
fn parse_connections(text: &str) -> Result<Vec<(String, String)>, DeviceValueError> {
    let invalid = || DeviceValueError::InvalidGpioBackend { text: text.into() };
    let (kind, pairs) = text.split_once(':').ok_or_else(invalid)?;
    if !kind.trim().eq_ignore_ascii_case("simulated") {
        return Err(invalid());
    }

    let mut connections = Vec::new();
    for pair in input::split_commas(pairs) {
        let (left, right) = pair.split_once('=').ok_or_else(invalid)?;
        connections.push((parse_line_name(left)?, parse_line_name(right)?));
    }
    Ok(connections)
}

/// Gives every output of an interlock group the group's longest pause, so that the pause applies in
/// both directions. Warns about each group with only one output.
///
/// At most one output of an interlock group may be on. The pause is the time between one going off
/// and another going on.
fn unify_interlock_pauses(devices: &mut DevicesByName, warnings: &mut Vec<String>) {
    let mut pauses_by_group: BTreeMap<String, Vec<Duration>> = BTreeMap::new();
    for device in devices.values() {
        if let Some(Interlock { group, pause }) = &device.rules.interlock {
            pauses_by_group.entry(group.clone()).or_default().push(*pause);
        }
    }

    for (name, device) in devices {
        let Some(Interlock { group, pause }) = &mut device.rules.interlock else { continue };
        let pauses = &pauses_by_group[group.as_str()];
        *pause = pauses.iter().copied().max().unwrap_or_default();

        if pauses.len() == 1 {
            warnings.push(format!(
                "device {name}: no other output has interlock = {group:?}, so the interlock has \
                 no effect"
            ));
        }
    }
}

/// A GPIO line or virtual switch is either on or off. Rounds partial `initial` and `failsafe`
/// levels up to on, with a warning.
fn round_up_levels(name: &str, device: &mut DeviceConfig, warnings: &mut Vec<String>) {
    if !matches!(device.kind, HardwareKind::Output(_) | HardwareKind::Virtual) {
        return;
    }

    let mut levels = vec![("initial", &mut device.rules.initial)];
    if let Some(failsafe) = &mut device.rules.failsafe {
        levels.push(("failsafe", &mut failsafe.level));
    }

    for (key, level) in levels {
        let is_partial = *level != Level::from(level.is_on());
        if is_partial {
            warnings.push(format!(
                "device {name}: {key}: the line can only be on or off, so {level} is treated as on"
            ));
            *level = Level::ON;
        }
    }
}

fn warn_about_unused_initial(name: &str, device: &DeviceConfig, warnings: &mut Vec<String>) {
    if device.rules.initial.is_on() && device.rules.longest_on.is_some() {
        warnings.push(format!(
            "device {name}: initial has no effect, because an output with longest-on starts off. \
             Remove either setting"
        ));
    }
}

/// Warns if `debounce` or `pulse` is 1 or more without a unit. Solder reads seconds, but other
/// programs use milliseconds.
fn warn_about_missing_units(table: &DeviceTable<'_>, warnings: &mut Vec<String>) {
    for key in ["debounce", "pulse"] {
        let Some(FileEntry { text, line, .. }) = table.entry(key) else { continue };
        let Ok(seconds) = input::unquote(text).parse::<f64>() else { continue };

        if seconds >= 1.0 {
            warnings.push(format!(
                "{}: line {line}: device {}: {key} = {text} means {text} seconds. For \
                 milliseconds, write \"{text}ms\"",
                table.path.display(),
                table.name
            ));
        }
    }
}

/// Warns about spaces or quotation marks around a topic, which are easy to paste by accident.
fn warn_about_padded_topics(table: &DeviceTable<'_>, warnings: &mut Vec<String>) {
    for key in ["topic", "availability"] {
        let Some(FileEntry { text, .. }) = table.entry(key) else { continue };
        if input::unquote(text) != text {
            warnings.push(format!(
                "device {}: the spaces or quotation marks around {text:?} are part of the topic",
                table.name
            ));
        }
    }
}

/// Warns about each active-low output on a GPIO line if pigpio clients can use this board's lines.
pub(super) fn warn_about_double_inversion(
    reader: &mut SettingsReader<'_>,
    board: &str,
    settings: Option<&DeviceSettings>,
    pigpio: &PigpioSettings,
) {
    if !pigpio.listen.iter().any(|(_, served)| served.as_ref().is_none_or(|name| name == board)) {
        return;
    }

    for (name, device) in settings.iter().flat_map(|settings| &settings.devices) {
        let may_have_number = device.has_line() || device.line.starts_with("GPIO");
        if device.is_output() && device.is_active_low && may_have_number {
            reader.warnings.push(double_inversion_warning(name));
        }
    }
}

/// Warns about devices that share a line, because only one of them can work. This is not an error,
/// so that the store and the other devices still run.
fn warn_about_shared_lines(devices: &DevicesByName, warnings: &mut Vec<String>) {
    let mut first_device_by_line: BTreeMap<&str, &str> = BTreeMap::new();
    for (name, device) in devices {
        if !device.has_exclusive_hardware() {
            continue;
        }

        let line = &device.line;
        if let Some(first) = first_device_by_line.get(line.as_str()) {
            warnings.push(format!(
                "devices {first} and {name} have the same line, {line}. Only one of them can work"
            ));
        } else {
            first_device_by_line.insert(line, name);
        }
    }
}
