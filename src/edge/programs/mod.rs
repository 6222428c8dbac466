//! Runs external programs that switch a device, read a sensor, check a service or send an alert.
//!
//! Only this board's own configuration can specify a program. A key, a request or another board
//! never can.

pub mod alert;
mod run;
mod runner;

use std::time::Duration;

pub use self::run::run;
pub use self::runner::{ProgramRunner, UNIT_GRACE_PERIOD, encode_response};

/// A program's path and fixed arguments. The program is killed if it exceeds the time limit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Program {
    pub argv: Vec<String>,
    pub time_limit: Duration,
}

impl Program {
    /// Parses a command line by splitting it at whitespace. No shell is involved, so shell syntax
    /// such as quotes and pipes is rejected. The error is a message for the user.
    pub fn parse(text: &str, time_limit: Duration) -> Result<Program, String> {
        let argv: Vec<String> = text.split_whitespace().map(str::to_owned).collect();
        let is_shell_syntax = |word: &&String| {
            word.starts_with(['"', '\'', '|', '>', '<', ';', '&', '`', '$']) || word.ends_with(';')
        };
        match argv.first() {
            None => return Err("no program is specified".to_owned()),
            Some(first) if !first.starts_with('/') => {
                let (problem, name) = match first.rsplit_once('/') {
                    Some((_, name)) => ("is not an absolute path", name),
                    None => ("has no directory", &**first),
                };
                return Err(format!("{first:?} {problem}. Example: /usr/local/bin/{name}"));
            }
            _ => {}
        }
        if let Some(word) = argv.iter().find(is_shell_syntax) {
            return Err(format!(
                "{word:?} is shell syntax, but Solder does not use a shell. Put the command in a script, \
                 and specify the script here"
            ));
        }
        Ok(Program { argv, time_limit })
    }
}
