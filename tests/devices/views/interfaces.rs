//! Reads the states of all devices through a board's own interfaces: HTTP, the keys, `gpio list`,
//! and pigpio, a network protocol for GPIO lines. Each result is a [`View`].
//!
//! The random device test fails unless all views agree. So a reader reports an inconsistency as a
//! state or an entry that no other view has.
//!
//! `via` is the board that receives a request, and `owner` is the board that has the device.

use std::collections::BTreeMap;
use std::{io, thread};

use serde_json::Value;
use test_support::http::Request;

use super::cluster::DeviceCluster;
use super::model::{DeviceId, DeviceKind, LOOPBACK_OFFSET, Model};
use super::view::{FAILED, OFFLINE, Scope, States, View, add_json_device, fields, wire_name};
use super::web_ui::WebUiClient;
use crate::devices::fixture::pigpio::Command;

/// Reads the views that are cheap enough to poll, from every running board.
pub(super) fn fast_views(
    boards: &DeviceCluster,
    model: &Model,
    web_uis: &[WebUiClient],
) -> Vec<View> {
    read_in_parallel(&model.running_boards(), |via| {
        let scope = Scope::DevicesAndWires;
        let mut views = vec![
            View::new(format!("GET /devices at m{via}"), scope, read_http(boards, via)),
            View::new(format!("the web UI of m{via}"), scope, web_uis[via].states()),
            View::new(
                format!("the loopbacks of m{via}"),
                Scope::Partial,
                read_loopbacks(boards, model, via),
            ),
        ];
        // Reading keys needs a quorum. The other views come from the board alone.
        if model.has_quorum() {
            views.push(View::new(format!("the keys at m{via}"), scope, read_keys(boards, via)));
        }
        views
    })
}

/// Reads the views that start a process or make many requests, from every running board.
pub(super) fn slow_views(boards: &DeviceCluster, model: &Model) -> Vec<View> {
    read_in_parallel(&model.running_boards(), |via| {
        let json = run_list(boards, via, "json").and_then(|json| parse_json_list(&json));
        let table = run_list(boards, via, "simple").map(|table| parse_table(&table));
        let mut views = vec![
            View::new(format!("gpio list -w json at m{via}"), Scope::DevicesAndWires, json),
            View::new(format!("gpio list at m{via}"), Scope::Devices, table),
        ];

        for owner in model.running_boards() {
            let states = read_pigpio(boards, model, via, owner);
            views.push(View::new(format!("pigpio at m{via} for m{owner}"), Scope::Partial, states));
        }
        views
    })
}

fn read_in_parallel(boards: &[usize], read: impl Fn(usize) -> Vec<View> + Sync) -> Vec<View> {
    let read = &read;
    thread::scope(|scope| {
        let mut readers = Vec::new();
        for &board in boards {
            readers.push(scope.spawn(move || read(board)));
        }
        readers.into_iter().flat_map(|reader| reader.join().unwrap()).collect()
    })
}

fn read_http(boards: &DeviceCluster, via: usize) -> io::Result<States> {
    parse_json_list(boards.http(via, &Request::get("/devices"))?.text())
}

fn run_list(boards: &DeviceCluster, via: usize, format: &str) -> io::Result<String> {
    let output = boards.cluster.cli(via).run(["gpio", "list", "-w", format]);
    if output.is_success() { Ok(output.stdout) } else { Err(io::Error::other(output.stderr)) }
}

fn parse_json_list(json: &str) -> io::Result<States> {
    let list: Value = serde_json::from_str(json)?;
    let mut states = States::new();
    for (name, device) in fields(&list["devices"]) {
        add_json_device(&mut states, name, device);
    }
    Ok(states)
}

/// Parses the table of `gpio list`, whose first two columns are the name and the state.
fn parse_table(table: &str) -> States {
    let mut states = States::new();
    for row in table.lines().skip(1) {
        let mut words = row.split_whitespace();
        let (Some(name), Some(state)) = (words.next(), words.next()) else { continue };
        // The table also has rows for free GPIO lines, and notes. Neither is a device.
        let is_unused_line = name.contains("/GPIO") && matches!(state, "input" | "output");
        if is_unused_line || name == "Note:" {
            continue;
        }

        // Translate the row into the model's states. "cut off" means that a board has lost contact
        // with the cluster, so the state may be outdated. `FAILED` is a sensor without a reading.
        let state = match state {
            _ if row.contains(" is offline") || row.contains("cut off") => OFFLINE,
            "unknown" => FAILED,
            state => state,
        };
        states.insert(name.to_owned(), state.to_owned());
    }
    states
}

/// Derives the state of each lamp from its loopback: the input at the other end of a simulated
/// cable, which shows the electrical level of the lamp's line.
fn read_loopbacks(boards: &DeviceCluster, model: &Model, owner: usize) -> io::Result<States> {
    let mut client = boards.connect_pigpio(owner, owner)?;
    let mut states = States::new();
    for (name, device) in &model.boards[owner].devices {
        let DeviceKind::Lamp { line, is_active_low } = device.kind else { continue };
        // The last argument is unused for a read. An active-low lamp is off while its line is high.
        let is_high = client.try_call(Command::Read, line + LOOPBACK_OFFSET, 0)? == 1;
        let state = if is_high == is_active_low { "off" } else { "on" };
        states.insert(DeviceId::new(owner, name).to_string(), state.to_owned());
    }
    Ok(states)
}

fn read_pigpio(
    boards: &DeviceCluster,
    model: &Model,
    via: usize,
    owner: usize,
) -> io::Result<States> {
    let mut client = boards.connect_pigpio(via, owner)?;
    let mut states = States::new();
    for (name, device) in &model.boards[owner].devices {
        let Some(line) = device.kind.line() else { continue };
        // Solder's pigpio server returns 1 for a device that is "on", even if it is active-low. So
        // nothing is inverted here. `read_loopbacks` has to invert, because it reads another
        // device.
        let state = match client.try_call(Command::Read, line, 0)? {
            0 => "off".to_owned(),
            1 => "on".to_owned(),
            error => format!("error {error}"),
        };
        states.insert(DeviceId::new(owner, name).to_string(), state);
    }
    Ok(states)
}

/// Reads the keys below `devices/`:
///
/// ```text
/// BOARD                    JSON that lists the board's devices
/// BOARD/NAME               the state. It is missing while the board is offline
/// BOARD/NAME/info          JSON with the state and more details
/// BOARD/NAME/set           the last command
/// BOARD/NAME/wire/INPUT    the action of a wire
/// ```
fn read_keys(boards: &DeviceCluster, via: usize) -> io::Result<States> {
    const PREFIX: &[u8] = b"devices/";
    let response = boards.cluster.client(via).get_prefix(PREFIX);
    let response = response.map_err(|error| io::Error::other(format!("{error:?}")))?;
    let mut keys = BTreeMap::new();
    for row in response.kvs {
        let key = String::from_utf8_lossy(&row.key[PREFIX.len()..]).into_owned();
        keys.insert(key, String::from_utf8_lossy(&row.value).into_owned());
    }

    let mut states = States::new();
    for (board, record) in keys.iter().filter(|(key, _)| !key.contains('/')) {
        let record: Value = serde_json::from_str(record)?;
        for (name, _) in fields(&record["devices"]) {
            let device = format!("{board}/{name}");
            states.insert(device.clone(), state_in_keys(&keys, &device)?);
        }
    }
    add_wires_and_leftover_keys(&mut states, &keys);
    Ok(states)
}

/// Returns a device's state, or a description of how its keys contradict each other.
fn state_in_keys(keys: &BTreeMap<String, String>, device: &str) -> io::Result<String> {
    let state = keys.get(device).map_or(OFFLINE, String::as_str);

    if let Some(info) = keys.get(&format!("{device}/info")) {
        let info: Value = serde_json::from_str(info)?;
        if let Some(info_state) = info["state"].as_str()
            && info_state != state
        {
            return Ok(format!("{state}, but {info_state} in its info key"));
        }
    }
    // An online board must have applied its last command, so the command equals the state.
    if let Some(command) = keys.get(&format!("{device}/set"))
        && state != OFFLINE
        && command != state
    {
        return Ok(format!("{state}, but {command} in its set key"));
    }

    Ok(if state == "unknown" { FAILED } else { state }.to_owned())
}

/// Adds the wires (rules by which buttons switch lamps) of the devices in `states`. A removed
/// device keeps its wires, but any other key that it leaves behind is an error.
fn add_wires_and_leftover_keys(states: &mut States, keys: &BTreeMap<String, String>) {
    for (key, value) in keys {
        let parts: Vec<&str> = key.splitn(4, '/').collect();
        let [board, name, suffix @ ..] = &parts[..] else { continue };
        let device = format!("{board}/{name}");
        let is_listed = states.contains_key(&device);

        if let ["wire", input] = suffix {
            if is_listed {
                states.insert(wire_name(&device, input), value.clone());
            }
        } else if !is_listed {
            // The model has no such entry, so the comparison fails and names the key.
            states.insert(format!("the key {key}"), value.clone());
        }
    }
}
