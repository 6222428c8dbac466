//! The flags of the commands that take the server's settings.

use clap::{ArgMatches, Args, Command, FromArgMatches};
use solder_config::{Flags, Sections};

use crate::Program;

/// Returns the sections of the running program's settings.
pub fn sections() -> Sections {
    Sections(Program::running().settings)
}

/// One flag for each key of the core and of the extensions.
pub(crate) struct ServerFlags(pub(crate) Flags);

impl FromArgMatches for ServerFlags {
    fn from_arg_matches(matches: &ArgMatches) -> Result<ServerFlags, clap::Error> {
        Ok(ServerFlags(Flags::from_matches(matches, sections())))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = ServerFlags::from_arg_matches(matches)?;
        Ok(())
    }
}

impl Args for ServerFlags {
    fn augment_args(command: Command) -> Command {
        Flags::add_to(command, sections())
    }

    fn augment_args_for_update(command: Command) -> Command {
        ServerFlags::augment_args(command)
    }
}
