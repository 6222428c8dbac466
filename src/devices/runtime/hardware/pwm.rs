//! Controls one PWM channel through sysfs. It keeps its state when the process ends.
//!
//! A channel sends one *pulse* in each *period*. The kernel takes both in nanoseconds, and calls
//! the pulse width `duty_cycle`.
//!
//! The line is high during `duty_cycle`, or low if the channel's `polarity` is `inversed`. Solder
//! adapts the pulse and leaves the polarity alone. Some chips cannot change it, and others only
//! while the channel is disabled, when its level is undefined.

use std::io;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use solder_device_logic::Level;

use super::pwm_names::ChannelPath;
use super::sysfs::{read, read_attribute, write};
use super::{HardwareError, OutputLine};
use crate::settings::Pwm;

/// A channel of `/sys/class/pwm`.
#[derive(Clone)]
pub(super) struct PwmChannel {
    pub(super) path: ChannelPath,
    pub(super) pwm: Pwm,
    pub(super) is_active_low: bool,
}

impl PwmChannel {
    /// Sets the period and the level of an exported channel, and enables it.
    pub(super) fn start(&self, level: Level) -> Result<(), HardwareError> {
        let dir = self.path.dir();

        // The kernel rejects a period that is shorter than the current pulse.
        let pulse_ns: u64 = read_attribute(&dir.join("duty_cycle")).parse().unwrap_or(0);
        if Duration::from_nanos(pulse_ns) > self.pwm.period {
            self.write_pulse(level)?;
        }

        self.write_period()?;
        self.write_pulse(level)?;
        write(&dir.join("enable"), "1")
    }

    pub(super) fn write_period(&self) -> Result<(), HardwareError> {
        write(&self.path.dir().join("period"), &self.pwm.period.as_nanos().to_string())
    }

    fn write_pulse(&self, level: Level) -> Result<(), HardwareError> {
        let dir = self.path.dir();
        let is_on_during_duty = self.is_active_low == is_inversed(&dir)?;

        let pulse = self.pwm.pulse(level);
        let duty = if is_on_during_duty { pulse } else { self.pwm.period.saturating_sub(pulse) };
        write(&dir.join("duty_cycle"), &duty.as_nanos().to_string())
    }
}

/// Tells whether the channel in `dir` is low during its `duty_cycle`.
pub(super) fn is_inversed(dir: &Path) -> Result<bool, HardwareError> {
    let path = dir.join("polarity");
    if !path.exists() {
        return Ok(false);
    }

    match read(&path)?.trim() {
        "normal" => Ok(false),
        "inversed" => Ok(true),
        _ => Err(HardwareError::UnknownPwmPolarity { path }),
    }
}

impl OutputLine for Rc<PwmChannel> {
    fn set(&mut self, level: Level) -> io::Result<()> {
        self.write_pulse(level).map_err(io::Error::other)
    }

    fn is_dimmable(&self) -> bool {
        true
    }
}

impl Pwm {
    /// The pulse widths at 0 % and 100 %.
    fn range(&self) -> (Duration, Duration) {
        self.servo_range.unwrap_or((Duration::ZERO, self.period))
    }

    /// How long the channel is on in each period.
    pub(crate) fn pulse(&self, level: Level) -> Duration {
        // "Off" sends no pulses at all, which lets a servo rest.
        if !level.is_on() {
            return Duration::ZERO;
        }

        let (shortest, longest) = self.range();
        shortest + longest.saturating_sub(shortest).mul_f64(level.fraction())
    }

    /// Returns the level for this pulse width, clamped to the configured range.
    pub(crate) fn level(&self, pulse: Duration) -> Level {
        if pulse.is_zero() {
            return Level::OFF;
        }

        let (shortest, longest) = self.range();
        let span = longest.saturating_sub(shortest);
        let fraction = pulse.saturating_sub(shortest).as_secs_f64() / span.as_secs_f64();
        let millionths = (fraction * f64::from(Level::ON.as_millionths())).round() as u32;

        // Zero is off, so the shortest pulse is one step longer, which is a few nanoseconds.
        Level::from_millionths(millionths.max(1))
    }
}

#[cfg(test)]
mod tests {
    use super::super::PwmChips;
    use super::super::sysfs::fake::{content, fake_sysfs};
    use super::*;
    use crate::settings::PwmTarget;

    fn pwm(chip: &str, channel: u32) -> Pwm {
        let target = PwmTarget::Channel { chip: chip.into(), channel };
        Pwm { target, period: Duration::from_millis(20), servo_range: None }
    }

    #[test]
    fn pulses_follow_the_level() {
        let sys = fake_sysfs(&[
            ("class/pwm/pwmchip0/pwm1/period", "0"),
            ("class/pwm/pwmchip0/export", ""),
        ]);
        let attribute = |name: &str| content(&sys, &format!("class/pwm/pwmchip0/pwm1/{name}"));
        let ms = Duration::from_millis;
        let quarter = Level::from_millionths(250_000);
        let config = pwm("pwmchip0", 1);
        let chips = PwmChips::default();

        let mut lamp = chips.open(sys.path(), &config, false, Level::OFF).unwrap();
        assert_eq!(attribute("period"), "20000000");
        assert_eq!(attribute("duty_cycle"), "0");
        assert_eq!(attribute("enable"), "1");
        lamp.set(quarter).expect("free space");
        assert_eq!(attribute("duty_cycle"), "5000000");

        // A program has set another frequency.
        let faster = Pwm { period: ms(4), ..config.clone() };
        chips.open(sys.path(), &faster, false, quarter).unwrap();
        assert_eq!(attribute("period"), "4000000");
        assert_eq!(attribute("duty_cycle"), "1000000");

        let servo_config = Pwm { servo_range: Some((ms(1), ms(2))), ..config.clone() };
        let mut servo = chips.open(sys.path(), &servo_config, false, Level::ON).unwrap();
        assert_eq!(attribute("duty_cycle"), "2000000");
        servo.set(Level::from_millionths(500_000)).expect("free space");
        assert_eq!(attribute("duty_cycle"), "1500000");
        servo.set(Level::OFF).expect("free space");
        assert_eq!(attribute("duty_cycle"), "0");

        let mut inverted = chips.open(sys.path(), &config, true, Level::OFF).unwrap();
        assert_eq!(attribute("duty_cycle"), "20000000");
        inverted.set(quarter).expect("free space");
        assert_eq!(attribute("duty_cycle"), "15000000");
    }

    #[test]
    fn pulses_make_up_for_the_polarity() {
        for (polarity, is_active_low, off_ns, quarter_ns) in [
            ("normal\n", false, "0", "5000000"),
            ("normal\n", true, "20000000", "15000000"),
            ("inversed\n", false, "20000000", "15000000"),
            ("inversed\n", true, "0", "5000000"),
        ] {
            let sys = fake_sysfs(&[("class/pwm/pwmchip0/pwm1/polarity", polarity)]);
            let attribute = |name: &str| content(&sys, &format!("class/pwm/pwmchip0/pwm1/{name}"));
            let config = pwm("pwmchip0", 1);
            let chips = PwmChips::default();

            let mut heater = chips.open(sys.path(), &config, is_active_low, Level::OFF).unwrap();
            assert_eq!(attribute("duty_cycle"), off_ns);
            assert_eq!(attribute("enable"), "1");

            heater.set(Level::from_millionths(250_000)).expect("free space");
            assert_eq!(attribute("duty_cycle"), quarter_ns);
            assert_eq!(attribute("polarity"), polarity);
        }
    }

    #[test]
    fn pulse_widths_round_trip_within_the_range() {
        let us = Duration::from_micros;
        let lamp = pwm("pwmchip0", 1);
        let servo = Pwm { servo_range: Some((us(600), us(2400))), ..lamp.clone() };

        for (pwm, requested_us, expected_us) in [
            (&lamp, 0, 0),
            (&lamp, 1500, 1500),
            (&lamp, 1501, 1501),
            (&lamp, 30_000, 20_000),
            (&servo, 0, 0),
            (&servo, 500, 600),
            (&servo, 1500, 1500),
            (&servo, 1701, 1701),
            (&servo, 2500, 2400),
        ] {
            let pulse = pwm.pulse(pwm.level(us(requested_us)));

            let deviation = pulse.abs_diff(us(expected_us));
            assert!(deviation < Duration::from_nanos(10), "{requested_us} of {pwm:?}: {pulse:?}");
        }
    }
}
