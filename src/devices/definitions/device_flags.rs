//! The flags of `gpio add` and `gpio edit`: one for each key of a device's table.
//!
//! The flags are not checked here. They become a table, which the config parser validates.

use std::fmt::Write as _;

use clap::{Arg, ArgAction, ArgGroup, ArgMatches, Args, Command, FromArgMatches};
use solder_base::input;
use toml::{Table, Value};

use super::toml_key;
use crate::suggestions::quote;

/// A flag with this placeholder needs no value: `--counter` means `--counter=true`.
const BOOL: &str = "BOOL";

/// The keys that select a device's hardware.
pub(crate) const HARDWARE_KEYS: [&str; 7] =
    ["line", "sensor", "sensor-command", "command", "led", "pwm", "virtual"];

/// Each key, with the placeholder of its value and its help text.
const KEYS: &[(&str, &str, &str)] = &[
    ("line", "LINE", "GPIO line, such as GPIO17 or pin11"),
    ("sensor", "SENSOR", "Sensor from 'solder gpio list', or the path of a file"),
    ("sensor-command", "PROGRAM", "Program that prints the sensor's value"),
    ("command", "PROGRAM", "Program that switches the output"),
    ("led", "LED", "LED of the board, such as ACT"),
    ("pwm", "CHANNEL", "PWM channel, such as GPIO18 or pwmchip0:0"),
    ("virtual", BOOL, "Add a switch without hardware, or with --min and --max a number"),
    ("alert", BOOL, "Send an alert while this virtual switch is on"),
    ("topic", "TOPIC", "MQTT topic from which this virtual number or switch gets its value"),
    ("field", "FIELD", "JSON field of the topic's messages that has the value"),
    ("where", "FIELD=VALUE", "Ignore the topic's messages that lack this value"),
    ("availability", "TOPIC", "MQTT topic that tells whether the sender is online"),
    ("direction", "WORD", "'input' or 'output'"),
    ("active-low", BOOL, "Treat a low voltage as on"),
    ("bias", "WORD", "'pull-up', 'pull-down', 'none' or 'as-is'"),
    ("debounce", "DURATION", "Ignore shorter changes of an input"),
    ("counter", BOOL, "Count how often the input comes on"),
    ("drive", "WORD", "'push-pull', 'open-drain' or 'open-source'"),
    ("pulse", "DURATION", "Make the output momentary, with pulses of this length"),
    ("initial", "VALUE", "Level at which the output starts, or first value of a virtual number"),
    ("restore", "WORD", "Level after a restart: 'wanted', 'initial' or 'rules'"),
    ("failsafe", "LEVEL", "Level when Solder stops or the board is cut off"),
    ("failsafe-after", "DURATION", "Time cut off before the failsafe, or 'never'"),
    ("longest-on", "DURATION", "Maximum time that the output stays on"),
    ("rest", "DURATION", "Pause after --longest-on before the rules continue"),
    ("min-on", "DURATION", "Minimum time on before a rule switches the output off"),
    ("min-off", "DURATION", "Minimum time off before a rule switches the output on"),
    ("interlock", "GROUP", "Group of outputs of which only one may be on"),
    ("interlock-pause", "DURATION", "Pause between two outputs of the group"),
    ("when-cut-off", "WORD", "Commands while cut off: 'obey' or 'wires-only'"),
    ("period", "DURATION", "PWM period"),
    ("shortest-pulse", "DURATION", "Shortest pulse of a servo"),
    ("longest-pulse", "DURATION", "Longest pulse of a servo"),
    ("time-limit", "DURATION", "Maximum run time of the program"),
    ("run-at-startup", BOOL, "Run the output's program when Solder starts"),
    ("scale", "NUMBER", "Multiply the value by this number"),
    ("offset", "NUMBER", "Add this number after scaling"),
    ("unit", "UNIT", "Unit of the value"),
    ("interval", "DURATION", "Time between two values"),
    ("change", "NUMBER", "Smallest change to publish"),
    ("min", "NUMBER", "Lowest valid value of a sensor or a virtual number"),
    ("max", "NUMBER", "Highest valid value of a sensor or a virtual number"),
    ("step", "NUMBER", "Increment of a virtual number in the web UI and Home Assistant"),
    ("gap", "NUMBER", "Hysteresis of conditions that compare with this virtual number"),
    ("retries", "N", "How often to repeat a failed read"),
    ("max-age", "DURATION", "Treat an older value as unknown. For a file: 15m, or 'never'"),
    ("class", "CLASS", "Device class in Home Assistant, such as light"),
];

/// The settings that were given, in the order of `KEYS`, followed by any defaults.
#[derive(Clone)]
pub(crate) struct DeviceFlags(Vec<(&'static str, Value)>);

impl DeviceFlags {
    pub(crate) fn has_hardware(&self) -> bool {
        // The config parser explains that `topic` needs `virtual`.
        self.contains("topic") || HARDWARE_KEYS.iter().any(|key| self.contains(key))
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&'static str, &Value)> {
        self.0.iter().map(|(key, value)| (*key, value))
    }

    /// `key` may be spelled as in a config file.
    pub(crate) fn contains(&self, key: &str) -> bool {
        self.0.iter().any(|(given, _)| *given == flag_name(key))
    }

    /// Adds the scale and unit of a `w1_slave` file, which has thousandths of a degree. An `old`
    /// definition of such a file without a scale gets none, because its rules expect thousandths.
    pub(crate) fn with_defaults(&self, old: &Table) -> DeviceFlags {
        let is_one_wire = |value: &Value| {
            value.as_str().is_some_and(|path| input::unquote(path).ends_with("/w1_slave"))
        };
        let was_unscaled =
            old.values().any(is_one_wire) && !old.keys().any(|key| flag_name(key) == "scale");

        let mut flags = self.clone();
        let needs_scale = self.0.iter().any(|(key, value)| *key == "sensor" && is_one_wire(value));
        if needs_scale && !self.contains("scale") && !was_unscaled {
            flags.0.push(("scale", "0.001".into()));
            if !self.contains("unit") {
                flags.0.push(("unit", "°C".into()));
            }
        }
        flags
    }

    /// Returns the text of a config file that defines the device.
    pub(crate) fn to_toml(&self, name: &str) -> String {
        let mut text = format!("[devices.{}]\n", toml_key(name));
        for (key, value) in &self.0 {
            let _ = writeln!(text, "{key} = {value}");
        }
        text
    }
}

impl Args for DeviceFlags {
    fn augment_args(mut command: Command) -> Command {
        for (name, help) in
            [("output", "Make the line an output"), ("input", "Make the line an input")]
        {
            command = command.arg(Arg::new(name).long(name).action(ArgAction::SetTrue).help(help));
        }

        for &(key, value_name, help) in KEYS {
            let mut flag = Arg::new(key).long(key).value_name(value_name).help(help);
            if value_name == BOOL {
                // Otherwise `gpio add --virtual away` would take the name as the flag's value.
                flag = flag.require_equals(true).num_args(0..=1).default_missing_value("true");
            }
            command = command.arg(flag);
        }

        command.group(ArgGroup::new("directions").args(["output", "input", "direction"]))
    }

    fn augment_args_for_update(command: Command) -> Command {
        DeviceFlags::augment_args(command)
    }
}

impl FromArgMatches for DeviceFlags {
    fn from_arg_matches(matches: &ArgMatches) -> Result<DeviceFlags, clap::Error> {
        let mut settings = Vec::new();
        for &(key, ..) in KEYS {
            if let Some(text) = given_text(matches, key) {
                settings.push((key, parse_value(key, text)));
            }
        }
        Ok(DeviceFlags(settings))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = DeviceFlags::from_arg_matches(matches)?;
        Ok(())
    }
}

/// Converts the text of a setting to the value that is written to a config file.
pub(crate) fn parse_value(key: &str, text: &str) -> Value {
    let is_bool = KEYS.iter().any(|&(name, value_name, _)| name == key && value_name == BOOL);
    match input::parse_bool(text) {
        Some(boolean) if is_bool => Value::from(boolean),
        _ => Value::from(text),
    }
}

/// Returns a value without the quotation marks of a config file.
pub(crate) fn value_text(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

/// Returns the key that a user means by a spelling such as `Longest_On`.
pub(crate) fn find_key(spelling: &str) -> Option<&'static str> {
    KEYS.iter().map(|&(key, ..)| key).find(|key| *key == flag_name(spelling))
}

/// Writes the settings of a config file as flags.
pub(crate) fn format_flags(settings: &Table) -> String {
    let mut flags = Vec::new();
    for (key, value) in settings {
        flags.push(format!("--{}={}", flag_name(key), quote(value_text(value))));
    }
    flags.join(" ")
}

fn flag_name(key: &str) -> String {
    key.to_ascii_lowercase().replace('_', "-")
}

fn given_text<'a>(matches: &'a ArgMatches, key: &str) -> Option<&'a str> {
    match key {
        "direction" if matches.get_flag("output") => Some("output"),
        "direction" if matches.get_flag("input") => Some("input"),
        _ => matches.get_one::<String>(key).map(String::as_str),
    }
}
