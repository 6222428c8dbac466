//! Controls LEDs through sysfs. They keep their state when the process ends.

use std::path::{Path, PathBuf};
use std::{fs, io};

use solder_device_logic::Level;

use super::sysfs::{file_names, read, read_number, write, write_error};
use super::{HardwareError, OutputLine};

/// An LED of `/sys/class/leds`.
pub(super) struct Led {
    brightness: PathBuf,
    max_brightness: u32,
    /// The LED is lit at brightness 0, like `ACT` on a Raspberry Pi 5.
    is_active_low: bool,
}

impl Led {
    pub(super) fn open(
        sys: &Path,
        name: &str,
        is_active_low: bool,
        level: Level,
    ) -> Result<Led, HardwareError> {
        let dir = find_led(sys, name)?;
        let max_brightness = read_number(&dir.join("max_brightness"))?;

        // The kernel controls the LED until its trigger is set to `none`.
        let trigger = dir.join("trigger");
        if trigger.exists() && !read(&trigger)?.contains("[none]") {
            write(&trigger, "none")?;
        }

        let mut led = Led { brightness: dir.join("brightness"), max_brightness, is_active_low };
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
        let steps = millionths.div_ceil(u64::from(Level::ON.as_millionths()));

        let brightness =
            if self.is_active_low { u64::from(self.max_brightness) - steps } else { steps };
        fs::write(&self.brightness, brightness.to_string())
    }

    fn is_dimmable(&self) -> bool {
        self.max_brightness > 1
    }
}

#[cfg(test)]
mod tests {
    use super::super::sysfs::fake::{content, fake_sysfs};
    use super::*;

    #[test]
    fn scales_levels_to_the_max_brightness_of_an_led() {
        let sys = fake_sysfs(&[
            ("class/leds/ACT/trigger", "none [mmc0] timer"),
            ("class/leds/ACT/max_brightness", "255\n"),
            ("class/leds/ACT/brightness", "255"),
        ]);

        let mut led = Led::open(sys.path(), "ACT", false, Level::OFF).expect("the LED exists");
        assert_eq!(content(&sys, "class/leds/ACT/trigger"), "none");
        assert_eq!(content(&sys, "class/leds/ACT/brightness"), "0");

        for (millionths, brightness) in [(1_000_000, "255"), (500_000, "128"), (1, "1")] {
            led.set(Level::from_millionths(millionths)).expect("free space");
            assert_eq!(content(&sys, "class/leds/ACT/brightness"), brightness);
        }

        let error = Led::open(sys.path(), "PWR", false, Level::OFF).err().expect("no such LED");
        assert!(error.to_string().contains("This board has ACT"), "{error}");
    }

    #[test]
    fn an_active_low_led_is_lit_at_brightness_zero() {
        let sys = fake_sysfs(&[
            ("class/leds/ACT/max_brightness", "255"),
            ("class/leds/ACT/brightness", "0"),
        ]);

        let mut led = Led::open(sys.path(), "ACT", true, Level::OFF).expect("the LED exists");
        assert_eq!(content(&sys, "class/leds/ACT/brightness"), "255");

        led.set(Level::ON).expect("free space");
        assert_eq!(content(&sys, "class/leds/ACT/brightness"), "0");
    }

    #[test]
    fn finds_an_led_without_claiming_it() {
        let sys = fake_sysfs(&[("class/leds/ACT/trigger", "none [mmc0]")]);

        find_led(sys.path(), "ACT").expect("the LED exists");
        assert_eq!(content(&sys, "class/leds/ACT/trigger"), "none [mmc0]");

        let error = find_led(sys.path(), "").unwrap_err();
        assert!(error.to_string().contains("This board has ACT"), "{error}");
    }
}
