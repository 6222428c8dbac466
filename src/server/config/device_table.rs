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

use std::time::Duration;

use solder_base::input;
use solder_base::types::scaled_timeout;
use solder_control::device::controller::CounterSpec;
use solder_control::device::{
    DeviceKind, Failsafe, Interlock, Level, OutputRules, RulesError, parse_level,
};
use solder_edge::devices::{
    Bias, DeviceConfig, Drive, HardwareKind, NameError, Pwm, SensorConfig, SensorSource,
    parse_line_name, unit_of_sensor, validate_name,
};
use solder_edge::mqtt::{classes, units_of};
use solder_edge::programs::Program;

use super::error::{ConfigError, ValueError};
use super::file::{FileEntry, Section};
use super::reader::{invalid_choice, parse_bool};
use super::suggest::Hint;

/// A kind of device.
struct Kind {
    /// The key that selects this kind.
    key: &'static str,
    /// The groups of other keys that it allows.
    groups: &'static [&'static [&'static str]],
    parse: fn(&Section) -> Result<DeviceConfig, ConfigError>,
}

impl Kind {
    fn allowed_keys(&self) -> Vec<&'static str> {
        let mut keys = vec![self.key, "class"];
        keys.extend(self.groups.concat());
        keys
    }
}

/// The first of these keys that a table has determines its kind.
const KINDS: [Kind; 7] = [
    Kind { key: "led", groups: &[&RULE_KEYS], parse: |table| table.led() },
    Kind { key: "pwm", groups: &[&PWM_KEYS, &RULE_KEYS], parse: |table| table.pwm_output() },
    Kind {
        key: "command",
        groups: &[&["time-limit", "run-at-startup"], &RULE_KEYS],
        parse: |table| table.program_output(),
    },
    Kind {
        key: "sensor",
        groups: &[&VALUE_KEYS, &SENSOR_KEYS],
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
/// Keys that every kind of output allows.
const RULE_KEYS: [&str; 9] = [
    "pulse",
    "initial",
    "restore",
    "failsafe",
    "failsafe-after",
    "longest-on",
    "interlock",
    "interlock-pause",
    "when-cut-off",
];

const FAILSAFE_AFTER: Duration = Duration::from_secs(30);
const PROGRAM_TIME_LIMIT: Duration = Duration::from_secs(10);
const DEFAULT_RETRIES: i64 = 2;
const DEFAULT_INTERVAL: Duration = Duration::from_secs(60);

/// What is wrong with the table of a device.
#[derive(Debug, thiserror::Error)]
pub enum DeviceTableError {
    #[error(transparent)]
    Name(NameError),
    #[error("{key}: {source}")]
    InvalidValue { key: &'static str, source: Box<ValueError> },
    #[error("unknown key `{key}`{hint}")]
    UnknownKey { key: String, hint: Hint },
    #[error("`line` is missing. Example: line = \"GPIO17\"")]
    NoLine,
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
    #[error(transparent)]
    Rules(RulesError),
}

/// Returns the device's name and configuration.
pub(super) fn parse(section: &Section<'_>) -> Result<(String, DeviceConfig), ConfigError> {
    let name = validate_name(section.name)
        .map_err(|error| section.error(DeviceTableError::Name(error)))?;
    let mut device = section.device()?;

    let kind = if device.is_output() {
        DeviceKind::Output
    } else if device.counter.is_some() || matches!(device.kind, HardwareKind::Sensor(_)) {
        DeviceKind::Sensor
    } else {
        DeviceKind::Input
    };
    let choices: Vec<_> = classes(kind).into_iter().map(|class| (class, class)).collect();
    if let Some(class) = section.keyword("class", &choices)? {
        if kind == DeviceKind::Sensor && !units_of(class).contains(&device.unit()) {
            return Err(section.error(DeviceTableError::WrongUnit { class }));
        }
        device.class = class.to_owned();
    }

    Ok((name, device))
}

impl Section<'_> {
    /// Parses the value of `key` with `read`. Returns `None` if the key is absent.
    fn get<T, E: Into<ValueError>>(
        &self,
        key: &'static str,
        read: impl Fn(&str) -> Result<T, E>,
    ) -> Result<Option<T>, ConfigError> {
        let Some(entry) = self.entry(key) else { return Ok(None) };

        read(&entry.text).map(Some).map_err(|error| {
            let source = Box::new(error.into());
            self.error_at(Some(entry), DeviceTableError::InvalidValue { key, source })
        })
    }

    fn text(&self, key: &str) -> Option<&str> {
        self.entry(key).map(|entry| entry.text.as_str())
    }

    /// Parses a value that must be one of `words`.
    fn keyword<T: Copy>(
        &self,
        key: &'static str,
        words: &[(&'static str, T)],
    ) -> Result<Option<T>, ConfigError> {
        self.get(key, |text| {
            let normalized = input::unquote(text).to_ascii_lowercase().replace(['_', ' '], "-");
            let found = words.iter().find(|(word, _)| word.replace('_', "-") == normalized);
            found.map(|(_, value)| *value).ok_or_else(|| invalid_choice(text, words))
        })
    }

    fn duration(&self, key: &'static str) -> Result<Option<Duration>, ConfigError> {
        self.get(key, |text| input::parse_duration(text, input::SECOND))
    }

    /// Determines the kind of device, rejects keys that this kind does not allow, and parses the
    /// table.
    fn device(&self) -> Result<DeviceConfig, ConfigError> {
        let mut kinds = KINDS.iter().filter(|kind| self.entry(kind.key).is_some());
        let Some(kind) = kinds.next() else {
            if let Some(entry) = self.entry("pin").or_else(|| self.entry("gpio")) {
                return Err(self.unknown_key(entry, Hint::Similar("line")));
            }
            let all_keys: Vec<_> = KINDS.iter().flat_map(Kind::allowed_keys).collect();
            self.reject_unknown_keys(&all_keys)?;
            return Err(self.error(DeviceTableError::NoLine));
        };

        // The key of a second kind is an error, unless the first kind allows it, as `pwm` and
        // `counter` allow `line`.
        let allowed = kind.allowed_keys();
        if let Some(other) = kinds.find(|other| !allowed.contains(&other.key)) {
            return Err(
                self.error(DeviceTableError::TwoKinds { first: kind.key, second: other.key })
            );
        }
        self.reject_unknown_keys(&allowed)?;

        (kind.parse)(self)
    }

    fn unknown_key(&self, entry: &FileEntry, hint: Hint) -> ConfigError {
        self.error_at(Some(entry), DeviceTableError::UnknownKey { key: entry.key.clone(), hint })
    }

    fn reject_unknown_keys(&self, allowed: &[&'static str]) -> Result<(), ConfigError> {
        for entry in &self.entries {
            if !allowed.iter().any(|key| key.eq_ignore_ascii_case(&entry.key)) {
                return Err(self.unknown_key(entry, Hint::for_table_key(&entry.key, allowed)));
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
        let line =
            self.get("line", parse_line_name)?.unwrap_or(format!("{}:{}", pwm.chip, pwm.channel));
        let is_active_low = self.get("active-low", parse_bool)?.unwrap_or_default();
        Ok(DeviceConfig { is_active_low, ..self.output(&line, HardwareKind::Pwm(pwm))? })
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
        Ok(DeviceConfig { rules: self.rules()?, ..DeviceConfig::new(line, kind) })
    }

    fn line(&self) -> Result<DeviceConfig, ConfigError> {
        let is_output = self.is_output()?;
        let line = self.get("line", parse_line_name)?.unwrap_or_default();
        let debounce = self.duration("debounce")?.unwrap_or_default();
        let device = if is_output {
            self.output(
                &line,
                HardwareKind::Output(self.keyword("drive", &DRIVES)?.unwrap_or_default()),
            )?
        } else {
            DeviceConfig::new(&line, HardwareKind::Input(debounce))
        };
        Ok(DeviceConfig {
            is_active_low: self.get("active-low", parse_bool)?.unwrap_or_default(),
            bias: self.keyword("bias", &BIASES)?.unwrap_or_default(),
            ..device
        })
    }

    fn pwm(&self) -> Result<Pwm, ConfigError> {
        let channel = |text: &str| -> Result<_, ValueError> {
            let invalid = || ValueError::InvalidPwmChannel { text: text.into() };
            let (chip, number) = input::unquote(text).rsplit_once(':').ok_or_else(invalid)?;
            Ok((chip.to_owned(), number.parse().map_err(|_| invalid())?))
        };
        let (chip, channel) = self.get("pwm", channel)?.unwrap_or_default();
        let servo_range = match (self.duration("shortest-pulse")?, self.duration("longest-pulse")?)
        {
            (None, None) => None,
            (Some(shortest), Some(longest)) if shortest < longest => Some((shortest, longest)),
            _ => return Err(self.error(DeviceTableError::InvalidServoRange)),
        };
        // Servos need a period of 20 ms. LEDs and fans work well with 1 ms.
        let default_period = Duration::from_millis(if servo_range.is_some() { 20 } else { 1 });
        let period = self.duration("period")?.unwrap_or(default_period);
        match servo_range {
            _ if period.is_zero() => Err(self.error(DeviceTableError::Zero { key: "period" })),
            Some((_, longest)) if longest > period => {
                Err(self.error(DeviceTableError::PulseExceedsPeriod))
            }
            _ => Ok(Pwm { chip, channel, period, servo_range }),
        }
    }

    fn program(&self, key: &'static str) -> Result<Program, ConfigError> {
        let time_limit = self.duration("time-limit")?.unwrap_or(PROGRAM_TIME_LIMIT);
        if time_limit.is_zero() {
            return Err(self.error(DeviceTableError::Zero { key: "time-limit" }));
        }
        let program = self.get(key, |text| Program::parse(text, time_limit))?;
        Ok(program.unwrap_or(Program { argv: Vec::new(), time_limit }))
    }

    fn number(&self, key: &'static str) -> Result<Option<f64>, ConfigError> {
        self.get(key, |text| {
            let number = input::unquote(text)
                .replace('−', "-")
                .parse()
                .ok()
                .filter(|number: &f64| number.is_finite());
            number.ok_or_else(|| ValueError::NotANumber { text: text.into() })
        })
    }

    fn sensor(&self, line: &str, source: SensorSource) -> Result<DeviceConfig, ConfigError> {
        // The kernel's unit no longer applies if the user sets a scale.
        // A sensor that is given by its absolute path has no such unit either.
        let kernel_unit = unit_of_sensor(line)
            .filter(|_| self.entry("scale").is_none() && !line.starts_with('/'));
        let parse_retries = |text: &str| input::parse_integer(text, 0..=100);
        let sensor = SensorConfig {
            source,
            scale: self.number("scale")?.unwrap_or(1.0),
            offset: self.number("offset")?.unwrap_or_default(),
            plausible: self.number("min")?.unwrap_or(f64::NEG_INFINITY)
                ..=self.number("max")?.unwrap_or(f64::INFINITY),
            retries: self.get("retries", parse_retries)?.unwrap_or(DEFAULT_RETRIES) as u32,
            unit: self.text("unit").or(kernel_unit).unwrap_or_default().to_owned(),
            interval: self
                .duration("interval")?
                .unwrap_or(DEFAULT_INTERVAL)
                .max(Duration::from_secs(1)),
            min_change: self.number("change")?.unwrap_or_default(),
        };
        if sensor.plausible.is_empty() {
            return Err(self.error(DeviceTableError::MinExceedsMax));
        }
        Ok(DeviceConfig::new(line, HardwareKind::Sensor(sensor)))
    }

    /// Parses an input that counts pulses. With `counter = false`, the table describes an ordinary
    /// line.
    fn counter(&self) -> Result<DeviceConfig, ConfigError> {
        if self.get("counter", parse_bool)? != Some(true) {
            return self.line();
        }
        let (device, interval) =
            (self.line()?, self.duration("interval")?.unwrap_or(DEFAULT_INTERVAL));
        if device.line.is_empty() || device.is_output() {
            return Err(self.error(DeviceTableError::CounterWithoutInput));
        }
        if interval < DEFAULT_INTERVAL {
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
    fn is_output(&self) -> Result<bool, ConfigError> {
        let has =
            |keys: &[&'static str]| keys.iter().copied().find(|key| self.entry(key).is_some());
        let given = self.keyword("direction", &[("input", false), ("output", true)])?;
        match (given, has(&INPUT_KEYS), has(&OUTPUT_KEYS).or_else(|| has(&RULE_KEYS))) {
            (Some(false), _, Some(key)) => Err(self.error(DeviceTableError::NotForInputs { key })),
            (Some(true), Some(key), _) => Err(self.error(DeviceTableError::NotForOutputs { key })),
            (None, Some(input), Some(output)) => {
                Err(self.error(DeviceTableError::TwoDirections { input, output }))
            }
            (given, _, output) => Ok(given.unwrap_or(output.is_some())),
        }
    }

    /// Parses the keys in `RULE_KEYS`, which all kinds of output share. `failsafe = "hold"` means
    /// no failsafe level.
    fn rules(&self) -> Result<OutputRules, ConfigError> {
        let after = self.duration("failsafe-after")?;
        let failsafe = self.get("failsafe", |text| {
            if input::unquote(text).eq_ignore_ascii_case("hold") {
                Ok(None)
            } else {
                parse_level(text).map(Some)
            }
        })?;
        let failsafe = failsafe.flatten();
        if after.is_some() && failsafe.is_none() {
            return Err(self.error(DeviceTableError::NoFailsafe));
        }
        let pause = self.duration("interlock-pause")?;
        let group = self.text("interlock").map(|text| input::unquote(text).to_lowercase());
        if pause.is_some() && group.is_none() {
            return Err(self.error(DeviceTableError::NoInterlock));
        }
        let rules = OutputRules {
            initial: self.get("initial", parse_level)?.unwrap_or(Level::OFF),
            // After a restart, the output returns to the last requested level (`wanted`) or to
            // `initial`.
            is_restored: self
                .keyword("restore", &[("wanted", true), ("initial", false)])?
                .unwrap_or(true),
            failsafe: failsafe
                .map(|level| Failsafe { level, after: after.unwrap_or(FAILSAFE_AFTER) }),
            longest_on: self.duration("longest-on")?,
            interlock: group.map(|group| Interlock { group, pause: pause.unwrap_or_default() }),
            wires_only_when_cut_off: self.keyword("when-cut-off", &CUT_OFF_MODES)? == Some(true),
            pulse: self.duration("pulse")?,
            runs_at_startup: self.get("run-at-startup", parse_bool)?.unwrap_or(true),
        };
        rules.validate().map_err(|error| self.error(DeviceTableError::Rules(error)))?;
        Ok(rules)
    }
}

/// With `wires-only`, an output rejects commands from other machines while its board is cut off
/// from the cluster.
const CUT_OFF_MODES: [(&str, bool); 2] = [("obey", false), ("wires-only", true)];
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
