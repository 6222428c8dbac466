//! Reads the state of a server or a directory, for assertions.

use std::fs;
use std::path::Path;

use serde_json::Value;
use test_support::http::{Connection, Request};
use test_support::{Cli, Server};

/// Returns the current revision of the store.
#[track_caller]
pub(super) fn revision(cli: &Cli) -> i64 {
    cli.json("get any-key")["header"]["revision"].as_i64().unwrap()
}

/// Returns the output of `solder status` in JSON, even if it reports problems. Returns null if the
/// command prints no result.
pub(super) fn status(cli: &Cli) -> Value {
    let output = cli.run("status -w json");
    serde_json::from_str(&output.stdout).unwrap_or_default()
}

/// Returns the condition with this code from the output of [`status`].
pub(super) fn find_condition<'a>(status: &'a Value, code: &str) -> Option<&'a Value> {
    let conditions = status["conditions"].as_array()?;
    conditions.iter().find(|condition| condition["code"] == code)
}

/// Returns the value of a Prometheus metric that has no labels.
#[track_caller]
pub(super) fn metric(server: &Server, name: &str) -> f64 {
    let mut connection = Connection::open(server.address()).unwrap();
    let response = connection.call(&Request::get("/metrics")).unwrap();
    let page = response.text();

    let prefix = format!("{name} ");
    let value = page.lines().find_map(|line| line.strip_prefix(&prefix));
    value.unwrap_or_else(|| panic!("{name} is not in:\n{page}")).parse().unwrap()
}

/// Returns the sorted names of the entries in a directory.
#[track_caller]
pub(super) fn file_names(dir: &Path) -> Vec<String> {
    let mut names = Vec::new();
    for entry in fs::read_dir(dir).unwrap() {
        names.push(entry.unwrap().file_name().into_string().unwrap());
    }
    names.sort();
    names
}

/// Returns the first line that contains `part`. Use it to check one line of a message whose other
/// lines vary between runs.
#[track_caller]
pub(super) fn line_containing<'a>(text: &'a str, part: &str) -> &'a str {
    let line = text.lines().find(|line| line.contains(part));
    line.unwrap_or_else(|| panic!("{part:?} is not in:\n{text}"))
}
