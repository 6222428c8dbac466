//! Runs a list of commands with `SOLDER_WRITE_OUT=json`, and checks their output.

use std::collections::BTreeMap;
use std::fs;
use std::process::Command;

use serde_json::Value;
use tempfile::{NamedTempFile, TempDir};
use test_support::server::free_address;
use test_support::wait::{TIMEOUT, until_ok};

use super::{error_code, json_lines, words};
use crate::cli::running::Running;

/// A command line, in which `$NAME` is a variable of the script.
#[derive(Clone, Copy)]
pub(super) enum Step {
    /// A client command with one result.
    Run(&'static str),
    /// Like `Run`, but repeated until the cluster is ready for it.
    Retry(&'static str),
    /// A client command that keeps running, and prints an event without being prompted.
    Follow(&'static str),
    /// A command that ignores `--endpoints`, with one result or several.
    Local(&'static str),
}

impl Step {
    pub(super) fn line(self) -> &'static str {
        let (Step::Run(line) | Step::Retry(line) | Step::Follow(line) | Step::Local(line)) = self;
        line
    }
}

/// Creates a command with these arguments, for the script's server.
type MakeCommand<'a> = &'a dyn Fn(&[&str]) -> Command;

pub(super) struct Script<'a> {
    make_command: MakeCommand<'a>,
    /// The working directory and the home directory of the commands.
    dir: TempDir,
    variables: BTreeMap<&'static str, String>,
}

impl<'a> Script<'a> {
    pub(super) fn new(make_command: MakeCommand<'a>) -> Script<'a> {
        Script { make_command, dir: TempDir::new().unwrap(), variables: BTreeMap::new() }
    }

    pub(super) fn set(&mut self, variable: &'static str, value: impl ToString) {
        self.variables.insert(variable, value.to_string());
    }

    pub(super) fn write(&self, name: &str, text: &str) {
        let path = self.dir.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }

    /// Runs all steps, and then reports every step that has failed.
    #[track_caller]
    pub(super) fn run_all(&self, steps: &[Step]) {
        let mut failures = Vec::new();
        for &step in steps {
            if let Err(problem) = self.check(step) {
                failures.push(format!("{}: {problem}", step.line()));
            }
        }
        assert!(failures.is_empty(), "{}", failures.join("\n"));
    }

    /// Returns the first line of the step's output.
    #[track_caller]
    pub(super) fn run(&self, step: Step) -> Value {
        self.check(step).unwrap_or_else(|problem| panic!("{}: {problem}", step.line())).remove(0)
    }

    fn check(&self, step: Step) -> Result<Vec<Value>, String> {
        let results = match step {
            Step::Run(line) => self.results(line)?,
            Step::Retry(line) => until_ok(TIMEOUT, || self.results(line)),
            Step::Follow(line) => return self.events(line),
            Step::Local(line) => return self.results(line),
        };
        if results.len() > 1 {
            return Err(format!("several results: {results:?}"));
        }

        self.check_unreachable(step.line())?;
        Ok(results)
    }

    fn command(&self, line: &str) -> Command {
        let mut line = line.to_owned();
        for (name, value) in &self.variables {
            line = line.replace(name, value);
        }

        let mut command = (self.make_command)(&words(&line));
        command.env("SOLDER_WRITE_OUT", "json").env_remove("XDG_CONFIG_HOME");
        command.env("HOME", self.dir.path()).current_dir(self.dir.path());
        command
    }

    fn results(&self, line: &str) -> Result<Vec<Value>, String> {
        let output = self.command(line).output().unwrap();
        if !output.status.success() || output.stdout.is_empty() {
            return Err(format!("{output:?}"));
        }
        json_lines(&output.stdout)
    }

    /// Stops the command after its first event.
    fn events(&self, line: &str) -> Result<Vec<Value>, String> {
        let stdout = NamedTempFile::new().unwrap();
        let running =
            Running::with_stdout(&mut self.command(line), stdout.reopen().unwrap().into());

        running.until(|| fs::read(stdout.path()).unwrap().contains(&b'\n'));
        running.stop();
        json_lines(&fs::read(stdout.path()).unwrap())
    }

    fn check_unreachable(&self, line: &str) -> Result<(), String> {
        let mut command = self.command(line);
        command.env("SOLDER_ENDPOINTS", free_address().to_string());

        // A command that queries each endpoint first explains each failure in text.
        let mut output = command.output().unwrap();
        let stderr = String::from_utf8_lossy(&output.stderr);
        output.stderr = stderr.lines().last().unwrap_or_default().into();

        match error_code(&output)?.as_str() {
            "unreachable" => Ok(()),
            "unhealthy" if line == "endpoint health" => Ok(()),
            _ => Err(format!("the wrong code without a server: {output:?}")),
        }
    }
}
