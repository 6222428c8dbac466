//! Runs a list of commands with `SOLDER_WRITE_OUT=json`, as a user's script would.
//!
//! Each command must succeed, and print only JSON on standard output. A client command with one
//! result then runs a second time without a server, and must report that as a JSON error.

use std::collections::BTreeMap;
use std::fs;

use serde_json::Value;
use tempfile::TempDir;
use test_support::Cli;
use test_support::server::free_address;
use test_support::wait::{self, TIMEOUT};

use super::{json_error_code, parse_json_lines};

/// A command line, in which `$NAME` is a variable of the script.
#[derive(Clone, Copy)]
pub(super) enum Step {
    /// A client command with one result.
    Client(&'static str),
    /// Like `Client`, but repeated until the cluster is ready for it.
    RetriedClient(&'static str),
    /// A client command that keeps running. It is stopped after its first event.
    Streaming(&'static str),
    /// A command that ignores `--endpoints`, with one result or several.
    Local(&'static str),
}

impl Step {
    pub(super) fn line(self) -> &'static str {
        let (Step::Client(line)
        | Step::RetriedClient(line)
        | Step::Streaming(line)
        | Step::Local(line)) = self;
        line
    }
}

pub(super) struct Script {
    cli: Cli,
    /// The working directory and the home directory of the commands.
    dir: TempDir,
    variables: BTreeMap<&'static str, String>,
}

impl Script {
    pub(super) fn new(cli: Cli) -> Script {
        let dir = TempDir::new().unwrap();
        let cli = cli.env("SOLDER_WRITE_OUT", "json").env("HOME", dir.path()).current_dir(&dir);
        Script { cli, dir, variables: BTreeMap::new() }
    }

    /// The name of the variable includes the `$`.
    pub(super) fn set_variable(&mut self, variable: &'static str, value: impl ToString) {
        self.variables.insert(variable, value.to_string());
    }

    /// Creates a file in the working directory.
    pub(super) fn write_file(&self, name: &str, text: &str) {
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

    /// Runs one step, and returns its first result.
    #[track_caller]
    pub(super) fn run(&self, step: Step) -> Value {
        match self.check(step) {
            Ok(mut results) => results.remove(0),
            Err(problem) => panic!("{}: {problem}", step.line()),
        }
    }

    fn check(&self, step: Step) -> Result<Vec<Value>, String> {
        let line = self.expand_variables(step.line());
        let results = match step {
            Step::Client(_) => self.run_to_end(&line)?,
            Step::RetriedClient(_) => wait::until_ok(TIMEOUT, || self.run_to_end(&line)),
            // These two kinds may print several results, and are not repeated without a server.
            Step::Streaming(_) => return self.run_until_first_event(&line),
            Step::Local(_) => return self.run_to_end(&line),
        };
        if results.len() > 1 {
            return Err(format!("several results: {results:?}"));
        }

        self.check_error_without_server(&line)?;
        Ok(results)
    }

    fn expand_variables(&self, line: &str) -> String {
        let mut line = line.to_owned();
        for (name, value) in &self.variables {
            line = line.replace(name, value);
        }
        line
    }

    fn run_to_end(&self, line: &str) -> Result<Vec<Value>, String> {
        let output = self.cli.run(line);
        if !output.is_success() || output.stdout.is_empty() {
            return Err(format!("{output:?}"));
        }
        parse_json_lines(&output.stdout)
    }

    fn run_until_first_event(&self, line: &str) -> Result<Vec<Value>, String> {
        let process = self.cli.spawn(line);
        process.wait_for_stdout(|stdout| stdout.contains('\n'));
        parse_json_lines(&process.terminate().stdout)
    }

    fn check_error_without_server(&self, line: &str) -> Result<(), String> {
        let mut output = self.cli.clone().endpoint(free_address()).run(line);

        // The JSON error is the last line. A command that queries every endpoint first prints a
        // line of plain text for each endpoint that has failed.
        output.stderr = output.stderr.lines().last().unwrap_or_default().to_owned();

        // The helper requires a known code, a message, and a `status` equal to the exit status.
        match json_error_code(&output)?.as_str() {
            "unreachable" => Ok(()),
            "unhealthy" if line == "endpoint health" => Ok(()),
            _ => Err(format!("the wrong code without a server: {output:?}")),
        }
    }
}
