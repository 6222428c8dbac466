//! Parses the device names and line names that users type, and resolves them to a device or a free
//! line.
//!
//! A *free line* is a GPIO line that no device uses. A command can turn it into a device.

use solder_base::input;
use solder_control::device::{DEVICES, DeviceName, Overview};

/// A name that is invalid, or that refers to nothing.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NameError {
    #[error("{0:?} is not a device name: write BOARD/NAME, such as kitchen/lamp")]
    InvalidFullName(String),
    #[error("{0:?} is not a valid device name. A name must not be empty or contain '/' or ','")]
    InvalidName(String),
    #[error("pin {0} is not a GPIO line. It is a power or ground pin, or it does not exist")]
    NotAGpioPin(u8),
    #[error("no board {0:?} has published devices. See `solder gpio list`")]
    NoSuchBoard(String),
    #[error("{typed} does not exist: {board} has {}", list_or(known, "no devices"))]
    NoSuchDevice { typed: DeviceName, board: String, known: Vec<String> },
}

/// Joins names for a message, or returns `if_empty`.
pub(super) fn list_or(names: &[String], if_empty: &str) -> String {
    if names.is_empty() { if_empty.to_owned() } else { names.join(", ") }
}

/// Parses `kitchen/lamp`.
pub fn parse_device_name(raw: &str) -> Result<DeviceName, NameError> {
    let text = input::unquote(raw);
    DeviceName::parse(text.strip_prefix(DEVICES).unwrap_or(text))
        .ok_or_else(|| NameError::InvalidFullName(text.to_owned()))
}

/// The pin numbers of GPIO0 to GPIO27 on the 40-pin header of a Raspberry Pi or a compatible board.
/// The remaining pins are power and ground.
const HEADER_PINS: [u8; 28] = [
    27, 28, 3, 5, 7, 29, 31, 26, 24, 21, 19, 23, 32, 33, 8, 10, 36, 11, 12, 35, 38, 40, 15, 16, 18,
    22, 37, 13,
];

/// Converts `pin11` and `gpio17` to `GPIO17`. A pin that is not a GPIO is an error. Other names are
/// returned unchanged.
pub fn parse_line_name(name: &str) -> Result<String, NameError> {
    let name = input::unquote(name);
    let lower = name.to_ascii_lowercase();
    let number =
        |prefix: &str| lower.strip_prefix(prefix).and_then(|rest| rest.trim().parse::<u8>().ok());
    if let Some(pin) = number("pin") {
        let line =
            HEADER_PINS.iter().position(|known| *known == pin).map(|line| format!("GPIO{line}"));
        return line.ok_or(NameError::NotAGpioPin(pin));
    }
    Ok(number("gpio").map_or_else(|| name.to_owned(), |line| format!("GPIO{line}")))
}

/// Checks the name of a device in a config file.
pub fn validate_name(name: &str) -> Result<String, NameError> {
    let name = input::unquote(name);
    if name.is_empty() || name.contains(['/', ',']) || name.chars().any(char::is_control) {
        return Err(NameError::InvalidName(name.to_owned()));
    }
    Ok(name.to_owned())
}

/// Looks for a device by exact name, then by name in any letter case, then by line. Finally it
/// looks for a free line. A board can also be given by its hostname.
pub fn resolve_device(raw: &str, overview: &Overview) -> Result<DeviceName, NameError> {
    let typed = parse_device_name(raw)?;
    let board =
        board(&typed.board, overview).ok_or_else(|| NameError::NoSuchBoard(typed.board.clone()))?;
    let line = parse_line_name(&typed.name)?;
    let all =
        overview.devices.iter().filter_map(|(name, state)| Some((DeviceName::parse(name)?, state)));
    let on_board = || all.clone().filter(|(name, _)| name.board == board);
    let lines = overview.boards.get(&board).map(|board| &*board.lines).unwrap_or_default();
    let address = lines.iter().find(|known| known.name == line).map(|known| &known.address);
    let exact = on_board().find(|(name, _)| name.name == typed.name);
    let ignoring_case =
        || on_board().find(|(name, _)| name.name.to_lowercase() == typed.name.to_lowercase());
    let by_line =
        || on_board().find(|(_, state)| state.line == line || address == Some(&state.line));
    if let Some((name, _)) = exact.or_else(ignoring_case).or_else(by_line) {
        return Ok(name);
    }
    if let Some(free) = lines.iter().find(|free| free.name == line || free.address == line) {
        return Ok(DeviceName::new(&board, &free.name));
    }
    let known = on_board().map(|(name, _)| name.to_string()).collect();
    Err(NameError::NoSuchDevice { typed, board, known })
}

fn board(raw: &str, overview: &Overview) -> Option<String> {
    let device_boards =
        overview.devices.keys().filter_map(|name| name.split_once('/')).map(|(board, _)| board);
    let names = || overview.boards.keys().map(String::as_str).chain(device_boards.clone());
    let exact = names().find(|name| *name == raw);
    let ignoring_case = || names().find(|name| name.to_lowercase() == raw.to_lowercase());
    let mut boards = overview.boards.iter();
    let by_host =
        || Some(&**boards.find(|(_, entry)| entry.host.to_lowercase() == raw.to_lowercase())?.0);
    exact.or_else(ignoring_case).or_else(by_host).map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use solder_control::device::{BoardOverview, DeviceState, ListedLine};

    use super::*;

    #[test]
    fn names() {
        let lamp = DeviceName::new("kitchen", "lamp");
        for text in ["kitchen/lamp", " “kitchen/lamp” ", "devices/kitchen/lamp"] {
            assert_eq!(parse_device_name(text), Ok(lamp.clone()), "{text}");
        }
        for text in ["lamp", "", "kitchen/", "/lamp", "kitchen/lamp/set"] {
            assert!(
                parse_device_name(text)
                    .is_err_and(|error| error.to_string().contains("kitchen/lamp")),
                "{text}"
            );
        }
    }

    #[test]
    fn an_exact_name_wins() {
        let state = |line: &str| DeviceState { line: line.into(), ..DeviceState::default() };
        let line = |name: &str, address: &str| ListedLine {
            name: name.into(),
            address: address.into(),
            ..ListedLine::default()
        };
        let lines = vec![
            line("GPIO17", "simulated:17"),
            line("GPIO5", "simulated:5"),
            line("GPIO6", "simulated:6"),
        ];
        let overview = Overview {
            devices: [
                ("Kitchen/Lamp", "GPIO17"),
                ("Kitchen/lamp", "simulated:6"),
                ("Kitchen/GPIO4", "GPIO5"),
                ("hall/bell", "GPIO17"),
            ]
            .map(|(name, line)| (name.to_owned(), state(line)))
            .into(),
            boards: [(
                "Kitchen".to_owned(),
                BoardOverview {
                    host: "corridor".into(),
                    lines,
                    protocol: 1,
                    ..BoardOverview::default()
                },
            )]
            .into(),
            notes: Vec::new(),
        };
        for (raw, found) in [
            ("Kitchen/lamp", "Kitchen/lamp"),
            ("Kitchen/Lamp", "Kitchen/Lamp"),
            ("kitchen/LAMP", "Kitchen/Lamp"),
            ("corridor/lamp", "Kitchen/lamp"),
            ("kitchen/pin11", "Kitchen/Lamp"),
            ("kitchen/gpio6", "Kitchen/lamp"),
            // A device's name may look like the name of a line.
            ("kitchen/GPIO4", "Kitchen/GPIO4"),
            ("hall/gpio17", "hall/bell"),
        ] {
            assert_eq!(
                resolve_device(raw, &overview).map(|name| name.to_string()).as_deref(),
                Ok(found),
                "{raw}"
            );
        }
        assert!(
            resolve_device("attic/lamp", &overview)
                .is_err_and(|error| error.to_string().contains("no board \"attic\""))
        );
        assert!(
            resolve_device("hall/lamp", &overview)
                .is_err_and(|error| error.to_string().contains("hall has hall/bell"))
        );
    }

    #[test]
    fn pins() {
        for (name, line) in [
            ("pin11", "GPIO17"),
            ("PIN 40", "GPIO21"),
            ("gpio17", "GPIO17"),
            ("ID_SDA", "ID_SDA"),
            ("relay:3", "relay:3"),
        ] {
            assert_eq!(parse_line_name(name).as_deref(), Ok(line));
        }
        assert!(parse_line_name("pin6").is_err_and(|error| error.to_string().contains("ground")));
    }
}
