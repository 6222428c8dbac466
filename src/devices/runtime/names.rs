//! Parses the device names and line names that users type, and resolves them to a device or a free
//! line.

use solder_base::input;
use solder_device_logic::{DEVICES, DeviceName, DeviceState, Overview};

/// A name that is invalid, or that refers to nothing.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NameError {
    #[error("{0:?} is not a device name: write BOARD/NAME, such as kitchen/lamp")]
    InvalidFullName(String),
    #[error("{0:?} is not a valid device name. A name must not be empty or contain '/' or ','")]
    InvalidName(String),
    #[error("pin {0} is not a GPIO line. It is a power or ground pin, or it does not exist")]
    NotAGpioPin(u8),
    #[error("no board {0:?} has such a device, or you may not read it. See `solder gpio list`")]
    NoSuchBoard(String),
    #[error(
        "{typed} does not exist, or you may not read it: {board} has {}",
        list_or(known, "no devices")
    )]
    NoSuchDevice { typed: DeviceName, board: String, known: Vec<String> },
}

/// Joins names for a message, or returns `if_empty`.
pub(super) fn list_or(names: &[String], if_empty: &str) -> String {
    if names.is_empty() { if_empty.to_owned() } else { names.join(", ") }
}

/// Parses `kitchen/lamp`.
pub fn parse_device_name(raw: &str) -> Result<DeviceName, NameError> {
    let text = input::unquote(raw);
    let name = text.trim_prefix(DEVICES);
    DeviceName::parse(name).ok_or_else(|| NameError::InvalidFullName(text.to_owned()))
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
    let lowercase = name.to_ascii_lowercase();

    if let Some(pin) = number_after("pin", &lowercase) {
        let line = HEADER_PINS
            .iter()
            .position(|&header_pin| header_pin == pin)
            .ok_or(NameError::NotAGpioPin(pin))?;
        return Ok(format!("GPIO{line}"));
    }

    match number_after("gpio", &lowercase) {
        Some(line) => Ok(format!("GPIO{line}")),
        None => Ok(name.to_owned()),
    }
}

fn number_after(prefix: &str, text: &str) -> Option<u8> {
    text.strip_prefix(prefix)?.trim().parse().ok()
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
    let Some(board) = resolve_board(&typed.board, overview) else {
        return Err(NameError::NoSuchBoard(typed.board));
    };
    let line = parse_line_name(&typed.name)?;
    let devices = || devices_of(board, overview);

    if let Some((device, _)) = devices().find(|(device, _)| device.name == typed.name) {
        return Ok(device);
    }
    if let Some((device, _)) =
        devices().find(|(device, _)| eq_ignore_case(&device.name, &typed.name))
    {
        return Ok(device);
    }

    // The config may spell a device's line differently.
    let lines = overview.boards.get(board).map(|board| &*board.lines).unwrap_or_default();
    let listed = lines.iter().find(|listed| listed.is_named(&line));
    for (device, state) in devices() {
        if state.line == line || listed.is_some_and(|listed| listed.is_named(&state.line)) {
            return Ok(device);
        }
    }

    if let Some(free) = listed {
        return Ok(DeviceName::new(board, &free.name));
    }

    let known = devices().map(|(device, _)| device.to_string()).collect();
    Err(NameError::NoSuchDevice { typed, board: board.to_owned(), known })
}

fn devices_of<'a>(
    board: &str,
    overview: &'a Overview,
) -> impl Iterator<Item = (DeviceName, &'a DeviceState)> {
    overview
        .devices
        .iter()
        .filter_map(|(name, state)| Some((DeviceName::parse(name)?, state)))
        .filter(move |(device, _)| device.board == board)
}

/// Looks for a board by exact name, then by name in any letter case, then by hostname.
fn resolve_board<'a>(typed: &str, overview: &'a Overview) -> Option<&'a str> {
    if let Some(name) = board_names(overview).find(|name| *name == typed) {
        return Some(name);
    }
    if let Some(name) = board_names(overview).find(|name| eq_ignore_case(name, typed)) {
        return Some(name);
    }

    let (name, _) = overview.boards.iter().find(|(_, board)| eq_ignore_case(&board.host, typed))?;
    Some(name)
}

/// Returns the listed boards, and then the board of each device. Names may repeat.
fn board_names(overview: &Overview) -> impl Iterator<Item = &str> {
    let listed = overview.boards.keys().map(String::as_str);
    let of_devices =
        overview.devices.keys().filter_map(|name| name.split_once('/')).map(|(board, _)| board);
    listed.chain(of_devices)
}

fn eq_ignore_case(left: &str, right: &str) -> bool {
    left.to_lowercase() == right.to_lowercase()
}

#[cfg(test)]
mod tests {
    use solder_device_logic::{BoardOverview, ListedLine};

    use super::*;

    #[test]
    fn device_names_need_a_board_and_a_name() {
        let lamp = DeviceName::new("kitchen", "lamp");
        for text in ["kitchen/lamp", " “kitchen/lamp” ", "devices/kitchen/lamp"] {
            assert_eq!(parse_device_name(text), Ok(lamp.clone()), "{text}");
        }

        for text in ["lamp", "", "kitchen/", "/lamp", "kitchen/lamp/set"] {
            let error = parse_device_name(text).expect_err(text);
            assert!(error.to_string().contains("kitchen/lamp"), "{text}");
        }
    }

    fn overview() -> Overview {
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
        let kitchen = BoardOverview {
            host: "corridor".into(),
            lines,
            protocol: 1,
            ..BoardOverview::default()
        };

        let device = |name: &str, line: &str| {
            (name.to_owned(), DeviceState { line: line.into(), ..DeviceState::default() })
        };
        let devices = [
            device("Kitchen/Lamp", "GPIO17"),
            device("Kitchen/lamp", "simulated:6"),
            device("Kitchen/GPIO4", "GPIO5"),
            device("hall/bell", "GPIO17"),
        ];

        Overview {
            devices: devices.into(),
            boards: [("Kitchen".to_owned(), kitchen)].into(),
            notes: Vec::new(),
            ..Overview::default()
        }
    }

    #[test]
    fn an_exact_name_wins() {
        for (raw, expected) in [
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
            let device = resolve_device(raw, &overview()).expect(raw);
            assert_eq!(device.to_string(), expected, "{raw}");
        }
    }

    #[test]
    fn errors_distinguish_a_missing_board_from_a_missing_device() {
        let error = resolve_device("attic/lamp", &overview()).unwrap_err();
        assert!(error.to_string().contains("no board \"attic\""), "{error}");

        let error = resolve_device("hall/lamp", &overview()).unwrap_err();
        assert!(error.to_string().contains("hall has hall/bell"), "{error}");
    }

    #[test]
    fn converts_header_pins_to_line_names() {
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
