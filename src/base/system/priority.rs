//! Lowers the scheduling priority of background threads.

/// Lowers the calling thread's priority, so that long CPU or disk work on it delays requests less.
///
/// Linux derives a thread's I/O priority from its nice value, if the I/O scheduler has priorities
/// (`ioprio_set(2)`); `None` is the calling thread. If this fails, everything still works, but
/// requests wait longer.
pub fn lower_priority() {
    const NICE: i32 = 5;
    if let Err(error) = rustix::process::setpriority_process(None, NICE) {
        let thread = std::thread::current();
        log::debug!(
            "cannot change the priority of thread {}: {error}",
            thread.name().unwrap_or_default()
        );
    }
}
