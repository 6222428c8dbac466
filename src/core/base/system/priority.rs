//! Lowers the scheduling priority of background threads.

use std::thread;

use rustix::process::setpriority_process;

/// The nice value of background threads. The default is 0, and the lowest priority is 19.
const NICE: i32 = 5;

/// Lowers the calling thread's priority, so that long CPU or disk work on it delays requests less.
///
/// Linux derives a thread's I/O priority from its nice value, if the I/O scheduler has priorities
/// (`ioprio_set(2)`). If this fails, everything still works, but requests wait longer.
pub fn lower_priority() {
    // `None` selects the calling thread.
    if let Err(error) = setpriority_process(None, NICE) {
        let thread = thread::current();
        let name = thread.name().unwrap_or_default();
        log::debug!("cannot change the priority of thread {name}: {error}");
    }
}
