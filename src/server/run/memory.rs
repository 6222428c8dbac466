//! Tunes glibc's allocator so that it returns freed memory to the system.
//!
//! By default, glibc raises its mmap threshold when a large buffer is freed. Later buffers of that size come from its
//! heaps, which keep the memory. A board would then hold its peak memory forever. Other C libraries need no tuning.

/// The mmap threshold. A larger buffer gets its own pages, which are returned when it is freed.
#[cfg(target_env = "gnu")]
const OWN_PAGES_FROM_BYTES: i32 = 128 << 10;

/// The most free memory that a heap keeps at its end.
#[cfg(target_env = "gnu")]
const KEPT_BYTES: i32 = 512 << 10;

/// Sets the thresholds. Call this before starting other threads.
///
/// It also releases the memory that argument parsing used. Otherwise LMDB's page lists would reuse those resident
/// pages, although the lists stay allocated and are rarely written.
#[cfg(target_env = "gnu")]
#[allow(unsafe_code)]
pub(super) fn give_back() {
    let settings = [(libc::M_MMAP_THRESHOLD, OWN_PAGES_FROM_BYTES), (libc::M_TRIM_THRESHOLD, KEPT_BYTES)];
    for (name, value) in settings {
        // SAFETY: mallopt only changes allocator parameters, under the allocator's own lock.
        let taken = unsafe { libc::mallopt(name, value) };
        if taken == 0 {
            log::debug!("the allocator does not take its setting {name}");
        }
    }
    return_free_pages();
}

/// Returns free heap pages to the system. Called after startup, to release the memory that only startup needed.
#[cfg(target_env = "gnu")]
#[allow(unsafe_code)]
pub(super) fn return_free_pages() {
    // SAFETY: malloc_trim only releases free pages, under the allocator's own locks.
    unsafe { libc::malloc_trim(0) };
}

#[cfg(not(target_env = "gnu"))]
pub(super) fn give_back() {}

#[cfg(not(target_env = "gnu"))]
pub(super) fn return_free_pages() {}
