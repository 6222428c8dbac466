//! Outputs on the kernel's GPIO lines.
//!
//! Some kernels, such as Debian's on a Raspberry Pi, turn an output into an input when its process
//! ends. Only the line's pull resistor holds it then. A killed process cannot prepare for that, so
//! an output has a pull towards its safe level for as long as it is open.

use std::io;
use std::path::PathBuf;
use std::task::{Context, Poll};

use gpiocdev::chip::Chip;
use gpiocdev::line::Direction;
use solder_device_logic::{Bias, Level};

use super::kernel::{FoundLine, KernelLine, Usage};
use super::{HardwareError, OutputLine};
use crate::settings::{DeviceConfig, Drive, HardwareKind};

pub(super) struct KernelOutput {
    /// Declared before `check`, so that the line is released first.
    line: KernelLine,
    check: ReleaseCheck,
    level: Level,
}

/// When it is dropped, warns if nothing is known to hold the released line.
struct ReleaseCheck {
    name: String,
    device: DeviceConfig,
    chip: PathBuf,
    offset: u32,
    /// The kernel accepts a request for a pull that the chip lacks, so this is true only for chips
    /// that are known.
    has_resistors: bool,
    safe: Level,
    /// What the kernel has accepted.
    bias: Bias,
}

impl KernelOutput {
    /// Requests the line, which starts at `level`.
    pub(super) fn open(
        found: &FoundLine,
        level: Level,
        safe: Level,
    ) -> Result<KernelOutput, HardwareError> {
        let FoundLine { name, device, .. } = *found;

        let mut bias = choose_bias(device, safe);
        let line = match found.request(Usage::Output(level), bias) {
            Err(HardwareError::RequestLine { error, .. }) if bias != device.bias => {
                bias = device.bias;
                let line = found.request(Usage::Output(level), bias)?;
                warn_of_refused_pull(name, device, safe, &error);
                line
            }
            result => result?,
        };

        let check = ReleaseCheck {
            name: name.to_owned(),
            device: device.clone(),
            chip: found.chip.path().to_owned(),
            offset: found.offset,
            has_resistors: found.is_on_pi,
            safe,
            bias,
        };
        Ok(KernelOutput { line, check, level })
    }
}

impl OutputLine for KernelOutput {
    fn set(&mut self, level: Level) -> io::Result<()> {
        self.line.set(level)?;
        self.level = level;
        Ok(())
    }

    fn set_safe_level(&mut self, safe: Level) {
        let check = &mut self.check;
        if safe == check.safe {
            return;
        }
        check.safe = safe;

        let bias = choose_bias(&check.device, safe);
        match self.line.set_bias(self.level, bias) {
            Ok(()) => check.bias = bias,
            Err(error) => warn_of_refused_pull(&check.name, &check.device, safe, &error),
        }
    }

    fn poll_lost(&mut self, context: &mut Context<'_>) -> Poll<io::Error> {
        self.line.poll_lost(context)
    }
}

impl Drop for ReleaseCheck {
    fn drop(&mut self) {
        let is_held = self.has_resistors && self.bias == pull_towards(&self.device, self.safe);
        // Programs turn free lines into inputs on purpose.
        let is_free_line = self.name == self.device.line;
        if is_held || is_free_line {
            return;
        }

        let info = Chip::from_path(&self.chip).and_then(|chip| chip.line_info(self.offset));
        if info.is_ok_and(|info| info.direction == Direction::Input) {
            log::warn!(
                "device {}: the kernel has turned {} into an input, so it may not stay {}. {}",
                self.name,
                self.device.line,
                self.safe,
                resistor_advice(&self.device, self.safe)
            );
        }
    }
}

/// The config's `bias` wins. An output that drives only one voltage needs its line to float to the
/// other, so it gets no pull against that.
fn choose_bias(device: &DeviceConfig, safe: Level) -> Bias {
    match (device.bias, &device.kind, pull_towards(device, safe)) {
        (Bias::AsIs, HardwareKind::Output(Drive::OpenDrain), Bias::PullDown)
        | (Bias::AsIs, HardwareKind::Output(Drive::OpenSource), Bias::PullUp) => Bias::AsIs,
        (Bias::AsIs, _, pull) => pull,
        (configured, ..) => configured,
    }
}

fn pull_towards(device: &DeviceConfig, level: Level) -> Bias {
    if level.is_on() == device.is_active_low { Bias::PullDown } else { Bias::PullUp }
}

fn warn_of_refused_pull(name: &str, device: &DeviceConfig, safe: Level, error: &io::Error) {
    log::warn!(
        "device {name}: the chip has no pull resistor to keep {} {safe} while Solder is stopped: \
         {error}. {}",
        device.line,
        resistor_advice(device, safe)
    );
}

fn resistor_advice(device: &DeviceConfig, safe: Level) -> &'static str {
    if pull_towards(device, safe) == Bias::PullUp {
        "Connect a pull-up resistor"
    } else {
        "Connect a pull-down resistor"
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pulls_towards_the_safe_level_unless_that_would_disturb_the_output() {
        for (drive, is_active_low, bias, safe, expected) in [
            (Drive::PushPull, false, Bias::AsIs, Level::OFF, Bias::PullDown),
            (Drive::PushPull, true, Bias::AsIs, Level::OFF, Bias::PullUp),
            (Drive::PushPull, false, Bias::AsIs, Level::ON, Bias::PullUp),
            (Drive::PushPull, true, Bias::AsIs, Level::ON, Bias::PullDown),
            (Drive::PushPull, true, Bias::None, Level::OFF, Bias::None),
            (Drive::OpenDrain, true, Bias::AsIs, Level::OFF, Bias::PullUp),
            (Drive::OpenDrain, false, Bias::AsIs, Level::OFF, Bias::AsIs),
            (Drive::OpenSource, false, Bias::AsIs, Level::OFF, Bias::PullDown),
            (Drive::OpenSource, true, Bias::AsIs, Level::OFF, Bias::AsIs),
        ] {
            let output = DeviceConfig::new("GPIO17", HardwareKind::Output(drive));
            let device = DeviceConfig { is_active_low, bias, ..output };
            assert_eq!(choose_bias(&device, safe), expected, "{device:?} {safe}");
        }
    }
}
