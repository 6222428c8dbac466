//! Programs that the settings of this board name: they switch a device, read a sensor, check a service, or send an alert.
//!
//! Only the board's own settings name programs: never a key, a request, or another board.

pub mod alert;
mod place;
mod run;

use std::time::Duration;

pub use self::{
    place::{Place, UNIT, write_answer},
    run::run,
};

/// A program of this board with its first words. It is ended if it takes longer than the time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Program {
    pub words: Vec<String>,
    pub time_limit: Duration,
}

impl Program {
    /// Reads a program and its words. There is no shell that would read quotation marks or a pipe. The error is a sentence.
    pub fn parse(text: &str, time_limit: Duration) -> Result<Program, String> {
        let words: Vec<String> = text.split_whitespace().map(str::to_owned).collect();
        let is_for_shell = |word: &&String| {
            word.starts_with(['"', '\'', '|', '>', '<', ';', '&', '`', '$']) || word.ends_with(';')
        };
        match words.first() {
            None => return Err("it names no program".to_owned()),
            Some(first) if !first.starts_with('/') => {
                let (what, name) = match first.rsplit_once('/') {
                    Some((_, name)) => ("is no whole path", name),
                    None => ("has no folder", &**first),
                };
                return Err(format!("{first:?} {what}: write for example /usr/local/bin/{name}"));
            }
            _ => {}
        }
        if let Some(word) = words.iter().find(is_for_shell) {
            return Err(format!(
                "{word:?} is for a shell, which does not read this: put it into a script, and name the script here"
            ));
        }
        Ok(Program { words, time_limit })
    }
}
