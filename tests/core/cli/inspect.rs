//! Reads the state of a server, for assertions.
//!
//! A *condition* is a problem or state that `solder status` reports. Each has a stable code, such
//! as `no-quorum`.

use serde_json::Value;
use test_support::{Cli, wait};

/// Returns the current revision of the store.
#[track_caller]
pub(crate) fn current_revision(cli: &Cli) -> i64 {
    cli.json("get any-key")["header"]["revision"].as_i64().unwrap()
}

/// Returns the output of `solder status` in JSON, even if it reports problems. Returns null if the
/// command prints no result.
pub(crate) fn status(cli: &Cli) -> Value {
    let output = cli.run("status -w json");
    serde_json::from_str(&output.stdout).unwrap_or_default()
}

/// Returns the condition with this code from the output of [`status`].
pub(crate) fn find_condition<'a>(status: &'a Value, code: &str) -> Option<&'a Value> {
    let conditions = status["conditions"].as_array()?;
    conditions.iter().find(|condition| condition["code"] == code)
}

/// Waits until `solder status` reports a condition with this code, and returns the condition.
#[track_caller]
pub(crate) fn wait_for_status_condition(cli: &Cli, code: &str) -> Value {
    wait::until_ok(wait::TIMEOUT, || {
        let status = status(cli);
        find_condition(&status, code).cloned().ok_or(status)
    })
}

/// Waits until `solder status` reports no condition with this code.
#[track_caller]
pub(crate) fn wait_for_end_of_condition(cli: &Cli, code: &str) {
    wait::until(&format!("{code} has ended"), || status_condition_details(cli, code).is_none());
}

/// Returns the details of the condition with this code, if `solder status` reports it. Unlike
/// [`status`], this panics if the command prints no conditions.
#[track_caller]
pub(crate) fn status_condition_details(cli: &Cli, code: &str) -> Option<String> {
    let status = cli.run("status -w json").json();
    assert!(status["conditions"].is_array(), "{status}");
    let condition = find_condition(&status, code)?;
    Some(condition["details"].as_str().unwrap().to_owned())
}

/// Returns the first line that contains `part`. Use it to check one line of a message whose other
/// lines vary between runs.
#[track_caller]
pub(crate) fn line_containing<'a>(text: &'a str, part: &str) -> &'a str {
    let line = text.lines().find(|line| line.contains(part));
    line.unwrap_or_else(|| panic!("{part:?} is not in:\n{text}"))
}
