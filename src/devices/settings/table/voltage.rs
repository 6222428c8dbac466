//! Handles `high` and `low` as the level of an output.
//!
//! They mean on and off, which is also what the voltages do. But a high voltage keeps an `active-low`
//! output off. There, each word could mean either level, so both mean off.

use solder_base::input;
use solder_device_logic::{ActionError, Level, parse_level};

use super::DeviceTable;
use crate::settings::SettingMistake;

const LEVEL_KEYS: [&str; 2] = ["initial", "failsafe"];

impl DeviceTable<'_> {
    /// Parses the value of `initial` or `failsafe`.
    pub(super) fn level(&self, text: &str) -> Result<Level, ActionError> {
        if self.is_ambiguous(text) { Ok(Level::OFF) } else { parse_level(text) }
    }

    pub(crate) fn ambiguous_levels(&self, device: &str) -> Vec<SettingMistake> {
        let mut mistakes = Vec::new();
        for key in LEVEL_KEYS {
            let Some(text) = self.text(key).filter(|text| self.is_ambiguous(text)) else {
                continue;
            };

            let word = input::unquote(text);
            mistakes.push(SettingMistake {
                device: device.to_owned(),
                key,
                problem: format!(
                    "{key} = {word:?} is ambiguous with active-low, and is treated as off in a \
                     config file"
                ),
                fix: format!("set `{key}` to \"off\" (a high voltage) or \"on\" (a low voltage)"),
            });
        }
        mistakes
    }

    fn is_ambiguous(&self, level: &str) -> bool {
        let word = input::unquote(level).to_ascii_lowercase();
        matches!(word.as_str(), "high" | "low") && self.is_active_low().unwrap_or(false)
    }
}
