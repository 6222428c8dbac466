//! GPIO lines through the kernel's character devices (`/dev/gpiochip*`).
//!
//! The numbers of these files differ between kernels and boards, so a line is found by its name or
//! by its chip's label. Setting a line takes microseconds, or up to a millisecond on an expander
//! behind a slow bus. If a chip is missing, its lines are used again within ten seconds of its
//! return.

use std::io;
use std::path::{Path, PathBuf};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use async_io::Async;
use gpiocdev::chip::{Chip, chips};
use gpiocdev::line::EdgeDetection::BothEdges;
use gpiocdev::line::{self, Direction, EdgeEvent, EdgeKind};
use gpiocdev::request::Builder;
use gpiocdev::{Error, Request};
use solder_device_logic::{Bias, Level, ListedLine, direction};

use super::expander::ExpanderInput;
use super::input_tracker::{Interrupt, POLL_INTERVAL};
use super::line_names::{self, ChipNames, LinePosition};
use super::{EdgeChange, HardwareError, InputLine, OutputLine, stuck_chips};
use crate::settings::{DeviceConfig, Drive, HardwareKind};

/// The kernel truncates consumer names to this length.
const CONSUMER_BYTES_MAX: usize = 31;

/// An expander is recognized by the start of its label, or of a directory above it in sysfs.
const EXPANDER_LABELS: [&str; 3] = ["mcp23", "pcf857", "pca9"];
const EXPANDER_BUSES: [&str; 3] = ["i2c-", "spi_master", "usb"];

/// An open chip with the information about its lines.
struct OpenChip {
    chip: Chip,
    lines: Vec<line::Info>,
}

/// Lists the lines of all chips.
pub(super) fn lines() -> Result<Vec<ListedLine>, HardwareError> {
    let (chips, names) = open_chips()?;

    let mut lines = Vec::new();
    for (index, chip) in chips.into_iter().enumerate() {
        for info in chip.lines {
            let position = LinePosition { chip: index, offset: info.offset };
            lines.push(ListedLine {
                name: line_names::name(&names, position),
                address: line_names::address(&names, position),
                direction: direction(info.direction == Direction::Output),
                consumer: if info.used { info.consumer } else { String::new() },
            });
        }
    }
    Ok(lines)
}

/// Returns a line's unique `chip:offset` name.
pub(super) fn line_address(line: &str) -> Result<String, HardwareError> {
    let (_, names) = open_chips()?;
    let (position, _) = line_names::find(&names, line)?;
    Ok(line_names::address(&names, position))
}

/// Opens all chips. Also returns their names, in the same order.
fn open_chips() -> Result<(Vec<OpenChip>, Vec<ChipNames>), HardwareError> {
    let paths = chips().map_err(HardwareError::ListChips)?;
    let first_path = paths.first().ok_or(HardwareError::NoChips)?;

    // Skip a chip that has just been removed.
    let (chips, names): (Vec<_>, Vec<_>) = paths.iter().filter_map(|path| open_chip(path)).unzip();
    if chips.is_empty() {
        return Err(HardwareError::OpenChip { path: first_path.clone() });
    }
    Ok((chips, names))
}

fn open_chip(path: &Path) -> Option<(OpenChip, ChipNames)> {
    let chip = Chip::from_path(path).ok()?;
    let label = chip.info().ok()?.label;
    let lines: Vec<line::Info> = chip.line_info_iter().ok()?.flatten().collect();

    let names = ChipNames {
        label,
        parent: parent_device(&chip.name()).unwrap_or_default(),
        file_name: chip.name(),
        lines: lines.iter().map(|info| (info.offset, info.name.clone())).collect(),
    };
    Some((OpenChip { chip, lines }, names))
}

/// Returns the name of the chip's parent device, such as the address of an I2C expander.
fn parent_device(chip: &str) -> Option<String> {
    let dir = sysfs_dir(chip)?;
    let name = dir.parent()?.file_name()?;
    Some(name.to_string_lossy().into_owned())
}

fn sysfs_dir(chip: &str) -> Option<PathBuf> {
    Path::new("/sys/bus/gpio/devices").join(chip).canonicalize().ok()
}

/// Tells whether a line exists and belongs to an expander.
pub(super) fn is_on_expander(line: &str) -> bool {
    let Ok((_, names)) = open_chips() else { return false };
    line_names::find(&names, line).is_ok_and(|(position, _)| is_expander(&names[position.chip]))
}

fn is_expander(chip: &ChipNames) -> bool {
    if EXPANDER_LABELS.iter().any(|label| chip.label.starts_with(label)) {
        return true;
    }

    let dir = sysfs_dir(&chip.file_name).unwrap_or_default();
    let is_bus = |name: &str| EXPANDER_BUSES.iter().any(|bus| name.starts_with(bus));
    dir.iter().any(|name| is_bus(&name.to_string_lossy()))
}

/// Requests the line of an output, which starts at `level`.
pub(super) fn open_output(
    name: &str,
    device: &DeviceConfig,
    level: Level,
) -> Result<KernelLine, HardwareError> {
    FoundLine::find(name, device)?.request(Usage::Output(level))
}

/// Requests the line of an input. If its chip cannot report edges, the line is polled.
pub(super) fn open_input(
    name: &str,
    device: &DeviceConfig,
) -> Result<Box<dyn InputLine>, HardwareError> {
    let found = FoundLine::find(name, device)?;
    let chip = found.chip.name();

    stuck_chips::check(&chip)
        .map_err(|error| HardwareError::ReadLine { line: device.line.clone(), error })?;
    stuck_chips::observe(&chip, || request_input(&found))
}

fn request_input(found: &FoundLine) -> Result<Box<dyn InputLine>, HardwareError> {
    let FoundLine { name, device, .. } = found;
    let debounce = match device.kind {
        HardwareKind::Input(debounce) => debounce,
        _ => Duration::ZERO,
    };
    let kernel_debounce = if found.is_on_expander { Duration::ZERO } else { debounce };

    let (line, interrupt) = match found.request(Usage::Edges { debounce: kernel_debounce }) {
        Ok(line) if found.is_on_expander => (line, Interrupt::Trusted),
        Ok(line) => return Ok(Box::new(line)),
        Err(HardwareError::RequestLine { error, .. }) if means_no_interrupt(&error) => {
            (found.request(Usage::Levels)?, Interrupt::Missing)
        }
        Err(error) => return Err(error),
    };

    let input = ExpanderInput::new(name, found.chip.name(), line, debounce, interrupt)
        .map_err(|error| HardwareError::ReadLine { line: device.line.clone(), error })?;
    if interrupt == Interrupt::Missing {
        log::info!("device {name}: the line has no interrupt, and is read every {POLL_INTERVAL:?}");
    }
    Ok(Box::new(input))
}

fn means_no_interrupt(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(libc::ENXIO | libc::EOPNOTSUPP))
}

/// What a line is requested for.
#[derive(Clone, Copy)]
enum Usage {
    Output(Level),
    /// An input with events, which needs an interrupt.
    Edges {
        debounce: Duration,
    },
    /// An input that can only be read.
    Levels,
}

/// The line of a device, before it is requested.
struct FoundLine<'a> {
    name: &'a str,
    device: &'a DeviceConfig,
    chip: Chip,
    offset: u32,
    is_on_expander: bool,
}

impl<'a> FoundLine<'a> {
    fn find(name: &'a str, device: &'a DeviceConfig) -> Result<Self, HardwareError> {
        let (mut chips, names) = open_chips()?;
        let (position, ambiguity) = line_names::find(&names, &device.line)?;
        if let Some(ambiguity) = ambiguity {
            log::warn!("device {name}: {ambiguity}");
        }

        Ok(FoundLine {
            name,
            device,
            chip: chips.swap_remove(position.chip).chip,
            offset: position.offset,
            is_on_expander: is_expander(&names[position.chip]),
        })
    }

    fn request(&self, usage: Usage) -> Result<KernelLine, HardwareError> {
        let FoundLine { name, device, chip, .. } = self;

        let mut builder = Request::builder();
        builder.on_chip(chip.path()).with_line(self.offset).with_consumer(consumer_name(name));
        configure(&mut builder, device, usage);

        let request = builder.request().map_err(|error| match chip.line_info(self.offset) {
            Ok(info) if info.used => {
                HardwareError::LineInUse { line: device.line.clone(), consumer: info.consumer }
            }
            _ => HardwareError::RequestLine { line: device.line.clone(), error: io_error(error) },
        })?;

        let request = Async::new(request)
            .map_err(|error| HardwareError::WatchLine { line: device.line.clone(), error })?;
        Ok(KernelLine { request, last_seqno: 0 })
    }
}

/// Returns the name under which the kernel lists the user of a device's line.
fn consumer_name(device: &str) -> String {
    let mut name = format!("solder {device}");
    while name.len() > CONSUMER_BYTES_MAX {
        name.pop();
    }
    name
}

/// Adds the device's direction and electrical settings to a request.
fn configure(builder: &mut Builder, device: &DeviceConfig, usage: Usage) {
    match usage {
        Usage::Output(level) => {
            builder.as_output(level.is_on().into());
            if let Some(drive) = kernel_drive(&device.kind) {
                builder.with_drive(drive);
            }
        }
        Usage::Edges { debounce } => {
            builder.as_input().with_edge_detection(BothEdges);
            if !debounce.is_zero() {
                builder.with_debounce_period(debounce);
            }
        }
        Usage::Levels => {
            builder.as_input();
        }
    }

    if device.is_active_low {
        builder.as_active_low();
    }
    if let Some(bias) = kernel_bias(device.bias) {
        builder.with_bias(bias);
    }
}

fn kernel_drive(kind: &HardwareKind) -> Option<line::Drive> {
    match kind {
        HardwareKind::Output(Drive::OpenDrain) => Some(line::Drive::OpenDrain),
        HardwareKind::Output(Drive::OpenSource) => Some(line::Drive::OpenSource),
        _ => None,
    }
}

fn kernel_bias(bias: Bias) -> Option<line::Bias> {
    match bias {
        Bias::AsIs => None,
        Bias::None => Some(line::Bias::Disabled),
        Bias::PullUp => Some(line::Bias::PullUp),
        Bias::PullDown => Some(line::Bias::PullDown),
    }
}

/// Polls for the next edge event of a line. An error means that its chip was removed.
fn poll_event(request: &Async<Request>, context: &mut Context<'_>) -> Poll<io::Result<EdgeEvent>> {
    while !request.get_ref().has_edge_event().map_err(io_error)? {
        ready!(request.poll_readable(context))?;
    }

    // `Request::read_edge_event` of gpiocdev 0.8 takes up to eight events from the kernel, and
    // drops all but the first.
    Poll::Ready(request.get_ref().new_edge_event_buffer(1).read_event().map_err(io_error))
}

/// A requested line. Dropping it releases the line.
pub(super) struct KernelLine {
    request: Async<Request>,
    /// The sequence number of the line's last event. The kernel skips numbers when it loses events.
    last_seqno: u32,
}

impl KernelLine {
    /// Polls for the next change of an input, with its time on the monotonic clock.
    pub(super) fn poll_dated_change(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<(Duration, EdgeChange)>> {
        let event = ready!(poll_event(&self.request, context))?;

        let edges = event.line_seqno.wrapping_sub(self.last_seqno);
        self.last_seqno = event.line_seqno;

        let change = EdgeChange { is_on: event.kind == EdgeKind::Rising, edges: edges.max(1) };
        Poll::Ready(Ok((Duration::from_nanos(event.timestamp_ns), change)))
    }
}

impl OutputLine for KernelLine {
    fn set(&mut self, level: Level) -> io::Result<()> {
        self.request.get_ref().set_lone_value(level.is_on().into()).map_err(io_error)
    }

    /// An output has no events, so it becomes readable only when its chip is removed. Kernels
    /// before 6.6 do not wake the process for that. On those, the removal is noticed at the next
    /// wakeup for another reason.
    fn poll_lost(&mut self, context: &mut Context<'_>) -> Poll<io::Error> {
        match ready!(poll_event(&self.request, context)) {
            Ok(_) => Poll::Ready(io::Error::other("the output has become an input")),
            Err(error) => Poll::Ready(error),
        }
    }
}

impl InputLine for KernelLine {
    fn is_on(&self) -> io::Result<bool> {
        self.request.get_ref().lone_value().map(bool::from).map_err(io_error)
    }

    fn poll_change(&mut self, context: &mut Context<'_>) -> Poll<io::Result<EdgeChange>> {
        self.poll_dated_change(context).map_ok(|(_, change)| change)
    }
}

/// Keeps only the cause of the error, because the name of the failed call means nothing to a user.
fn io_error(error: Error) -> io::Error {
    match error {
        Error::Uapi(_, gpiocdev_uapi::Error::Os(errno)) => io::Error::from_raw_os_error(errno.0),
        Error::Uapi(_, cause) => io::Error::other(cause),
        error => io::Error::other(error),
    }
}
