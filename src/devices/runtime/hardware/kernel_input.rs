//! Inputs on the kernel's GPIO lines.
//!
//! Any chip can lose an edge, and the interrupt of an expander may be missing or unconnected.
//! [`KernelInput`] passes the line's events to an [`InputTracker`], and reads the line whenever the
//! tracker asks for it.

use std::io;
use std::task::{Context, Poll};
use std::time::Duration;

use async_io::Timer;
use futures_lite::FutureExt as _;
use rustix::time::{ClockId, clock_gettime};

use super::input_tracker::{InputTracker, Interrupt, POLL_INTERVAL};
use super::kernel::{FoundLine, KernelLine, Usage};
use super::{EdgeChange, HardwareError, InputLine, stuck_chips};
use crate::settings::HardwareKind;

/// How many events and reads are handled without yielding, if none of them changes the level.
const STEPS_MAX: usize = 64;

pub(super) struct KernelInput {
    name: String,
    chip: String,
    line: KernelLine,
    tracker: InputTracker,
    timer: Timer,
}

impl KernelInput {
    pub(super) fn open(found: &FoundLine) -> Result<KernelInput, HardwareError> {
        let chip = found.chip.name();
        stuck_chips::check(&chip)
            .map_err(|error| HardwareError::ReadLine { line: found.device.line.clone(), error })?;
        stuck_chips::observe(&chip, || KernelInput::request(found))
    }

    fn request(found: &FoundLine) -> Result<KernelInput, HardwareError> {
        let FoundLine { name, device, .. } = *found;
        let debounce = match device.kind {
            HardwareKind::Input(debounce) => debounce,
            _ => Duration::ZERO,
        };

        // Drivers refuse edges with many different errors.
        let (line, interrupt) = match found.request(Usage::Edges, device.bias) {
            Err(HardwareError::RequestLine { error, .. }) => {
                let line = found.request(Usage::Levels, device.bias)?;
                log::info!(
                    "device {name}: the line has no interrupt, and is read every \
                     {POLL_INTERVAL:?}: {error}"
                );
                (line, Interrupt::Missing)
            }
            result => (result?, Interrupt::Trusted),
        };
        let is_on = line
            .is_on()
            .map_err(|error| HardwareError::ReadLine { line: device.line.clone(), error })?;

        let mut input = KernelInput {
            name: name.to_owned(),
            chip: found.chip.name(),
            line,
            tracker: InputTracker::new(now(), is_on, debounce, interrupt),
            timer: Timer::never(),
        };
        input.schedule_read();
        Ok(input)
    }

    fn schedule_read(&mut self) {
        self.timer.set_after(self.tracker.next_read_at().saturating_sub(now()));
    }

    fn read(&mut self) -> io::Result<()> {
        stuck_chips::check(&self.chip)?;
        let is_on = stuck_chips::observe(&self.chip, || self.line.is_on())?;

        let was_polled = self.tracker.is_polled();
        self.tracker.record_read(now(), is_on);

        if self.tracker.is_polled() && !was_polled {
            log::warn!(
                "device {}: the input changed without an interrupt, so Solder now reads it every \
                 {POLL_INTERVAL:?}. If it is on an expander, check the interrupt wire",
                self.name
            );
        }
        Ok(())
    }
}

impl InputLine for KernelInput {
    fn is_on(&self) -> io::Result<bool> {
        Ok(self.tracker.is_on())
    }

    fn poll_change(&mut self, context: &mut Context<'_>) -> Poll<io::Result<EdgeChange>> {
        for _ in 0..STEPS_MAX {
            if let Poll::Ready((at, event)) = self.line.poll_dated_change(context)? {
                self.tracker.record_event(at.min(now()), event);
            } else if self.timer.poll(context).is_ready() {
                self.read()?;
            } else {
                return Poll::Pending;
            }
            self.schedule_read();

            if let Some(change) = self.tracker.take_change() {
                return Poll::Ready(Ok(change));
            }
        }

        // A bouncing contact must not starve other tasks.
        context.waker().wake_by_ref();
        Poll::Pending
    }
}

/// Reads the clock by which the kernel dates its events.
fn now() -> Duration {
    Duration::try_from(clock_gettime(ClockId::Monotonic)).unwrap_or_default()
}
