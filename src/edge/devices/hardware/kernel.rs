//! GPIO lines through the kernel's character devices (`/dev/gpiochip*`).
//!
//! The numbers of these files differ between kernels and boards, so a line is found by its name or
//! by its chip's label. Setting a line takes microseconds, or up to a millisecond on an expander
//! behind a slow bus.

use std::io;
use std::path::Path;
use std::task::{Context, Poll, ready};

use async_io::Async;
use gpiocdev::chip::{Chip, chips};
use gpiocdev::line::EdgeDetection::BothEdges;
use gpiocdev::line::{self, Direction, EdgeEvent, EdgeKind};
use gpiocdev::request::Builder;
use gpiocdev::{Error, Request};
use solder_control::device::{Bias, Level, ListedLine, direction};

use super::line_names::{self, ChipNames, LinePosition};
use super::{EdgeChange, HardwareError, InputLine, OutputLine};
use crate::devices::settings::{DeviceConfig, Drive, HardwareKind};

/// The kernel truncates consumer names to this length.
const CONSUMER_BYTES_MAX: usize = 31;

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
    let dir = Path::new("/sys/bus/gpio/devices").join(chip).canonicalize().ok()?;
    let name = dir.parent()?.file_name()?;
    Some(name.to_string_lossy().into_owned())
}

/// Requests a device's line from the kernel. An output starts at `level`.
pub(super) fn request(
    name: &str,
    device: &DeviceConfig,
    level: Level,
) -> Result<KernelLine, HardwareError> {
    let (chips, names) = open_chips()?;
    let (position, ambiguity) = line_names::find(&names, &device.line)?;
    if let Some(ambiguity) = ambiguity {
        log::warn!("device {name}: {ambiguity}");
    }
    let chip = &chips[position.chip].chip;

    let mut builder = Request::builder();
    builder.on_chip(chip.path()).with_line(position.offset).with_consumer(consumer_name(name));
    configure(&mut builder, device, level);

    let request = builder.request().map_err(|error| match chip.line_info(position.offset) {
        Ok(info) if info.used => {
            HardwareError::LineInUse { line: device.line.clone(), consumer: info.consumer }
        }
        _ => HardwareError::RequestLine { line: device.line.clone(), error: io_error(error) },
    })?;

    let request = Async::new(request)
        .map_err(|error| HardwareError::WatchLine { line: device.line.clone(), error })?;
    Ok(KernelLine { request, last_seqno: 0 })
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
fn configure(builder: &mut Builder, device: &DeviceConfig, level: Level) {
    if let HardwareKind::Input(debounce) = device.kind {
        builder.as_input().with_edge_detection(BothEdges);
        if !debounce.is_zero() {
            builder.with_debounce_period(debounce);
        }
    } else {
        builder.as_output(level.is_on().into());
        if let Some(drive) = kernel_drive(&device.kind) {
            builder.with_drive(drive);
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
        let event = ready!(poll_event(&self.request, context))?;

        let edges = event.line_seqno.wrapping_sub(self.last_seqno);
        self.last_seqno = event.line_seqno;
        Poll::Ready(Ok(EdgeChange { is_on: event.kind == EdgeKind::Rising, edges: edges.max(1) }))
    }
}

/// Keeps only the cause of the error, because the name of the failed call means nothing to a user.
fn io_error(error: Error) -> io::Error {
    match error {
        Error::Uapi(_, cause) => io::Error::other(cause),
        error => io::Error::other(error),
    }
}
