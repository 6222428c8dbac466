//! Reads settings from flags, environment variables and files, and validates them.
//!
//! ```text
//!   flag  >  SOLDER_... variable  >  --config-file  >  board profile  >  default
//!      \______________|_________________|__________________/
//!                             v
//!            RawSettings: each key's text and source               raw.rs, file.rs, profile.rs
//!                             v   resolve.rs
//!            Settings: typed, absolute, checked                    settings.rs
//! ```
//!
//! One table in `keys.rs` lists all keys, their meaning, and how Solder handles them. The flags, environment variables,
//! config file keys and the output of `solder check-config` are generated from it. Names and meanings follow etcd.
//!
//! - An etcd setting that Solder does not need is accepted with a warning.
//! - A setting that Solder does not support is rejected, unless its value has no effect.
//! - An unknown setting is rejected, and the error suggests the closest known name.
//!
//! Unlike in etcd, `--config-file` does not disable flags and environment variables. Each key is looked up separately.
//!
//! Reading settings has no side effects. This module opens no sockets and does not read the store.

mod arguments;
mod board;
mod compat;
#[cfg(feature = "gpio")]
mod devices;
mod edit;
mod endurance;
mod file;
mod keys;
mod nearest;
mod quota;
mod reading;
mod report;
mod resolve;
mod role;
mod services;
mod settings;
mod surroundings;
mod users;
mod written;
mod yaml;

pub use arguments::{Flags, double_dashes};
pub use board::Profile;
pub use edit::with_setting;
pub use quota::{Room, quota_bytes};
pub use settings::{Budget, ClientTls, Settings};
pub use surroundings::Surroundings;

/// Loads the settings of `solder serve` on this machine. An error is one line with the setting's source and the fix.
pub fn load(flags: &Flags) -> Result<Settings, String> {
    resolve(flags, &Surroundings::here()?)
}

/// Like `load`, but for the machine that `surroundings` describes.
pub fn resolve(flags: &Flags, surroundings: &Surroundings) -> Result<Settings, String> {
    let written = written::Written::gather(flags, surroundings)?;
    resolve::settings(&written, surroundings).map(|(settings, _)| settings)
}

/// Returns true if a flag or environment variable sets any server setting or the config directory.
pub fn is_described(flags: &Flags, surroundings: &Surroundings) -> bool {
    !written::Written::given(flags, surroundings).is_empty()
        || surroundings.environment.contains_key("CONFIGURATION_DIRECTORY")
}

/// The output of `solder check-config`: a configuration file with all settings, each with its source.
pub fn check(flags: &Flags, surroundings: &Surroundings) -> Result<String, String> {
    let written = written::Written::gather(flags, surroundings)?;
    let (settings, report) = resolve::settings(&written, surroundings)?;
    Ok(report::text(&settings, &report, &written))
}
