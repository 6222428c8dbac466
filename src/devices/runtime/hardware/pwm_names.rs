//! Finds the PWM channel that a config names, as `CHIP:CHANNEL` or as a Raspberry Pi's GPIO line.
//!
//! The numbers in `pwmchip0` change between kernels, and a Pi 5 has another chip for its fan. So
//! the chip of a GPIO line is recognized by its hardware address. The device tree then tells
//! whether an overlay has connected the chip to that line.

use std::fs;
use std::path::{Path, PathBuf};

use super::HardwareError;
use super::sysfs::{file_names, list_dir, read_attribute, read_number};
use crate::settings::PwmTarget;

/// How the device name of the header's PWM chip ends on a Pi 5 (`1f00098000.pwm`), and on earlier
/// models (`fe20c000.pwm`). The start of the address differs between models.
const RP1_DEVICE_SUFFIX: &str = "0098000.pwm";
const BCM_DEVICE_SUFFIX: &str = "20c000.pwm";

/// A line of the pin header that has hardware PWM.
struct HeaderLine {
    gpio: u32,
    rp1_channel: u32,
    bcm_channel: u32,
    /// The parameter `func` of the overlay.
    function: u32,
}

const HEADER_LINES: [HeaderLine; 4] = [
    HeaderLine { gpio: 12, rp1_channel: 0, bcm_channel: 0, function: 4 },
    HeaderLine { gpio: 13, rp1_channel: 1, bcm_channel: 1, function: 4 },
    HeaderLine { gpio: 18, rp1_channel: 2, bcm_channel: 0, function: 2 },
    HeaderLine { gpio: 19, rp1_channel: 3, bcm_channel: 1, function: 2 },
];

/// Where a channel is in sysfs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ChannelPath {
    pub(super) chip: PathBuf,
    pub(super) number: u32,
}

impl ChannelPath {
    /// The channel's directory, which exists only while the channel is exported.
    pub(super) fn dir(&self) -> PathBuf {
        self.chip.join(format!("pwm{}", self.number))
    }
}

/// Finds a channel without exporting it.
pub(super) fn find(sys: &Path, target: &PwmTarget) -> Result<ChannelPath, HardwareError> {
    match target {
        PwmTarget::Channel { chip, channel } => find_by_chip(sys, chip, *channel),
        PwmTarget::Gpio(gpio) => find_by_gpio(sys, *gpio),
    }
}

/// Accepts the chip's name (`pwmchip0`) or the name of its device (`1-0040`).
fn find_by_chip(sys: &Path, name: &str, channel: u32) -> Result<ChannelPath, HardwareError> {
    let class_dir = sys.join("class/pwm");
    let mut chips = list_dir(&class_dir).into_iter().map(|(_, dir)| dir);
    let Some(chip) = chips.find(|dir| dir.ends_with(name) || device_name(dir) == name) else {
        let known = file_names(&class_dir);
        return Err(HardwareError::NoSuchPwmChip { name: name.to_owned(), known });
    };

    if let Ok(channels) = read_number(&chip.join("npwm"))
        && channel >= channels
    {
        return Err(HardwareError::NoSuchPwmChannel { chip: name.to_owned(), channel, channels });
    }
    Ok(ChannelPath { chip, number: channel })
}

fn find_by_gpio(sys: &Path, gpio: u32) -> Result<ChannelPath, HardwareError> {
    let line = HEADER_LINES.iter().find(|line| line.gpio == gpio);
    let line = line.ok_or(HardwareError::NoPwmOnLine { gpio })?;

    for (_, chip) in list_dir(&sys.join("class/pwm")) {
        let device = device_name(&chip);
        let number = if device.ends_with(RP1_DEVICE_SUFFIX) {
            line.rp1_channel
        } else if device.ends_with(BCM_DEVICE_SUFFIX) {
            line.bcm_channel
        } else {
            continue;
        };

        // With an overlay for another line, the pulses would go to that line, or nowhere.
        if connected_lines(sys, &chip).is_none_or(|lines| lines.contains(&gpio)) {
            return Ok(ChannelPath { chip, number });
        }
    }
    Err(HardwareError::NoPwmOverlay { gpio, function: line.function })
}

fn device_name(chip: &Path) -> String {
    let device = fs::read_link(chip.join("device")).unwrap_or_default();
    device.file_name().unwrap_or_default().to_string_lossy().into_owned()
}

/// Returns the GPIO lines that the device tree connects to a chip. `None`: the tree does not
/// describe them as the Raspberry Pi's overlays do.
fn connected_lines(sys: &Path, chip: &Path) -> Option<Vec<u32>> {
    let tree = sys.join("firmware/devicetree/base");
    let gpio_node = read_attribute(&tree.join("__symbols__/gpio"));
    let pin_groups = list_dir(&tree.join(gpio_node.trim_matches(['/', '\0'])));

    // The chip refers to each of its pin groups by the group's `phandle`.
    let mut lines = Vec::new();
    for handle in read_cells(&chip.join("device/of_node/pinctrl-0"))? {
        let has_handle = |group: &Path| read_cells(&group.join("phandle")) == Some(vec![handle]);
        let (_, group) = pin_groups.iter().find(|(_, group)| has_handle(group))?;
        lines.extend(read_cells(&group.join("brcm,pins"))?);
    }
    Some(lines)
}

/// Reads a property of the device tree that consists of big-endian numbers.
fn read_cells(property: &Path) -> Option<Vec<u32>> {
    let bytes = fs::read(property).ok()?;
    let (cells, _) = bytes.as_chunks();
    Some(cells.iter().copied().map(u32::from_be_bytes).collect())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use tempfile::TempDir;

    use super::super::sysfs::fake::fake_sysfs;
    use super::*;

    fn add_chip(sys: &TempDir, name: &str, device: &str) {
        let chip = sys.path().join("class/pwm").join(name);
        fs::create_dir_all(&chip).expect("free space");
        symlink(sys.path().join("devices").join(device), chip.join("device")).expect("a new name");
    }

    #[track_caller]
    fn assert_channel(sys: &TempDir, gpio: u32, expected: &str) {
        let dir = find_by_gpio(sys.path(), gpio).unwrap().dir();
        assert!(dir.ends_with(expected), "GPIO{gpio} is {}", dir.display());
    }

    #[track_caller]
    fn assert_error(result: Result<ChannelPath, HardwareError>, expected: &str) {
        let error = result.unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }

    #[test]
    fn a_pi_5_never_uses_the_chip_of_its_fan() {
        let sys = fake_sysfs(&[]);
        add_chip(&sys, "pwmchip0", "1f0009c000.pwm");
        assert_error(find_by_gpio(sys.path(), 18), "dtoverlay=pwm,pin=18,func=2");

        add_chip(&sys, "pwmchip2", "1f00098000.pwm");
        assert_channel(&sys, 12, "pwmchip2/pwm0");
        assert_channel(&sys, 18, "pwmchip2/pwm2");
        assert_error(find_by_gpio(sys.path(), 17), "GPIO17 has no hardware PWM");
    }

    #[test]
    fn earlier_models_have_two_channels() {
        for device in ["2020c000.pwm", "3f20c000.pwm", "fe20c000.pwm"] {
            let sys = fake_sysfs(&[]);
            add_chip(&sys, "pwmchip0", "1-0040");
            add_chip(&sys, "pwmchip1", device);

            assert_channel(&sys, 18, "pwmchip1/pwm0");
            assert_channel(&sys, 19, "pwmchip1/pwm1");
        }
    }

    #[test]
    fn rejects_a_line_that_the_overlay_has_not_connected() {
        let sys = fake_sysfs(&[
            ("devices/fe20c000.pwm/of_node/pinctrl-0", "\0\0\0\x07"),
            ("firmware/devicetree/base/__symbols__/gpio", "/soc/gpio\0"),
            ("firmware/devicetree/base/soc/gpio/pwm_pins/phandle", "\0\0\0\x07"),
            ("firmware/devicetree/base/soc/gpio/pwm_pins/brcm,pins", "\0\0\0\x12"),
        ]);
        add_chip(&sys, "pwmchip0", "fe20c000.pwm");

        assert_channel(&sys, 18, "pwmchip0/pwm0");
        assert_error(find_by_gpio(sys.path(), 12), "dtoverlay=pwm,pin=12,func=4");
    }

    #[test]
    fn checks_the_chip_and_the_channel_without_exporting() {
        let sys = fake_sysfs(&[("class/pwm/pwmchip0/npwm", "2\n")]);
        add_chip(&sys, "pwmchip0", "1-0040");

        for name in ["pwmchip0", "1-0040"] {
            let channel = find_by_chip(sys.path(), name, 1).unwrap();
            assert!(!channel.chip.join("export").exists());
        }

        let no_channel = "pwmchip0 has no channel 2. It has 2, numbered from 0";
        assert_error(find_by_chip(sys.path(), "pwmchip0", 2), no_channel);
        assert_error(find_by_chip(sys.path(), "pwmchip1", 0), "This board has pwmchip0");
    }
}
