//! Splits long computations, so that the other tasks of the thread can run in between.

use std::time::{Duration, Instant};

use futures_lite::future::yield_now;

/// The time for which work may keep the thread to itself.
pub struct TimeSlice {
    started: Instant,
}

impl TimeSlice {
    /// Long enough for many cheap requests, and short enough that a command can wait for a dozen.
    pub const LENGTH: Duration = Duration::from_millis(1);

    pub fn start() -> TimeSlice {
        TimeSlice { started: Instant::now() }
    }

    pub fn is_over(&self) -> bool {
        self.started.elapsed() >= Self::LENGTH
    }

    /// If the slice is over, lets the other tasks run, and starts the next slice.
    pub async fn yield_if_over(&mut self) {
        if self.is_over() {
            yield_now().await;
            *self = TimeSlice::start();
        }
    }
}

/// Converts all items, and lets the other tasks run after each time slice.
pub async fn map_in_slices<T, U>(
    items: impl IntoIterator<Item = T>,
    mut convert: impl FnMut(T) -> U,
) -> Vec<U> {
    let mut slice = TimeSlice::start();
    let mut results = Vec::new();
    for item in items {
        results.push(convert(item));
        slice.yield_if_over().await;
    }
    results
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::thread;

    use futures_lite::future::{block_on, zip};

    use super::*;

    #[test]
    fn other_tasks_run_between_expensive_items() {
        let has_other_run = Cell::new(false);
        let expensive = map_in_slices(0..2, |_| {
            thread::sleep(TimeSlice::LENGTH);
            has_other_run.get()
        });

        let (seen_by_items, ()) = block_on(zip(expensive, async { has_other_run.set(true) }));

        assert_eq!(seen_by_items, [false, true]);
    }
}
