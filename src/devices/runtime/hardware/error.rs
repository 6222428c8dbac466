//! Errors of GPIO lines, LEDs, PWM channels, sensors and programs.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use solder_base::input::write_duration;
use solder_program_runner::{ProgramError, ProgramFileError};

use super::line_names::LineNameError;
use super::sandbox::HiddenDir;
use super::sensor_channels::SensorNameError;
use super::sensor_ranges::ImpossibleValue;
use crate::names::list_or;
use crate::settings::PwmTarget;
use crate::units::WrongUnit;

/// Why the hardware of a device cannot be found, opened or driven.
#[derive(Debug, thiserror::Error)]
pub enum HardwareError {
    // GPIO lines.
    #[error("cannot list this board's GPIO chips: {0}")]
    ListChips(gpiocdev::Error),
    #[error("this machine has no GPIO chip. On a PC, use --gpio simulated")]
    NoChips,
    #[error("cannot open {path}. The user that runs Solder must be in the group 'gpio'")]
    OpenChip { path: PathBuf },
    #[error("this kernel is too old for GPIO lines. Upgrade to Linux 5.10 or newer")]
    OldKernel,
    #[error(transparent)]
    LineName(#[from] LineNameError),
    #[error("{line} is in use by {consumer:?}")]
    LineInUse { line: String, consumer: String },
    #[error("cannot use {line}: {error}")]
    RequestLine { line: String, error: io::Error },
    #[error("cannot watch {line}: {error}")]
    WatchLine { line: String, error: io::Error },
    #[error("cannot read {line}: {error}")]
    ReadLine { line: String, error: io::Error },
    #[error("the line disappeared: {0}. Solder will use it again when it returns")]
    LineLost(io::Error),

    // Simulated lines.
    #[error("there is no line {line:?}. The simulated lines are GPIO0 to GPIO27")]
    NoSuchSimulatedLine { line: String },
    #[error("only simulated inputs can be pressed by a command")]
    NotSimulated,
    #[error("this board has no such device")]
    NoSuchDevice,

    // LEDs, PWM channels and sensors, which are all files.
    #[error("there is no LED {name:?}. This board has {}", list_or(known, "none"))]
    NoSuchLed { name: String, known: Vec<String> },
    #[error("there is no PWM chip {name:?}. This board has {}", list_or(known, "none"))]
    NoSuchPwmChip { name: String, known: Vec<String> },
    #[error("{chip} has no channel {channel}. It has {channels}, numbered from 0")]
    NoSuchPwmChannel { chip: String, channel: u32, channels: u32 },
    #[error("GPIO{gpio} has no hardware PWM. Use GPIO12, GPIO13, GPIO18 or GPIO19")]
    NoPwmOnLine { gpio: u32 },
    #[error(
        "PWM is not enabled on GPIO{gpio}. On a Raspberry Pi, add \
         `dtoverlay=pwm,pin={gpio},func={function}` to /boot/firmware/config.txt and reboot. For \
         two lines, use the overlay pwm-2chan instead"
    )]
    NoPwmOverlay { gpio: u32, function: u32 },
    #[error(
        "waiting for write access to the PWM channel. If this lasts, check that Solder's udev \
         rules are installed"
    )]
    PwmNotReady,
    #[error("the polarity of the PWM channel is unknown. Write `normal` or `inversed` to {path}")]
    UnknownPwmPolarity { path: PathBuf },
    #[error("another device uses the same PWM channel as {other}. Choose another channel")]
    PwmChannelInUse { other: PwmTarget },
    #[error(
        "all channels of this PWM chip share one period, and {other} uses {period:?}. Give their \
         devices the same `period`"
    )]
    PwmPeriodInUse { other: PwmTarget, period: Duration },
    #[error(
        "all channels of this PWM chip share one period, and {other} is still running with \
         another. Use the same `period`, or reboot to reset the chip"
    )]
    PwmChipBusy { other: PathBuf },
    #[error(transparent)]
    SensorName(#[from] SensorNameError),
    #[error("{path} is a directory, not a file that contains a number")]
    SensorIsDirectory { path: PathBuf },
    #[error("{path} does not contain a number: {text:?}")]
    NotANumber { path: PathBuf, text: String },
    #[error("cannot read {path}: {error}")]
    Read { path: PathBuf, error: io::Error },
    #[error("cannot write {path}: {error}{}", write_advice(error))]
    Write { path: PathBuf, error: io::Error },

    // Programs.
    #[error(transparent)]
    ProgramFile(#[from] ProgramFileError),
    #[error(transparent)]
    Program(#[from] ProgramError),
}

impl HardwareError {
    pub(super) fn is_failed_write(&self, kind: io::ErrorKind) -> bool {
        matches!(self, HardwareError::Write { error, .. } if error.kind() == kind)
    }
}

fn write_advice(error: &io::Error) -> &'static str {
    if error.kind() == io::ErrorKind::PermissionDenied {
        ". The user that runs Solder needs write access, which the package's udev rules grant"
    } else {
        ""
    }
}

/// Why a read of a sensor has failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SensorError {
    #[error(transparent)]
    Name(#[from] SensorNameError),
    #[error("{path} {problem}")]
    File { path: PathBuf, problem: FileProblem },
    #[error(transparent)]
    Program(#[from] ProgramError),
    #[error("the sensor's program printed nothing")]
    NoOutput,
    #[error("the sensor's program printed {0}")]
    InvalidOutput(InvalidNumber),
    #[error("the value {0:.3} is outside `min` and `max`. Check the sensor")]
    Implausible(f64),
    #[error(transparent)]
    WrongUnit(#[from] WrongUnit),
}

/// What is wrong with the file of a sensor. Each message follows the file's path.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FileProblem {
    #[error("does not exist. Check that the sensor is connected, or that its program is running")]
    Missing,
    #[error("does not exist or is hidden: {0}")]
    Hidden(HiddenDir),
    #[error("cannot be read: {0}")]
    Unreadable(io::Error),
    #[error(
        "is empty. The program that updates it should write a temporary file, then rename that file"
    )]
    Empty,
    #[error(
        "has not been updated for {} (max-age). Check the program that writes it. If that is \
         normal, set a longer `max-age`, or max-age = \"never\"",
        write_duration(*.0)
    )]
    Outdated(Duration),
    #[error(
        "is dated in the future, so its age is unknown until it is updated. Check the clock, or set \
         max-age = \"never\""
    )]
    FutureDate,
    #[error("contains {0}")]
    InvalidNumber(#[from] InvalidNumber),
    #[error("has a wrong checksum. Check the cable and the pull-up resistor of the 1-Wire bus")]
    WrongChecksum,
    #[error("has no valid reading. Check the cable and the pull-up resistor of the 1-Wire bus")]
    NoResponse,
    #[error("has only zeros. The data line of the 1-Wire bus is shorted to ground")]
    Grounded,
    #[error(
        "reports 85 °C, which a 1-Wire thermometer does after losing power. Check its power supply"
    )]
    PowerLoss,
    #[error(transparent)]
    Impossible(#[from] ImpossibleValue),
}

/// A text that is not a sensor value. A `String` holds the start of the text.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum InvalidNumber {
    #[error("{0:?}, which is not a number")]
    Malformed(String),
    #[error(
        "JSON, which is not a number. Select one field with jq: see \"Read JSON\" in the \
         manual's page on devices"
    )]
    Json,
    #[error("{0:?}, which has an ambiguous comma. Use a decimal point, and no thousands separator")]
    AmbiguousComma(String),
}
