//! What an executable is made of, besides the core.

use std::ffi::OsString;
use std::sync::OnceLock;

use crate::{CliResult, Commands, Outline};

/// The extensions of an executable, listed for each place at which they connect to the core.
pub struct Program {
    /// The name of the executable, as the help shows it.
    pub name: &'static str,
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

    /// Tells whether this is the core alone, without devices, services, tools and the web UI.
    pub(crate) fn is_core_only(&self) -> bool {
        self.settings.is_empty()
    }

    /// Returns the extension that has the top-level command `name`.
    pub(crate) fn owner_of(&self, name: &str) -> Option<&'static dyn Commands> {
        self.commands.iter().copied().find(|extension| extension.has_command(name))
    }

    /// Lets each extension rewrite a command line.
    pub(crate) fn expand_arguments(&self, args: Vec<OsString>) -> CliResult<Vec<OsString>> {
        self.commands.iter().try_fold(args, |args, extension| extension.expand_arguments(args))
    }

    /// Returns the entries that all extensions have in one list of their outlines.
    pub(crate) fn listed<T: 'static>(
        &self,
        list: fn(&'static Outline) -> &'static [T],
    ) -> impl Iterator<Item = &'static T> + use<T> {
        self.commands.iter().flat_map(move |extension| list(extension.outline()))
    }

    pub(crate) fn start(&'static self) {
        RUNNING.get_or_init(|| self);
    }
}

/// Makes the unit tests run as a program without extensions.
#[cfg(test)]
pub(crate) fn start_core() {
    static CORE: Program = Program {
        name: "solder-core",
        commit: None,
        settings: &[],
        components: &[],
        backup_parts: &[],
        commands: &[],
    };
    CORE.start();
}
