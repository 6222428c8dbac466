//! GPIO lines through the kernel's character devices (`/dev/gpiochip*`).
//!
//! The numbers of these files differ between kernels and boards, so a line is found by its name or
//! by its chip's label. Setting a line takes microseconds, or up to a millisecond on an expander
//! behind a slow bus. If a chip is missing, its lines are used again within ten seconds of its
//! return.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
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

use super::line_names::{ChipBindings, ChipNames, LineNames, LinePosition};
use super::{EdgeChange, HardwareError, SYSFS_ROOT, pin_functions};
use crate::settings::{DeviceConfig, Drive, HardwareKind};

/// The kernel truncates consumer names to this length.
const CONSUMER_BYTES_MAX: usize = 31;

/// An expander is recognized by the start of its label, or of a directory above it in sysfs.
const EXPANDER_LABELS: [&str; 3] = ["mcp23", "pcf857", "pca9"];
const EXPANDER_BUSES: [&str; 3] = ["i2c-", "spi_master", "usb"];

/// The kernel's default of 16 events is less than one bounce of a contact can cause. An event
/// takes 48 bytes.
const QUEUED_EVENTS_MAX: u32 = 256;

/// An open chip with the information about its lines.
struct OpenChip {
    chip: Chip,
    lines: Vec<line::Info>,
}

/// The GPIO chips of this board. They can come and go, so each call looks for them again.
pub(crate) struct GpioChips {
    bindings: RefCell<ChipBindings>,
    has_new_bindings: Cell<bool>,
}

impl GpioChips {
    pub(super) fn new(bindings: ChipBindings) -> GpioChips {
        GpioChips { bindings: RefCell::new(bindings), has_new_bindings: Cell::new(false) }
    }

    /// Returns all bindings, if one has been added since the last call.
    pub(super) fn take_new_bindings(&self) -> Option<ChipBindings> {
        self.has_new_bindings.take().then(|| self.bindings.borrow().clone())
    }

    /// Lists the lines of all chips, except the internal lines of a Raspberry Pi.
    pub(super) fn lines(&self) -> Result<Vec<ListedLine>, HardwareError> {
        let (chips, names) = self.open_all()?;

        let mut lines = Vec::new();
        for (index, chip) in chips.into_iter().enumerate() {
            let peripheral_lines = peripheral_lines(&names.chips[index]);
            for info in chip.lines {
                let position = LinePosition { chip: index, offset: info.offset };
                if !names.is_internal(position) {
                    let has_peripheral = peripheral_lines.contains(&info.offset);
                    lines.push(ListedLine { has_peripheral, ..list_line(&names, position, info) });
                }
            }
        }
        Ok(lines)
    }

    /// Returns a line's unique `chip:offset` name.
    pub(super) fn line_address(&self, line: &str) -> Result<String, HardwareError> {
        let (_, names) = self.open_all()?;
        Ok(names.address(names.find(line)?))
    }

    /// Tells whether a line exists and belongs to an expander.
    pub(super) fn is_on_expander(&self, line: &str) -> bool {
        let Ok((_, names)) = self.open_all() else { return false };
        names.find(line).is_ok_and(|position| names.chips[position.chip].is_expander)
    }

    /// Finds the line of a device that is about to be opened, and binds that line to its chip.
    pub(super) fn find<'a>(
        &self,
        name: &'a str,
        device: &'a DeviceConfig,
    ) -> Result<FoundLine<'a>, HardwareError> {
        let (mut chips, names) = self.open_all()?;
        let position = names.find(&device.line)?;

        if let Some(chip) = names.binding(&device.line, position)
            && self.bindings.borrow_mut().insert(device.line.clone(), chip).is_none()
        {
            self.has_new_bindings.set(true);
        }

        Ok(FoundLine {
            name,
            device,
            chip: chips.swap_remove(position.chip).chip,
            offset: position.offset,
            is_on_pi: names.chips[position.chip].is_pi_header(),
        })
    }

    /// Opens all chips. Also returns their names, in the same order.
    fn open_all(&self) -> Result<(Vec<OpenChip>, LineNames), HardwareError> {
        let paths = chips().map_err(HardwareError::ListChips)?;
        let first_path = paths.first().ok_or(HardwareError::NoChips)?;

        // Skip a chip that has just been removed.
        let (chips, names): (Vec<_>, Vec<_>) =
            paths.iter().filter_map(|path| open_chip(path)).unzip();
        if chips.is_empty() {
            return Err(HardwareError::OpenChip { path: first_path.clone() });
        }
        if chips.iter().all(|chip| chip.lines.is_empty() && lacks_line_api(&chip.chip)) {
            return Err(HardwareError::OldKernel);
        }
        Ok((chips, LineNames { chips: names, bindings: self.bindings.borrow().clone() }))
    }
}

fn list_line(names: &LineNames, position: LinePosition, info: line::Info) -> ListedLine {
    let address = names.address(position);
    let mut aliases = names.all_names(position);
    let name = aliases.first().unwrap_or(&address).clone();
    aliases.retain(|alias| *alias != name && *alias != address);

    ListedLine {
        name,
        address,
        aliases,
        direction: direction(info.direction == Direction::Output),
        consumer: if info.used { info.consumer } else { String::new() },
        has_peripheral: false,
    }
}

/// Before Linux 5.10, a chip describes itself, but does not know the calls for its lines.
fn lacks_line_api(chip: &Chip) -> bool {
    let Err(error) = chip.line_info(0) else { return false };
    matches!(io_error(error).raw_os_error(), Some(libc::EINVAL | libc::ENOTTY))
}

fn open_chip(path: &Path) -> Option<(OpenChip, ChipNames)> {
    let chip = Chip::from_path(path).ok()?;
    let label = chip.info().ok()?.label;
    let lines: Vec<line::Info> = chip.line_info_iter().ok()?.flatten().collect();

    let parent_dir = parent_dir(&chip.name());
    let ancestors: Vec<_> = parent_dir.iter().rev().map(|name| name.to_string_lossy()).collect();
    let is_bus = |name: &str| EXPANDER_BUSES.iter().any(|bus| name.starts_with(bus));
    let is_expander = EXPANDER_LABELS.iter().any(|prefix| label.starts_with(prefix))
        || ancestors.iter().any(|name| is_bus(name));

    let port = ancestors.iter().find(|name| !has_changing_name(name));
    let names = ChipNames {
        label,
        port: port.map(ToString::to_string).unwrap_or_default(),
        parent: ancestors.first().map(ToString::to_string).unwrap_or_default(),
        file_name: chip.name(),
        is_expander,
        lines: lines.iter().map(|info| (info.offset, info.name.clone())).collect(),
    };
    Some((OpenChip { chip, lines }, names))
}

/// Recognizes the devices that get a new number whenever a USB adapter is plugged in: HID devices
/// such as `0003:10C4:EA90.0007`, and their parts such as `gpio-dln2.1.auto`.
fn has_changing_name(device: &str) -> bool {
    device.starts_with("0003:") || device.ends_with(".auto")
}

/// Returns the directory of the chip's parent device in sysfs. It is empty if that is unknown.
fn parent_dir(chip: &str) -> PathBuf {
    let link = Path::new(SYSFS_ROOT).join("bus/gpio/devices").join(chip);
    let mut dir = link.canonicalize().unwrap_or_default();
    dir.pop();
    dir
}

fn peripheral_lines(chip: &ChipNames) -> BTreeSet<u32> {
    if !chip.is_pi_header() {
        return BTreeSet::new();
    }
    let node = parent_dir(&chip.file_name).join("of_node");
    pin_functions::peripheral_lines(Path::new(SYSFS_ROOT), &node)
}

/// What a line is requested for.
#[derive(Clone, Copy)]
pub(super) enum Usage {
    Output(Level),
    /// An input with events, which needs an interrupt.
    Edges,
    /// An input that can only be read.
    Levels,
}

/// The line of a device, before it is requested.
pub(super) struct FoundLine<'a> {
    pub(super) name: &'a str,
    pub(super) device: &'a DeviceConfig,
    pub(super) chip: Chip,
    pub(super) offset: u32,
    /// The chip is that of a Raspberry Pi's header.
    pub(super) is_on_pi: bool,
}

impl FoundLine<'_> {
    pub(super) fn request(&self, usage: Usage, bias: Bias) -> Result<KernelLine, HardwareError> {
        let FoundLine { name, device, chip, .. } = self;

        let mut builder = Request::builder();
        builder.on_chip(chip.path()).with_line(self.offset).with_consumer(consumer_name(name));
        builder.with_bias(kernel_bias(bias));
        configure(&mut builder, device, usage);

        let request = builder.request().map_err(|error| match chip.line_info(self.offset) {
            Ok(info) if info.used => {
                HardwareError::LineInUse { line: device.line.clone(), consumer: info.consumer }
            }
            _ => HardwareError::RequestLine { line: device.line.clone(), error: io_error(error) },
        })?;

        let request = Async::new(request)
            .map_err(|error| HardwareError::WatchLine { line: device.line.clone(), error })?;
        Ok(KernelLine { request, offset: self.offset, last_seqno: 0 })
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
        Usage::Edges => {
            builder.as_input().with_edge_detection(BothEdges);
            builder.with_kernel_event_buffer_size(QUEUED_EVENTS_MAX);
        }
        Usage::Levels => {
            builder.as_input();
        }
    }

    if device.is_active_low {
        builder.as_active_low();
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
    offset: u32,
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

    pub(super) fn is_on(&self) -> io::Result<bool> {
        self.request.get_ref().lone_value().map(bool::from).map_err(io_error)
    }

    pub(super) fn set(&mut self, level: Level) -> io::Result<()> {
        self.request.get_ref().set_lone_value(level.is_on().into()).map_err(io_error)
    }

    /// Changes the pull resistor of an output. That also sets the output, so it needs its `level`.
    pub(super) fn set_bias(&mut self, level: Level, bias: Bias) -> io::Result<()> {
        let request = self.request.get_ref();
        let mut config = request.config();
        config.with_line(self.offset).as_output(level.is_on().into()).with_bias(kernel_bias(bias));
        request.reconfigure(&config).map_err(io_error)
    }

    /// An output has no events, so it becomes readable only when its chip is removed. Kernels
    /// before 6.6 do not wake the process for that. On those, the removal is noticed at the next
    /// wakeup for another reason.
    pub(super) fn poll_lost(&mut self, context: &mut Context<'_>) -> Poll<io::Error> {
        match ready!(poll_event(&self.request, context)) {
            Ok(_) => Poll::Ready(io::Error::other("the output has become an input")),
            Err(error) => Poll::Ready(error),
        }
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
