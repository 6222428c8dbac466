//! Inputs on GPIO expanders, which are chips on an I2C, SPI or USB bus.
//!
//! Their interrupt may be missing or unconnected. [`ExpanderInput`] passes the line's events to an
//! [`InputTracker`], and reads the line whenever the tracker asks for it.

use std::io;
use std::task::{Context, Poll};
use std::time::Duration;

use async_io::Timer;
use futures_lite::FutureExt as _;
use rustix::time::{ClockId, clock_gettime};

use super::input_tracker::{InputTracker, Interrupt, POLL_INTERVAL};
use super::kernel::KernelLine;
use super::{EdgeChange, InputLine, stuck_chips};

pub(super) struct ExpanderInput {
    name: String,
    chip: String,
    line: KernelLine,
    tracker: InputTracker,
    timer: Timer,
}

impl ExpanderInput {
    /// The line must have been requested without debouncing.
    pub(super) fn new(
        name: &str,
        chip: String,
        line: KernelLine,
        debounce: Duration,
        interrupt: Interrupt,
    ) -> io::Result<ExpanderInput> {
        let tracker = InputTracker::new(now(), line.is_on()?, debounce, interrupt);
        let mut input =
            ExpanderInput { name: name.to_owned(), chip, line, tracker, timer: Timer::never() };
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
                 {POLL_INTERVAL:?}. Check the expander's interrupt wire",
                self.name
            );
        }
        Ok(())
    }
}

impl InputLine for ExpanderInput {
    fn is_on(&self) -> io::Result<bool> {
        Ok(self.tracker.is_on())
    }

    fn poll_change(&mut self, context: &mut Context<'_>) -> Poll<io::Result<EdgeChange>> {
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

        // Yield instead of looping, so that a bouncing contact cannot starve other tasks.
        context.waker().wake_by_ref();
        Poll::Pending
    }
}

/// Reads the clock by which the kernel dates its events.
fn now() -> Duration {
    Duration::try_from(clock_gettime(ClockId::Monotonic)).unwrap_or_default()
}
