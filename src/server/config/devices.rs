//! Parses the device tables of the config file, and the GPIO, pigpio and MQTT settings.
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

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use solder_base::input;
use solder_base::types::scaled_timeout;
use solder_control::device::controller::CounterSpec;
use solder_control::device::{Failsafe, Interlock, Level, Location, OutputRules};
use solder_edge::devices::{
    Bias, DeviceConfig, DeviceSettings, Drive, GpioBackend, HardwareKind, Pwm, SensorConfig,
    SensorSource, level, parse_line_name, unit_of_sensor, validate_name,
};
use solder_edge::mqtt::{Broker, Tls, classes, units_of};
use solder_edge::pigpio;
use solder_edge::programs::Program;

use super::file::{FileEntry, Section, TableKind, unknown_key_hint};
use super::reader::{SettingsReader, invalid_choice, parse_bool};
use super::services::{command_socket, parse_listen_address};

/// The key that selects a kind of device, the groups of other keys that it allows, and its parser.
type KindParser = (
    &'static str,
    &'static [&'static [&'static str]],
    fn(&Section) -> Result<DeviceConfig, String>,
);

/// The kinds of device. The first of these keys that a table has determines its kind. Every kind
/// also allows `class`.
const KINDS: [KindParser; 7] = [
    ("led", &[&RULE_KEYS], |table| table.led()),
    ("pwm", &[&PWM_KEYS, &RULE_KEYS], |table| table.pwm_output()),
    ("command", &[&["time-limit", "run-at-startup"], &RULE_KEYS], |table| table.program_output()),
    ("sensor", &[&VALUE_KEYS, &SENSOR_KEYS], |table| table.file_sensor()),
    ("sensor-command", &[&["time-limit"], &VALUE_KEYS, &SENSOR_KEYS], |table| {
        table.program_sensor()
    }),
    ("counter", &[&["line"], &LINE_KEYS, &VALUE_KEYS], |table| table.counter()),
    ("line", &[&LINE_KEYS, &OUTPUT_KEYS, &RULE_KEYS], |table| table.line()),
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
const PIGPIO_PORT: u16 = 8888;
const MQTT_PORT: u16 = 1883;
const MQTTS_PORT: u16 = 8883;
const DEFAULT_RETRIES: i64 = 2;
const DEFAULT_INTERVAL: Duration = Duration::from_secs(60);

/// Returns `None` if GPIO is off, or if no setting needs it.
///
/// `gpio` selects the kernel's chips or simulated ones. If it is unset, GPIO is on only if there
/// are devices, `gpio-all` or pigpio listeners. A *free line* is a line that no device uses.
/// Clients may drive free lines with `gpio-all`, and always on simulated chips.
pub(super) fn settings(reader: &mut SettingsReader<'_>) -> Result<Option<DeviceSettings>, String> {
    let text = reader.text("gpio");
    let allows_free_lines = reader.parse_bool("gpio-all")?;
    let report_bytes_per_day = reader.bytes("device-report-bytes", 4096..=i64::MAX)? as u64;
    let mut devices = devices(reader)?;
    devices
        .iter_mut()
        .for_each(|(name, device)| reader.warnings.extend(round_up_levels(name, device)));
    reader.warnings.extend(shared_line_warnings(&devices));
    reader.warnings.extend(unify_interlock_pauses(&mut devices));
    warn_without_unit(reader);
    let location = reader.optional("location", Location::parse)?;
    let trusts_clock = reader.parse_bool("trust-clock")?;
    let has_pigpio_listeners = !reader.list("pigpio").is_empty();
    let chips = match text.to_ascii_lowercase().as_str() {
        "off" | "false" | "no" => return Ok(None),
        "" if devices.is_empty() && !allows_free_lines && !has_pigpio_listeners => return Ok(None),
        "" | "auto" | "on" | "true" | "yes" => GpioBackend::Kernel,
        "simulated" => GpioBackend::Simulated(Vec::new()),
        _ => GpioBackend::Simulated(pairs(&text).map_err(|error| reader.error("gpio", error))?),
    };
    let allows_free_lines = allows_free_lines || chips != GpioBackend::Kernel;
    let command_socket = command_socket(reader)?;
    Ok(Some(DeviceSettings {
        chips,
        allows_free_lines,
        report_bytes_per_day,
        devices,
        command_socket,
        location,
        trusts_clock,
    }))
}

/// Parses the listen addresses and options for pigpiod's protocol.
pub(super) fn pigpio(reader: &mut SettingsReader<'_>) -> Result<pigpio::PigpioSettings, String> {
    let mut listen = Vec::new();
    for item in reader.list("pigpio") {
        let (address, board) =
            item.split_once('=').map_or((&*item, None), |(address, board)| (address, Some(board)));
        let invalid = || {
            reader.error(
                "pigpio",
                format!("{item:?} is not a valid address. Example: 127.0.0.1:8888"),
            )
        };
        let address = parse_listen_address(address, PIGPIO_PORT).ok_or_else(invalid)?;
        let board = board.map(|board| input::unquote(board).to_owned());
        listen.push((address, board));
    }
    let mut allow: Vec<IpAddr> = Vec::new();
    for item in reader.list("pigpio-allow") {
        let message = format!("{item:?} is not a valid IP address. Example: 192.168.1.20");
        allow.push(item.parse().map_err(|_| reader.error("pigpio-allow", message))?);
    }
    let exposed =
        listen.iter().map(|(address, _)| address).find(|address| !address.ip().is_loopback());
    if let Some(address) = exposed.filter(|_| allow.is_empty()) {
        let fix = "List the allowed machines in --pigpio-allow";
        return Err(reader.error("pigpio", format!("{address} is open to other machines. {fix}")));
    }
    // With `keep`, a connection's first write to a line cannot switch it off.
    let ignores_first_off =
        reader.choice("pigpio-first-write", &[("obey", false), ("keep", true)])?;
    Ok(pigpio::PigpioSettings { listen, allow, ignores_first_off })
}

/// `mqtt://user:password@host:1883`, or `mqtts://` for TLS.
pub(super) fn mqtt(reader: &mut SettingsReader<'_>) -> Result<Option<Broker>, String> {
    let text = reader.text("mqtt");
    let ca = reader.optional_path("mqtt-ca")?;
    if text.is_empty() {
        return Ok(None);
    }
    let invalid = |what: &str| reader.error("mqtt", format!("{what}. Example: mqtt://10.0.0.5"));
    let (scheme, rest) = text.split_once("://").unwrap_or(("mqtt", &text));
    let tls = match (&*scheme.to_ascii_lowercase(), ca) {
        ("mqtt", None) => Tls::Off,
        ("mqtt", Some(_)) => {
            return Err(
                reader.error("mqtt-ca", "this setting requires TLS. Use an mqtts:// URL in `mqtt`")
            );
        }
        ("mqtts", None) => Tls::SystemCas,
        ("mqtts", Some(file)) => Tls::Ca(file),
        _ => return Err(invalid("the URL does not begin with mqtt:// or mqtts://")),
    };
    let (user, address) =
        rest.rsplit_once('@').map_or((None, rest), |(user, address)| (Some(user), address));
    let user = user.map(|user| user.split_once(':').unwrap_or((user, "")));
    let address = address.trim_end_matches('/');
    let (host, port) = match address.rsplit_once(':') {
        // A colon inside an IPv6 address does not start the port.
        Some((host, port)) if !port.ends_with(']') => {
            (host, port.parse().map_err(|_| invalid("the port is invalid"))?)
        }
        _ => (address, if tls == Tls::Off { MQTT_PORT } else { MQTTS_PORT }),
    };
    let host = host.trim_matches(['[', ']']).to_owned();
    if host.is_empty() {
        return Err(invalid("the host is missing"));
    }
    let user = user.map(|(name, password)| (name.to_owned(), password.to_owned()));
    let broker = Broker { host, port, user, tls };
    // Reports must not show the password.
    reader.record("mqtt", format!("{broker:?}"));
    Ok(Some(broker))
}

/// Parses the simulated lines that are connected to each other:
/// `simulated:GPIO22=GPIO27,GPIO5=GPIO6`.
fn pairs(text: &str) -> Result<Vec<(String, String)>, String> {
    let invalid = || {
        format!(
            "unknown value {text:?}. Use auto, off or a simulation such as simulated:GPIO22=GPIO27"
        )
    };
    let (kind, pairs) = text.split_once(':').ok_or_else(invalid)?;
    if !kind.trim().eq_ignore_ascii_case("simulated") {
        return Err(invalid());
    }
    let pair = |pair: &str| {
        let (one, other) = pair.split_once('=').ok_or_else(invalid)?;
        Ok((parse_line_name(one)?, parse_line_name(other)?))
    };
    input::split_commas(pairs).map(pair).collect()
}

fn devices(reader: &SettingsReader<'_>) -> Result<BTreeMap<String, DeviceConfig>, String> {
    let device = |section: Section<'_>| {
        let name = validate_name(section.name).map_err(|error| section.error(error))?;
        let device = section.device()?;
        let is_sensor = device.counter.is_some() || matches!(device.kind, HardwareKind::Sensor(_));
        let classes =
            Vec::from_iter(classes(device.is_output(), is_sensor).map(|class| (class, class)));
        let class = section.keyword("class", &classes)?.unwrap_or_default();
        if is_sensor && !class.is_empty() && !units_of(class).contains(&device.unit()) {
            let units = units_of(class).join(", ");
            return Err(
                section.error(format_args!("the class {class} needs one of these units: {units}"))
            );
        }
        Ok((name, DeviceConfig { class: class.to_owned(), ..device }))
    };
    reader.raw.sections(TableKind::Device).into_iter().map(device).collect()
}

/// Gives every output of an interlock group the group's longest pause, so that the pause applies in
/// both directions. Returns a warning for each group with only one output.
///
/// At most one output of an interlock group may be on. The pause is the time between one going off
/// and another going on.
fn unify_interlock_pauses(devices: &mut BTreeMap<String, DeviceConfig>) -> Vec<String> {
    let all = Vec::from_iter(devices.values().filter_map(|device| device.rules.interlock.clone()));
    let mut warnings = Vec::new();
    for (name, device) in devices {
        let Some(Interlock { group, pause }) = &mut device.rules.interlock else { continue };
        let pauses = Vec::from_iter(
            all.iter().filter(|other| other.group == *group).map(|other| other.pause),
        );
        if pauses.len() == 1 {
            warnings.push(format!(
                "device {name}: no other output has interlock = {group:?}, so the interlock has no effect"
            ));
        }
        *pause = pauses.into_iter().max().unwrap_or_default();
    }
    warnings
}

/// A GPIO line is either on or off. Rounds partial `initial` and `failsafe` levels up to on, and
/// returns warnings.
fn round_up_levels(name: &str, device: &mut DeviceConfig) -> Vec<String> {
    let HardwareKind::Output(_) = device.kind else { return Vec::new() };
    let rules = &mut device.rules;
    let failsafe = rules.failsafe.as_mut().map(|failsafe| ("failsafe", &mut failsafe.level));
    let levels = [("initial", &mut rules.initial)].into_iter().chain(failsafe);
    let partial = levels.filter(|(_, level)| **level != Level::from(level.is_on()));
    let switched = |(key, level): (&str, &mut Level)| {
        let given = std::mem::replace(level, Level::ON);
        format!("device {name}: {key}: the line can only be on or off, so {given} is treated as on")
    };
    partial.map(switched).collect()
}

/// Warns if `debounce` or `pulse` is 1 or more without a unit. Solder reads seconds, but other
/// programs use milliseconds.
fn warn_without_unit(reader: &mut SettingsReader<'_>) {
    let sections = reader.raw.sections(TableKind::Device);
    for (section, key) in
        sections.iter().flat_map(|section| [(section, "debounce"), (section, "pulse")])
    {
        if let Some(FileEntry { text, line, .. }) = section.entry(key)
            && input::unquote(text).parse().is_ok_and(|seconds: f64| seconds >= 1.0)
        {
            reader.warnings.push(format!(
                "line {line}: device {}: {key} = {text} means {text} seconds. For milliseconds, write \
                 \"{text}ms\"",
                section.name
            ));
        }
    }
}

/// Warns about devices that share a line, because only one of them can work. This is not an error,
/// so that the store and the other devices still run.
fn shared_line_warnings(devices: &BTreeMap<String, DeviceConfig>) -> Vec<String> {
    let mut first: BTreeMap<&str, &str> = BTreeMap::new();
    let mut warnings = Vec::new();
    for (name, device) in devices {
        if matches!(device.kind, HardwareKind::Program(_) | HardwareKind::Sensor(_)) {
            continue;
        }
        let (line, other) = (&device.line, *first.entry(&device.line).or_insert(name));
        if other != name {
            warnings.push(format!(
                "devices {other} and {name} have the same line, {line}. Only one of them can work"
            ));
        }
    }
    warnings
}

impl Section<'_> {
    /// Parses the value of `key` with `read`. Returns `None` if the key is absent.
    fn get<T>(
        &self,
        key: &str,
        read: impl Fn(&str) -> Result<T, String>,
    ) -> Result<Option<T>, String> {
        let Some(entry) = self.entry(key) else { return Ok(None) };
        let invalid = |error| self.error_at(Some(entry), format_args!("{key}: {error}"));
        read(&entry.text).map(Some).map_err(invalid)
    }

    /// Parses a value that must be one of `words`.
    fn keyword<T: Copy>(&self, key: &str, words: &[(&str, T)]) -> Result<Option<T>, String> {
        self.get(key, |text| {
            let normalized = input::unquote(text).to_ascii_lowercase().replace(['_', ' '], "-");
            let found = words.iter().find(|(word, _)| word.replace('_', "-") == normalized);
            found.map(|(_, value)| *value).ok_or_else(|| invalid_choice(text, words))
        })
    }

    fn duration(&self, key: &str) -> Result<Option<Duration>, String> {
        self.get(key, |text| input::parse_duration(text, input::SECOND))
    }

    /// Determines the kind of device, rejects keys that this kind does not allow, and parses the
    /// table.
    fn device(&self) -> Result<DeviceConfig, String> {
        let mut kinds = KINDS.iter().filter(|(kind, ..)| self.entry(kind).is_some());
        let Some(&(kind, groups, parse)) = kinds.next() else {
            if let Some(entry) = self.entry("pin").or_else(|| self.entry("gpio")) {
                let message = format_args!("unknown key `{}`: did you mean `line`?", entry.key);
                return Err(self.error_at(Some(entry), message));
            }
            let all =
                KINDS.iter().flat_map(|(kind, groups, _)| [vec![*kind, "class"], groups.concat()]);
            self.reject_unknown_keys(&Vec::from_iter(all.flatten()))?;
            return Err(self.error("`line` is missing. Example: line = \"GPIO17\""));
        };
        // The key of a second kind is an error, unless the first kind allows it, as `pwm` and
        // `counter` allow `line`.
        let allowed = [&[kind][..], &groups.concat(), &["class"]].concat();
        if let Some((other, ..)) = kinds.find(|(other, ..)| !allowed.contains(other)) {
            return Err(self.error(format_args!("`{kind}` and `{other}` cannot be used together")));
        }
        self.reject_unknown_keys(&allowed)?;
        parse(self)
    }

    fn reject_unknown_keys(&self, allowed: &[&str]) -> Result<(), String> {
        for entry in &self.entries {
            if !allowed.iter().any(|key| key.eq_ignore_ascii_case(&entry.key)) {
                let hint = unknown_key_hint(&entry.key, allowed.iter().copied());
                return Err(
                    self.error_at(Some(entry), format_args!("unknown key `{}`{hint}", entry.key))
                );
            }
        }
        Ok(())
    }

    fn led(&self) -> Result<DeviceConfig, String> {
        let name = self.get("led", |text| Ok(input::unquote(text).to_owned()))?.unwrap_or_default();
        self.output(&format!("led {name}"), HardwareKind::Led(name))
    }

    fn pwm_output(&self) -> Result<DeviceConfig, String> {
        let pwm = self.pwm()?;
        let line =
            self.get("line", parse_line_name)?.unwrap_or(format!("{}:{}", pwm.chip, pwm.channel));
        let is_active_low = self.get("active-low", parse_bool)?.unwrap_or_default();
        Ok(DeviceConfig { is_active_low, ..self.output(&line, HardwareKind::Pwm(pwm))? })
    }

    fn program_output(&self) -> Result<DeviceConfig, String> {
        let program = self.program("command")?;
        self.output(&program.argv[0], HardwareKind::Program(program.clone()))
    }

    fn file_sensor(&self) -> Result<DeviceConfig, String> {
        let file = self.get("sensor", |text| input::expand_home(text, None))?.unwrap_or_default();
        self.sensor(&file.display().to_string(), SensorSource::File(file.clone()))
    }

    fn program_sensor(&self) -> Result<DeviceConfig, String> {
        let program = self.program("sensor-command")?;
        self.sensor(&program.argv[0], SensorSource::Program(program.clone()))
    }

    fn output(&self, line: &str, kind: HardwareKind) -> Result<DeviceConfig, String> {
        Ok(DeviceConfig { rules: self.rules()?, ..DeviceConfig::new(line, kind) })
    }

    fn line(&self) -> Result<DeviceConfig, String> {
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

    fn pwm(&self) -> Result<Pwm, String> {
        let channel = |text: &str| {
            let invalid =
                || format!("{text:?} is not a valid channel. Use CHIP:CHANNEL, such as pwmchip0:0");
            let (chip, number) = input::unquote(text).rsplit_once(':').ok_or_else(invalid)?;
            Ok((chip.to_owned(), number.parse().map_err(|_| invalid())?))
        };
        let (chip, channel) = self.get("pwm", channel)?.unwrap_or_default();
        let servo_range = match (self.duration("shortest-pulse")?, self.duration("longest-pulse")?)
        {
            (None, None) => None,
            (Some(shortest), Some(longest)) if shortest < longest => Some((shortest, longest)),
            _ => {
                let example = "shortest-pulse = \"1ms\", longest-pulse = \"2ms\"";
                return Err(self.error(format_args!(
                    "a servo needs a shortest pulse and a greater longest pulse. Example: {example}"
                )));
            }
        };
        // Servos need a period of 20 ms. LEDs and fans work well with 1 ms.
        let default_period = Duration::from_millis(if servo_range.is_some() { 20 } else { 1 });
        let period = self.duration("period")?.unwrap_or(default_period);
        match servo_range {
            _ if period.is_zero() => Err(self.error("`period` must be greater than zero")),
            Some((_, longest)) if longest > period => {
                Err(self.error("the longest pulse is longer than the period"))
            }
            _ => Ok(Pwm { chip, channel, period, servo_range }),
        }
    }

    fn program(&self, key: &str) -> Result<Program, String> {
        let time_limit = self.duration("time-limit")?.unwrap_or(PROGRAM_TIME_LIMIT);
        if time_limit.is_zero() {
            return Err(self.error("`time-limit` must be greater than zero"));
        }
        let program = self.get(key, |text| Program::parse(text, time_limit))?;
        Ok(program.unwrap_or(Program { argv: Vec::new(), time_limit }))
    }

    fn number(&self, key: &str) -> Result<Option<f64>, String> {
        self.get(key, |text| {
            let number = input::unquote(text)
                .replace('−', "-")
                .parse()
                .ok()
                .filter(|number: &f64| number.is_finite());
            number.ok_or_else(|| format!("{text:?} is not a number like 0.001"))
        })
    }

    fn sensor(&self, line: &str, source: SensorSource) -> Result<DeviceConfig, String> {
        let unit = self.get("unit", |text| Ok(text.to_owned()))?;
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
            unit: unit.or(kernel_unit.map(str::to_owned)).unwrap_or_default(),
            interval: self
                .duration("interval")?
                .unwrap_or(DEFAULT_INTERVAL)
                .max(Duration::from_secs(1)),
            min_change: self.number("change")?.unwrap_or_default(),
        };
        if sensor.plausible.is_empty() {
            return Err(self.error("`min` is greater than `max`"));
        }
        Ok(DeviceConfig::new(line, HardwareKind::Sensor(sensor)))
    }

    /// Parses an input that counts pulses. With `counter = false`, the table describes an ordinary
    /// line.
    fn counter(&self) -> Result<DeviceConfig, String> {
        if self.get("counter", parse_bool)? != Some(true) {
            return self.line();
        }
        let (device, interval) =
            (self.line()?, self.duration("interval")?.unwrap_or(DEFAULT_INTERVAL));
        if device.line.is_empty() || device.is_output() {
            return Err(self.error("a counter needs an input line. Example: line = \"GPIO17\""));
        }
        if interval < DEFAULT_INTERVAL {
            return Err(self.error(
                "a counter's `interval` must be at least a minute, to protect the SD card",
            ));
        }
        let counter = CounterSpec {
            unit: self.get("unit", |text| Ok(text.to_owned()))?.unwrap_or_default(),
            scale: self.number("scale")?.unwrap_or(1.0),
            offset: self.number("offset")?.unwrap_or_default(),
            interval: scaled_timeout(interval),
        };
        Ok(DeviceConfig { counter: Some(counter), ..device })
    }

    /// A line is an input unless `direction` or an output-only key makes it an output.
    fn is_output(&self) -> Result<bool, String> {
        let has =
            |keys: &[&'static str]| keys.iter().copied().find(|key| self.entry(key).is_some());
        let given = self.keyword("direction", &[("input", false), ("output", true)])?;
        match (given, has(&INPUT_KEYS), has(&OUTPUT_KEYS).or_else(|| has(&RULE_KEYS))) {
            (Some(false), _, Some(key)) => {
                Err(self.error(format_args!("an input cannot have `{key}`")))
            }
            (Some(true), Some(key), _) => {
                Err(self.error(format_args!("an output cannot have `{key}`")))
            }
            (None, Some(input), Some(output)) => Err(self.error(format_args!(
                "`{input}` is for inputs, but `{output}` is for outputs. Remove one of them"
            ))),
            (given, _, output) => Ok(given.unwrap_or(output.is_some())),
        }
    }

    /// Parses the keys in `RULE_KEYS`, which all kinds of output share. `failsafe = "hold"` means
    /// no failsafe level.
    fn rules(&self) -> Result<OutputRules, String> {
        let after = self.duration("failsafe-after")?;
        let failsafe = self.get("failsafe", |text| {
            if input::unquote(text).eq_ignore_ascii_case("hold") {
                Ok(None)
            } else {
                level(text).map(Some)
            }
        })?;
        let failsafe = failsafe.flatten();
        if after.is_some() && failsafe.is_none() {
            let message = "`failsafe-after` requires `failsafe`. Example: failsafe = \"off\"";
            return Err(self.error(message));
        }
        let pause = self.duration("interlock-pause")?;
        let group = self.get("interlock", |text| Ok(input::unquote(text).to_lowercase()))?;
        if pause.is_some() && group.is_none() {
            return Err(self
                .error("`interlock-pause` requires `interlock`, the name of a group of outputs"));
        }
        let rules = OutputRules {
            initial: self.get("initial", level)?.unwrap_or(Level::OFF),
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
        rules.validate().map_err(|error| self.error(error))?;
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
