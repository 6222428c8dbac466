//! The devices of a board, which only its own settings can name.

use std::{collections::BTreeMap, path::PathBuf, time::Duration};

use crate::{
    device::{
        Bias, Rules,
        controller::{Levels, Role, SensorSpec, Spec},
    },
    programs::Program,
};

/// How long reading a sensor's file may take. A 1-Wire bus needs almost a second for each thermometer.
pub(super) const FILE_TIME_LIMIT: Duration = Duration::from_secs(10);

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    pub chips: Chips,
    /// Any line that no other program uses can be driven by its own name, from any board.
    pub is_all: bool,
    /// What this board's reports may write into the log in a day.
    pub report_bytes_a_day: u64,
    pub devices: BTreeMap<String, Device>,
    /// The socket of the unit that runs programs. `None`: they are children of this process.
    pub command_socket: Option<PathBuf>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Chips {
    /// The lines of this board.
    #[default]
    Kernel,
    /// Lines in memory, for trying things out. Each pair is wired together.
    Simulated(Vec<(String, String)>),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Device {
    /// `GPIO17`, or the chip's label with an offset: `pinctrl-bcm2711:17`. For a PWM channel, the line at which it comes out, if the
    /// settings say so. For other kinds, what is shown in its place.
    pub line: String,
    /// A low voltage is `on`.
    pub is_active_low: bool,
    pub bias: Bias,
    /// Of an output.
    pub rules: Rules,
    pub kind: Kind,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Changes that last for less than this time are ignored.
    Input(Duration),
    Output(Drive),
    /// By its name in `/sys/class/leds`.
    Led(String),
    Pwm(Pwm),
    /// A program is told the level.
    Command(Program),
    Sensor(Sensor),
}

/// A channel of `/sys/class/pwm`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pwm {
    pub chip: String,
    pub channel: u32,
    pub period: Duration,
    /// For a servo: the pulses at 0 and 100 %. `None`: they take as much of the period as the level says.
    pub pulses: Option<(Duration, Duration)>,
}

/// What has a number to publish.
#[derive(Clone, Debug, PartialEq)]
pub struct Sensor {
    pub source: Source,
    /// The number is multiplied by this.
    pub scale: f64,
    pub unit: String,
    pub interval: Duration,
    /// Smaller changes are not published.
    pub change: f64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Source {
    /// The kernel or a program updates it.
    File(PathBuf),
    /// It prints the number.
    Program(Program),
}

/// Settings hold no `NaN`.
impl Eq for Sensor {}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Drive {
    #[default]
    PushPull,
    OpenDrain,
    OpenSource,
}

impl Device {
    /// A line without settings of its own.
    pub fn plain(line: &str, kind: Kind) -> Device {
        let (bias, rules) = (Bias::AsIs, Rules::default());
        Device { line: line.to_owned(), is_active_low: false, bias, rules, kind }
    }

    /// A free line as an input with this bias, or else as an output.
    pub(super) fn free_line(line: &str, input: Option<Bias>) -> Device {
        let kind = if input.is_some() { Kind::Input(Duration::ZERO) } else { Kind::Output(Drive::default()) };
        Device { bias: input.unwrap_or_default(), ..Device::plain(line, kind) }
    }

    pub(super) fn spec(&self) -> Spec {
        let rules = self.rules.clone();
        let (role, levels) = match self.kind.clone() {
            Kind::Input(_) => (Role::Input(self.bias), Levels::OnOff),
            Kind::Output(_) => (Role::Output(rules), Levels::OnOff),
            Kind::Led(_) => (Role::Output(rules), Levels::Unknown),
            Kind::Pwm(_) => (Role::Output(rules), Levels::Dimmable),
            Kind::Command(_) => (Role::Program(rules), Levels::Unknown),
            Kind::Sensor(Sensor { source, unit, interval, change, .. }) => {
                let (is_program, time_limit) = match source {
                    Source::File(_) => (false, FILE_TIME_LIMIT),
                    Source::Program(program) => (true, program.time_limit),
                };
                (Role::Sensor(SensorSpec { unit, interval, time_limit, change, is_program }), Levels::Unknown)
            }
        };
        Spec { line: self.line.clone(), role, levels }
    }

    pub fn is_output(&self) -> bool {
        !matches!(self.kind, Kind::Input(_) | Kind::Sensor(_))
    }

    /// Its line is one of a GPIO chip.
    pub fn has_line(&self) -> bool {
        matches!(self.kind, Kind::Input(_) | Kind::Output(_))
    }
}
