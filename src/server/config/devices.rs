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

use std::{collections::BTreeMap, net::IpAddr, time::Duration};

use solder_base::{input, types::scaled};
use solder_control::device::{Failsafe, Interlock, Level, Location, Rules, controller::CounterSpec};
use solder_edge::{
    devices::{
        self, Bias, Chips, Device, Drive, Pwm, Sensor, Settings, Source, level, line_of_pin, plain_name,
        unit_of_sensor,
    },
    mqtt::{Broker, Tls, classes, units_of},
    pigpio,
    programs::Program,
};

use super::{
    file::{Entry, Kind, Section, hint},
    reading::{Reading, none_of, switch},
    services::{command_socket, place},
};

/// The key that selects a kind of device, the groups of other keys that it allows, and its parser.
type KindParser = (&'static str, &'static [&'static [&'static str]], fn(&Section) -> Result<Device, String>);

/// The kinds of device. The first of these keys that a table has determines its kind. Every kind also allows `class`.
const KINDS: [KindParser; 7] = [
    ("led", &[&RULES], |table| table.led()),
    ("pwm", &[&PWM_KEYS, &RULES], |table| table.pwm_output()),
    ("command", &[&["time-limit", "run-at-startup"], &RULES], |table| table.program_output()),
    ("sensor", &[&VALUE_KEYS, &SENSOR], |table| table.file_sensor()),
    ("sensor-command", &[&["time-limit"], &VALUE_KEYS, &SENSOR], |table| table.program_sensor()),
    ("counter", &[&["line"], &LINE, &VALUE_KEYS], |table| table.counter()),
    ("line", &[&LINE, &OUTPUT, &RULES], |table| table.line()),
];
const LINE: [&str; 4] = ["direction", "active-low", "bias", "debounce"];
const PWM_KEYS: [&str; 5] = ["line", "active-low", "period", "shortest-pulse", "longest-pulse"];
/// Keys that imply that a line is an input. `OUTPUT` has those that imply an output.
const INPUT: [&str; 1] = ["debounce"];
const OUTPUT: [&str; 1] = ["drive"];
/// Keys of devices whose state is a number: sensors and counters.
const VALUE_KEYS: [&str; 4] = ["scale", "offset", "unit", "interval"];
const SENSOR: [&str; 4] = ["change", "min", "max", "retries"];
/// Keys that every kind of output allows.
const RULES: [&str; 9] = [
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
const COMMAND_TIME: Duration = Duration::from_secs(10);
const PIGPIO_PORT: u16 = 8888;
const MQTT_PORT: u16 = 1883;
const MQTTS_PORT: u16 = 8883;
const RETRIES: i64 = 2;
const MEASURE_EVERY: Duration = Duration::from_secs(60);

/// Returns `None` if GPIO is off, or if no setting needs it.
pub(super) fn settings(reading: &mut Reading<'_>) -> Result<Option<Settings>, String> {
    let text = reading.text("gpio");
    let is_all = reading.switch("gpio-all")?;
    let report_bytes_a_day = reading.bytes("device-report-bytes", 4096..=i64::MAX)? as u64;
    let mut devices = devices(reading)?;
    devices.iter_mut().for_each(|(name, device)| reading.warnings.extend(only_switches(name, device)));
    reading.warnings.extend(shared(&devices));
    reading.warnings.extend(join_interlocks(&mut devices));
    warn_without_unit(reading);
    let location = reading.optional("location", Location::parse)?;
    let trusts_clock = reading.switch("trust-clock")?;
    let has_clients = !reading.list("pigpio").is_empty();
    let chips = match text.to_ascii_lowercase().as_str() {
        "off" | "false" | "no" => return Ok(None),
        "" if devices.is_empty() && !is_all && !has_clients => return Ok(None),
        "" | "auto" | "on" | "true" | "yes" => Chips::Kernel,
        "simulated" => Chips::Simulated(Vec::new()),
        _ => Chips::Simulated(pairs(&text).map_err(|error| reading.error("gpio", error))?),
    };
    let is_all = is_all || chips != Chips::Kernel;
    let command_socket = command_socket(reading)?;
    Ok(Some(Settings { chips, is_all, report_bytes_a_day, devices, command_socket, location, trusts_clock }))
}

/// Parses the listen addresses and options for pigpiod's protocol.
pub(super) fn pigpio(reading: &mut Reading<'_>) -> Result<pigpio::Settings, String> {
    let mut listen = Vec::new();
    for item in reading.list("pigpio") {
        let (address, board) =
            item.split_once('=').map_or((&*item, None), |(address, board)| (address, Some(board)));
        let wrong =
            || reading.error("pigpio", format!("{item:?} is no address: write for example 127.0.0.1:8888"));
        let address = place(address, PIGPIO_PORT).ok_or_else(wrong)?;
        let board = board.map(|board| input::bare(board).to_owned());
        listen.push((address, board));
    }
    let mut allow: Vec<IpAddr> = Vec::new();
    for item in reading.list("pigpio-allow") {
        let wrong =
            || reading.error("pigpio-allow", format!("{item:?} is no IP address such as 192.168.1.20"));
        allow.push(item.parse().map_err(|_| wrong())?);
    }
    if let Some((address, _)) =
        listen.iter().find(|(address, _)| !address.ip().is_loopback() && allow.is_empty())
    {
        let what =
            format!("{address} is open to other machines: name those that may use it with --pigpio-allow");
        return Err(reading.error("pigpio", what));
    }
    let keeps_first = reading.word("pigpio-first-write", &[("obey", false), ("keep", true)])?;
    Ok(pigpio::Settings { listen, allow, keeps_first })
}

/// `mqtt://user:password@host:1883`, or `mqtts://` for TLS.
pub(super) fn mqtt(reading: &mut Reading<'_>) -> Result<Option<Broker>, String> {
    let text = reading.text("mqtt");
    let ca = reading.file("mqtt-ca")?;
    if text.is_empty() {
        return Ok(None);
    }
    let wrong = |what: &str| reading.error("mqtt", format!("{what}: write for example mqtt://10.0.0.5"));
    let (scheme, rest) = text.split_once("://").unwrap_or(("mqtt", &text));
    let tls = match (&*scheme.to_ascii_lowercase(), ca) {
        ("mqtt", None) => Tls::Off,
        ("mqtt", Some(_)) => {
            return Err(reading.error("mqtt-ca", "it is for TLS: let the URL in `mqtt` begin with mqtts://"));
        }
        ("mqtts", None) => Tls::SystemCas,
        ("mqtts", Some(file)) => Tls::Ca(file),
        _ => return Err(wrong("the URL does not begin with mqtt:// or mqtts://")),
    };
    let (user, place) = rest.rsplit_once('@').map_or((None, rest), |(user, place)| (Some(user), place));
    let user = user.map(|user| user.split_once(':').unwrap_or((user, "")));
    let place = place.trim_end_matches('/');
    let (host, port) = match place.rsplit_once(':') {
        // A colon inside an IPv6 address does not start the port.
        Some((host, port)) if !port.ends_with(']') => {
            (host, port.parse().map_err(|_| wrong("that is no port"))?)
        }
        _ => (place, if tls == Tls::Off { MQTT_PORT } else { MQTTS_PORT }),
    };
    let host = host.trim_matches(['[', ']']).to_owned();
    if host.is_empty() {
        return Err(wrong("there is no host"));
    }
    let user = user.map(|(name, password)| (name.to_owned(), password.to_owned()));
    let broker = Broker { host, port, user, tls };
    // Reports must not show the password.
    reading.note("mqtt", format!("{broker:?}"));
    Ok(Some(broker))
}

/// Parses the simulated lines that are connected to each other: `simulated:GPIO22=GPIO27,GPIO5=GPIO6`.
fn pairs(text: &str) -> Result<Vec<(String, String)>, String> {
    let wrong = || format!("{text:?} is not known: write auto, off or for example simulated:GPIO22=GPIO27");
    let (kind, pairs) = text.split_once(':').ok_or_else(wrong)?;
    if !kind.trim().eq_ignore_ascii_case("simulated") {
        return Err(wrong());
    }
    let pair = |pair: &str| {
        let (one, other) = pair.split_once('=').ok_or_else(wrong)?;
        Ok((line_of_pin(one)?, line_of_pin(other)?))
    };
    input::items(pairs).map(pair).collect()
}

fn devices(reading: &Reading<'_>) -> Result<BTreeMap<String, Device>, String> {
    let device = |section: Section<'_>| {
        let name = plain_name(section.name).map_err(|error| section.wrong(error))?;
        let device = section.device()?;
        let is_sensor = device.counter.is_some() || matches!(device.kind, devices::Kind::Sensor(_));
        let classes = Vec::from_iter(classes(device.is_output(), is_sensor).map(|class| (class, class)));
        let class = section.word("class", &classes)?.unwrap_or_default();
        if is_sensor && !class.is_empty() && !units_of(class).contains(&device.unit()) {
            let units = units_of(class).join(", ");
            return Err(section.wrong(format_args!("the class {class} needs one of these units: {units}")));
        }
        Ok((name, Device { class: class.to_owned(), ..device }))
    };
    reading.written.sections(Kind::Device).into_iter().map(device).collect()
}

/// Gives every output of an interlock group the group's longest pause, so that the pause applies in both directions.
/// Returns a warning for each group with only one output.
fn join_interlocks(devices: &mut BTreeMap<String, Device>) -> Vec<String> {
    let all = Vec::from_iter(devices.values().filter_map(|device| device.rules.interlock.clone()));
    let mut warnings = Vec::new();
    for (name, device) in devices {
        let Some(Interlock { group, pause }) = &mut device.rules.interlock else { continue };
        let pauses =
            Vec::from_iter(all.iter().filter(|other| other.group == *group).map(|other| other.pause));
        if pauses.len() == 1 {
            warnings.push(format!(
                "device {name}: no other output has interlock = {group:?}, so it protects nothing"
            ));
        }
        *pause = pauses.into_iter().max().unwrap_or_default();
    }
    warnings
}

/// A GPIO line is either on or off. Rounds partial `initial` and `failsafe` levels up to on, and returns warnings.
fn only_switches(name: &str, device: &mut Device) -> Vec<String> {
    let devices::Kind::Output(_) = device.kind else { return Vec::new() };
    let rules = &mut device.rules;
    let failsafe = rules.failsafe.as_mut().map(|failsafe| ("failsafe", &mut failsafe.level));
    let levels = [("initial", &mut rules.initial)].into_iter().chain(failsafe);
    let between = levels.filter(|(_, level)| **level != Level::from(level.is_on()));
    let switched = |(key, level): (&str, &mut Level)| {
        let given = std::mem::replace(level, Level::ON);
        format!("device {name}: {key}: its line can only be on or off, so {given} is on")
    };
    between.map(switched).collect()
}

/// Warns if `debounce` or `pulse` is 1 or more without a unit. Solder reads seconds, but other programs use
/// milliseconds.
fn warn_without_unit(reading: &mut Reading<'_>) {
    let sections = reading.written.sections(Kind::Device);
    for (section, key) in sections.iter().flat_map(|section| [(section, "debounce"), (section, "pulse")]) {
        if let Some(Entry { text, line, .. }) = section.entry(key)
            && input::bare(text).parse().is_ok_and(|seconds: f64| seconds >= 1.0)
        {
            reading.warnings.push(format!(
                "line {line}: device {}: {key} = {text} is {text} seconds: for milliseconds write \"{text}ms\"",
                section.name
            ));
        }
    }
}

/// Warns about devices that share a line, because only one of them can work. This is not an error, so that the
/// store and the other devices still run.
fn shared(devices: &BTreeMap<String, Device>) -> Vec<String> {
    let mut first: BTreeMap<&str, &str> = BTreeMap::new();
    let mut warnings = Vec::new();
    for (name, device) in devices {
        if matches!(device.kind, devices::Kind::Command(_) | devices::Kind::Sensor(_)) {
            continue;
        }
        let (line, other) = (&device.line, *first.entry(&device.line).or_insert(name));
        if other != name {
            warnings
                .push(format!("devices {other} and {name} have the same line, {line}: only one can work"));
        }
    }
    warnings
}

impl Section<'_> {
    /// Parses the value of `key` with `read`. Returns `None` if the key is absent.
    fn get<T>(&self, key: &str, read: impl Fn(&str) -> Result<T, String>) -> Result<Option<T>, String> {
        let Some(entry) = self.entry(key) else { return Ok(None) };
        let wrong = |error| self.wrong_at(Some(entry), format_args!("{key}: {error}"));
        read(&entry.text).map(Some).map_err(wrong)
    }

    /// Parses a value that must be one of `words`.
    fn word<T: Copy>(&self, key: &str, words: &[(&str, T)]) -> Result<Option<T>, String> {
        self.get(key, |text| {
            let plain = input::bare(text).to_ascii_lowercase().replace(['_', ' '], "-");
            let found = words.iter().find(|(word, _)| word.replace('_', "-") == plain);
            found.map(|(_, meaning)| *meaning).ok_or_else(|| none_of(text, words))
        })
    }

    fn time(&self, key: &str) -> Result<Option<Duration>, String> {
        self.get(key, |text| input::duration(text, input::SECOND))
    }

    /// Determines the kind of device, rejects keys that this kind does not allow, and parses the table.
    fn device(&self) -> Result<Device, String> {
        let mut kinds = KINDS.iter().filter(|(kind, ..)| self.entry(kind).is_some());
        let Some(&(kind, groups, parse)) = kinds.next() else {
            return Err(self.wrong("it has no line: write for example line = \"GPIO17\""));
        };
        let allowed = [&[kind][..], &groups.concat(), &["class"]].concat();
        if let Some((other, ..)) = kinds.find(|(other, ..)| !allowed.contains(other)) {
            return Err(self.wrong(format_args!("it has both a `{kind}` and a `{other}`")));
        }
        for entry in &self.entries {
            if !allowed.iter().any(|key| key.eq_ignore_ascii_case(&entry.key)) {
                let hint = hint(&entry.key, allowed.iter().copied());
                return Err(self.wrong_at(Some(entry), format_args!("unknown key `{}`{hint}", entry.key)));
            }
        }
        parse(self)
    }

    fn led(&self) -> Result<Device, String> {
        let name = self.get("led", |text| Ok(input::bare(text).to_owned()))?.unwrap_or_default();
        self.output(&format!("led {name}"), devices::Kind::Led(name))
    }

    fn pwm_output(&self) -> Result<Device, String> {
        let pwm = self.pwm()?;
        let line = self.get("line", line_of_pin)?.unwrap_or(format!("{}:{}", pwm.chip, pwm.channel));
        let is_active_low = self.get("active-low", switch)?.unwrap_or_default();
        Ok(Device { is_active_low, ..self.output(&line, devices::Kind::Pwm(pwm))? })
    }

    fn program_output(&self) -> Result<Device, String> {
        let program = self.program("command")?;
        self.output(&program.words[0], devices::Kind::Command(program.clone()))
    }

    fn file_sensor(&self) -> Result<Device, String> {
        let file = self.get("sensor", |text| input::path(text, None))?.unwrap_or_default();
        self.sensor(&file.display().to_string(), Source::File(file.clone()))
    }

    fn program_sensor(&self) -> Result<Device, String> {
        let program = self.program("sensor-command")?;
        self.sensor(&program.words[0], Source::Program(program.clone()))
    }

    fn output(&self, line: &str, kind: devices::Kind) -> Result<Device, String> {
        Ok(Device { rules: self.rules()?, ..Device::plain(line, kind) })
    }

    fn line(&self) -> Result<Device, String> {
        let is_output = self.is_output()?;
        let line = self.get("line", line_of_pin)?.unwrap_or_default();
        let debounce = self.time("debounce")?.unwrap_or_default();
        let device = if is_output {
            self.output(&line, devices::Kind::Output(self.word("drive", &DRIVES)?.unwrap_or_default()))?
        } else {
            Device::plain(&line, devices::Kind::Input(debounce))
        };
        Ok(Device {
            is_active_low: self.get("active-low", switch)?.unwrap_or_default(),
            bias: self.word("bias", &BIASES)?.unwrap_or_default(),
            ..device
        })
    }

    fn pwm(&self) -> Result<Pwm, String> {
        let channel = |text: &str| {
            let wrong = || format!("{text:?} is no channel: write CHIP:CHANNEL, for example pwmchip0:0");
            let (chip, number) = input::bare(text).rsplit_once(':').ok_or_else(wrong)?;
            Ok((chip.to_owned(), number.parse().map_err(|_| wrong())?))
        };
        let (chip, channel) = self.get("pwm", channel)?.unwrap_or_default();
        let pulses = match (self.time("shortest-pulse")?, self.time("longest-pulse")?) {
            (None, None) => None,
            (Some(shortest), Some(longest)) if shortest < longest => Some((shortest, longest)),
            _ => {
                return Err(self.wrong(
                    "a servo needs both: for example shortest-pulse = \"1ms\", longest-pulse = \"2ms\"",
                ));
            }
        };
        // Servos need a period of 20 ms. LEDs and fans work well with 1 ms.
        let usual = Duration::from_millis(if pulses.is_some() { 20 } else { 1 });
        let period = self.time("period")?.unwrap_or(usual);
        match pulses {
            _ if period.is_zero() => Err(self.wrong("a period has some length")),
            Some((_, longest)) if longest > period => {
                Err(self.wrong("the longest pulse is longer than the period"))
            }
            _ => Ok(Pwm { chip, channel, period, pulses }),
        }
    }

    fn program(&self, key: &str) -> Result<Program, String> {
        let time_limit = self.time("time-limit")?.unwrap_or(COMMAND_TIME);
        if time_limit.is_zero() {
            return Err(self.wrong("a time limit has some length"));
        }
        let program = self.get(key, |text| Program::parse(text, time_limit))?;
        Ok(program.unwrap_or(Program { words: Vec::new(), time_limit }))
    }

    fn number(&self, key: &str) -> Result<Option<f64>, String> {
        self.get(key, |text| {
            let number =
                input::bare(text).replace('−', "-").parse().ok().filter(|number: &f64| number.is_finite());
            number.ok_or_else(|| format!("{text:?} is not a number like 0.001"))
        })
    }

    fn sensor(&self, line: &str, source: Source) -> Result<Device, String> {
        let unit = self.get("unit", |text| Ok(text.to_owned()))?;
        // The kernel's unit no longer applies if the user sets a scale.
        let kernel_unit =
            unit_of_sensor(line).filter(|_| self.entry("scale").is_none() && !line.starts_with('/'));
        let sensor = Sensor {
            source,
            scale: self.number("scale")?.unwrap_or(1.0),
            offset: self.number("offset")?.unwrap_or_default(),
            plausible: self.number("min")?.unwrap_or(f64::NEG_INFINITY)
                ..=self.number("max")?.unwrap_or(f64::INFINITY),
            retries: self.get("retries", |text| input::whole(text, 0..=100))?.unwrap_or(RETRIES) as u32,
            unit: unit.or(kernel_unit.map(str::to_owned)).unwrap_or_default(),
            interval: self.time("interval")?.unwrap_or(MEASURE_EVERY).max(Duration::from_secs(1)),
            change: self.number("change")?.unwrap_or_default(),
        };
        if sensor.plausible.is_empty() {
            return Err(self.wrong("`min` is greater than `max`"));
        }
        Ok(Device::plain(line, devices::Kind::Sensor(sensor)))
    }

    fn counter(&self) -> Result<Device, String> {
        if self.get("counter", switch)? != Some(true) {
            return self.line();
        }
        let (device, interval) = (self.line()?, self.time("interval")?.unwrap_or(MEASURE_EVERY));
        if device.line.is_empty() || device.is_output() {
            return Err(self.wrong("a counter needs an input line: write for example line = \"GPIO17\""));
        }
        if interval < MEASURE_EVERY {
            return Err(self.wrong("a counter's `interval` is at least a minute, to protect the SD card"));
        }
        let counter = CounterSpec {
            unit: self.get("unit", |text| Ok(text.to_owned()))?.unwrap_or_default(),
            scale: self.number("scale")?.unwrap_or(1.0),
            offset: self.number("offset")?.unwrap_or_default(),
            interval: scaled(interval),
        };
        Ok(Device { counter: Some(counter), ..device })
    }

    /// A line is an input unless `direction` or an output-only key makes it an output.
    fn is_output(&self) -> Result<bool, String> {
        let has = |keys: &[&'static str]| keys.iter().copied().find(|key| self.entry(key).is_some());
        let given = self.word("direction", &[("input", false), ("output", true)])?;
        match (given, has(&INPUT), has(&OUTPUT).or_else(|| has(&RULES))) {
            (Some(false), _, Some(key)) => Err(self.wrong(format_args!("an input has no `{key}`"))),
            (Some(true), Some(key), _) => Err(self.wrong(format_args!("an output has no `{key}`"))),
            (None, Some(input), Some(output)) => Err(self
                .wrong(format_args!("`{input}` is for inputs, and `{output}` for outputs: leave one out"))),
            (given, _, output) => Ok(given.unwrap_or(output.is_some())),
        }
    }

    fn rules(&self) -> Result<Rules, String> {
        let after = self.time("failsafe-after")?;
        let failsafe = self.get("failsafe", |text| {
            if input::bare(text).eq_ignore_ascii_case("hold") { Ok(None) } else { level(text).map(Some) }
        })?;
        let failsafe = failsafe.flatten();
        if after.is_some() && failsafe.is_none() {
            return Err(
                self.wrong("`failsafe-after` needs a `failsafe`: write for example failsafe = \"off\"")
            );
        }
        let pause = self.time("interlock-pause")?;
        let group = self.get("interlock", |text| Ok(input::bare(text).to_lowercase()))?;
        if pause.is_some() && group.is_none() {
            return Err(self.wrong("`interlock-pause` needs an `interlock`, the name that its outputs share"));
        }
        let rules = Rules {
            initial: self.get("initial", level)?.unwrap_or(Level::OFF),
            is_restored: self.word("restore", &[("wanted", true), ("initial", false)])?.unwrap_or(true),
            failsafe: failsafe.map(|level| Failsafe { level, after: after.unwrap_or(FAILSAFE_AFTER) }),
            on_max: self.time("longest-on")?,
            interlock: group.map(|group| Interlock { group, pause: pause.unwrap_or_default() }),
            is_shut_alone: self.word("when-cut-off", &[("obey", false), ("wires-only", true)])? == Some(true),
            pulse: self.time("pulse")?,
            runs_at_startup: self.get("run-at-startup", switch)?.unwrap_or(true),
        };
        rules.check().map_err(|error| self.wrong(error))?;
        Ok(rules)
    }
}

const DRIVES: [(&str, Drive); 3] =
    [("push-pull", Drive::PushPull), ("open-drain", Drive::OpenDrain), ("open-source", Drive::OpenSource)];
const BIASES: [(&str, Bias); 4] =
    [("as-is", Bias::AsIs), ("none", Bias::None), ("pull-up", Bias::PullUp), ("pull-down", Bias::PullDown)];
