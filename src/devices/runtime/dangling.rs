//! Finds dangling references: rules, wires and access tokens that name a board or device that does
//! not exist.
//!
//! An offline board causes no warnings, because its list still names its devices. If a board's list
//! does not name its devices, any device is assumed to exist on that board.

use std::collections::{BTreeMap, BTreeSet};

use solder_device_logic::{BoardList, DEVICES, DeviceName, DeviceRegistry, KeyPart};

/// The device names of each board that has a list. `None`: the list may lack some devices.
pub type DevicesByBoard = BTreeMap<String, Option<BTreeSet<String>>>;

/// What a dangling reference names.
#[derive(derive_more::Display)]
enum Missing {
    #[display("no board named {_0} has devices")]
    Board(String),
    #[display("{} has no device {}", _0.board, _0.name)]
    Device(DeviceName),
}

/// The names of the devices in a list, for `DevicesByBoard`.
pub fn names(list: &BoardList) -> Option<BTreeSet<String>> {
    (!list.is_inferred).then(|| list.devices.keys().cloned().collect())
}

/// Returns a message with a suggested fix for each wire that has a missing end. Each wire is given
/// as `(output, input)`.
pub fn wires<'a>(
    wires: impl IntoIterator<Item = (&'a DeviceName, &'a DeviceName)>,
    boards: &DevicesByBoard,
) -> Vec<String> {
    let mut messages = Vec::new();
    for (output, input) in wires {
        let missing = missing_in_name(input, boards).or_else(|| missing_in_name(output, boards));
        let Some(missing) = missing else { continue };

        let key = output.key(&KeyPart::Wire(input.clone()));
        let key = String::from_utf8_lossy(&key);
        messages.push(format!(
            "the wire from {input} to {output} does nothing: {missing}. Add the device again with \
             `sudo solder gpio add` on its board, or remove the wire with `solder del '{key}'`"
        ));
    }
    messages
}

/// Returns a message with a suggested fix for each active named rule that reads a missing device.
pub fn rules(registry: &DeviceRegistry, boards: &DevicesByBoard) -> Vec<String> {
    let mut messages = Vec::new();
    for (output, state) in registry.devices().filter(|(_, state)| !state.rules.is_empty()) {
        for (part, rule) in state.active_automations() {
            let missing = rule.inputs(&part).find_map(|input| missing_in_name(input, boards));
            let Some((name, missing)) = part.rule_name().zip(missing) else { continue };

            messages.push(format!(
                "the rule {name} of {output} has an unknown condition: {missing}. Add the device \
                 again with `sudo solder gpio add` on its board, or edit the rule with `solder \
                 gpio rule`"
            ));
        }
    }
    messages
}

/// Returns a message with a suggested fix for each access token whose prefix names a missing board
/// or device. Each token is given as `(name, key prefix)`.
pub fn access_tokens<'a>(
    tokens: impl IntoIterator<Item = (&'a str, &'a str)>,
    boards: &DevicesByBoard,
) -> Vec<String> {
    let mut messages = Vec::new();
    for (name, prefix) in tokens {
        let Some(missing) = missing_in_prefix(prefix, boards) else { continue };

        messages.push(format!(
            "the access token {name} is limited to the prefix {prefix}, but {missing}. Revoke it \
             with `solder access revoke {name}`, and run `solder access new {name}` again with the \
             same flags and the current name"
        ));
    }
    messages
}

fn missing_in_name(device: &DeviceName, boards: &DevicesByBoard) -> Option<Missing> {
    match boards.get(&device.board) {
        None => Some(Missing::Board(device.board.clone())),
        Some(Some(names)) if !names.contains(&device.name) => Some(Missing::Device(device.clone())),
        Some(_) => None,
    }
}

/// A prefix may end in the middle of a name. For example, `devices/kit` matches the board
/// `kitchen`.
fn missing_in_prefix(prefix: &str, boards: &DevicesByBoard) -> Option<Missing> {
    let path = prefix.strip_prefix(DEVICES)?;
    let Some((board, rest)) = path.split_once('/') else {
        if boards.keys().any(|board| board.starts_with(path)) {
            return None;
        }
        return Some(Missing::Board(path.to_owned()));
    };

    let Some(devices) = boards.get(board) else { return Some(Missing::Board(board.to_owned())) };
    let devices = devices.as_ref()?;

    // The device's name is complete only if a slash follows it.
    let (name, exists) = match rest.split_once('/') {
        Some((name, _)) => (name, devices.contains(name)),
        None => (rest, devices.iter().any(|device| device.starts_with(rest))),
    };
    if exists || name.is_empty() {
        return None;
    }
    Some(Missing::Device(DeviceName::new(board, name)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn boards() -> DevicesByBoard {
        DevicesByBoard::from([
            ("kitchen".to_owned(), Some(["lamp".to_owned()].into())),
            ("hall".to_owned(), Some(["button".to_owned()].into())),
            ("attic".to_owned(), None),
            ("shed".to_owned(), Some(BTreeSet::new())),
        ])
    }

    /// Expects one message with the problem and its fix, or no message if there is no problem.
    #[track_caller]
    fn assert_messages(messages: &[String], problem: Option<&str>, fix: &str) {
        match (messages, problem) {
            ([], None) => {}
            ([message], Some(problem)) => {
                assert!(message.contains(problem) && message.contains(fix), "{message}");
            }
            _ => panic!("expected {problem:?}, found {messages:?}"),
        }
    }

    #[test]
    fn reports_wires_with_a_missing_end() {
        for (output, input, expected) in [
            ("kitchen/lamp", "hall/button", None),
            ("kitchen/light", "hall/button", Some("kitchen has no device light")),
            ("kitchen/lamp", "hall/bell", Some("hall has no device bell")),
            ("kitchen/lamp", "cellar/button", Some("no board named cellar has devices")),
            ("attic/lamp", "attic/button", None),
        ] {
            let output = DeviceName::parse(output).expect("a name");
            let input = DeviceName::parse(input).expect("a name");

            let messages = wires([(&output, &input)], &boards());

            let fix = format!("solder del 'devices/{output}/wire/{input}'");
            assert_messages(&messages, expected, &fix);
        }
    }

    #[test]
    fn reports_tokens_whose_prefix_matches_no_device() {
        for (prefix, expected) in [
            ("", None),
            ("lamp/", None),
            ("devices/", None),
            ("devices/kit", None),
            ("devices/kitchen/", None),
            ("devices/kitchen/la", None),
            ("devices/kitchen/lamp/set", None),
            ("devices/attic/anything/", None),
            ("devices/shed/", None),
            ("devices/kitchen/la/", Some("kitchen has no device la")),
            ("devices/shed/lamp", Some("shed has no device lamp")),
            ("devices/cellar/", Some("no board named cellar has devices")),
            ("devices/x", Some("no board named x has devices")),
        ] {
            let messages = access_tokens([("phone", prefix)], &boards());
            assert_messages(&messages, expected, "solder access revoke phone");
        }
    }
}
