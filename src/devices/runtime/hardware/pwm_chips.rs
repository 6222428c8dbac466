//! Opens PWM channels, so that the channels of one chip do not block each other.
//!
//! A PCA9685 has one period for all its channels, and its driver changes that period only while no
//! other channel is enabled. But exporting a channel enables it, and the service can write to the
//! channel only after udev has granted access. So opening takes these steps:
//!
//! 1. Export the channel, unless the chip's first channel still lacks its period.
//! 2. Set the period and the level.
//! 3. If the driver is busy, disable the idle channels that no device has open, and try again.
//!
//! Nothing here waits for udev. Opening fails instead, and the controller retries the device.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::rc::{Rc, Weak};

use solder_device_logic::Level;

use super::pwm::{PwmChannel, is_inversed};
use super::sysfs::{list_dir, read_attribute, read_number, write};
use super::{HardwareError, pwm_names};
use crate::settings::Pwm;

#[derive(Default)]
pub(crate) struct PwmChips {
    /// By the chip's directory.
    chips: RefCell<BTreeMap<PathBuf, Chip>>,
}

impl PwmChips {
    /// Opens a channel, which starts at `level`. It is in use until the result is dropped.
    pub(super) fn open(
        &self,
        sys: &Path,
        pwm: &Pwm,
        is_active_low: bool,
        level: Level,
    ) -> Result<Rc<PwmChannel>, HardwareError> {
        let path = pwm_names::find(sys, &pwm.target)?;

        let mut chips = self.chips.borrow_mut();
        let chip = chips.entry(path.chip.clone()).or_default();
        chip.open(PwmChannel { path, pwm: pwm.clone(), is_active_low }, level)
    }
}

/// What this process has done with one chip.
#[derive(Default)]
struct Chip {
    open_channels: Vec<Weak<PwmChannel>>,
    /// The channel that was exported to set the chip's period, until that has happened.
    first_export: Option<PwmChannel>,
}

impl Chip {
    fn open(&mut self, channel: PwmChannel, level: Level) -> Result<Rc<PwmChannel>, HardwareError> {
        self.open_channels.retain(|open| open.strong_count() > 0);
        self.check_not_shared(&channel)?;

        let is_new = !channel.path.dir().is_dir();
        if is_new {
            self.export(&channel)?;
        }

        match channel.start(level) {
            Err(error) if is_new && error.is_failed_write(ErrorKind::PermissionDenied) => {
                return Err(HardwareError::PwmNotReady);
            }
            Err(error) if error.is_failed_write(ErrorKind::ResourceBusy) => {
                self.disable_other_channels(&channel)?;
                channel.start(level)?;
            }
            result => result?,
        }

        let channel = Rc::new(channel);
        self.open_channels.push(Rc::downgrade(&channel));
        self.first_export = None;
        Ok(channel)
    }

    /// Rejects a second name for an open channel, such as GPIO12 and GPIO18 before the Pi 5.
    fn check_not_shared(&self, channel: &PwmChannel) -> Result<(), HardwareError> {
        for open in self.open_channels.iter().filter_map(Weak::upgrade) {
            if open.path == channel.path && open.pwm.target != channel.pwm.target {
                return Err(HardwareError::PwmChannelInUse { other: open.pwm.target.clone() });
            }
        }
        Ok(())
    }

    fn export(&mut self, channel: &PwmChannel) -> Result<(), HardwareError> {
        // Do not rely on the first channel's device to retry, because it may have been removed.
        // Errors other than missing access concern only that device.
        if let Some(first) = &self.first_export
            && let Err(error) = first.write_period()
            && error.is_failed_write(ErrorKind::PermissionDenied)
        {
            return Err(HardwareError::PwmNotReady);
        }

        write(&channel.path.chip.join("export"), &channel.path.number.to_string())?;
        if self.open_channels.is_empty() {
            self.first_export = Some(channel.clone());
        }
        Ok(())
    }

    /// Frees the chip's period for `channel`. Changes nothing if another channel needs the period.
    fn disable_other_channels(&self, channel: &PwmChannel) -> Result<(), HardwareError> {
        if let Some(open) = self.open_channels.iter().find_map(Weak::upgrade) {
            let other = open.pwm.target.clone();
            return Err(HardwareError::PwmPeriodInUse { other, period: open.pwm.period });
        }

        let mut others = enabled_channels(&channel.path.chip);
        others.retain(|dir| *dir != channel.path.dir());

        // A disabled channel is low, which would switch an active-low load on. If its polarity is
        // inversed, its level depends on the chip.
        for dir in &others {
            let has_pulses =
                read_number(&dir.join("duty_cycle")).is_ok_and(|pulse_ns| pulse_ns > 0);
            if has_pulses || is_inversed(dir)? {
                return Err(HardwareError::PwmChipBusy { other: dir.clone() });
            }
        }

        for dir in others {
            write(&dir.join("enable"), "0")?;
        }
        Ok(())
    }
}

/// Returns the directories of a chip's channels that are exported and enabled.
fn enabled_channels(chip: &Path) -> Vec<PathBuf> {
    let mut channels = Vec::new();
    for (name, dir) in list_dir(chip) {
        if name.starts_with("pwm") && read_attribute(&dir.join("enable")) != "0" {
            channels.push(dir);
        }
    }
    channels
}
