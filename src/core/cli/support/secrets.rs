//! Keeps secrets out of the help texts and usage errors that clap writes.

use clap::Command;
use clap::error::{ContextKind, ContextValue};
use solder_base::secret::SecretUrl;

/// The parts of a usage error that quote the command line.
const QUOTED_PARTS: [ContextKind; 3] =
    [ContextKind::InvalidValue, ContextKind::InvalidArg, ContextKind::InvalidSubcommand];

/// Makes the help name each flag's environment variable without showing its value.
pub(crate) fn hide_variables(command: Command) -> Command {
    command.mut_args(|argument| argument.hide_env_values(true)).mut_subcommands(hide_variables)
}

/// Hides the secrets of the argument that a usage error quotes.
pub(crate) fn hide_argument(mut error: clap::Error) -> clap::Error {
    for kind in QUOTED_PARTS {
        if let Some(ContextValue::String(argument)) = error.get(kind) {
            let shown = SecretUrl::from(argument.as_str()).to_string();
            error.insert(kind, ContextValue::String(shown));
        }
    }
    error
}
