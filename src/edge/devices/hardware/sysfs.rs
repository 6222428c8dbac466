//! Controls LEDs and PWM channels through sysfs.
//!
//! They keep their state when the process ends. A PWM channel sends one *pulse* in each *period*.
//! The kernel takes both in nanoseconds, and calls the pulse width `duty_cycle`.
//!
//! The parameter `sys` is the root of sysfs, which is `/sys` except in tests.

use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use solder_control::device::Level;

use super::sensor_channels::list_dir;
use super::{HardwareError, OutputLine};
use crate::devices::settings::Pwm;

/// An LED of `/sys/class/leds`.
pub(super) struct Led {
    brightness: PathBuf,
    max_brightness: u32,
}

impl Led {
    pub(super) fn open(sys: &Path, name: &str, level: Level) -> Result<Led, HardwareError> {
        let dir = find_led(sys, name)?;
        let max_brightness = read_number(&dir.join("max_brightness"))?;

        // The kernel controls the LED until its trigger is set to `none`.
        let trigger = dir.join("trigger");
        if trigger.exists() && !read(&trigger)?.contains("[none]") {
            write(&trigger, "none")?;
        }

        let mut led = Led { brightness: dir.join("brightness"), max_brightness };
        led.set(level).map_err(|error| write_error(&led.brightness, error))?;
        Ok(led)
    }
}

/// Returns the directory of an LED.
pub(super) fn find_led(sys: &Path, name: &str) -> Result<PathBuf, HardwareError> {
    let class_dir = sys.join("class/leds");
    let dir = class_dir.join(name);
    if name.is_empty() || !dir.is_dir() {
        return Err(HardwareError::NoSuchLed {
            name: name.to_owned(),
            known: file_names(&class_dir),
        });
    }
    Ok(dir)
}

impl OutputLine for Led {
    fn set(&mut self, level: Level) -> io::Result<()> {
        // Round up, so that the LED is lit at every level except off.
        let millionths = u64::from(level.as_millionths()) * u64::from(self.max_brightness);
        let brightness = millionths.div_ceil(u64::from(Level::ON.as_millionths()));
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
        let chip = find_chip(sys, &pwm.chip)?;
        let dir = chip.join(format!("pwm{}", pwm.channel));
        if !dir.is_dir() {
            write(&chip.join("export"), &pwm.channel.to_string())?;
        }
        set_period(&dir, pwm.period)?;

        let mut channel = PwmChannel { dir, pwm: pwm.clone(), is_active_low };
        channel.set(level).map_err(|error| write_error(&channel.dir, error))?;
        write(&channel.dir.join("enable"), "1")?;
        Ok(channel)
    }
}

fn set_period(channel_dir: &Path, period: Duration) -> Result<(), HardwareError> {
    let file = channel_dir.join("period");
    let period_ns = period.as_nanos().to_string();

    let first_attempt = fs::write(&file, &period_ns);
    if first_attempt.is_ok() {
        return Ok(());
    }

    // The period cannot be shorter than the current pulse, so clear the pulse first. The write also
    // fails if udev has not yet set the permissions of a new channel. The controller then retries
    // the device.
    write(&channel_dir.join("duty_cycle"), "0")?;
    write(&file, &period_ns)
}

impl OutputLine for PwmChannel {
    fn set(&mut self, level: Level) -> io::Result<()> {
        // Invert the pulse here, because not every chip supports the attribute `polarity`.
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
        let span = longest.saturating_sub(shortest);
        let fraction = pulse.saturating_sub(shortest).as_secs_f64() / span.as_secs_f64();
        let millionths = (fraction * f64::from(Level::ON.as_millionths())).round() as u32;

        // Zero is off, so the shortest pulse is one step longer, which is a few nanoseconds.
        Level::from_millionths(millionths.max(1))
    }
}

/// Finds a chip by its name (`pwmchip0`), whose number may change, or by its parent device
/// (`fe20c000.pwm`).
fn find_chip(sys: &Path, name: &str) -> Result<PathBuf, HardwareError> {
    let class_dir = sys.join("class/pwm");
    for (_, dir) in list_dir(&class_dir) {
        let parent = fs::read_link(dir.join("device")).unwrap_or_default();
        if dir.ends_with(name) || parent.ends_with(name) {
            return Ok(dir);
        }
    }

    Err(HardwareError::NoSuchPwmChip { name: name.to_owned(), known: file_names(&class_dir) })
}

/// Checks that the chip has this channel. It uses the channel count, because sysfs shows only
/// exported channels.
pub(super) fn check_channel(sys: &Path, pwm: &Pwm) -> Result<(), HardwareError> {
    let chip = find_chip(sys, &pwm.chip)?;
    let channels = read_number(&chip.join("npwm"))?;

    if pwm.channel >= channels {
        return Err(HardwareError::NoSuchPwmChannel {
            chip: pwm.chip.clone(),
            channel: pwm.channel,
            channels,
        });
    }
    Ok(())
}

fn file_names(dir: &Path) -> Vec<String> {
    list_dir(dir).into_iter().map(|(name, _)| name).collect()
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
    use tempfile::TempDir;

    use super::*;

    /// Creates a fake `/sys` with these files.
    fn fake_sysfs(files: &[(&str, &str)]) -> TempDir {
        let sys = TempDir::new().expect("a temporary directory");
        for (name, text) in files {
            let path = sys.path().join(name);
            fs::create_dir_all(path.parent().expect("a parent directory")).expect("free space");
            fs::write(path, text).expect("free space");
        }
        sys
    }

    fn content(sys: &TempDir, file: &str) -> String {
        fs::read_to_string(sys.path().join(file)).expect("the file exists")
    }

    fn pwm(chip: &str, channel: u32) -> Pwm {
        Pwm { chip: chip.into(), channel, period: Duration::from_millis(20), servo_range: None }
    }

    #[test]
    fn scales_levels_to_the_max_brightness_of_an_led() {
        let sys = fake_sysfs(&[
            ("class/leds/ACT/trigger", "none [mmc0] timer"),
            ("class/leds/ACT/max_brightness", "255\n"),
            ("class/leds/ACT/brightness", "255"),
        ]);

        let mut led = Led::open(sys.path(), "ACT", Level::OFF).expect("the LED exists");
        assert_eq!(content(&sys, "class/leds/ACT/trigger"), "none");
        assert_eq!(content(&sys, "class/leds/ACT/brightness"), "0");

        for (millionths, brightness) in [(1_000_000, "255"), (500_000, "128"), (1, "1")] {
            led.set(Level::from_millionths(millionths)).expect("free space");
            assert_eq!(content(&sys, "class/leds/ACT/brightness"), brightness);
        }

        let error = Led::open(sys.path(), "PWR", Level::OFF).err().expect("no such LED");
        assert!(error.to_string().contains("This board has ACT"), "{error}");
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

        let mut lamp = PwmChannel::open(sys.path(), &config, false, Level::OFF).unwrap();
        assert_eq!(attribute("period"), "20000000");
        assert_eq!(attribute("duty_cycle"), "0");
        assert_eq!(attribute("enable"), "1");
        lamp.set(quarter).expect("free space");
        assert_eq!(attribute("duty_cycle"), "5000000");

        // A program has set another frequency.
        let faster = Pwm { period: ms(4), ..config.clone() };
        PwmChannel::open(sys.path(), &faster, false, quarter).unwrap();
        assert_eq!(attribute("period"), "4000000");
        assert_eq!(attribute("duty_cycle"), "1000000");

        let servo_config = Pwm { servo_range: Some((ms(1), ms(2))), ..config.clone() };
        let mut servo = PwmChannel::open(sys.path(), &servo_config, false, Level::ON).unwrap();
        assert_eq!(attribute("duty_cycle"), "2000000");
        servo.set(Level::from_millionths(500_000)).expect("free space");
        assert_eq!(attribute("duty_cycle"), "1500000");
        servo.set(Level::OFF).expect("free space");
        assert_eq!(attribute("duty_cycle"), "0");

        let mut inverted = PwmChannel::open(sys.path(), &config, true, Level::OFF).unwrap();
        assert_eq!(attribute("duty_cycle"), "20000000");
        inverted.set(quarter).expect("free space");
        assert_eq!(attribute("duty_cycle"), "15000000");
    }

    #[test]
    fn the_error_for_a_missing_chip_lists_the_existing_chips() {
        let sys = fake_sysfs(&[("class/pwm/pwmchip0/export", "")]);

        let result = PwmChannel::open(sys.path(), &pwm("pwmchip1", 1), false, Level::OFF);

        let error = result.err().expect("no such chip");
        assert!(error.to_string().contains("This board has pwmchip0"), "{error}");
    }

    #[test]
    fn checks_hardware_without_claiming_it() {
        let sys = fake_sysfs(&[
            ("class/pwm/pwmchip0/npwm", "2\n"),
            ("class/pwm/pwmchip0/export", ""),
            ("class/leds/ACT/trigger", "none [mmc0]"),
        ]);

        check_channel(sys.path(), &pwm("pwmchip0", 1)).expect("the channel exists");
        find_led(sys.path(), "ACT").expect("the LED exists");

        let error = check_channel(sys.path(), &pwm("pwmchip0", 2)).unwrap_err();
        assert_eq!(error.to_string(), "pwmchip0 has no channel 2. It has 2, numbered from 0");
        let error = check_channel(sys.path(), &pwm("pwmchip1", 0)).unwrap_err();
        assert!(error.to_string().contains("has pwmchip0"), "{error}");
        let error = find_led(sys.path(), "").unwrap_err();
        assert!(error.to_string().contains("This board has ACT"), "{error}");

        assert_eq!(content(&sys, "class/pwm/pwmchip0/export"), "");
        assert_eq!(content(&sys, "class/leds/ACT/trigger"), "none [mmc0]");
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
