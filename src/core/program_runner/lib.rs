//! Runs external programs that switch a device, read a sensor, check a service or send an alert.
//!
//! Only this board's own configuration can specify a program. A key, a request or another board
//! never can.

pub mod alert;
mod check;
mod error;
mod output;
mod run;
mod runner;

use std::time::Duration;

pub use self::check::ProgramFileError;
pub use self::error::{ParseProgramError, ProgramError};
pub use self::run::{run, run_check};
pub use self::runner::{ProgramRunner, UNIT_GRACE_PERIOD, encode_response};

/// A program's path and fixed arguments. The program is killed if it exceeds the time limit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Program {
    pub argv: Vec<String>,
    pub time_limit: Duration,
}

impl Program {
    /// Parses a command line by splitting it at whitespace. No shell is involved, so shell syntax
    /// such as quotes and pipes is rejected.
    pub fn parse(text: &str, time_limit: Duration) -> Result<Program, ParseProgramError> {
        let argv: Vec<String> = text.split_whitespace().map(str::to_owned).collect();

        let path = argv.first().ok_or(ParseProgramError::Empty)?;
        let Some((_, name)) = path.rsplit_once('/') else {
            return Err(ParseProgramError::NoDirectory { name: path.clone() });
        };
        if !path.starts_with('/') {
            return Err(ParseProgramError::RelativePath { path: path.clone(), name: name.into() });
        }

        if let Some(word) = argv.iter().find(|word| is_shell_syntax(word)) {
            return Err(ParseProgramError::ShellSyntax { word: word.clone() });
        }
        Ok(Program { argv, time_limit })
    }
}

fn is_shell_syntax(word: &str) -> bool {
    word.starts_with(['"', '\'', '|', '>', '<', ';', '&', '`', '$']) || word.ends_with(';')
}
