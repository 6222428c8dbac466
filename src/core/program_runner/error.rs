//! The errors of parsing and running a program.

use std::io;
use std::path::PathBuf;
use std::process::ExitStatus;
use std::time::Duration;

/// A command line that Solder cannot run.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ParseProgramError {
    #[error("no program is specified")]
    Empty,
    #[error("{name:?} has no directory. Example: /usr/local/bin/{name}")]
    NoDirectory { name: String },
    #[error("{path:?} is not an absolute path. Example: /usr/local/bin/{name}")]
    RelativePath { path: String, name: String },
    #[error(
        "{word:?} is shell syntax, but Solder does not use a shell. Put the command in a script, \
         and specify the script here"
    )]
    ShellSyntax { word: String },
}

/// A program that could not be run, or that has failed.
#[derive(Debug, thiserror::Error)]
pub enum ProgramError {
    #[error("no program is specified")]
    Empty,
    #[error("the alert is not valid: {0}")]
    InvalidAlert(#[source] serde_json::Error),
    #[error("cannot start {program}: {source}")]
    Start { program: String, source: io::Error },
    #[error("cannot wait for {program}: {source}")]
    Wait { program: String, source: io::Error },
    #[error("{program}: {source}")]
    ReadOutput { program: String, source: io::Error },
    #[error("{program} was killed after its time limit of {time_limit:?}")]
    TimedOut { program: String, time_limit: Duration },
    /// `message` is taken from the program's output.
    #[error("{program} failed with {status}: {}", message.as_deref().unwrap_or("no error message"))]
    Failed { program: String, status: ExitStatus, message: Option<String> },
    #[error(
        "cannot reach {}: {source}. Try `systemctl enable --now solder-command.socket`",
        socket.display()
    )]
    UnitUnreachable { socket: PathBuf, source: io::Error },
    #[error(
        "solder-command@.service did not respond in time. See `journalctl -u 'solder-command@*'`"
    )]
    UnitTimedOut,
    #[error(
        "solder-command@.service exited without a response. See `journalctl -u 'solder-command@*'`"
    )]
    UnitExited,
    /// The systemd unit has responded with this error.
    #[error("{message}")]
    UnitFailed { message: String },
    /// The systemd unit has responded that it could not start the program.
    #[error("{message}")]
    UnitCannotStart { message: String },
}

impl ProgramError {
    /// Tells whether the program has certainly not run, for example because its path is mistyped.
    pub fn is_start_failure(&self) -> bool {
        matches!(self, ProgramError::Start { .. } | ProgramError::UnitCannotStart { .. })
    }
}
