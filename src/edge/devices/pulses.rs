//! PWM and servo control for pigpio clients, which address lines by number.
//!
//! The cluster sees only a device's level, while clients specify a duty cycle or a pulse width.
//! The line's PWM channel converts between the two, using its period and its servo limits.

use std::time::Duration;

use solder_control::device::{Level, controller::Levels};

use super::{
    agent::Agent,
    handle::PinError,
    settings::{Device, Kind, Pwm},
};

/// pigpio's default PWM frequency, in hertz.
const FREQUENCY: u32 = 800;
/// The lowest and the highest frequency that pigpio supports.
const FREQUENCIES: (u32, u32) = (5, 40_000);

/// pigpio sends 50 pulses a second to a servo.
const SERVO_PERIOD: Duration = Duration::from_millis(20);

/// The pulse mode and the period that clients have chosen for a line.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Usage {
    pulses: Pulses,
    /// The period for `Pulses::Pwm`. `None`: the configured period applies.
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

    /// Returns the line's PWM channel, adjusted for `usage`. Every simulated line has a channel. Returns `None` if the
    /// line can only be on or off.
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

    /// Starts PWM with this duty cycle.
    pub(super) fn set_share(&mut self, now: Duration, line: u32, share: Level) -> Result<u32, PinError> {
        let usage = Usage { pulses: Pulses::Pwm, ..self.usage(line) };
        let level = match self.channel(line, usage) {
            Some(servo) if servo.pulses.is_some() => servo.level(servo.period.mul_f64(share.fraction())),
            Some(_) => share,
            // Duty cycles of 0 % and 100 % work without a PWM channel.
            None if share == Level::OFF || share == Level::ON => share,
            None => return Err(PinError::Refused),
        };
        self.pulse(now, line, usage, level)
    }

    /// Returns the duty cycle in millionths.
    pub(super) fn share(&self, line: u32) -> Result<u32, PinError> {
        let (usage, level) = self.pulses(line, Pulses::Pwm)?;
        let servo = self.channel(line, usage).filter(|channel| channel.pulses.is_some());
        let share = servo.map_or(level.fraction(), |servo| servo.pulse(level).div_duration_f64(servo.period));
        Ok((share * f64::from(Level::ON.as_millionths())).round() as u32)
    }

    /// Starts servo pulses of this width, clamped to the servo's configured range. Zero stops the pulses.
    pub(super) fn set_servo(&mut self, now: Duration, line: u32, pulse: Duration) -> Result<u32, PinError> {
        let usage = Usage { pulses: Pulses::Servo, ..self.usage(line) };
        let channel = self.channel(line, usage).ok_or(PinError::Refused)?;
        self.pulse(now, line, usage, channel.level(pulse))
    }

    /// Returns the servo pulse width in microseconds.
    pub(super) fn servo(&self, line: u32) -> Result<u32, PinError> {
        let (usage, level) = self.pulses(line, Pulses::Servo)?;
        let channel = self.channel(line, usage).ok_or(PinError::Refused)?;
        Ok((channel.pulse(level).as_secs_f64() * 1e6).round() as u32)
    }

    /// Sets the PWM frequency to the nearest supported value, and returns that value. The duty cycle is preserved.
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

    /// Returns the frequency that `set_share` uses, even while the line is sending servo pulses.
    pub(super) fn frequency(&self, line: u32) -> u32 {
        let channel = self.channel(line, Usage { pulses: Pulses::Pwm, ..self.usage(line) });
        channel.map_or(FREQUENCY, |channel| (1.0 / channel.period.as_secs_f64()).round() as u32)
    }

    /// Returns the line to plain on/off use.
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

    /// Marks a simulated line as dimmable while a client uses PWM or servo pulses on it.
    fn show_levels(&mut self, name: &str, has_levels: bool) {
        if self.lines.has_levels(name) == Some(false) && self.lines.is_simulated() {
            self.controller.set_levels(name, if has_levels { Levels::Dimmable } else { Levels::OnOff });
        }
    }

    /// Returns a line's usage and its current level, which rules or other clients may have changed. Fails unless the
    /// line sends this kind of pulses.
    fn pulses(&self, line: u32, pulses: Pulses) -> Result<(Usage, Level), PinError> {
        let usage = self.usage(line);
        let name = self.name_of(line).filter(|name| self.devices[name].is_output() && usage.pulses == pulses);
        let level = name.and_then(|name| self.controller.level(&name)).ok_or(PinError::NoPulses)?;
        Ok((usage, level))
    }

    fn pulse(&mut self, now: Duration, line: u32, usage: Usage, level: Level) -> Result<u32, PinError> {
        let name = self.output(line)?;
        self.show_levels(&name, true);
        // Set the level before the period. A servo rests while its pulse is too short, but would turn if it were too
        // long.
        self.switch(now, &name, level)?;
        self.set_usage(now, line, usage)
    }

    /// Records a line's usage. If the period changes, the channel is reopened at its current level.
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
