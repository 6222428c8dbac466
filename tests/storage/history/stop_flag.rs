//! Tells background threads to stop, even if the test panics.

use std::sync::atomic::{AtomicBool, Ordering};

#[derive(Default)]
pub(crate) struct StopFlag(AtomicBool);

pub(crate) struct SetOnDrop<'a>(&'a StopFlag);

impl StopFlag {
    pub(crate) fn is_set(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }

    /// Returns a guard that sets the flag when it is dropped. Create it inside `thread::scope`:
    /// otherwise, the scope would wait forever for its threads after a panic.
    #[must_use]
    pub(crate) fn set_on_drop(&self) -> SetOnDrop<'_> {
        SetOnDrop(self)
    }
}

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        let SetOnDrop(StopFlag(flag)) = self;
        flag.store(true, Ordering::Relaxed);
    }
}
