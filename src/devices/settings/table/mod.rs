//! Parses the table of one device in the config file.
//!
//! ```toml
//! [devices.lamp]
//! line = "GPIO17"
//! direction = "output"
//! failsafe = "off"
//!
//! [devices.button]
//! line = "pin13"
//! bias = "pull-up"
//! active-low = true
//! ```
//!
//! One key, such as `line`, `pwm` or `sensor`, selects the *kind* of device. The kind determines
//! which other keys the table may have. Every device has a `line` in its configuration. For a
//! device without a GPIO line, that is the name of its LED, channel, file, program or MQTT topic,
//! or `virtual`.

mod topic;
mod virtual_device;
mod voltage;

use std::time::Duration;

use solder_base::input::{self, DurationError};
use solder_base::types::scaled_timeout;
use solder_config::{
    Cause, ConfigError, FileEntry, Hint, SettingsReader, Table, invalid_choice, parse_bool,
};
use solder_device_logic::controller::{CounterSpec, Role};
use solder_device_logic::{
    ActionError, DeviceKind, Failsafe, Interlock, Level, OutputRules, RulesError,
};
use solder_device_runtime::mqtt::{classes, units_of};
use solder_device_runtime::{
    Bias, DeviceConfig, Drive, HardwareKind, NameError, Pwm, PwmTarget, SensorConfig, SensorSource,
    parse_line_name, unit_of_sensor, validate_name,
};
use solder_program_runner::Program;

use self::topic::{TOPIC_KEYS, TopicTableError};
use self::virtual_device::{NUMBER_KEYS, NumberTableError, SWITCH_KEYS};
use super::TABLES;
use super::error::DeviceValueError;

/// A kind of device.
struct Kind {
    /// The key that selects this kind.
    key: &'static str,
    /// The groups of other keys that it allows.
    groups: &'static [&'static [&'static str]],
    parse: fn(&DeviceTable) -> Result<DeviceConfig, ConfigError>,
}

impl Kind {
    fn allowed_keys(&self) -> Vec<&'static str> {
        let mut keys = vec![self.key, "class"];
        keys.extend(self.groups.concat());
        keys
    }
}

/// The first of these keys that a table has determines its kind.
const KINDS: [Kind; 8] = [
    Kind {
        key: "virtual",
        groups: &[&SWITCH_KEYS, &RULE_KEYS, &NUMBER_KEYS, &TOPIC_KEYS],
        parse: |table| table.virtual_device(),
    },
    Kind { key: "led", groups: &[&["active-low"], &RULE_KEYS], parse: |table| table.led() },
    Kind { key: "pwm", groups: &[&PWM_KEYS, &RULE_KEYS], parse: |table| table.pwm_output() },
    Kind {
        key: "command",
        groups: &[&["time-limit", "run-at-startup"], &RULE_KEYS],
        parse: |table| table.program_output(),
    },
    Kind {
        key: "sensor",
        groups: &[&["max-age"], &VALUE_KEYS, &SENSOR_KEYS],
        parse: |table| table.file_sensor(),
    },
    Kind {
        key: "sensor-command",
        groups: &[&["time-limit"], &VALUE_KEYS, &SENSOR_KEYS],
        parse: |table| table.program_sensor(),
    },
    Kind {
        key: "counter",
        groups: &[&["line"], &LINE_KEYS, &VALUE_KEYS],
        parse: |table| table.counter(),
    },
    Kind {
        key: "line",
        groups: &[&LINE_KEYS, &OUTPUT_KEYS, &RULE_KEYS],
        parse: |table| table.line(),
    },
];

const LINE_KEYS: [&str; 4] = ["direction", "active-low", "bias", "debounce"];
const PWM_KEYS: [&str; 5] = ["line", "active-low", "period", "shortest-pulse", "longest-pulse"];
/// Keys that imply that a line is an input. `OUTPUT_KEYS` has those that imply an output.
const INPUT_KEYS: [&str; 1] = ["debounce"];
const OUTPUT_KEYS: [&str; 1] = ["drive"];
/// Keys of devices whose state is a number: sensors and counters.
const VALUE_KEYS: [&str; 4] = ["scale", "offset", "unit", "interval"];
const SENSOR_KEYS: [&str; 4] = ["change", "min", "max", "retries"];
/// Keys that every kind of output allows. They become its `OutputRules`: its startup and safety
/// settings.
pub const RULE_KEYS: [&str; 12] = [
    "pulse",
    "initial",
    "restore",
    "failsafe",
    "failsafe-after",
    "longest-on",
    "rest",
    "min-on",
    "min-off",
    "interlock",
    "interlock-pause",
    "when-cut-off",
];

/// With `wires-only`, an output rejects commands from other machines while its board is cut off
/// from the cluster.
const CUT_OFF_MODES: [(&str, bool); 2] = [("obey", false), ("wires-only", true)];
const RESTORE_MODES: [(&str, Restore); 3] =
    [("wanted", Restore::Wanted), ("initial", Restore::Initial), ("rules", Restore::Rules)];
const DIRECTIONS: [(&str, Direction); 2] =
    [("input", Direction::Input), ("output", Direction::Output)];
const DRIVES: [(&str, Drive); 3] = [
    ("push-pull", Drive::PushPull),
    ("open-drain", Drive::OpenDrain),
    ("open-source", Drive::OpenSource),
];
const BIASES: [(&str, Bias); 4] = [
    ("as-is", Bias::AsIs),
    ("none", Bias::None),
    ("pull-up", Bias::PullUp),
    ("pull-down", Bias::PullDown),
];

const DEFAULT_FAILSAFE_AFTER: Duration = Duration::from_secs(30);
const DEFAULT_TIME_LIMIT: Duration = Duration::from_secs(10);
const DEFAULT_RETRIES: i64 = 2;
const DEFAULT_INTERVAL: Duration = Duration::from_secs(60);
/// A program that writes a sensor's file every five minutes may fail once.
const DEFAULT_MAX_AGE: Duration = Duration::from_mins(15);
/// LEDs and fans work well with this period.
const DEFAULT_PWM_PERIOD: Duration = Duration::from_millis(1);
/// Servos expect 50 pulses per second.
const DEFAULT_SERVO_PERIOD: Duration = Duration::from_millis(20);

const RETRIES_MAX: i64 = 100;
/// A shorter interval is raised to this value.
const SENSOR_INTERVAL_MIN: Duration = Duration::from_secs(1);
/// A shorter interval is rejected, to protect the SD card.
const COUNTER_INTERVAL_MIN: Duration = Duration::from_secs(60);

#[derive(Clone, Copy)]
enum Direction {
    Input,
    Output,
}

/// What an output does after a restart.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Restore {
    /// It returns to the last requested level.
    Wanted,
    /// It starts at `initial`.
    Initial,
    /// It starts at `initial`, and then follows its automations, such as schedules.
    Rules,
}

/// What is wrong with the table of a device.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DeviceTableError {
    #[error(transparent)]
    Name(NameError),
    #[error(
        "another device is also named {name:?}, because spaces and quotes around a name are \
         ignored. Rename one of them"
    )]
    DuplicateName { name: String },
    #[error("{key}: {source}")]
    InvalidValue { key: &'static str, source: Cause },
    #[error("unknown key `{key}`{hint}")]
    UnknownKey { key: String, hint: Hint },
    #[error("`line` is missing. Example: line = \"GPIO17\"")]
    NoLine,
    #[error("`min` and `max` need `sensor`, or virtual = true for a number that clients set")]
    RangeWithoutKind,
    #[error("`{first}` and `{second}` cannot be used together")]
    TwoKinds { first: &'static str, second: &'static str },
    #[error("an input cannot have `{key}`")]
    NotForInputs { key: &'static str },
    #[error("an output cannot have `{key}`")]
    NotForOutputs { key: &'static str },
    #[error("`{input}` is for inputs, but `{output}` is for outputs. Remove one of them")]
    TwoDirections { input: &'static str, output: &'static str },
    #[error("`{key}` must be greater than zero")]
    Zero { key: &'static str },
    #[error(
        "a servo needs a shortest pulse and a greater longest pulse. Example: \
         shortest-pulse = \"1ms\", longest-pulse = \"2ms\""
    )]
    InvalidServoRange,
    #[error("the longest pulse is longer than the period")]
    PulseExceedsPeriod,
    #[error("`min` is greater than `max`")]
    MinExceedsMax,
    #[error(
        "`max-age` needs the absolute path of a file that a program updates. Remove it for a \
         kernel sensor"
    )]
    MaxAgeOfKernelSensor,
    #[error("the class {class} needs one of these units: {}", units_of(class).join(", "))]
    WrongUnit { class: &'static str },
    #[error("a counter needs an input line. Example: line = \"GPIO17\"")]
    CounterWithoutInput,
    #[error("a counter's `interval` must be at least a minute, to protect the SD card")]
    CounterTooFrequent,
    #[error("`failsafe-after` requires `failsafe`. Example: failsafe = \"off\"")]
    NoFailsafe,
    #[error("`interlock-pause` requires `interlock`, the name of a group of outputs")]
    NoInterlock,
    #[error(
        "only a virtual switch can have `alert`. Add a device with virtual = true and alert = true, \
         and give it a rule"
    )]
    AlertWithoutSwitch,
    #[error(transparent)]
    Number(NumberTableError),
    #[error(transparent)]
    Topic(TopicTableError),
    #[error(transparent)]
    Rules(RulesError),
}

/// Returns every key that some kind of device allows.
pub fn device_keys() -> Vec<&'static str> {
    let mut keys = Vec::new();
    for key in KINDS.iter().flat_map(Kind::allowed_keys) {
        if !keys.contains(&key) {
            keys.push(key);
        }
    }
    keys
}

/// The table of one device.
#[derive(derive_more::Deref)]
pub(super) struct DeviceTable<'a>(Table<'a>);

/// Returns the tables of all devices, ordered by file and then by name.
pub(super) fn all<'a>(reader: &SettingsReader<'a>) -> Vec<DeviceTable<'a>> {
    reader.tables(&TABLES).into_iter().map(DeviceTable).collect()
}

/// Returns the device's name and configuration.
pub(super) fn parse(table: &DeviceTable<'_>) -> Result<(String, DeviceConfig), ConfigError> {
    let name =
        validate_name(table.name).map_err(|error| table.error(DeviceTableError::Name(error)))?;

    let mut device = table.device()?;
    if let Some(class) = table.class(&device)? {
        device.class = class.to_owned();
    }
    Ok((name, device))
}

/// Reads single values.
impl DeviceTable<'_> {
    /// Parses the value of `key` with `read`. Returns `None` if the key is absent.
    fn get<T, E: Into<Cause>>(
        &self,
        key: &'static str,
        read: impl Fn(&str) -> Result<T, E>,
    ) -> Result<Option<T>, ConfigError> {
        let Some(entry) = self.entry(key) else { return Ok(None) };

        match read(&entry.text) {
            Ok(value) => Ok(Some(value)),
            Err(error) => {
                let source = error.into();
                Err(self.error_at(Some(entry), DeviceTableError::InvalidValue { key, source }))
            }
        }
    }

    fn text(&self, key: &str) -> Option<&str> {
        self.entry(key).map(|entry| entry.text.as_str())
    }

    /// Parses a value that must be one of `words`. Ignores case, and treats `-`, `_` and a space
    /// alike.
    fn keyword<T: Copy>(
        &self,
        key: &'static str,
        words: &[(&'static str, T)],
    ) -> Result<Option<T>, ConfigError> {
        self.get(key, |text| {
            let normalized = input::unquote(text).to_ascii_lowercase().replace(['_', ' '], "-");
            match words.iter().find(|(word, _)| word.replace('_', "-") == normalized) {
                Some(&(_, value)) => Ok(value),
                None => Err(invalid_choice(text, words)),
            }
        })
    }

    fn duration(&self, key: &'static str) -> Result<Option<Duration>, ConfigError> {
        self.get(key, |text| input::parse_duration(text, input::SECOND))
    }

    fn number(&self, key: &'static str) -> Result<Option<f64>, ConfigError> {
        self.get(key, parse_number)
    }

    fn is_active_low(&self) -> Result<bool, ConfigError> {
        Ok(self.get("active-low", parse_bool)?.unwrap_or(false))
    }

    /// Returns the first of `keys` that the table has.
    fn first_present(&self, keys: &[&'static str]) -> Option<&'static str> {
        keys.iter().copied().find(|key| self.entry(key).is_some())
    }
}

/// Builds a device from the values.
impl DeviceTable<'_> {
    /// Determines the kind of device, rejects keys that this kind does not allow, and parses the
    /// table.
    fn device(&self) -> Result<DeviceConfig, ConfigError> {
        // Any kind of device may have `virtual = false`.
        let is_virtual = self.get("virtual", parse_bool)?.unwrap_or(false);
        let mut kinds = KINDS.iter().filter(|kind| match kind.key {
            "virtual" => is_virtual,
            key => self.entry(key).is_some(),
        });

        if !is_virtual && let Some(entry) = self.entry("alert") {
            return Err(self.error_at(Some(entry), DeviceTableError::AlertWithoutSwitch));
        }
        self.reject_topic_keys(is_virtual)?;

        let Some(kind) = kinds.next() else {
            // The cause is probably a wrong or misspelled key, so report such a key first.
            if let Some(entry) = self.entry("pin").or_else(|| self.entry("gpio")) {
                return Err(self.unknown_key(entry, Hint::Similar("line")));
            }
            self.reject_unknown_keys(&device_keys())?;
            if self.first_present(&["min", "max"]).is_some() {
                return Err(self.error(DeviceTableError::RangeWithoutKind));
            }
            return Err(self.error(DeviceTableError::NoLine));
        };

        // The key of a second kind is an error, unless the first kind allows it, as `pwm` and
        // `counter` allow `line`.
        let allowed = kind.allowed_keys();
        if let Some(other) = kinds.find(|other| !allowed.contains(&other.key)) {
            let error = DeviceTableError::TwoKinds { first: kind.key, second: other.key };
            return Err(self.error(error));
        }
        self.reject_unknown_keys(&allowed)?;

        (kind.parse)(self)
    }

    /// Parses the Home Assistant device class, and checks that it suits `device`.
    fn class(&self, device: &DeviceConfig) -> Result<Option<&'static str>, ConfigError> {
        let kind = if device.is_output() {
            DeviceKind::Output
        } else if matches!(device.spec().role, Role::Input(_)) {
            DeviceKind::Input
        } else {
            DeviceKind::Sensor
        };

        let choices: Vec<_> = classes(kind).into_iter().map(|class| (class, class)).collect();
        let Some(class) = self.keyword("class", &choices)? else { return Ok(None) };

        if kind == DeviceKind::Sensor && !units_of(class).contains(&device.unit()) {
            return Err(self.error(DeviceTableError::WrongUnit { class }));
        }
        Ok(Some(class))
    }

    fn unknown_key(&self, entry: &FileEntry, hint: Hint) -> ConfigError {
        self.error_at(Some(entry), DeviceTableError::UnknownKey { key: entry.key.clone(), hint })
    }

    fn reject_unknown_keys(&self, allowed: &[&'static str]) -> Result<(), ConfigError> {
        // A table without settings has one placeholder entry, whose key is empty.
        for entry in self.entries.iter().filter(|entry| !entry.is_placeholder()) {
            if !allowed.iter().chain(&["virtual"]).any(|key| key.eq_ignore_ascii_case(&entry.key)) {
                return Err(self.unknown_key(entry, self.hint(&entry.key, allowed)));
            }
        }
        Ok(())
    }

    fn led(&self) -> Result<DeviceConfig, ConfigError> {
        let name = input::unquote(self.text("led").unwrap_or_default()).to_owned();
        self.output(&format!("led {name}"), HardwareKind::Led(name))
    }

    fn pwm_output(&self) -> Result<DeviceConfig, ConfigError> {
        let pwm = self.pwm()?;
        let channel_name = pwm.target.to_string();
        let line = self.get("line", parse_line_name)?.unwrap_or(channel_name);
        self.output(&line, HardwareKind::Pwm(pwm))
    }

    fn program_output(&self) -> Result<DeviceConfig, ConfigError> {
        let program = self.program("command")?;
        self.output(&program.argv[0], HardwareKind::Program(program.clone()))
    }

    fn file_sensor(&self) -> Result<DeviceConfig, ConfigError> {
        let file = self.get("sensor", |text| input::expand_home(text, None))?.unwrap_or_default();
        self.sensor(&file.display().to_string(), SensorSource::File(file.clone()))
    }

    fn program_sensor(&self) -> Result<DeviceConfig, ConfigError> {
        let program = self.program("sensor-command")?;
        self.sensor(&program.argv[0], SensorSource::Program(program.clone()))
    }

    fn output(&self, line: &str, kind: HardwareKind) -> Result<DeviceConfig, ConfigError> {
        let is_active_low = self.is_active_low()?;
        Ok(DeviceConfig { is_active_low, rules: self.rules()?, ..DeviceConfig::new(line, kind) })
    }

    fn line(&self) -> Result<DeviceConfig, ConfigError> {
        let direction = self.direction()?;
        let line = self.get("line", parse_line_name)?.unwrap_or_default();
        let debounce = self.duration("debounce")?.unwrap_or_default();

        let device = match direction {
            Direction::Input => DeviceConfig::new(&line, HardwareKind::Input(debounce)),
            Direction::Output => {
                let drive = self.keyword("drive", &DRIVES)?.unwrap_or_default();
                self.output(&line, HardwareKind::Output(drive))?
            }
        };

        Ok(DeviceConfig {
            is_active_low: self.is_active_low()?,
            bias: self.keyword("bias", &BIASES)?.unwrap_or_default(),
            ..device
        })
    }

    fn pwm(&self) -> Result<Pwm, ConfigError> {
        let target = self.get("pwm", parse_pwm_target)?.expect("this key selects the kind");
        let servo_range = self.servo_range()?;

        let default_period =
            if servo_range.is_some() { DEFAULT_SERVO_PERIOD } else { DEFAULT_PWM_PERIOD };
        let period = self.duration("period")?.unwrap_or(default_period);
        if period.is_zero() {
            return Err(self.error(DeviceTableError::Zero { key: "period" }));
        }
        if servo_range.is_some_and(|(_, longest)| longest > period) {
            return Err(self.error(DeviceTableError::PulseExceedsPeriod));
        }

        Ok(Pwm { target, period, servo_range })
    }

    /// Returns the shortest and longest pulse, or `None` if the output is not a servo.
    fn servo_range(&self) -> Result<Option<(Duration, Duration)>, ConfigError> {
        let shortest = self.duration("shortest-pulse")?;
        let longest = self.duration("longest-pulse")?;

        match (shortest, longest) {
            (None, None) => Ok(None),
            (Some(shortest), Some(longest)) if shortest < longest => Ok(Some((shortest, longest))),
            _ => Err(self.error(DeviceTableError::InvalidServoRange)),
        }
    }

    fn program(&self, key: &'static str) -> Result<Program, ConfigError> {
        let time_limit = self.duration("time-limit")?.unwrap_or(DEFAULT_TIME_LIMIT);
        if time_limit.is_zero() {
            return Err(self.error(DeviceTableError::Zero { key: "time-limit" }));
        }

        let program = self.get(key, |text| Program::parse(text, time_limit))?;
        Ok(program.unwrap_or(Program { argv: Vec::new(), time_limit }))
    }

    fn sensor(&self, line: &str, source: SensorSource) -> Result<DeviceConfig, ConfigError> {
        let scale = self.number("scale")?.unwrap_or(1.0);
        let offset = self.number("offset")?.unwrap_or(0.0);
        let min = self.number("min")?.unwrap_or(f64::NEG_INFINITY);
        let max = self.number("max")?.unwrap_or(f64::INFINITY);
        let retries = self.get("retries", |text| input::parse_integer(text, 0..=RETRIES_MAX))?;
        let interval = self.duration("interval")?.unwrap_or(DEFAULT_INTERVAL);
        let min_change = self.number("change")?.unwrap_or(0.0);

        if min > max {
            return Err(self.error(DeviceTableError::MinExceedsMax));
        }

        let sensor = SensorConfig {
            source,
            scale,
            offset,
            plausible: min..=max,
            retries: retries.unwrap_or(DEFAULT_RETRIES) as u32,
            unit: self.sensor_unit(line).unwrap_or_default().to_owned(),
            interval: interval.max(SENSOR_INTERVAL_MIN),
            min_change,
            max_age: self.max_age(line, interval)?,
        };
        Ok(DeviceConfig::new(line, HardwareKind::Sensor(sensor)))
    }

    /// Returns `None` for `never`. Only a read can tell whether a file is the kernel's, because its
    /// path may be a link. So those files get the default too, which is then ignored.
    fn max_age(&self, path: &str, interval: Duration) -> Result<Option<Duration>, ConfigError> {
        // The kernel does not update the modification times of its files.
        let is_of_kernel =
            !path.starts_with('/') || path.starts_with("/sys/") || path.starts_with("/proc/");

        match self.get("max-age", parse_duration_or_never)? {
            // A file that is read rarely is probably written as rarely.
            None => Ok(Some(DEFAULT_MAX_AGE.max(interval.saturating_mul(2)))),
            Some(Some(Duration::ZERO)) => {
                Err(self.error(DeviceTableError::Zero { key: "max-age" }))
            }
            Some(Some(_)) if is_of_kernel => {
                Err(self.error(DeviceTableError::MaxAgeOfKernelSensor))
            }
            Some(max_age) => Ok(max_age),
        }
    }

    /// Returns the configured unit, or else the kernel's unit for this sensor.
    fn sensor_unit(&self, line: &str) -> Option<&str> {
        if let Some(unit) = self.text("unit") {
            return Some(unit);
        }

        // The kernel's unit no longer applies if the user sets a scale. A sensor that is given by
        // its absolute path has no such unit either.
        if self.entry("scale").is_some() || line.starts_with('/') {
            return None;
        }
        unit_of_sensor(line)
    }

    /// Parses an input that counts pulses. With `counter = false`, the table describes an ordinary
    /// line.
    fn counter(&self) -> Result<DeviceConfig, ConfigError> {
        let is_counter = self.get("counter", parse_bool)?.unwrap_or(false);
        let device = self.line()?;
        if !is_counter {
            return Ok(device);
        }

        let interval = self.duration("interval")?.unwrap_or(DEFAULT_INTERVAL);
        if device.line.is_empty() || device.is_output() {
            return Err(self.error(DeviceTableError::CounterWithoutInput));
        }
        if interval < COUNTER_INTERVAL_MIN {
            return Err(self.error(DeviceTableError::CounterTooFrequent));
        }

        let counter = CounterSpec {
            unit: self.text("unit").unwrap_or_default().to_owned(),
            scale: self.number("scale")?.unwrap_or(1.0),
            offset: self.number("offset")?.unwrap_or_default(),
            interval: scaled_timeout(interval),
        };
        Ok(DeviceConfig { counter: Some(counter), ..device })
    }

    /// A line is an input unless `direction` or an output-only key makes it an output.
    fn direction(&self) -> Result<Direction, ConfigError> {
        let explicit = self.keyword("direction", &DIRECTIONS)?;
        let input_key = self.first_present(&INPUT_KEYS);
        let output_key = self.first_present(&OUTPUT_KEYS).or(self.first_present(&RULE_KEYS));

        let direction = match (explicit, input_key, output_key) {
            (Some(Direction::Input), _, Some(key)) => Err(DeviceTableError::NotForInputs { key }),
            (Some(Direction::Output), Some(key), _) => Err(DeviceTableError::NotForOutputs { key }),
            (Some(direction), _, _) => Ok(direction),
            (None, Some(input), Some(output)) => {
                Err(DeviceTableError::TwoDirections { input, output })
            }
            (None, None, Some(_)) => Ok(Direction::Output),
            (None, _, None) => Ok(Direction::Input),
        };
        direction.map_err(|error| self.error(error))
    }

    /// Parses the keys in `RULE_KEYS`, which all kinds of output share.
    fn rules(&self) -> Result<OutputRules, ConfigError> {
        let restore = self.keyword("restore", &RESTORE_MODES)?.unwrap_or(Restore::Wanted);
        let rules = OutputRules {
            failsafe: self.failsafe()?,
            interlock: self.interlock()?,
            initial: self.get("initial", |text| self.level(text))?.unwrap_or(Level::OFF),
            is_restored: restore == Restore::Wanted,
            follows_rules: restore == Restore::Rules,
            longest_on: self.duration("longest-on")?,
            rest: self.duration("rest")?,
            min_on: self.duration("min-on")?.unwrap_or_default(),
            min_off: self.duration("min-off")?.unwrap_or_default(),
            wires_only_when_cut_off: self.keyword("when-cut-off", &CUT_OFF_MODES)?.unwrap_or(false),
            pulse: self.duration("pulse")?,
            runs_at_startup: self.get("run-at-startup", parse_bool)?.unwrap_or(true),
        };

        rules.validate().map_err(|error| self.error(DeviceTableError::Rules(error)))?;
        Ok(rules)
    }

    /// Parses the level that the output takes once its board has had no quorum for
    /// `failsafe-after`. With `never`, the level applies only when Solder stops or crashes.
    fn failsafe(&self) -> Result<Option<Failsafe>, ConfigError> {
        let after = self.get("failsafe-after", parse_duration_or_never)?;
        let level = self.get("failsafe", |text| self.failsafe_level(text))?.flatten();
        if after.is_some() && level.is_none() {
            return Err(self.error(DeviceTableError::NoFailsafe));
        }

        let after = after.unwrap_or(Some(DEFAULT_FAILSAFE_AFTER));
        Ok(level.map(|level| Failsafe { level, after }))
    }

    /// Returns `None` for `hold`, which means that the output has no failsafe level.
    fn failsafe_level(&self, text: &str) -> Result<Option<Level>, ActionError> {
        if input::unquote(text).eq_ignore_ascii_case("hold") {
            return Ok(None);
        }
        self.level(text).map(Some)
    }

    fn interlock(&self) -> Result<Option<Interlock>, ConfigError> {
        let pause = self.duration("interlock-pause")?;
        let group = self.text("interlock").map(|text| input::unquote(text).to_lowercase());
        if pause.is_some() && group.is_none() {
            return Err(self.error(DeviceTableError::NoInterlock));
        }

        let pause = pause.unwrap_or_default();
        Ok(group.map(|group| Interlock { group, pause }))
    }
}

/// Parses a finite number. Accepts the typographic minus sign too.
fn parse_number(text: &str) -> Result<f64, DeviceValueError> {
    match input::unquote(text).replace('−', "-").parse::<f64>() {
        Ok(number) if number.is_finite() => Ok(number),
        _ => Err(DeviceValueError::NotANumber { text: text.into() }),
    }
}

/// Parses a chip and channel such as `pwmchip0:1`, or a line with hardware PWM such as `GPIO18`.
fn parse_pwm_target(text: &str) -> Result<PwmTarget, DeviceValueError> {
    let invalid = || DeviceValueError::InvalidPwmChannel { text: text.into() };
    if let Some((chip, channel)) = input::unquote(text).rsplit_once(':') {
        let channel = channel.parse().map_err(|_| invalid())?;
        return Ok(PwmTarget::Channel { chip: chip.to_owned(), channel });
    }

    let line = parse_line_name(text).map_err(|_| invalid())?;
    match line.strip_prefix("GPIO").map(str::parse) {
        Some(Ok(number @ (12 | 13 | 18 | 19))) => Ok(PwmTarget::Gpio(number)),
        _ => Err(invalid()),
    }
}

/// Returns `None` for `never`.
fn parse_duration_or_never(text: &str) -> Result<Option<Duration>, DurationError> {
    if input::unquote(text).eq_ignore_ascii_case("never") {
        return Ok(None);
    }
    Ok(Some(input::parse_duration(text, input::SECOND)?))
}
