//! Resolves the GPIO settings, and checks this board's devices against each other.

use std::collections::BTreeMap;

use solder_base::input;
use solder_control::device::{Interlock, Level, Location};
use solder_edge::devices::{
    DeviceConfig, DeviceSettings, GpioBackend, HardwareKind, parse_line_name,
};

use super::device_table;
use super::error::{ConfigError, ValueError};
use super::file::{FileEntry, TableKind};
use super::reader::SettingsReader;
use super::services::command_socket;

/// Returns `None` if GPIO is off, or if no setting needs it.
///
/// `gpio` selects the kernel's chips or simulated ones. If it is unset, GPIO is on only if there
/// are devices, `gpio-all` or pigpio listeners. A *free line* is a line that no device uses.
/// Clients may drive free lines with `gpio-all`, and always on simulated chips.
pub(super) fn settings(
    reader: &mut SettingsReader<'_>,
) -> Result<Option<DeviceSettings>, ConfigError> {
    let text = reader.text("gpio");
    let allows_free_lines = reader.parse_bool("gpio-all")?;
    let report_bytes_per_day = reader.bytes("device-report-bytes", 4096..=i64::MAX)? as u64;
    let sections = reader.raw.sections(TableKind::Device);
    let mut devices: BTreeMap<_, _> =
        sections.iter().map(device_table::parse).collect::<Result<_, _>>()?;
    devices
        .iter_mut()
        .for_each(|(name, device)| reader.warnings.extend(round_up_levels(name, device)));
    reader.warnings.extend(shared_line_warnings(&devices));
    reader.warnings.extend(unify_interlock_pauses(&mut devices));
    warn_without_unit(reader);
    let location = reader.optional("location", Location::parse)?;
    let trusts_clock = reader.parse_bool("trust-clock")?;
    let has_pigpio_listeners = !reader.list("pigpio").is_empty();
    let chips = match text.to_ascii_lowercase().as_str() {
        "off" | "false" | "no" => return Ok(None),
        "" if devices.is_empty() && !allows_free_lines && !has_pigpio_listeners => return Ok(None),
        "" | "auto" | "on" | "true" | "yes" => GpioBackend::Kernel,
        "simulated" => GpioBackend::Simulated(Vec::new()),
        _ => GpioBackend::Simulated(pairs(&text).map_err(|error| reader.error("gpio", error))?),
    };
    let allows_free_lines = allows_free_lines || chips != GpioBackend::Kernel;
    let command_socket = command_socket(reader)?;
    Ok(Some(DeviceSettings {
        chips,
        allows_free_lines,
        report_bytes_per_day,
        devices,
        command_socket,
        location,
        trusts_clock,
    }))
}

/// Parses the simulated lines that are connected to each other:
/// `simulated:GPIO22=GPIO27,GPIO5=GPIO6`.
fn pairs(text: &str) -> Result<Vec<(String, String)>, ValueError> {
    let invalid = || ValueError::InvalidGpioBackend { text: text.into() };
    let (kind, pairs) = text.split_once(':').ok_or_else(invalid)?;
    if !kind.trim().eq_ignore_ascii_case("simulated") {
        return Err(invalid());
    }
    let pair = |pair: &str| {
        let (one, other) = pair.split_once('=').ok_or_else(invalid)?;
        Ok((parse_line_name(one)?, parse_line_name(other)?))
    };
    input::split_commas(pairs).map(pair).collect()
}

/// Gives every output of an interlock group the group's longest pause, so that the pause applies in
/// both directions. Returns a warning for each group with only one output.
///
/// At most one output of an interlock group may be on. The pause is the time between one going off
/// and another going on.
fn unify_interlock_pauses(devices: &mut BTreeMap<String, DeviceConfig>) -> Vec<String> {
    let all = Vec::from_iter(devices.values().filter_map(|device| device.rules.interlock.clone()));
    let mut warnings = Vec::new();
    for (name, device) in devices {
        let Some(Interlock { group, pause }) = &mut device.rules.interlock else { continue };
        let pauses = Vec::from_iter(
            all.iter().filter(|other| other.group == *group).map(|other| other.pause),
        );
        if pauses.len() == 1 {
            warnings.push(format!(
                "device {name}: no other output has interlock = {group:?}, so the interlock has no effect"
            ));
        }
        *pause = pauses.into_iter().max().unwrap_or_default();
    }
    warnings
}

/// A GPIO line is either on or off. Rounds partial `initial` and `failsafe` levels up to on, and
/// returns warnings.
fn round_up_levels(name: &str, device: &mut DeviceConfig) -> Vec<String> {
    let HardwareKind::Output(_) = device.kind else { return Vec::new() };
    let rules = &mut device.rules;
    let failsafe = rules.failsafe.as_mut().map(|failsafe| ("failsafe", &mut failsafe.level));
    let levels = [("initial", &mut rules.initial)].into_iter().chain(failsafe);
    let partial = levels.filter(|(_, level)| **level != Level::from(level.is_on()));
    let switched = |(key, level): (&str, &mut Level)| {
        let given = std::mem::replace(level, Level::ON);
        format!("device {name}: {key}: the line can only be on or off, so {given} is treated as on")
    };
    partial.map(switched).collect()
}

/// Warns if `debounce` or `pulse` is 1 or more without a unit. Solder reads seconds, but other
/// programs use milliseconds.
fn warn_without_unit(reader: &mut SettingsReader<'_>) {
    let sections = reader.raw.sections(TableKind::Device);
    for (section, key) in
        sections.iter().flat_map(|section| [(section, "debounce"), (section, "pulse")])
    {
        if let Some(FileEntry { text, line, .. }) = section.entry(key)
            && input::unquote(text).parse().is_ok_and(|seconds: f64| seconds >= 1.0)
        {
            reader.warnings.push(format!(
                "line {line}: device {}: {key} = {text} means {text} seconds. For milliseconds, write \
                 \"{text}ms\"",
                section.name
            ));
        }
    }
}

/// Warns about devices that share a line, because only one of them can work. This is not an error,
/// so that the store and the other devices still run.
fn shared_line_warnings(devices: &BTreeMap<String, DeviceConfig>) -> Vec<String> {
    let mut first: BTreeMap<&str, &str> = BTreeMap::new();
    let mut warnings = Vec::new();
    for (name, device) in devices {
        if matches!(device.kind, HardwareKind::Program(_) | HardwareKind::Sensor(_)) {
            continue;
        }
        let (line, other) = (&device.line, *first.entry(&device.line).or_insert(name));
        if other != name {
            warnings.push(format!(
                "devices {other} and {name} have the same line, {line}. Only one of them can work"
            ));
        }
    }
    warnings
}
