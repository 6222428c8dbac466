//! PWM and servos by the numbers of their lines, for programs that know no devices.
//!
//! A device has one level, which is what the cluster sees. Programs speak of pulses: a share of the period, or a length. The channel of
//! the line, with its period and the limits of its servo, translates between the two.

use std::time::Duration;

use super::{
    agent::Agent,
    handle::PinError,
    settings::{Device, Kind, Pwm},
};
use crate::device::{Level, controller::Levels};

/// pigpio's frequency, in hertz, of lines for which programs have set none.
const FREQUENCY: u32 = 800;
/// The lowest and the highest frequency that pigpio has.
const FREQUENCIES: (u32, u32) = (5, 40_000);

/// pigpio sends 50 pulses a second to a servo.
const SERVO_PERIOD: Duration = Duration::from_millis(20);

/// What programs have chosen for a line.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Usage {
    pulses: Pulses,
    /// The period of `Pulses::Pwm`. `None`: that of the settings.
    period: Option<Duration>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Pulses {
    #[default]
    None,
    Pwm,
    Servo,
}

fn period(hertz: u32) -> Duration {
    Duration::from_secs(1) / hertz
}

impl Agent {
    fn usage(&self, line: u32) -> Usage {
        self.pins.usages.get(&line).copied().unwrap_or_default()
    }

    /// The channel of a line that is used in this way. Each simulated line has one. `None`: the line is only off or on.
    fn channel(&self, line: u32, usage: Usage) -> Option<Pwm> {
        let name = self.name_of(line);
        let mut channel = match name.map(|name| &self.devices[&name].kind) {
            Some(Kind::Pwm(pwm)) => pwm.clone(),
            _ if self.lines.is_simulated() => {
                Pwm { chip: String::new(), channel: line, period: period(FREQUENCY), pulses: None }
            }
            _ => return None,
        };
        channel.period = match (usage, channel.pulses) {
            (Usage { pulses: Pulses::Servo, .. }, None) => SERVO_PERIOD,
            (Usage { pulses: Pulses::Servo, .. } | Usage { period: None, .. }, _) => channel.period,
            // The longest pulse has to fit.
            (Usage { period: Some(period), .. }, pulses) => period.max(pulses.unwrap_or_default().1),
        };
        Some(channel)
    }

    /// Pulses that take this share of the period.
    pub(super) fn set_share(&mut self, now: Duration, line: u32, share: Level) -> Result<u32, PinError> {
        let usage = Usage { pulses: Pulses::Pwm, ..self.usage(line) };
        let level = match self.channel(line, usage) {
            Some(servo) if servo.pulses.is_some() => servo.level(servo.period.mul_f64(share.fraction())),
            Some(_) => share,
            // Any output can be off or on all the time.
            None if share == Level::OFF || share == Level::ON => share,
            None => return Err(PinError::Refused),
        };
        self.pulse(now, line, usage, level)
    }

    /// The share in millionths.
    pub(super) fn share(&self, line: u32) -> Result<u32, PinError> {
        let (usage, level) = self.pulses(line, Pulses::Pwm)?;
        let servo = self.channel(line, usage).filter(|channel| channel.pulses.is_some());
        let share = servo.map_or(level.fraction(), |servo| servo.pulse(level).div_duration_f64(servo.period));
        Ok((share * f64::from(Level::ON.as_millionths())).round() as u32)
    }

    /// Pulses of this length, which the settings of a servo may limit. Zero ends them.
    pub(super) fn set_servo(&mut self, now: Duration, line: u32, pulse: Duration) -> Result<u32, PinError> {
        let usage = Usage { pulses: Pulses::Servo, ..self.usage(line) };
        let channel = self.channel(line, usage).ok_or(PinError::Refused)?;
        self.pulse(now, line, usage, channel.level(pulse))
    }

    /// The length in microseconds.
    pub(super) fn servo(&self, line: u32) -> Result<u32, PinError> {
        let (usage, level) = self.pulses(line, Pulses::Servo)?;
        let channel = self.channel(line, usage).ok_or(PinError::Refused)?;
        Ok((channel.pulse(level).as_secs_f64() * 1e6).round() as u32)
    }

    /// Sets the frequency of `set_share`, or the nearest that there is, and returns it. The pulses keep their share.
    pub(super) fn set_frequency(&mut self, now: Duration, line: u32, hertz: u32) -> Result<u32, PinError> {
        let (lowest, highest) = FREQUENCIES;
        let usage = Usage { period: Some(period(hertz.clamp(lowest, highest))), ..self.usage(line) };
        let share = self.share(line);
        self.channel(line, usage).ok_or(PinError::Refused)?;
        self.set_usage(now, line, usage)?;
        if let Ok(share) = share {
            self.set_share(now, line, Level::millionths(share))?;
        }
        Ok(self.frequency(line))
    }

    /// That of `set_share`, also while the line has the pulses of a servo.
    pub(super) fn frequency(&self, line: u32) -> u32 {
        let channel = self.channel(line, Usage { pulses: Pulses::Pwm, ..self.usage(line) });
        channel.map_or(FREQUENCY, |channel| (1.0 / channel.period.as_secs_f64()).round() as u32)
    }

    /// The line is only off or on from now on.
    pub(super) fn end_pulses(&mut self, now: Duration, line: u32) -> Result<u32, PinError> {
        let usage = self.usage(line);
        if usage.pulses == Pulses::None {
            return Ok(0);
        }
        if let Some(name) = self.name_of(line) {
            self.show_levels(&name, false);
        }
        self.set_usage(now, line, Usage { pulses: Pulses::None, ..usage })
    }

    /// A simulated line has levels between off and on as long as a program uses its pulses.
    fn show_levels(&mut self, name: &str, has_levels: bool) {
        if self.lines.has_levels(name) == Some(false) && self.lines.is_simulated() {
            self.controller.set_levels(name, if has_levels { Levels::Dimmable } else { Levels::OnOff });
        }
    }

    /// How programs use the pulses of a line, and its level, which rules and other clients may have changed.
    fn pulses(&self, line: u32, pulses: Pulses) -> Result<(Usage, Level), PinError> {
        let usage = self.usage(line);
        let name = self.name_of(line).filter(|name| self.devices[name].is_output() && usage.pulses == pulses);
        let level = name.and_then(|name| self.controller.level(&name)).ok_or(PinError::NoPulses)?;
        Ok((usage, level))
    }

    fn pulse(&mut self, now: Duration, line: u32, usage: Usage, level: Level) -> Result<u32, PinError> {
        let name = self.output(line)?;
        self.show_levels(&name, true);
        // The level comes before the period: a servo rests while its pulse is too short, and would turn if it were too long.
        self.switch(now, &name, level)?;
        self.set_usage(now, line, usage)
    }

    /// Channels whose period changes begin anew, with their present level.
    fn set_usage(&mut self, now: Duration, line: u32, usage: Usage) -> Result<u32, PinError> {
        let before = self.usage(line);
        let channels = (self.channel(line, before), self.channel(line, usage));
        self.pins.usages.insert(line, usage);
        let (Some(name), (Some(old), Some(new))) = (self.name_of(line), channels) else { return Ok(0) };
        let device = self.devices[&name].clone();
        if !matches!(device.kind, Kind::Pwm(_)) || old.period == new.period {
            return Ok(0);
        }
        let with = |pwm| Device { kind: Kind::Pwm(pwm), ..device.clone() };
        let level = self.controller.level(&name).unwrap_or_default();
        self.lines.release(&name);
        let mut taken = self.lines.drive(&name, &with(new), level);
        let is_refused = taken.is_err();
        if let Err(error) = &taken {
            log::warn!("device {name} keeps its frequency: {error}");
            self.pins.usages.insert(line, before);
            taken = self.lines.drive(&name, &with(old), level);
        }
        if let Err(error) = taken {
            self.controller.lost(now, &name, error);
        }
        if is_refused { Err(PinError::Refused) } else { Ok(0) }
    }
}
