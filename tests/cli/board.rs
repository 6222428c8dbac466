//! A server, and commands that use it as their endpoint.

use std::io::Write as _;
use std::process::{Command, Stdio};
use std::time::Duration;

use serde_json::Value;
use test_support::program;
use test_support::server::Server;

/// Much longer than any step here takes.
pub(crate) const PATIENCE: Duration = Duration::from_secs(60);

/// Status, standard output, standard error.
pub(crate) type Ended = (i32, String, String);

pub(crate) struct Board(pub(crate) Server);

impl Board {
    pub(crate) fn new() -> Board {
        Board(Server::new().started())
    }

    pub(crate) fn command(&self, arguments: &[&str]) -> Command {
        let mut command = program::command(env!("CARGO_BIN_EXE_solder"));
        command.env_clear().env("PATH", std::env::var_os("PATH").unwrap_or_default());
        command.env("SOLDER_ENDPOINTS", self.0.address().to_string()).args(arguments);
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        command
    }

    pub(crate) fn run(&self, arguments: &[&str]) -> Ended {
        self.feed(arguments, b"")
    }

    pub(crate) fn feed(&self, arguments: &[&str], input: &[u8]) -> Ended {
        let mut child =
            self.command(arguments).stdin(Stdio::piped()).spawn().expect("the command starts");
        child.stdin.take().expect("an input").write_all(input).expect("it reads");
        let ended = child.wait_with_output().expect("the command ends");
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        (ended.status.code().expect("a status"), text(&ended.stdout), text(&ended.stderr))
    }

    /// Runs a command that must succeed, and returns its standard output.
    pub(crate) fn ok(&self, arguments: &[&str]) -> String {
        let (status, output, errors) = self.run(arguments);
        assert_eq!(status, 0, "{arguments:?}: {errors}");
        output
    }

    /// Runs a command line that must succeed with `SOLDER_WRITE_OUT=json`, and parses each line.
    /// Single quotes group words.
    #[track_caller]
    pub(crate) fn json_lines(&self, line: &str) -> Vec<Value> {
        let mut command = self.command(&[]);
        for (index, part) in line.split('\'').enumerate() {
            let is_quoted = index % 2 == 1;
            if is_quoted {
                command.arg(part);
            } else {
                command.args(part.split_whitespace());
            }
        }

        let output = command.env("SOLDER_WRITE_OUT", "json").output().unwrap();
        assert!(output.status.success(), "{line}: {output:?}");

        let stdout = String::from_utf8(output.stdout).unwrap();
        stdout.lines().map(|text| serde_json::from_str(text).expect(text)).collect()
    }

    /// Like `json_lines`, for a command with exactly one result.
    #[track_caller]
    pub(crate) fn json(&self, line: &str) -> Value {
        let mut results = self.json_lines(line);
        assert_eq!(results.len(), 1, "{line}: {results:?}");
        results.remove(0)
    }

    /// Runs a command that must fail with `-w json`, and returns the code of its error.
    #[track_caller]
    pub(crate) fn error_code(&self, line: &str) -> Value {
        let mut arguments = Vec::from_iter(line.split_whitespace());
        arguments.extend(["-w", "json"]);
        last_error_code(&self.refused(&arguments))
    }

    pub(crate) fn refused(&self, arguments: &[&str]) -> String {
        let (status, output, errors) = self.run(arguments);
        assert_eq!((status, output.as_str()), (1, ""), "{arguments:?}: {errors}");
        errors
    }

    /// The details of the condition with this code, if `solder status` reports it.
    pub(crate) fn condition(&self, code: &str) -> Option<String> {
        let (_, output, errors) = self.run(&["status", "-w", "json"]);
        let status: Value =
            serde_json::from_str(&output).unwrap_or_else(|_| panic!("{output}{errors}"));
        let found = status["conditions"]
            .as_array()
            .expect("a list")
            .iter()
            .find(|one| one["code"] == code)?;
        Some(found["details"].as_str().expect("a string").to_owned())
    }

    pub(crate) fn revision(&self) -> i64 {
        let fields = self.ok(&["get", "none", "-w", "fields"]);
        let line = fields
            .lines()
            .find_map(|line| line.strip_prefix("\"Revision\" : "))
            .expect("a revision");
        line.parse().expect("a number")
    }
}

/// Asserts that `actual` has each field of the object `expected`, with an equal value.
#[track_caller]
pub(crate) fn assert_fields(actual: &Value, expected: &Value) {
    for (name, value) in expected.as_object().expect("an object") {
        assert_eq!(actual.get(name), Some(value), "{name} in {actual}");
    }
}

/// The code of the JSON error in the last line of standard error.
#[track_caller]
pub(crate) fn last_error_code(stderr: &str) -> Value {
    let error: Value = serde_json::from_str(stderr.lines().last().unwrap_or("")).expect(stderr);
    error["error"]["code"].clone()
}
