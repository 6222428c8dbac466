//! GPIO lines through the kernel's character devices (`/dev/gpiochip*`).
//!
//! The numbers of these files differ between kernels and boards, so a line is found by its name or by its chip's label.
//! Setting a line takes microseconds, or up to a millisecond on an expander behind a slow bus.

use std::{
    io,
    path::{Path, PathBuf},
    task::{Context, Poll},
    time::Duration,
};

use async_io::Async;
use gpiocdev::{
    Error, Request,
    chip::{Chip, chips},
    line::{self, Direction, EdgeDetection::BothEdges, EdgeEvent, EdgeKind},
};
use solder_control::device::{Bias, Level, ListedLine, direction};

use super::{Change, InputLine, OutputLine, names};
use crate::devices::settings::{Device, Drive, Kind};

/// The kernel truncates consumer names to this length.
const USER_BYTES_MAX: usize = 31;

/// An open chip with the information about its lines.
struct Open {
    chip: Chip,
    infos: Vec<line::Info>,
}

pub(super) fn lines() -> Result<Vec<ListedLine>, String> {
    let (all, names) = open()?;
    let mut lines = Vec::new();
    for (at, chip) in all.into_iter().enumerate() {
        lines.extend(chip.infos.into_iter().map(|info| ListedLine {
            name: names::name(&names, (at, info.offset)),
            place: names::place(&names, (at, info.offset)),
            direction: direction(info.direction == Direction::Output),
            user: if info.used { info.consumer } else { String::new() },
        }));
    }
    Ok(lines)
}

/// Returns a line's unique `chip:offset` name. The error is a message for the user.
pub(super) fn place(line: &str) -> Result<String, String> {
    let (_, names) = open()?;
    names::find(&names, line).map(|(found, _)| names::place(&names, found))
}

/// Opens all chips, and reads their names and the names of their lines.
fn open() -> Result<(Vec<Open>, Vec<names::Chip>), String> {
    let paths = chips().map_err(|error| format!("the GPIO chips of this board cannot be listed: {error}"))?;
    let Some(first) = paths.first() else { return Err("this machine has no GPIO chip".into()) };
    let read = |path: &PathBuf| {
        // Skip a chip that has just been removed.
        let chip = Chip::from_path(path).ok()?;
        let label = chip.info().ok()?.label;
        let infos: Vec<line::Info> = chip.line_info_iter().ok()?.flatten().collect();
        let lines = infos.iter().map(|info| (info.offset, info.name.clone())).collect();
        let names = [label, device(&chip.name()), chip.name()];
        Some((Open { chip, infos }, names::Chip { names, lines }))
    };
    let all: (Vec<Open>, Vec<names::Chip>) = paths.iter().filter_map(read).unzip();
    let advice = "the user that runs solder has to be in the group 'gpio'";
    if all.0.is_empty() { Err(format!("{} cannot be opened: {advice}", first.display())) } else { Ok(all) }
}

/// Returns the name of the chip's parent device, such as the address of an I2C expander. Empty if it is unknown.
fn device(chip: &str) -> String {
    let folder = Path::new("/sys/bus/gpio/devices").join(chip).canonicalize();
    let name = |folder: PathBuf| Some(folder.parent()?.file_name()?.to_string_lossy().into_owned());
    folder.ok().and_then(name).unwrap_or_default()
}

/// Requests a device's line from the kernel. An output starts at `level`.
fn take(name: &str, device: &Device, level: Level) -> Result<Async<Request>, String> {
    let (mut all, names) = open()?;
    let ((at, offset), warning) = names::find(&names, &device.line)?;
    if let Some(warning) = warning {
        log::warn!("the device {name}: {warning}");
    }
    let chip = all.swap_remove(at).chip;
    let mut user = format!("solder {name}");
    while user.len() > USER_BYTES_MAX {
        user.pop();
    }
    let (mut builder, value) = (Request::builder(), level.is_on().into());
    builder.on_chip(chip.path()).with_line(offset).with_consumer(user);
    match device.kind {
        Kind::Input(Duration::ZERO) => builder.as_input().with_edge_detection(BothEdges),
        Kind::Input(time) => builder.as_input().with_edge_detection(BothEdges).with_debounce_period(time),
        Kind::Output(Drive::OpenDrain) => builder.as_output(value).with_drive(line::Drive::OpenDrain),
        Kind::Output(Drive::OpenSource) => builder.as_output(value).with_drive(line::Drive::OpenSource),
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
        Ok(info) if info.used => format!("{} is in use by {:?}", device.line, info.consumer),
        _ => format!("{} cannot be used: {}", device.line, io_error(error)),
    })?;
    Async::new(request).map_err(|error| format!("{} cannot be watched: {error}", device.line))
}

pub(super) fn output(name: &str, device: &Device, level: Level) -> Result<Output, String> {
    take(name, device, level).map(Output)
}

pub(super) fn input(name: &str, device: &Device) -> Result<Input, String> {
    Ok(Input { request: take(name, device, Level::OFF)?, seen: 0 })
}

/// Polls for the next edge event of a line. An error means that its chip was removed.
fn poll_event(request: &Async<Request>, context: &mut Context<'_>) -> Poll<io::Result<EdgeEvent>> {
    while !request.get_ref().has_edge_event().map_err(io_error)? {
        std::task::ready!(request.poll_readable(context))?;
    }
    // `Request::read_edge_event` of gpiocdev 0.8 takes up to eight events from the kernel, and drops all but the first.
    Poll::Ready(request.get_ref().new_edge_event_buffer(1).read_event().map_err(io_error))
}

pub(super) struct Output(Async<Request>);

impl OutputLine for Output {
    fn set(&mut self, level: Level) -> io::Result<()> {
        self.0.get_ref().set_lone_value(level.is_on().into()).map_err(io_error)
    }

    /// An output has no events, so it becomes readable only when its chip is removed. Kernels before 6.6 do not wake
    /// the process for that. On those, the removal is noticed at the next wakeup for another reason.
    fn poll_lost(&mut self, context: &mut Context<'_>) -> Poll<io::Error> {
        let event = std::task::ready!(poll_event(&self.0, context));
        Poll::Ready(event.err().unwrap_or_else(|| io::Error::other("it has become an input")))
    }
}

pub(super) struct Input {
    request: Async<Request>,
    /// The sequence number of the line's last event. The kernel skips numbers when it loses events.
    seen: u32,
}

impl InputLine for Input {
    fn is_on(&self) -> io::Result<bool> {
        self.request.get_ref().lone_value().map(bool::from).map_err(io_error)
    }

    fn poll_change(&mut self, context: &mut Context<'_>) -> Poll<io::Result<Change>> {
        let event = std::task::ready!(poll_event(&self.request, context))?;
        let edges = event.line_seqno.wrapping_sub(self.seen);
        self.seen = event.line_seqno;
        Poll::Ready(Ok(Change { is_on: event.kind == EdgeKind::Rising, edges: edges.max(1) }))
    }
}

/// Keeps only the cause of the error, because the name of the failed call means nothing to a user.
fn io_error(error: Error) -> io::Error {
    match error {
        Error::Uapi(_, cause) => io::Error::other(cause),
        error => io::Error::other(error),
    }
}
