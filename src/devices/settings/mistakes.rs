//! Device settings that hardly mean what their author intended, but that are valid.
//!
//! A config file with such a setting must still start the server. `solder status` reports the
//! setting, and `solder gpio add` and `edit` refuse to write it.

/// The texts start in lower case, and have no final period.
#[derive(Clone, Debug, PartialEq, Eq, derive_more::Display)]
#[display("device {device}: {problem}. Fix: {fix}")]
pub struct SettingMistake {
    pub device: String,
    pub key: &'static str,
    pub problem: String,
    pub fix: String,
}
