//! PWM and servo control for pigpio clients, which address lines by number.
//!
//! The cluster sees only a device's level, while clients specify a duty cycle or a pulse width.
//! The line's PWM channel converts between the two, using its period and its servo limits.
//!
//! pigpio is a GPIO daemon whose protocol Solder serves.

use std::time::Duration;

use solder_device_logic::controller::Dimming;
use solder_device_logic::{EffectError, Level};

use super::agent::{DeviceAgent, ReplySender};
use super::handle::PinError;
use super::hardware::HardwareError;
use super::settings::{DeviceConfig, HardwareKind, Pwm, PwmTarget};

/// pigpio's default PWM frequency.
const DEFAULT_FREQUENCY_HZ: u32 = 800;

/// The lowest and the highest frequency that pigpio supports.
const FREQUENCY_MIN_HZ: u32 = 5;
const FREQUENCY_MAX_HZ: u32 = 40_000;

const MICROS_PER_SECOND: f64 = 1e6;

/// pigpio sends 50 pulses a second to a servo.
const SERVO_PERIOD: Duration = Duration::from_millis(20);

/// The pulse mode and the period that clients have chosen for a line.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct PulseConfig {
    mode: PulseMode,
    /// The period for `PulseMode::Pwm`. `None`: the configured period applies.
    period: Option<Duration>,
}

impl PulseConfig {
    /// Returns the period that a configured channel gets with these choices.
    fn period_for(self, channel: &Pwm) -> Duration {
        // Only a channel that is configured as a servo keeps its period for servo pulses.
        if self.mode == PulseMode::Servo {
            return if channel.servo_range.is_some() { channel.period } else { SERVO_PERIOD };
        }

        let Some(period) = self.period else { return channel.period };
        match channel.servo_range {
            // The longest pulse has to fit.
            Some((_, longest_pulse)) => period.max(longest_pulse),
            None => period,
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum PulseMode {
    #[default]
    None,
    Pwm,
    Servo,
}

fn period(hertz: u32) -> Duration {
    Duration::from_secs(1) / hertz
}

impl DeviceAgent {
    fn pulse_config(&self, line: u32) -> PulseConfig {
        self.pins.pulse_configs.get(&line).copied().unwrap_or_default()
    }

    /// Returns the line's PWM channel, adjusted for `config`. Every simulated line has a channel.
    /// Returns `None` if the line can only be on or off.
    fn pwm_channel(&self, line: u32, config: PulseConfig) -> Option<Pwm> {
        let name = self.device_on_line(line);
        let mut channel = match name.map(|name| &self.devices[&name].kind) {
            Some(HardwareKind::Pwm(pwm)) => pwm.clone(),
            _ if self.lines.is_simulated() => {
                let period = period(DEFAULT_FREQUENCY_HZ);
                Pwm { target: PwmTarget::Gpio(line), period, servo_range: None }
            }
            _ => return None,
        };

        channel.period = config.period_for(&channel);
        Some(channel)
    }

    /// Starts PWM with this duty cycle.
    pub(super) fn set_duty_cycle(
        &mut self,
        now: Duration,
        line: u32,
        duty: Level,
        reply: &ReplySender,
    ) -> Result<(), PinError> {
        let config = PulseConfig { mode: PulseMode::Pwm, ..self.pulse_config(line) };
        // A servo's level is a position within its pulse range, so convert through the pulse width.
        let level = match self.pwm_channel(line, config) {
            Some(servo) if servo.servo_range.is_some() => {
                servo.level(servo.period.mul_f64(duty.fraction()))
            }
            Some(_) => duty,
            // Duty cycles of 0 % and 100 % work without a PWM channel.
            None if duty == Level::OFF || duty == Level::ON => duty,
            None => return Err(PinError::NotPermitted),
        };

        self.start_pulses(now, line, config, level, reply)
    }

    /// Returns the duty cycle in millionths.
    pub(super) fn duty_cycle(&self, line: u32) -> Result<u32, PinError> {
        let (config, level) = self.current_pulses(line, PulseMode::Pwm)?;
        let duty = match self.pwm_channel(line, config) {
            Some(servo) if servo.servo_range.is_some() => {
                servo.pulse(level).div_duration_f64(servo.period)
            }
            _ => level.fraction(),
        };

        Ok((duty * f64::from(Level::ON.as_millionths())).round() as u32)
    }

    /// Starts servo pulses of this width, clamped to the servo's configured range. Zero stops the
    /// pulses.
    pub(super) fn set_servo(
        &mut self,
        now: Duration,
        line: u32,
        pulse: Duration,
        reply: &ReplySender,
    ) -> Result<(), PinError> {
        let config = PulseConfig { mode: PulseMode::Servo, ..self.pulse_config(line) };
        let channel = self.pwm_channel(line, config).ok_or(PinError::NotPermitted)?;
        self.start_pulses(now, line, config, channel.level(pulse), reply)
    }

    /// Returns the servo pulse width in microseconds.
    pub(super) fn servo(&self, line: u32) -> Result<u32, PinError> {
        let (config, level) = self.current_pulses(line, PulseMode::Servo)?;
        let channel = self.pwm_channel(line, config).ok_or(PinError::NotPermitted)?;
        Ok((channel.pulse(level).as_secs_f64() * MICROS_PER_SECOND).round() as u32)
    }

    /// Sets the PWM frequency to the nearest supported value, and returns that value. The duty
    /// cycle is preserved.
    pub(super) fn set_frequency(
        &mut self,
        now: Duration,
        line: u32,
        hertz: u32,
        reply: &ReplySender,
    ) -> Result<u32, PinError> {
        let hertz = hertz.clamp(FREQUENCY_MIN_HZ, FREQUENCY_MAX_HZ);
        let config = PulseConfig { period: Some(period(hertz)), ..self.pulse_config(line) };
        if self.pwm_channel(line, config).is_none() {
            return Err(PinError::NotPermitted);
        }

        // The line has a duty cycle only while PWM is running.
        let duty = self.duty_cycle(line);
        self.set_pulse_config(now, line, config)?;

        // Writing the level counts as a command, which ends a timer or an override. So write it
        // only if the duty cycle has changed. That happens for a servo, whose level is a pulse
        // width.
        if let Ok(duty) = duty
            && self.duty_cycle(line)? != duty
        {
            self.set_duty_cycle(now, line, Level::from_millionths(duty), reply)?;
        }

        Ok(self.frequency(line))
    }

    /// Returns the frequency that `set_duty_cycle` uses, even while the line is sending servo
    /// pulses.
    pub(super) fn frequency(&self, line: u32) -> u32 {
        let config = PulseConfig { mode: PulseMode::Pwm, ..self.pulse_config(line) };
        match self.pwm_channel(line, config) {
            Some(channel) => (1.0 / channel.period.as_secs_f64()).round() as u32,
            None => DEFAULT_FREQUENCY_HZ,
        }
    }

    /// Returns the line to plain on/off use.
    pub(super) fn end_pulses(&mut self, now: Duration, line: u32) -> Result<(), PinError> {
        let config = self.pulse_config(line);
        if config.mode == PulseMode::None {
            return Ok(());
        }

        if let Some(name) = self.device_on_line(line) {
            self.set_simulated_dimming(&name, Dimming::Unsupported);
        }
        self.set_pulse_config(now, line, PulseConfig { mode: PulseMode::None, ..config })
    }

    /// Marks a simulated line as dimmable while a client uses PWM or servo pulses on it.
    fn set_simulated_dimming(&mut self, name: &str, dimming: Dimming) {
        if self.lines.is_dimmable(name) == Some(false) && self.lines.is_simulated() {
            self.controller.set_dimming(name, dimming);
        }
    }

    /// Returns a line's pulse config and its current level, which rules or other clients may have
    /// changed. Fails unless the line sends this kind of pulses.
    fn current_pulses(&self, line: u32, mode: PulseMode) -> Result<(PulseConfig, Level), PinError> {
        let config = self.pulse_config(line);
        let name = self.device_on_line(line).ok_or(PinError::NoPulses)?;
        if !self.devices[&name].is_output() || config.mode != mode {
            return Err(PinError::NoPulses);
        }

        let level = self.controller.level(&name).ok_or(PinError::NoPulses)?;
        Ok((config, level))
    }

    fn start_pulses(
        &mut self,
        now: Duration,
        line: u32,
        config: PulseConfig,
        level: Level,
        reply: &ReplySender,
    ) -> Result<(), PinError> {
        let name = self.require_output(line)?;
        self.set_simulated_dimming(&name, Dimming::Supported);

        // Set the level before the period. A servo rests while its pulse is too short, but would
        // turn if it were too long.
        self.write_level(now, &name, level, reply)?;
        self.set_pulse_config(now, line, config)
    }

    /// Records a line's pulse config. If the period changes, the channel is reopened at its current
    /// level. If the hardware refuses the new period, the old config is restored.
    fn set_pulse_config(
        &mut self,
        now: Duration,
        line: u32,
        config: PulseConfig,
    ) -> Result<(), PinError> {
        let old_config = self.pulse_config(line);
        self.pins.pulse_configs.insert(line, config);

        let Some(name) = self.device_on_line(line) else { return Ok(()) };
        let HardwareKind::Pwm(channel) = &self.devices[&name].kind else { return Ok(()) };
        let old_channel = Pwm { period: old_config.period_for(channel), ..channel.clone() };
        let new_channel = Pwm { period: config.period_for(channel), ..channel.clone() };
        if old_channel.period == new_channel.period {
            return Ok(());
        }

        self.lines.release(&name);
        let Err(error) = self.open_channel(&name, new_channel) else { return Ok(()) };
        log::warn!("cannot change the frequency of device {name}: {error}");

        self.pins.pulse_configs.insert(line, old_config);
        if let Err(error) = self.open_channel(&name, old_channel) {
            self.controller.line_lost(now, &name, EffectError::new(error));
        }
        Err(PinError::NotPermitted)
    }

    /// Opens a device at its current level, with `channel` in place of its configured channel.
    fn open_channel(&mut self, name: &str, channel: Pwm) -> Result<(), HardwareError> {
        let device =
            DeviceConfig { kind: HardwareKind::Pwm(channel), ..self.devices[name].clone() };
        let level = self.controller.level(name).unwrap_or_default();
        self.lines.drive(name, &device, level, self.controller.stopped_level(name))
    }
}
