//! Tells background threads to stop, even if the test panics.

use std::sync::atomic::{AtomicBool, Ordering};

#[derive(Default)]
pub struct StopFlag(AtomicBool);

pub struct SetOnDrop<'a>(&'a StopFlag);

impl StopFlag {
    pub fn is_set(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }

    pub fn set(&self) {
        self.0.store(true, Ordering::Relaxed);
    }

    /// Returns a guard that sets the flag when it is dropped. Create it inside `thread::scope`:
    /// otherwise, the scope would wait forever for its threads after a panic.
    #[must_use]
    pub fn set_on_drop(&self) -> SetOnDrop<'_> {
        SetOnDrop(self)
    }
}

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.set();
    }
}
