//! `gpio edit`: changes some settings of a device in the file that defines it, and keeps the rest.

use clap::Args;
use serde::Serialize;
use solder_base::input;
use solder_cli::{Format, Output, Report, Session, print_new_warnings, prompt, sections};
use solder_cli_base::CliResult;
use solder_config::Settings;
use solder_device_logic::{DeviceName, Level};
use solder_device_runtime::{DeviceChanges, DeviceConfig, DeviceSettings};
use toml::{Table, Value};

use super::device_report::DeviceReport;
use super::{note_if_it_stays_off, parse_name};
use crate::definitions::device_flags::{DeviceFlags, find_key, format_flags, value_text};
use crate::definitions::error::DefineError;
use crate::definitions::files::{DeviceFile, ServiceFiles};
use crate::definitions::line_check::check_line;
use crate::definitions::local_server::LocalServer;
use crate::definitions::{hazards, meaning, reject_mistakes};
use crate::settings::HasDevices as _;
use crate::settings::edit::with_device_setting;

#[derive(Args)]
pub(crate) struct EditArgs {
    /// The device's name, for example pump.
    name: String,
    /// Remove a setting, such as longest-on. Can be repeated.
    #[arg(long, value_name = "SETTING", value_delimiter = ',')]
    unset: Vec<String>,
    #[command(flatten)]
    settings: DeviceFlags,
}

#[derive(Serialize)]
struct EditReport {
    changes: Vec<SettingChange>,
    #[serde(flatten)]
    device: DeviceReport,
}

/// `None`: the device does not have the setting.
#[derive(Serialize)]
struct SettingChange {
    setting: String,
    old: Option<String>,
    new: Option<String>,
}

impl Report for EditReport {
    fn write_text(&self, output: &mut Output, _: Format) {
        output.line(format_args!("Wrote {}", self.device.path));
        for SettingChange { setting, old, new } in &self.changes {
            let old = old.as_deref().unwrap_or("not set");
            let new = new.as_deref().unwrap_or("not set");
            output.line(format_args!("  {setting}: {new} (was {old})"));
        }
        self.device.write_state(output);
    }

    fn write_unchanged(&self, output: &mut Output, format: Format) {
        self.device.write_unchanged(output, format);
    }
}

/// An edit that is staged in memory.
struct DeviceEdit {
    files: ServiceFiles,
    file: DeviceFile,
    old_table: Table,
    /// `None` if the files were invalid. The edit may repair them.
    old: Option<Settings>,
    changes: Vec<SettingChange>,
}

pub(crate) async fn run(args: &EditArgs, session: &Session) -> CliResult {
    let (board, name) = parse_name(&args.name)?;
    let mut edit = DeviceEdit::begin(name)?;
    let new = edit.stage(args)?;
    reject_mistakes(&edit.file.name, &args.settings, edit.old.as_ref(), &new)?;
    let server = LocalServer::find(session, &edit.files.unit, &new, board).await?;

    let changed = !edit.changes.is_empty();
    if changed {
        edit.commit(&new, &server, session).await?;
    } else {
        // An earlier command may have been interrupted before its reload.
        edit.files.reload()?;
    }

    let device = DeviceReport::collect(edit.files, &edit.file, &server).await;
    let report = EditReport { changes: edit.changes, device };
    session.printer().print_change(&report, changed)?;
    if let Some(reason) = report.device.failure() {
        errln!("Warning: {} does not work: {reason}", edit.file.name);
    }
    Ok(())
}

impl DeviceEdit {
    fn begin(name: String) -> CliResult<DeviceEdit> {
        let files = ServiceFiles::lock("gpio edit")?;
        let Some(file) = files.definition(&name)? else {
            return Err(DefineError::NotDefined { name }.coded());
        };

        let old_table = files.table(&file);
        let old = files.settings().ok();
        Ok(DeviceEdit { files, file, old_table, old, changes: Vec::new() })
    }

    /// Edits the file in memory, and returns the validated result.
    fn stage(&mut self, args: &EditArgs) -> CliResult<Settings> {
        let unset = self.keys_to_unset(args).map_err(DefineError::coded)?;
        for (key, value) in args.settings.iter() {
            self.set(key, Some(value)).map_err(DefineError::coded)?;
        }
        for key in &unset {
            self.set(key, None).map_err(DefineError::coded)?;
        }

        let staged = self.files.staged_settings(&self.file)?;
        let (_, device) = self.device_in(&staged)?;
        self.keep_direction(device).map_err(DefineError::coded)?;
        self.files.staged_settings(&self.file)
    }

    fn keys_to_unset(&self, args: &EditArgs) -> Result<Vec<String>, DefineError> {
        let flags = format_flags(&self.old_table);
        if args.unset.is_empty() && args.settings.iter().next().is_none() {
            return Err(DefineError::NothingToEdit { name: self.file.name.clone(), flags });
        }

        let mut keys = Vec::new();
        for spelling in &args.unset {
            // A key in the file may be misspelled, which is a reason to remove it.
            let typed = input::unquote(spelling).trim_start_matches('-').to_ascii_lowercase();
            let key = match find_key(&typed) {
                _ if self.old_table.contains_key(&typed) => typed,
                Some(key) => key.to_owned(),
                None => return Err(DefineError::UnknownSetting { key: typed, flags }),
            };

            if args.settings.iter().any(|(given, _)| given == key) {
                return Err(DefineError::SetAndUnset { key });
            }
            keys.push(key);
        }
        Ok(keys)
    }

    /// Changes one setting, or removes it if `value` is `None`.
    fn set(&mut self, key: &str, value: Option<&Value>) -> Result<(), DefineError> {
        let old = self.files.table(&self.file).remove(key);
        if old.as_ref() == value {
            return Ok(());
        }

        let DeviceFile { name, path } = &self.file;
        let text =
            with_device_setting(self.files.content(&self.file), sections(), name, key, value)
                .map_err(|error| {
                    let line = error.line().unwrap_or(1);
                    DefineError::SettingNotEditable {
                        key: key.to_owned(),
                        path: path.clone(),
                        line,
                    }
                })?;
        self.files.stage(&self.file, Some(&text));

        let setting = key.to_owned();
        let old = old.as_ref().map(value_text);
        self.changes.push(SettingChange { setting, old, new: value.map(value_text) });
        Ok(())
    }

    /// A line without `direction` is an output only while it has a setting for outputs. Such a
    /// setting must not change the direction as a side effect.
    fn keep_direction(&mut self, new: &DeviceConfig) -> Result<(), DefineError> {
        let was_output = self.old_device().map(DeviceConfig::is_output);
        let is_explicit = self.files.table(&self.file).contains_key("direction");
        if !new.has_line() || is_explicit || was_output == Some(new.is_output()) {
            return Ok(());
        }

        let name = self.file.name.clone();
        if new.is_output() {
            Err(DefineError::WouldBecomeOutput { name })
        } else if was_output.is_none() || self.old_table.contains_key("direction") {
            Err(DefineError::WouldBecomeInput { name })
        } else {
            self.set("direction", Some(&Value::from("output")))
        }
    }

    /// Writes the file and reloads the service.
    async fn commit(&self, new: &Settings, server: &LocalServer, session: &Session) -> CliResult {
        let name = &self.file.name;
        let (devices, device) = self.device_in(new)?;
        if self.old_device().is_none_or(|old| old.line != device.line) {
            check_line(name, devices)?;
        }

        let interruption = self.interruption(devices, server).await;
        if let Some((level, safe_level)) = interruption {
            errln!(
                "Warning: {name} is {level}. This change first switches it {safe_level}, which is \
                 its safe level, and ends its commands and timers."
            );
            if safe_level > level && prompt::confirm("Continue?") == Some(false) {
                return Err(DefineError::EditDeclined.coded());
            }
        }

        if let Some(old) = &self.old {
            meaning::confirm(old, new, &self.files.unit, session).await?;
        }

        self.files.commit_in_place(&self.file)?;
        if let Some(inversion) = hazards::inversion(&self.old_table, self.old_device(), device) {
            errln!("Warning: this change {inversion}.");
        }
        print_new_warnings(self.old.as_ref(), new);
        note_if_it_stays_off(&self.file.name, self.old_device(), Some(device));
        Ok(())
    }

    /// Returns the output's level and its safe level, if the reload will switch between them.
    async fn interruption(
        &self,
        new: &DeviceSettings,
        server: &LocalServer,
    ) -> Option<(Level, Level)> {
        let old = self.old.as_ref()?.devices()?;
        let output = self.old_device().filter(|device| device.is_output())?;
        let redefined = DeviceChanges::between(&old.devices, &new.devices).changed;
        if !self.files.unit.is_running || !redefined.contains(&self.file.name) {
            return None;
        }

        let device = DeviceName::new(&server.board, &self.file.name).to_string();
        let level = server.own_devices().await.ok()?.devices.get(&device)?.level()?;
        let safe_level = output.rules.safe_level();
        (level != safe_level).then_some((level, safe_level))
    }

    fn old_device(&self) -> Option<&DeviceConfig> {
        self.old.as_ref()?.devices()?.devices.get(&self.file.name)
    }

    fn device_in<'a>(
        &self,
        settings: &'a Settings,
    ) -> CliResult<(&'a DeviceSettings, &'a DeviceConfig)> {
        let name = &self.file.name;
        let devices = settings.devices().ok_or_else(|| DefineError::GpioOff.coded())?;
        match devices.devices.get(name) {
            Some(device) => Ok((devices, device)),
            None => Err(DefineError::NotDefined { name: name.clone() }.coded()),
        }
    }
}
