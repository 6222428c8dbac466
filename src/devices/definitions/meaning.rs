//! Warns before a new definition changes what a device's values mean.
//!
//! A condition notices a new unit. But a new `scale`, `offset` or `active-low` is usually a
//! correction, after which the conditions mean what their author intended. Only the user can tell.

use solder_cli::{Session, prompt, sections};
use solder_cli_base::CliResult;
use solder_cli_base::systemd::Unit;
use solder_cli_base::systemd::config_copy::ConfigCopy;
use solder_config::Settings;
use solder_device_logic::{DeviceName, KeyPart, describe_stored, is_unit_replaced};
use solder_device_runtime::DeviceConfig;

use super::error::DefineError;
use super::local_server::LocalServer;
use super::stored_keys::{StoredKey, StoredKeys};
use crate::settings::HasDevices as _;

/// A device whose values get another meaning.
struct Redefinition<'a> {
    /// The name by which rules and limits refer to it.
    name: &'a str,
    /// The settings that differ.
    keys: Vec<&'static str>,
}

/// Lists the rules and limits of all boards that read a redefined device. On a terminal, fails
/// unless the user accepts that.
pub(crate) async fn confirm(
    old: &Settings,
    new: &Settings,
    unit: &Unit,
    session: &Session,
) -> CliResult {
    if warn(old, new, unit, session).await && prompt::confirm("Continue?") == Some(false) {
        return Err(DefineError::EditDeclined.coded());
    }
    Ok(())
}

/// Like `confirm`, for the edits in the config files that the running service does not have yet.
pub(crate) async fn confirm_reload(session: &Session) -> CliResult {
    if warn_about_pending_edits(session).await && prompt::confirm("Continue?") == Some(false) {
        return Err(DefineError::PendingEditDeclined.coded());
    }
    Ok(())
}

/// Like `confirm_reload`, for a command that would apply those edits as a side effect. It fails
/// without a terminal, because its user has not asked for them.
pub(crate) async fn confirm_pending_edits(session: &Session) -> CliResult {
    if !warn_about_pending_edits(session).await {
        return Ok(());
    }

    match prompt::confirm("Continue?") {
        Some(true) => Ok(()),
        Some(false) => Err(DefineError::PendingEditDeclined.coded()),
        None => Err(DefineError::PendingEditUnconfirmed.coded()),
    }
}

/// Ignores invalid files, which the reload itself reports.
async fn warn_about_pending_edits(session: &Session) -> bool {
    let Some(unit) = Unit::find().filter(|unit| unit.is_running) else { return false };
    let Some(ConfigCopy { sources, .. }) = ConfigCopy::current() else { return false };
    let edited =
        sources.with_current_files(sections()).and_then(|sources| sources.settings(sections()));
    let (Ok(old), Ok(new)) = (sources.settings(sections()), edited) else { return false };

    warn(&old, &new, &unit, session).await
}

/// Prints the affected rules and limits. Returns whether there may be any.
async fn warn(old: &Settings, new: &Settings, unit: &Unit, session: &Session) -> bool {
    let redefinitions = find_redefinitions(old, new);
    if redefinitions.is_empty() {
        return false;
    }

    let listing = async {
        let server = LocalServer::find(session, unit, new, None).await?;
        let stored = server.stored_keys_of(unit, new).await?;
        CliResult::Ok(print_readers(&redefinitions, &server.board, &stored))
    };
    listing.await.unwrap_or_else(|error| {
        errln!(
            "Warning: this changes the values that rules and limits read. Cannot list them: {error}"
        );
        true
    })
}

fn find_redefinitions<'a>(old: &'a Settings, new: &Settings) -> Vec<Redefinition<'a>> {
    let (Some(old), Some(new)) = (old.devices(), new.devices()) else { return Vec::new() };
    let added = || new.devices.iter().filter(|(name, _)| !old.devices.contains_key(*name));

    let mut redefinitions = Vec::new();
    for (name, device) in &old.devices {
        // A device that is renamed in the file takes its rules along, and is recognized by its line.
        let renamed = || added().map(|(_, added)| added).find(|added| added.line == device.line);
        let Some(successor) = new.devices.get(name).or_else(renamed) else { continue };

        let keys = changed_keys(device, successor);
        if !keys.is_empty() {
            redefinitions.push(Redefinition { name, keys });
        }
    }
    redefinitions
}

fn changed_keys(old: &DeviceConfig, new: &DeviceConfig) -> Vec<&'static str> {
    if is_unit_replaced(old.unit(), Some(new.unit())) {
        return Vec::new();
    }

    let (old_scale, old_offset) = old.calibration();
    let (scale, offset) = new.calibration();
    // An inverted output has its own warning, and a counter counts either edge equally often.
    let is_switch = !new.is_output() && new.counter.is_none();

    let changes = [
        ("scale", old_scale != scale),
        ("offset", old_offset != offset),
        ("active-low", is_switch && old.is_active_low != new.is_active_low),
    ];
    changes.into_iter().filter_map(|(key, has_changed)| has_changed.then_some(key)).collect()
}

/// Returns whether anything reads one of the devices.
fn print_readers(redefinitions: &[Redefinition<'_>], board: &str, stored: &StoredKeys) -> bool {
    let mut is_read = false;
    for Redefinition { name, keys } in redefinitions {
        let device = DeviceName::new(board, name);
        let readers: Vec<String> =
            stored.naming(&device).filter(|key| key.output != device).map(describe).collect();
        if readers.is_empty() {
            continue;
        }

        is_read = true;
        errln!(
            "Warning: this changes `{}` of {device}. These rules and limits are not converted, so \
             they may switch at other values:\n  {}",
            keys.join("`, `"),
            readers.join("\n  ")
        );
    }
    is_read
}

fn describe(key: &StoredKey) -> String {
    let kind = match &key.part {
        KeyPart::Limit => "limit".to_owned(),
        KeyPart::Rule(name) => format!("rule {name}"),
        KeyPart::Wire(input) => format!("wire from {input}"),
        _ => "schedule".to_owned(),
    };
    format!("{}, {kind}: {}", key.output, describe_stored(&key.part, &key.value))
        .replace(char::is_control, " ")
}
