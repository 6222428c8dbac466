//! The configuration of a board's devices. Devices can be configured only on their own board.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use solder_device_logic::controller::{CounterSpec, DeviceSpec, Dimming, NumberSpec, Role};
use solder_device_logic::{Bias, LineMode, Location, OutputRules};
use solder_program_runner::Program;

use super::capacity::DeviceCounts;
use super::hardware::SensorConfig;
use super::mqtt::{MqttInput, MqttInputKind};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeviceSettings {
    pub chips: GpioBackend,
    /// Clients on any board may control any free line, using the line's name as the device name.
    pub allows_free_lines: bool,
    /// The number of bytes per day that publishing this board's device states may write to the WAL.
    pub report_bytes_per_day: u64,
    /// Above these counts, the board warns.
    pub capacity: DeviceCounts,
    pub devices: BTreeMap<String, DeviceConfig>,
    /// The socket of the systemd unit that runs programs. `None`: they are children of this
    /// process.
    pub command_socket: Option<PathBuf>,
    /// The board's geographic position, for schedules that use sunrise or sunset.
    pub location: Option<Location>,
    /// Schedules use the clock even if neither NTP nor an RTC confirms it.
    pub trusts_clock: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum GpioBackend {
    /// The real lines of this board.
    #[default]
    Kernel,
    /// Lines in memory, for trying things out. Each pair is wired together.
    Simulated(Vec<(String, String)>),
}

/// The settings of one `[devices.NAME]` table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeviceConfig {
    /// `GPIO17`, or a chip's label with an offset: `pinctrl-bcm2711:17`. For a PWM channel, this is
    /// its output line if the config names one. For other kinds, it is the text to display instead
    /// of a line.
    pub line: String,
    /// A low voltage is `on`. For an LED, the brightness 0 is, and for an MQTT switch, `false`.
    pub is_active_low: bool,
    /// The line's pull resistor.
    pub bias: Bias,
    /// The startup and safety settings, such as `initial` and `failsafe`. Applies only to outputs.
    pub rules: OutputRules,
    pub kind: HardwareKind,
    /// Set for an input whose pulses are counted.
    pub counter: Option<CounterSpec>,
    /// The device's class in Home Assistant.
    pub class: String,
    /// A virtual switch raises an alert while it is on.
    pub alert: bool,
}

/// The hardware behind a device.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HardwareKind {
    /// Changes that last for less than this time are ignored.
    Input(Duration),
    Output(Drive),
    /// An LED with this name in `/sys/class/leds`.
    Led(String),
    Pwm(Pwm),
    /// An output that is switched by running a program with the level.
    Program(Program),
    /// An on/off output without hardware, for modes such as "holiday".
    Virtual,
    /// A number without hardware, which clients set.
    Number(NumberSpec),
    /// A number or an on/off input that another program publishes.
    Mqtt(MqttInput),
    Sensor(SensorConfig),
}

/// A channel of `/sys/class/pwm`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pwm {
    pub target: PwmTarget,
    pub period: Duration,
    /// For a servo, the pulse widths at 0 % and 100 %. With `None`, the level is the duty cycle.
    pub servo_range: Option<(Duration, Duration)>,
}

/// How the config selects a PWM channel.
#[derive(Clone, Debug, PartialEq, Eq, derive_more::Display)]
pub enum PwmTarget {
    #[display("{chip}:{channel}")]
    Channel { chip: String, channel: u32 },
    /// The channel that a Raspberry Pi connects to this GPIO line.
    #[display("GPIO{_0}")]
    Gpio(u32),
}

/// The voltages that an output actively drives: both, only low, or only high.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Drive {
    #[default]
    PushPull,
    OpenDrain,
    OpenSource,
}

impl DeviceConfig {
    /// Returns a device with default settings.
    pub fn new(line: &str, kind: HardwareKind) -> DeviceConfig {
        DeviceConfig {
            line: line.to_owned(),
            is_active_low: false,
            bias: Bias::AsIs,
            rules: OutputRules::default(),
            kind,
            counter: None,
            class: String::new(),
            alert: false,
        }
    }

    /// Returns the device that a command makes of a free line.
    pub(super) fn free_line(line: &str, mode: LineMode) -> DeviceConfig {
        match mode {
            LineMode::Input(bias) => DeviceConfig {
                bias,
                ..DeviceConfig::new(line, HardwareKind::Input(Duration::ZERO))
            },
            LineMode::Output => DeviceConfig::new(line, HardwareKind::Output(Drive::default())),
        }
    }

    /// Describes the device to the controller, which does not know the kinds of hardware.
    pub fn spec(&self) -> DeviceSpec {
        let role = match self.kind.clone() {
            HardwareKind::Input(_) => match &self.counter {
                Some(counter) => Role::Counter(counter.clone()),
                None => Role::Input(self.bias),
            },
            HardwareKind::Output(_)
            | HardwareKind::Led(_)
            | HardwareKind::Pwm(_)
            | HardwareKind::Virtual => Role::Output(self.rules.clone()),
            HardwareKind::Program(_) => Role::Program(self.rules.clone()),
            HardwareKind::Sensor(sensor) => Role::Sensor(sensor.spec()),
            HardwareKind::Number(number) => Role::Number(number),
            HardwareKind::Mqtt(input) => match input.kind {
                MqttInputKind::Number(number) => Role::Number(number.spec),
                MqttInputKind::Switch { .. } => Role::Input(self.bias),
            },
        };

        let dimming = match self.kind {
            HardwareKind::Input(_)
            | HardwareKind::Output(_)
            | HardwareKind::Virtual
            | HardwareKind::Number(_)
            | HardwareKind::Mqtt(_) => Dimming::Unsupported,
            HardwareKind::Pwm(_) => Dimming::Supported,
            HardwareKind::Led(_) | HardwareKind::Program(_) | HardwareKind::Sensor(_) => {
                Dimming::Unknown
            }
        };

        DeviceSpec {
            line: self.line.clone(),
            role,
            dimming,
            class: self.class.clone(),
            alert: self.alert,
            active_low: self.is_active_low,
            topic: self.mqtt_input().map(MqttInput::topic_spec),
        }
    }

    pub fn mqtt_input(&self) -> Option<&MqttInput> {
        if let HardwareKind::Mqtt(input) = &self.kind { Some(input) } else { None }
    }

    /// Returns the unit of a sensor, a virtual number or a counter. It is empty for other devices.
    pub fn unit(&self) -> &str {
        match (&self.kind, &self.counter) {
            (HardwareKind::Sensor(sensor), _) => &sensor.unit,
            (HardwareKind::Number(number), _) => &number.unit,
            (HardwareKind::Mqtt(MqttInput { kind: MqttInputKind::Number(number), .. }), _) => {
                &number.spec.unit
            }
            (_, Some(counter)) => &counter.unit,
            _ => "",
        }
    }

    /// Returns the scale and the offset that apply to the numbers from the hardware.
    pub fn calibration(&self) -> (f64, f64) {
        match (&self.kind, &self.counter) {
            (HardwareKind::Sensor(sensor), _) => (sensor.scale, sensor.offset),
            (HardwareKind::Mqtt(MqttInput { kind: MqttInputKind::Number(number), .. }), _) => {
                (number.scale.0, number.offset.0)
            }
            (_, Some(counter)) => (counter.scale, counter.offset),
            _ => (1.0, 0.0),
        }
    }

    pub fn is_output(&self) -> bool {
        !matches!(
            self.kind,
            HardwareKind::Input(_)
                | HardwareKind::Sensor(_)
                | HardwareKind::Number(_)
                | HardwareKind::Mqtt(_)
        )
    }

    /// Tells whether no other device can have the same `line`. Devices can share a program or a
    /// sensor, and a virtual device has no hardware.
    pub fn has_exclusive_hardware(&self) -> bool {
        self.has_line() || matches!(self.kind, HardwareKind::Led(_) | HardwareKind::Pwm(_))
    }

    /// Tells whether the device uses a line of a GPIO chip.
    pub fn has_line(&self) -> bool {
        matches!(self.kind, HardwareKind::Input(_) | HardwareKind::Output(_))
    }
}
