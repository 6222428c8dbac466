//! A *view* is what one interface, such as `gpio list` or MQTT, shows about the devices. The random
//! device test converts the output of every interface to this form, so that it can compare them.
//!
//! A view may also show *wires*: the rules by which buttons switch lamps.

use std::collections::BTreeMap;
use std::io;

use serde_json::Value;

/// The state of a device whose board is offline. The API uses the same word.
pub(super) const OFFLINE: &str = "away";
/// The state of a sensor that has no reading.
pub(super) const FAILED: &str = "failed";

/// States by device name, such as `m0/lamp`. It also has the action of each wire, under the wire's
/// [`wire_name`]. To report an inconsistency, a view adds an entry that no other view has.
pub(super) type States = BTreeMap<String, String>;

/// What one interface shows.
#[derive(Clone, Debug)]
pub(super) struct View {
    pub(super) name: String,
    pub(super) scope: Scope,
    /// An error if the interface could not be read.
    pub(super) states: Result<States, String>,
}

/// Which entries a view must have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scope {
    DevicesAndWires,
    Devices,
    /// Any entry may be missing.
    Partial,
}

impl View {
    pub(super) fn new(name: impl Into<String>, scope: Scope, states: io::Result<States>) -> View {
        View { name: name.into(), scope, states: states.map_err(|error| error.to_string()) }
    }

    pub(super) fn must_have(&self, entry: &str) -> bool {
        // Only the names that `wire_name` creates contain this word.
        let is_wire = entry.contains(" from ");
        match self.scope {
            Scope::DevicesAndWires => true,
            Scope::Devices => !is_wire,
            Scope::Partial => false,
        }
    }
}

pub(super) fn wire_name(output: &str, input: &str) -> String {
    format!("{output} from {input}")
}

/// Adds a device and its wires, from the JSON that commands, HTTP and the web UI share.
pub(super) fn add_json_device(states: &mut States, name: &str, device: &Value) {
    let mut state = match text(&device["health"]) {
        "healthy" => text(&device["state"]).to_owned(),
        health => health.to_owned(),
    };
    // Only an offline board may have a command that is not applied yet.
    if let Some(wanted) = device["wanted"]["level"].as_str()
        && state != OFFLINE
    {
        state += &format!(", but {wanted} is wanted");
    }
    states.insert(name.to_owned(), state);

    for (input, action) in fields(&device["wires"]) {
        states.insert(wire_name(name, input), text(action).to_owned());
    }
}

/// Returns a JSON string, or "" for any other value.
pub(super) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Iterates over a JSON object. Any other value counts as empty.
pub(super) fn fields(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten()
}
