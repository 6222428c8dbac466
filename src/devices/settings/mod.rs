//! The settings of devices: their keys, and the `[devices.NAME]` tables of the config file.
//!
//! A build without `gpio` accepts only the keys that board profiles set, and rejects the tables.

#[cfg(feature = "gpio")]
mod board;
#[cfg(feature = "gpio")]
pub(crate) mod edit;
#[cfg(feature = "gpio")]
mod error;
#[cfg(feature = "gpio")]
mod integrations;
mod key_layout;
mod keys;
#[cfg(feature = "gpio")]
mod mistakes;
#[cfg(feature = "gpio")]
mod resolved;
#[cfg(feature = "gpio")]
mod table;

#[cfg(feature = "gpio")]
use solder_config::Settings;
use solder_config::{
    BoardFacts, ConfigError, ExtensionSettings, Key, Section, SettingsReader, Stage, TableKind,
};
use solder_datadir::board::DeviceKeys;

#[cfg(feature = "gpio")]
pub use self::{
    mistakes::SettingMistake,
    resolved::{DeviceExtras, HasDevices},
    table::{RULE_KEYS, device_keys},
};
use crate::Devices;

pub(crate) const TABLES: TableKind = TableKind {
    is_device: true,
    program_keys: &["command", "sensor-command"],
    ..TableKind::new("device", "devices")
};

impl Section for Devices {
    fn keys(&self) -> &'static [Key] {
        keys::KEYS
    }

    fn table_kind(&self) -> &'static TableKind {
        &TABLES
    }

    fn stage(&self) -> Stage {
        if cfg!(feature = "gpio") { Stage::Last } else { Stage::First }
    }

    fn device_keys(&self) -> Option<&'static dyn DeviceKeys> {
        Some(&key_layout::DeviceKeyLayout)
    }

    #[cfg(not(feature = "gpio"))]
    fn read(
        &self,
        reader: &mut SettingsReader<'_>,
        _: &BoardFacts<'_>,
        _: &mut ExtensionSettings,
    ) -> Result<(), ConfigError> {
        let tables = reader.tables(&TABLES);
        let Some(table) = tables.first() else { return Ok(()) };
        Err(ConfigError::UnsupportedTables { path: table.path.to_owned(), kind: &TABLES })
    }

    #[cfg(feature = "gpio")]
    fn read(
        &self,
        reader: &mut SettingsReader<'_>,
        facts: &BoardFacts<'_>,
        settings: &mut ExtensionSettings,
    ) -> Result<(), ConfigError> {
        board::require_broker_for_topics(reader)?;

        let mut mistakes = Vec::new();
        let devices = board::settings(reader, &mut mistakes)?;
        let pigpio = integrations::pigpio(reader)?;
        board::warn_about_double_inversion(reader, facts.name, devices.as_ref(), &pigpio);
        let mqtt = integrations::mqtt(reader)?;

        settings.insert(devices);
        let has_tables = !reader.tables(&TABLES).is_empty();
        settings.insert(DeviceExtras { pigpio, mqtt, mistakes, has_tables });
        Ok(())
    }

    /// Switching outputs off must not depend on pigpio or MQTT.
    #[cfg(feature = "gpio")]
    fn read_for_programs(
        &self,
        reader: &mut SettingsReader<'_>,
        _: &BoardFacts<'_>,
        settings: &mut ExtensionSettings,
    ) -> Result<(), ConfigError> {
        settings.insert(board::settings(reader, &mut Vec::new())?);
        Ok(())
    }

    /// Such a device cannot work. The server still starts, for the sake of its other devices.
    #[cfg(feature = "gpio")]
    fn check(&self, reader: &SettingsReader<'_>) -> Result<(), ConfigError> {
        table::all(reader).iter().try_for_each(table::DeviceTable::reject_foreign_field)
    }

    #[cfg(feature = "gpio")]
    fn hardware_warnings(&self, settings: &Settings) -> Vec<String> {
        let problems = settings.devices().map(solder_device_runtime::check_hardware);
        problems.iter().flatten().map(ToString::to_string).collect()
    }

    #[cfg(feature = "gpio")]
    fn command_socket_key(&self) -> Option<&'static str> {
        Some("command-socket")
    }

    #[cfg(feature = "gpio")]
    fn has_devices(&self, settings: &Settings) -> bool {
        settings.devices().is_some_and(|local| local.allows_free_lines || !local.devices.is_empty())
    }
}
