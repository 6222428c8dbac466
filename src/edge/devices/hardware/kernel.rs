//! GPIO lines through the kernel's character devices (`/dev/gpiochip*`).
//!
//! The numbers of these files differ between kernels and boards, so a line is found by its name or
//! by its chip's label. Setting a line takes microseconds, or up to a millisecond on an expander
//! behind a slow bus.

use std::io;
use std::path::{Path, PathBuf};
use std::task::{Context, Poll};
use std::time::Duration;

use async_io::Async;
use gpiocdev::chip::{Chip, chips};
use gpiocdev::line::EdgeDetection::BothEdges;
use gpiocdev::line::{self, Direction, EdgeEvent, EdgeKind};
use gpiocdev::{Error, Request};
use solder_control::device::{Bias, Level, ListedLine, direction};

use super::{EdgeChange, HardwareError, InputLine, OutputLine, line_names};
use crate::devices::settings::{DeviceConfig, Drive, HardwareKind};

/// The kernel truncates consumer names to this length.
const CONSUMER_BYTES_MAX: usize = 31;

/// An open chip with the information about its lines.
type OpenChip = (Chip, Vec<line::Info>);

pub(super) fn lines() -> Result<Vec<ListedLine>, HardwareError> {
    let (all, names) = open_chips()?;
    let mut lines = Vec::new();
    for (index, (_, infos)) in all.into_iter().enumerate() {
        lines.extend(infos.into_iter().map(|info| ListedLine {
            name: line_names::name(&names, (index, info.offset)),
            address: line_names::address(&names, (index, info.offset)),
            direction: direction(info.direction == Direction::Output),
            consumer: if info.used { info.consumer } else { String::new() },
        }));
    }
    Ok(lines)
}

/// Returns a line's unique `chip:offset` name.
pub(super) fn line_address(line: &str) -> Result<String, HardwareError> {
    let (_, names) = open_chips()?;
    let (position, _) = line_names::find(&names, line)?;
    Ok(line_names::address(&names, position))
}

/// Opens all chips, and reads their names and the names of their lines.
fn open_chips() -> Result<(Vec<OpenChip>, Vec<line_names::ChipNames>), HardwareError> {
    let paths = chips().map_err(HardwareError::ListChips)?;
    let first = paths.first().ok_or(HardwareError::NoChips)?;
    let read = |path: &PathBuf| {
        // Skip a chip that has just been removed.
        let chip = Chip::from_path(path).ok()?;
        let label = chip.info().ok()?.label;
        let infos: Vec<line::Info> = chip.line_info_iter().ok()?.flatten().collect();
        let lines = infos.iter().map(|info| (info.offset, info.name.clone())).collect();
        let names = [label, device(&chip.name()), chip.name()];
        Some(((chip, infos), line_names::ChipNames { names, lines }))
    };
    let all: (Vec<OpenChip>, Vec<line_names::ChipNames>) = paths.iter().filter_map(read).unzip();

    if all.0.is_empty() { Err(HardwareError::OpenChip { path: first.clone() }) } else { Ok(all) }
}

/// Returns the name of the chip's parent device, such as the address of an I2C expander. Empty if
/// it is unknown.
fn device(chip: &str) -> String {
    let dir = Path::new("/sys/bus/gpio/devices").join(chip).canonicalize();
    let name = |dir: PathBuf| Some(dir.parent()?.file_name()?.to_string_lossy().into_owned());
    dir.ok().and_then(name).unwrap_or_default()
}

/// Requests a device's line from the kernel. An output starts at `level`.
pub(super) fn request(
    name: &str,
    device: &DeviceConfig,
    level: Level,
) -> Result<KernelLine, HardwareError> {
    let (mut all, names) = open_chips()?;
    let ((index, offset), warning) = line_names::find(&names, &device.line)?;
    if let Some(warning) = warning {
        log::warn!("device {name}: {warning}");
    }
    let (chip, _) = all.swap_remove(index);
    let mut consumer_name = format!("solder {name}");
    while consumer_name.len() > CONSUMER_BYTES_MAX {
        consumer_name.pop();
    }
    let (mut builder, value) = (Request::builder(), level.is_on().into());
    builder.on_chip(chip.path()).with_line(offset).with_consumer(consumer_name);
    match device.kind {
        HardwareKind::Input(Duration::ZERO) => builder.as_input().with_edge_detection(BothEdges),
        HardwareKind::Input(time) => {
            builder.as_input().with_edge_detection(BothEdges).with_debounce_period(time)
        }
        HardwareKind::Output(Drive::OpenDrain) => {
            builder.as_output(value).with_drive(line::Drive::OpenDrain)
        }
        HardwareKind::Output(Drive::OpenSource) => {
            builder.as_output(value).with_drive(line::Drive::OpenSource)
        }
        _ => builder.as_output(value),
    };
    if device.is_active_low {
        builder.as_active_low();
    }
    match device.bias {
        Bias::AsIs => {}
        Bias::None => drop(builder.with_bias(line::Bias::Disabled)),
        Bias::PullUp => drop(builder.with_bias(line::Bias::PullUp)),
        Bias::PullDown => drop(builder.with_bias(line::Bias::PullDown)),
    }
    let request = builder.request().map_err(|error| match chip.line_info(offset) {
        Ok(info) if info.used => {
            HardwareError::LineInUse { line: device.line.clone(), consumer: info.consumer }
        }
        _ => HardwareError::RequestLine { line: device.line.clone(), error: io_error(error) },
    })?;
    let request = Async::new(request)
        .map_err(|error| HardwareError::WatchLine { line: device.line.clone(), error })?;
    Ok(KernelLine { request, last_seqno: 0 })
}

/// Polls for the next edge event of a line. An error means that its chip was removed.
fn poll_event(request: &Async<Request>, context: &mut Context<'_>) -> Poll<io::Result<EdgeEvent>> {
    while !request.get_ref().has_edge_event().map_err(io_error)? {
        std::task::ready!(request.poll_readable(context))?;
    }
    // `Request::read_edge_event` of gpiocdev 0.8 takes up to eight events from the kernel, and
    // drops all but the first.
    Poll::Ready(request.get_ref().new_edge_event_buffer(1).read_event().map_err(io_error))
}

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
        let event = std::task::ready!(poll_event(&self.request, context));
        Poll::Ready(
            event.err().unwrap_or_else(|| io::Error::other("the output has become an input")),
        )
    }
}

impl InputLine for KernelLine {
    fn is_on(&self) -> io::Result<bool> {
        self.request.get_ref().lone_value().map(bool::from).map_err(io_error)
    }

    fn poll_change(&mut self, context: &mut Context<'_>) -> Poll<io::Result<EdgeChange>> {
        let event = std::task::ready!(poll_event(&self.request, context))?;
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
