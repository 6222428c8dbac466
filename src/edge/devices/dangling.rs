//! Finds dangling references: wires and access tokens that name a board or device that does not
//! exist.
//!
//! An offline board causes no warnings, because its list still names its devices. If a board's list
//! does not name its devices, any device is assumed to exist on that board.
//!
//! A *wire* is a rule that lets an input switch an output. A board's *list* is the key
//! `devices/<board>`.

use std::collections::{BTreeMap, BTreeSet};

use solder_control::device::{BoardList, DEVICES, DeviceName, KeyPart};

/// The device names of each board that has a list. `None`: the list does not name its devices.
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
    list.devices.as_ref().map(|devices| devices.keys().cloned().collect())
}

/// Returns a message with a suggested fix for each wire that has a missing end. Each wire is given
/// as `(output, input)`.
pub fn wires<'a>(
    wires: impl IntoIterator<Item = (&'a DeviceName, &'a DeviceName)>,
    boards: &DevicesByBoard,
) -> Vec<String> {
    let message = |(output, input): (&DeviceName, &DeviceName)| {
        let missing = [input, output].into_iter().find_map(|device| missing(device, boards))?;
        let key = output.key(&KeyPart::Wire(input.clone()));
        Some(format!(
            "the wire from {input} to {output} does nothing: {missing}. Remove it with `solder del '{}'`",
            String::from_utf8_lossy(&key)
        ))
    };
    wires.into_iter().filter_map(message).collect()
}

/// Returns a message with a suggested fix for each access token whose prefix names a missing board
/// or device. Each token is given as `(name, key prefix)`.
pub fn access_tokens<'a>(
    tokens: impl IntoIterator<Item = (&'a str, &'a str)>,
    boards: &DevicesByBoard,
) -> Vec<String> {
    let message = |(name, prefix): (&str, &str)| {
        let missing = missing_in_prefix(prefix.strip_prefix(DEVICES)?, boards)?;
        Some(format!(
            "the access token {name} is limited to the prefix {prefix}, but {missing}. Revoke it with \
             `solder access revoke {name}`, and create a new token with `solder access new {name} --prefix \
             {DEVICES}BOARD/`"
        ))
    };
    tokens.into_iter().filter_map(message).collect()
}

fn missing(device: &DeviceName, boards: &DevicesByBoard) -> Option<Missing> {
    match boards.get(&device.board) {
        None => Some(Missing::Board(device.board.clone())),
        Some(None) => None,
        Some(Some(names)) => {
            (!names.contains(&device.name)).then(|| Missing::Device(device.clone()))
        }
    }
}

/// `path` may end in the middle of a name. For example, the prefix `devices/kit` matches the board
/// `kitchen`.
fn missing_in_prefix(path: &str, boards: &DevicesByBoard) -> Option<Missing> {
    let Some((board, rest)) = path.split_once('/') else {
        return (!boards.keys().any(|board| board.starts_with(path)))
            .then(|| Missing::Board(path.to_owned()));
    };
    let (name, is_complete) = rest.split_once('/').map_or((rest, false), |(name, _)| (name, true));
    match boards.get(board) {
        Some(Some(names)) if !name.is_empty() => {
            let is_match =
                |known: &String| if is_complete { known == name } else { known.starts_with(name) };
            (!names.iter().any(is_match)).then(|| Missing::Device(DeviceName::new(board, name)))
        }
        Some(_) => None,
        None => Some(Missing::Board(board.to_owned())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn boards() -> DevicesByBoard {
        let of = |names: &[&str]| Some(names.iter().map(|name| (*name).to_owned()).collect());
        [("kitchen", of(&["lamp"])), ("hall", of(&["button"])), ("attic", None), ("shed", of(&[]))]
            .map(|(board, names)| (board.to_owned(), names))
            .into()
    }

    #[test]
    fn wires_that_lead_nowhere() {
        for (output, input, expected) in [
            ("kitchen/lamp", "hall/button", None),
            ("kitchen/light", "hall/button", Some("kitchen has no device light")),
            ("kitchen/lamp", "hall/bell", Some("hall has no device bell")),
            ("kitchen/lamp", "cellar/button", Some("no board named cellar has devices")),
            ("attic/lamp", "attic/button", None),
        ] {
            let [output, input] =
                [output, input].map(|name| DeviceName::parse(name).expect("a name"));
            let found = wires([(&output, &input)], &boards());
            assert_eq!(found.len(), usize::from(expected.is_some()), "{found:?}");
            for (found, expected) in found.iter().zip(expected) {
                assert!(found.contains(expected), "{found}");
                assert!(
                    found.contains(&format!("solder del 'devices/{output}/wire/{input}'")),
                    "{found}"
                );
            }
        }
    }

    #[test]
    fn accesses_to_nothing() {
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
            let found = access_tokens([("phone", prefix)], &boards());
            assert_eq!(found.len(), usize::from(expected.is_some()), "{prefix}: {found:?}");
            for (found, expected) in found.iter().zip(expected) {
                assert!(
                    found.contains(expected) && found.contains("solder access revoke phone"),
                    "{found}"
                );
            }
        }
    }
}
