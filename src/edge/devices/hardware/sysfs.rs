//! Controls LEDs and PWM channels through sysfs.
//!
//! They keep their state when the process ends.

use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use solder_control::device::Level;

use super::sensor_channels::entries;
use super::{HardwareError, OutputLine};
use crate::devices::settings::Pwm;

/// An LED of `/sys/class/leds`.
pub(super) struct Led {
    brightness: PathBuf,
    max_brightness: u32,
}

impl Led {
    pub(super) fn open(sys: &Path, name: &str, level: Level) -> Result<Led, HardwareError> {
        let folder = led(sys, name)?;
        let max_brightness = read_number(&folder.join("max_brightness"))?;
        // The kernel controls the LED until its trigger is set to `none`.
        let trigger = folder.join("trigger");
        if trigger.exists() && !read(&trigger)?.contains("[none]") {
            write(&trigger, "none")?;
        }
        let mut led = Led { brightness: folder.join("brightness"), max_brightness };
        led.set(level).map_err(|error| write_error(&led.brightness, error))?;
        Ok(led)
    }
}

/// The folder of an LED.
pub(super) fn led(sys: &Path, name: &str) -> Result<PathBuf, HardwareError> {
    let all = sys.join("class/leds");
    let folder = Some(all.join(name)).filter(|folder| !name.is_empty() && folder.is_dir());
    folder.ok_or_else(|| HardwareError::NoSuchLed { name: name.to_owned(), known: names(&all) })
}

impl OutputLine for Led {
    fn set(&mut self, level: Level) -> io::Result<()> {
        let fraction_of_max = u64::from(level.as_millionths()) * u64::from(self.max_brightness);
        let brightness = fraction_of_max.div_ceil(u64::from(Level::ON.as_millionths()));
        fs::write(&self.brightness, brightness.to_string())
    }

    fn is_dimmable(&self) -> bool {
        self.max_brightness > 1
    }
}

/// A channel of `/sys/class/pwm`.
pub(super) struct PwmChannel {
    dir: PathBuf,
    pwm: Pwm,
    is_active_low: bool,
}

impl PwmChannel {
    pub(super) fn open(
        sys: &Path,
        pwm: &Pwm,
        is_active_low: bool,
        level: Level,
    ) -> Result<Self, HardwareError> {
        let chip = chip(sys, &pwm.chip)?;
        let dir = chip.join(format!("pwm{}", pwm.channel));
        if !dir.is_dir() {
            write(&chip.join("export"), &pwm.channel.to_string())?;
        }
        let (period, length) = (dir.join("period"), pwm.period.as_nanos().to_string());
        if fs::write(&period, &length).is_err() {
            // The period cannot be shorter than the current pulse, so clear the pulse first. The
            // write also fails if udev has not yet set the permissions of a new channel. The
            // controller then retries the device.
            write(&dir.join("duty_cycle"), "0")?;
            write(&period, &length)?;
        }
        let mut channel = PwmChannel { dir, pwm: pwm.clone(), is_active_low };
        channel.set(level).map_err(|error| write_error(&channel.dir, error))?;
        write(&channel.dir.join("enable"), "1")?;
        Ok(channel)
    }
}

impl OutputLine for PwmChannel {
    fn set(&mut self, level: Level) -> io::Result<()> {
        // Not every chip supports the attribute `polarity`.
        let pulse = self.pwm.pulse(level);
        let high = if self.is_active_low { self.pwm.period.saturating_sub(pulse) } else { pulse };
        fs::write(self.dir.join("duty_cycle"), high.as_nanos().to_string())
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
    pub(in crate::devices) fn pulse(&self, level: Level) -> Duration {
        // "Off" sends no pulses at all, which lets a servo rest.
        if !level.is_on() {
            return Duration::ZERO;
        }
        let (shortest, longest) = self.range();
        shortest + longest.saturating_sub(shortest).mul_f64(level.fraction())
    }

    /// Returns the level for this pulse width, clamped to the configured range.
    pub(in crate::devices) fn level(&self, pulse: Duration) -> Level {
        if pulse.is_zero() {
            return Level::OFF;
        }
        let (shortest, longest) = self.range();
        let fraction_of_max = pulse.saturating_sub(shortest).as_secs_f64()
            / longest.saturating_sub(shortest).as_secs_f64();
        // Zero is off, so the shortest pulse is one step longer, which is a few nanoseconds.
        let millionths = (fraction_of_max * f64::from(Level::ON.as_millionths())).round() as u32;
        Level::from_millionths(millionths.max(1))
    }
}

/// Finds a chip by its name (`pwmchip0`), whose number may change, or by its parent device
/// (`fe20c000.pwm`).
fn chip(sys: &Path, name: &str) -> Result<PathBuf, HardwareError> {
    let all = sys.join("class/pwm");
    let is_match = |path: &PathBuf| {
        let device = fs::read_link(path.join("device")).unwrap_or_default();
        path.ends_with(name) || device.ends_with(name)
    };
    let found = entries(&all).into_iter().map(|(_, path)| path).find(is_match);
    found.ok_or_else(|| HardwareError::NoSuchPwmChip { name: name.to_owned(), known: names(&all) })
}

/// Checks that the chip has this channel. It uses the channel count, because sysfs shows only
/// exported channels.
pub(super) fn check_channel(sys: &Path, pwm: &Pwm) -> Result<(), HardwareError> {
    let channels = read_number(&chip(sys, &pwm.chip)?.join("npwm"))?;
    if pwm.channel >= channels {
        return Err(HardwareError::NoSuchPwmChannel {
            chip: pwm.chip.clone(),
            channel: pwm.channel,
            channels,
        });
    }
    Ok(())
}

fn names(folder: &Path) -> Vec<String> {
    entries(folder).into_iter().map(|(name, _)| name).collect()
}

fn read_number(path: &Path) -> Result<u32, HardwareError> {
    let text = read(path)?;
    text.trim().parse().map_err(|_| HardwareError::NotANumber { path: path.to_owned(), text })
}

fn read(path: &Path) -> Result<String, HardwareError> {
    fs::read_to_string(path).map_err(|error| HardwareError::Read { path: path.to_owned(), error })
}

fn write(path: &Path, text: &str) -> Result<(), HardwareError> {
    fs::write(path, text).map_err(|error| write_error(path, error))
}

fn write_error(path: &Path, error: io::Error) -> HardwareError {
    HardwareError::Write { path: path.to_owned(), error }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Creates a fake `/sys` with these files.
    fn sys(files: &[(&str, &str)]) -> tempfile::TempDir {
        let dir = tempfile::TempDir::new().expect("a temporary directory");
        for (name, text) in files {
            let path = dir.path().join(name);
            fs::create_dir_all(path.parent().expect("it has one")).expect("free space");
            fs::write(path, text).expect("free space");
        }
        dir
    }

    #[test]
    fn an_led_has_as_many_levels_as_the_kernel_says() {
        let led = "class/leds/ACT";
        let files =
            [("trigger", "none [mmc0] timer"), ("max_brightness", "255\n"), ("brightness", "255")];
        let files = files.map(|(name, text)| (format!("{led}/{name}"), text));
        let dir = sys(&files.each_ref().map(|(name, text)| (name.as_str(), *text)));
        let is =
            |name: &str| fs::read_to_string(dir.path().join(led).join(name)).expect("it is there");
        let mut act = Led::open(dir.path(), "ACT", Level::OFF).expect("it is there");
        assert_eq!((is("trigger"), is("brightness")), ("none".into(), "0".into()));
        for (millionths, brightness) in [(1_000_000, "255"), (500_000, "128"), (1, "1")] {
            act.set(Level::from_millionths(millionths)).expect("free space");
            assert_eq!(is("brightness"), brightness);
        }
        let error = Led::open(dir.path(), "PWR", Level::OFF).map(drop).expect_err("another name");
        assert!(error.to_string().contains("This board has ACT"), "{error}");
    }

    #[test]
    fn pulses_follow_the_level() {
        let dir =
            sys(&[("class/pwm/pwmchip0/pwm1/period", "0"), ("class/pwm/pwmchip0/export", "")]);
        let is = |name: &str| {
            fs::read_to_string(dir.path().join("class/pwm/pwmchip0/pwm1").join(name))
                .expect("it is there")
        };
        let ms = Duration::from_millis;
        let pwm = Pwm { chip: "pwmchip0".into(), channel: 1, period: ms(20), servo_range: None };
        let mut lamp = PwmChannel::open(dir.path(), &pwm, false, Level::OFF).expect("it is there");
        assert_eq!(
            (is("period"), is("duty_cycle"), is("enable")),
            ("20000000".into(), "0".into(), "1".into())
        );
        lamp.set(Level::from_millionths(250_000)).expect("free space");
        assert_eq!(is("duty_cycle"), "5000000");
        // A program has set another frequency.
        let faster = Pwm { period: ms(4), ..pwm.clone() };
        PwmChannel::open(dir.path(), &faster, false, Level::from_millionths(250_000))
            .expect("it is there");
        assert_eq!((is("period"), is("duty_cycle")), ("4000000".into(), "1000000".into()));
        let mut servo = PwmChannel::open(
            dir.path(),
            &Pwm { servo_range: Some((ms(1), ms(2))), ..pwm.clone() },
            false,
            Level::ON,
        )
        .expect("there");
        assert_eq!(is("duty_cycle"), "2000000");
        servo.set(Level::from_millionths(500_000)).expect("free space");
        assert_eq!(is("duty_cycle"), "1500000");
        servo.set(Level::OFF).expect("free space");
        assert_eq!(is("duty_cycle"), "0");
        let mut inverted = PwmChannel::open(dir.path(), &pwm, true, Level::OFF).expect("there");
        assert_eq!(is("duty_cycle"), "20000000");
        inverted.set(Level::from_millionths(250_000)).expect("free space");
        assert_eq!(is("duty_cycle"), "15000000");
        let missing = PwmChannel::open(
            dir.path(),
            &Pwm { chip: "pwmchip1".into(), ..pwm },
            false,
            Level::OFF,
        );
        assert!(
            missing
                .map(drop)
                .is_err_and(|error| error.to_string().contains("This board has pwmchip0"))
        );
    }

    #[test]
    fn what_is_there_can_be_found_without_taking_it() {
        let dir = sys(&[
            ("class/pwm/pwmchip0/npwm", "2\n"),
            ("class/pwm/pwmchip0/export", ""),
            ("class/leds/ACT/trigger", "none [mmc0]"),
        ]);
        let pwm = |chip: &str, channel| Pwm {
            chip: chip.into(),
            channel,
            period: Duration::ZERO,
            servo_range: None,
        };
        check_channel(dir.path(), &pwm("pwmchip0", 1)).expect("the channel exists");
        let missing = check_channel(dir.path(), &pwm("pwmchip0", 2));
        assert_eq!(
            missing.unwrap_err().to_string(),
            "pwmchip0 has no channel 2. It has 2, numbered from 0"
        );
        assert!(
            check_channel(dir.path(), &pwm("pwmchip1", 0))
                .is_err_and(|error| error.to_string().contains("has pwmchip0"))
        );
        assert!(led(dir.path(), "ACT").is_ok());
        assert!(
            led(dir.path(), "")
                .is_err_and(|error| error.to_string().contains("This board has ACT"))
        );
        let file = |name: &str| {
            fs::read_to_string(dir.path().join("class").join(name)).expect("it is there")
        };
        assert_eq!(
            (file("pwm/pwmchip0/export"), file("leds/ACT/trigger")),
            ("".into(), "none [mmc0]".into())
        );
    }

    #[test]
    fn a_channel_gives_the_pulse_that_a_program_wants() {
        let us = Duration::from_micros;
        let lamp =
            Pwm { chip: "pwmchip0".into(), channel: 1, period: us(20_000), servo_range: None };
        let servo = Pwm { servo_range: Some((us(600), us(2400))), ..lamp.clone() };
        for (pwm, wanted, given) in [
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
            let pulse = pwm.pulse(pwm.level(us(wanted)));
            assert!(
                pulse.abs_diff(us(given)) < Duration::from_nanos(10),
                "{wanted} of {pwm:?}: {pulse:?}"
            );
        }
    }
}
