//! Records where a setting came from, so that errors and `solder check-config` can name the flag,
//! variable or line to change.

use std::fmt;
use std::path::PathBuf;

/// The source of a value, from the lowest precedence to the highest.
#[derive(Clone, Debug, PartialEq, Eq, derive_more::Display)]
pub enum Origin {
    #[display("default")]
    Default,
    #[display("board {name}")]
    Profile { name: String },
    #[display("{} line {line}", path.display())]
    File { path: PathBuf, line: usize },
    #[display("{name}")]
    Variable { name: String },
    #[display("--{name}")]
    Flag { name: &'static str },
}

/// A key and the source of its value. Errors and warnings begin with it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SettingLocation {
    pub key: &'static str,
    pub origin: Origin,
}

impl fmt::Display for SettingLocation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let SettingLocation { key, origin } = self;
        match origin {
            Origin::Default => write!(f, "default of --{key}"),
            Origin::Profile { name } => write!(f, "board {name}: {key}"),
            Origin::File { path, line } => write!(f, "{}: line {line}: {key}", path.display()),
            Origin::Variable { .. } | Origin::Flag { .. } => origin.fmt(f),
        }
    }
}
