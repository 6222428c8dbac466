//! What an executable is made of, besides the core.

use std::sync::OnceLock;

use crate::Commands;

/// The extensions of an executable, listed for each place at which they connect to the core.
pub struct Program {
    /// The commit that the executable was built from, if it is known.
    pub commit: Option<&'static str>,
    pub settings: &'static [&'static dyn solder_config::Section],
    pub components: &'static [&'static dyn solder_daemon::Component],
    pub backup_parts: &'static [&'static dyn solder_backup::Part],
    pub commands: &'static [&'static dyn Commands],
}

static RUNNING: OnceLock<&Program> = OnceLock::new();

impl Program {
    /// Returns the program that this process runs.
    pub fn running() -> &'static Program {
        RUNNING.get().expect("`main` has been called")
    }

    pub(crate) fn start(&'static self) {
        RUNNING.get_or_init(|| self);
    }
}
