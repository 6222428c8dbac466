//! A common interface to a board's GPIO lines, LEDs, PWM channels and sensors, real or simulated.
//!
//! [`Hardware`] chooses the driver for a device's config, and opens the device as an [`OutputLine`]
//! or an [`InputLine`]. Sensors are not kept open: [`SensorSource`] reads them on demand.

mod error;
mod input_tracker;
mod kernel;
mod kernel_input;
mod kernel_output;
mod led;
mod line_names;
mod pin_functions;
mod pwm;
mod pwm_chips;
mod pwm_names;
mod sandbox;
mod sensor;
mod sensor_age;
mod sensor_channels;
mod sensor_file;
mod sensor_number;
mod sensor_ranges;
mod sensor_units;
mod simulated;
mod stuck_chips;
mod sysfs;

use std::io;
use std::path::Path;
use std::task::{Context, Poll};

use solder_device_logic::{Level, ListedLine};

pub use self::error::HardwareError;
use self::kernel::GpioChips;
use self::kernel_input::KernelInput;
use self::kernel_output::KernelOutput;
use self::led::Led;
pub(super) use self::line_names::ChipBindings;
use self::pwm_chips::PwmChips;
pub(super) use self::sandbox::HiddenDir;
pub(super) use self::sensor::SensorMemory;
pub use self::sensor::{SensorConfig, SensorSource};
pub use self::sensor_channels::{sensor_names, unit_of_sensor};
pub(super) use self::sensor_number::parse_number;
use self::simulated::{SimulatedChip, SimulatedDimmer};
use super::settings::{DeviceConfig, GpioBackend, HardwareKind};

const SYSFS_ROOT: &str = "/sys";

/// An open output. This process controls the output until the value is dropped.
pub(super) trait OutputLine {
    fn set(&mut self, level: Level) -> io::Result<()>;

    /// Changes the level that a GPIO line must fall back to when this process ends.
    fn set_safe_level(&mut self, _: Level) {}

    /// Tells whether the output has levels between off and on.
    fn is_dimmable(&self) -> bool {
        false
    }

    /// Resolves with the error once the chip is removed. For LEDs and PWM channels, only a failed
    /// `set` reveals a removal.
    fn poll_lost(&mut self, _: &mut Context<'_>) -> Poll<io::Error> {
        Poll::Pending
    }
}

/// The output of a virtual switch. It has no hardware, so it accepts every level.
struct VirtualOutput;

impl OutputLine for VirtualOutput {
    fn set(&mut self, _: Level) -> io::Result<()> {
        Ok(())
    }
}

/// An open input. This process watches the input until the value is dropped.
pub(super) trait InputLine {
    fn is_on(&self) -> io::Result<bool>;
    fn poll_change(&mut self, context: &mut Context<'_>) -> Poll<io::Result<EdgeChange>>;
}

/// The state of an input after one or more *edges*, which are changes between off and on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct EdgeChange {
    pub(super) is_on: bool,
    /// The number of edges since the last change was returned. More than one means that events were
    /// lost.
    pub(super) edges: u32,
}

pub(super) enum Hardware {
    Kernel(GpioChips, PwmChips),
    Simulated(SimulatedChip),
}

impl Hardware {
    pub(super) fn new(chips: &GpioBackend, bindings: ChipBindings) -> Hardware {
        match chips {
            GpioBackend::Kernel => Hardware::Kernel(GpioChips::new(bindings), PwmChips::default()),
            GpioBackend::Simulated(pairs) => Hardware::Simulated(SimulatedChip::new(pairs)),
        }
    }

    /// Returns all bindings of lines to chips, if one has been added since the last call.
    pub(super) fn take_new_bindings(&self) -> Option<ChipBindings> {
        match self {
            Hardware::Kernel(chips, _) => chips.take_new_bindings(),
            Hardware::Simulated(_) => None,
        }
    }

    /// Lists the lines that users can connect to, in chip order and including lines that other
    /// programs use. The error explains why no line can be used.
    pub(super) fn lines(&self) -> Result<Vec<ListedLine>, HardwareError> {
        match self {
            Hardware::Kernel(chips, _) => chips.lines(),
            Hardware::Simulated(simulated) => Ok(simulated.lines()),
        }
    }

    /// Returns the `chip:offset` name of the GPIO line that a device uses, if there is one.
    pub(super) fn address(&self, device: &DeviceConfig) -> Option<String> {
        let may_have_line = device.has_line() || matches!(device.kind, HardwareKind::Pwm(_));
        if may_have_line { self.line_address(device).ok() } else { None }
    }

    fn line_address(&self, device: &DeviceConfig) -> Result<String, HardwareError> {
        match self {
            Hardware::Kernel(chips, _) => chips.line_address(&device.line),
            Hardware::Simulated(_) => simulated::line_address(device),
        }
    }

    pub(super) fn is_on_expander(&self, device: &DeviceConfig) -> bool {
        matches!(self, Hardware::Kernel(chips, _) if chips.is_on_expander(&device.line))
    }

    /// Checks that a device's line, LED, PWM channel or sensor exists, without claiming it. For a
    /// GPIO line or a PWM channel, returns a name that is the same however the config spells it.
    pub(super) fn locate(&self, device: &DeviceConfig) -> Result<Option<String>, HardwareError> {
        if device.has_line() {
            return self.line_address(device).map(Some);
        }

        let sys = Path::new(SYSFS_ROOT);
        match (&device.kind, self) {
            (HardwareKind::Sensor(sensor), _) => sensor.source.check()?,
            (HardwareKind::Led(name), Hardware::Kernel(..)) => {
                led::find_led(sys, name)?;
            }
            (HardwareKind::Pwm(pwm), Hardware::Kernel(..)) => {
                let channel = pwm_names::find(sys, &pwm.target)?;
                return Ok(Some(channel.dir().display().to_string()));
            }
            // The simulation has every LED and PWM channel, and the other kinds need no hardware.
            _ => {}
        }
        Ok(None)
    }

    /// Opens an output, which starts at `level`. `safe` is its level while no process controls it.
    pub(super) fn open_output(
        &self,
        name: &str,
        device: &DeviceConfig,
        level: Level,
        safe: Level,
    ) -> Result<Box<dyn OutputLine>, HardwareError> {
        let sys = Path::new(SYSFS_ROOT);
        Ok(match (&device.kind, self) {
            (HardwareKind::Virtual, _) => Box::new(VirtualOutput),
            (HardwareKind::Led(_) | HardwareKind::Pwm(_), Hardware::Simulated(_)) => {
                Box::new(SimulatedDimmer)
            }
            (HardwareKind::Led(name), _) => {
                Box::new(Led::open(sys, name, device.is_active_low, level)?)
            }
            (HardwareKind::Pwm(pwm), Hardware::Kernel(_, pwm_chips)) => {
                Box::new(pwm_chips.open(sys, pwm, device.is_active_low, level)?)
            }
            (_, Hardware::Kernel(chips, _)) => {
                Box::new(KernelOutput::open(&chips.find(name, device)?, level, safe)?)
            }
            (_, Hardware::Simulated(simulated)) => Box::new(simulated.output(name, device, level)?),
        })
    }

    pub(super) fn open_input(
        &self,
        name: &str,
        device: &DeviceConfig,
    ) -> Result<Box<dyn InputLine>, HardwareError> {
        match self {
            Hardware::Kernel(chips, _) => {
                Ok(Box::new(KernelInput::open(&chips.find(name, device)?)?))
            }
            Hardware::Simulated(simulated) => Ok(Box::new(simulated.request(name, device)?)),
        }
    }

    /// Presses or releases the button on a simulated input. Fails for a real input.
    pub(super) fn simulate_press(
        &self,
        device: &DeviceConfig,
        level: Level,
    ) -> Result<(), HardwareError> {
        match self {
            Hardware::Kernel(..) => Err(HardwareError::NotSimulated),
            Hardware::Simulated(simulated) => simulated.simulate_press(device, level),
        }
    }
}
