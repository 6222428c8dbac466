//! Every command works in a script that sets `SOLDER_WRITE_OUT=json`.
//!
//! `commands` has an invocation of each command, and `errors` checks the codes of typical failures.

mod commands;
mod errors;
mod repeats;
mod results;
mod script;

use serde_json::Value;
use test_support::Cli;
use test_support::cli::Output;
use test_support::server::free_address;

/// Runs commands with `SOLDER_WRITE_OUT=json`. No server listens at their endpoint.
fn json_cli() -> Cli {
    Cli::new().env("SOLDER_WRITE_OUT", "json").endpoint(free_address())
}

fn parse_json_lines(text: &str) -> Result<Vec<Value>, String> {
    let parse = |line| serde_json::from_str(line).map_err(|_| format!("not JSON: {line}"));
    text.lines().map(parse).collect()
}

/// Returns the code of a failed command. This is stricter than [`Output::error_code`]: standard
/// output must be JSON, and standard error must be exactly one well-formed error.
fn json_error_code(output: &Output) -> Result<String, String> {
    parse_json_lines(&output.stdout)?;
    let [line] = &parse_json_lines(&output.stderr)?[..] else {
        return Err(format!("not exactly one error: {output:?}"));
    };

    let error = &line["error"];
    let code = error["code"].as_str().unwrap_or_default();
    let is_known = solder_cli::error_codes().iter().any(|(name, _)| name == code);
    let has_message = error["message"].as_str().is_some_and(|message| !message.is_empty());
    let has_status = !output.is_success() && error["status"] == output.code.unwrap();

    if is_known && has_message && has_status {
        Ok(code.to_owned())
    } else {
        Err(format!("malformed error: {output:?}"))
    }
}
