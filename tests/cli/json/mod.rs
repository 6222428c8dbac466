//! Every command works in a script that sets `SOLDER_WRITE_OUT=json`.
//!
//! `commands` has an invocation of each command, and `errors` checks the codes of typical failures.

mod commands;
mod errors;
mod results;
mod script;

use std::process::{Command, Output, Stdio};

use serde_json::Value;
use test_support::program;

/// A command line that has no server unless it names one. Single quotes group words.
fn solder(line: &str) -> Command {
    let mut command = program::command(env!("CARGO_BIN_EXE_solder"));
    command.env_clear().env("PATH", std::env::var_os("PATH").unwrap_or_default());
    command.env("SOLDER_WRITE_OUT", "json").args(words(line)).stdin(Stdio::null());
    command
}

fn words(line: &str) -> Vec<&str> {
    let mut words = Vec::new();
    for (index, part) in line.split('\'').enumerate() {
        let is_quoted = index % 2 == 1;
        if is_quoted {
            words.push(part);
        } else {
            words.extend(part.split_whitespace());
        }
    }
    words
}

fn json_lines(text: &[u8]) -> Result<Vec<Value>, String> {
    let text = String::from_utf8_lossy(text);
    let parse = |line| serde_json::from_str(line).map_err(|_| format!("not JSON: {line}"));
    text.lines().map(parse).collect()
}

/// Returns the code of a failed command. Standard error must hold only a well-formed error, and
/// standard output only JSON.
fn error_code(output: &Output) -> Result<String, String> {
    json_lines(&output.stdout)?;
    let [line] = &json_lines(&output.stderr)?[..] else {
        return Err(format!("not exactly one error: {output:?}"));
    };

    let error = &line["error"];
    let code = error["code"].as_str().unwrap_or_default();
    let is_known = solder_cli::error_codes().iter().any(|(name, _)| name == code);
    let has_message = error["message"].as_str().is_some_and(|message| !message.is_empty());
    let has_status = !output.status.success() && error["status"] == output.status.code().unwrap();

    if is_known && has_message && has_status {
        Ok(code.to_owned())
    } else {
        Err(format!("malformed error: {output:?}"))
    }
}
