//! Parses and validates the device names and line names that users type.

use solder_base::input;
use solder_control::device::{DEVICES, DeviceName};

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

#[cfg(test)]
mod tests {
    use super::*;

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
