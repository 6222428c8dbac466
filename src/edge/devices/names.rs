//! Parses the device names and line names that users type, and resolves them to a device or a free line.

use solder_base::input;
use solder_control::device::{DEVICES, DeviceName, Overview};

/// Parses `kitchen/lamp`. The error is a message for the user.
pub fn device_name(given: &str) -> Result<DeviceName, String> {
    let text = input::bare(given);
    DeviceName::exact(text.strip_prefix(DEVICES).unwrap_or(text)).ok_or_else(|| {
        format!("{text:?} is not the name of a device: write BOARD/NAME, for example kitchen/lamp")
    })
}

/// The pin numbers of GPIO0 to GPIO27 on the 40-pin header of a Raspberry Pi or a compatible board. The remaining pins
/// are power and ground.
const PINS: [u8; 28] = [
    27, 28, 3, 5, 7, 29, 31, 26, 24, 21, 19, 23, 32, 33, 8, 10, 36, 11, 12, 35, 38, 40, 15, 16, 18, 22, 37,
    13,
];

/// Converts `pin11` and `gpio17` to `GPIO17`. A pin that is not a GPIO is an error. Other names are returned unchanged.
pub fn line_of_pin(name: &str) -> Result<String, String> {
    let name = input::bare(name);
    let lower = name.to_ascii_lowercase();
    let number = |prefix: &str| lower.strip_prefix(prefix).and_then(|rest| rest.trim().parse::<u8>().ok());
    if let Some(pin) = number("pin") {
        let line = PINS.iter().position(|known| *known == pin).map(|line| format!("GPIO{line}"));
        return line.ok_or(format!("pin {pin} is no line: it is power or ground, or there is no such pin"));
    }
    Ok(number("gpio").map_or_else(|| name.to_owned(), |line| format!("GPIO{line}")))
}

/// Checks the name of a device in a config file.
pub fn plain_name(name: &str) -> Result<String, String> {
    let name = input::bare(name);
    if name.is_empty() || name.contains(['/', ',']) || name.chars().any(char::is_control) {
        return Err(format!(
            "{name:?} cannot be the name of a device: it must not be empty, or have '/' or ',' in it"
        ));
    }
    Ok(name.to_owned())
}

/// Looks for a device by exact name, then by name in any letter case, then by line. Finally it looks for a free line. A
/// board can also be given by its hostname. The error is a message for the user.
pub fn find(given: &str, overview: &Overview) -> Result<DeviceName, String> {
    let wanted = device_name(given)?;
    let board = board(&wanted.board, overview).ok_or_else(|| {
        format!("no board {:?} has published devices: see `solder gpio list`", wanted.board)
    })?;
    let line = line_of_pin(&wanted.name)?;
    let all = overview.devices.iter().filter_map(|(name, state)| Some((DeviceName::exact(name)?, state)));
    let own = || all.clone().filter(|(name, _)| name.board == board);
    let lines = overview.boards.get(&board).map(|board| &*board.lines).unwrap_or_default();
    let place = lines.iter().find(|known| known.name == line).map(|known| &known.place);
    let exact = own().find(|(name, _)| name.name == wanted.name);
    let alike = || own().find(|(name, _)| name.name.to_lowercase() == wanted.name.to_lowercase());
    let by_line = || own().find(|(_, state)| state.line == line || place == Some(&state.line));
    if let Some((name, _)) = exact.or_else(alike).or_else(by_line) {
        return Ok(name);
    }
    if let Some(free) = lines.iter().find(|free| free.name == line || free.place == line) {
        return Ok(DeviceName::new(&board, &free.name));
    }
    let names: Vec<String> = own().map(|(name, _)| name.to_string()).collect();
    let names = if names.is_empty() { "no devices".to_owned() } else { names.join(", ") };
    Err(format!("{wanted} is not there: {board} has {names}"))
}

fn board(given: &str, overview: &Overview) -> Option<String> {
    let of_devices = overview.devices.keys().filter_map(|name| name.split_once('/')).map(|(board, _)| board);
    let names = || overview.boards.keys().map(String::as_str).chain(of_devices.clone());
    let exact = names().find(|name| *name == given);
    let alike = || names().find(|name| name.to_lowercase() == given.to_lowercase());
    let mut boards = overview.boards.iter();
    let by_host = || Some(&**boards.find(|(_, one)| one.host.to_lowercase() == given.to_lowercase())?.0);
    exact.or_else(alike).or_else(by_host).map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;
    use solder_control::device::{BoardOverview, ListedLine, State};

    #[test]
    fn names() {
        let lamp = DeviceName::new("kitchen", "lamp");
        for text in ["kitchen/lamp", " “kitchen/lamp” ", "devices/kitchen/lamp"] {
            assert_eq!(device_name(text), Ok(lamp.clone()), "{text}");
        }
        for text in ["lamp", "", "kitchen/", "/lamp", "kitchen/lamp/set"] {
            assert!(device_name(text).is_err_and(|error| error.contains("kitchen/lamp")), "{text}");
        }
    }

    #[test]
    fn an_exact_name_wins() {
        let state = |line: &str| State { line: line.into(), ..State::default() };
        let line = |name: &str, place: &str| ListedLine {
            name: name.into(),
            place: place.into(),
            ..ListedLine::default()
        };
        let lines =
            vec![line("GPIO17", "simulated:17"), line("GPIO5", "simulated:5"), line("GPIO6", "simulated:6")];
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
                BoardOverview { host: "corridor".into(), lines, protocol: 1, ..BoardOverview::default() },
            )]
            .into(),
            notes: Vec::new(),
        };
        for (given, found) in [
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
            assert_eq!(find(given, &overview).map(|name| name.to_string()).as_deref(), Ok(found), "{given}");
        }
        assert!(find("attic/lamp", &overview).is_err_and(|error| error.contains("no board \"attic\"")));
        assert!(find("hall/lamp", &overview).is_err_and(|error| error.contains("hall has hall/bell")));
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
            assert_eq!(line_of_pin(name).as_deref(), Ok(line));
        }
        assert!(line_of_pin("pin6").is_err_and(|error| error.contains("ground")));
    }
}
