//! Tunes the resources of the process: the memory allocator, and the limit on open files.
//!
//! By default, glibc raises its mmap threshold when a large buffer is freed. Later buffers of that
//! size come from its heaps, which keep the memory. A board would then hold its peak memory
//! forever. Other C libraries need no tuning.

use std::rc::Rc;
use std::time::Duration;

use async_io::Timer;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use solder_base::signal::Signal;
use solder_config::Settings;
use solder_http::SPARE_CONNECTIONS_MAX;

/// All work within this time shares one release of free pages, which visits every free block.
const RELEASE_DELAY: Duration = Duration::from_secs(1);

/// File descriptors that clients cannot take: for files, devices, peers, health checks, DNS and
/// pigpio.
const EXTRA_DESCRIPTORS: u64 = 512;

/// Parameters for `mallopt`, and their values in bytes.
#[cfg(target_env = "gnu")]
const ALLOCATOR_SETTINGS: [(libc::c_int, libc::c_int); 3] = [
    // A larger buffer gets its own pages, which are returned when it is freed.
    (libc::M_MMAP_THRESHOLD, 128 << 10),
    // The most free memory that a heap keeps at its end.
    (libc::M_TRIM_THRESHOLD, 512 << 10),
    // Fast bins are off, because glibc merges their blocks before each allocation above 1 kB, and
    // every request makes such allocations.
    (libc::M_MXFAST, 0),
];

/// Keeps the parser's long lists of flags out of the heap. Call this before parsing the server's
/// arguments.
///
/// Those lists would leave a hole that fits LMDB's list of dirty pages. `calloc` would then zero
/// that list, which makes 256 KiB resident that an idle server never uses.
pub fn tune_allocator_for_parsing() {
    #[cfg(target_env = "gnu")]
    set_allocator_parameter(libc::M_MMAP_THRESHOLD, 64 << 10);
}

/// Makes glibc return freed memory to the system. Call this before starting other threads.
///
/// It also releases the memory that argument parsing used. Otherwise LMDB's page lists would reuse
/// those resident pages, although the lists stay allocated and are rarely written.
pub(super) fn tune_allocator() {
    #[cfg(target_env = "gnu")]
    for (name, bytes) in ALLOCATOR_SETTINGS {
        set_allocator_parameter(name, bytes);
    }

    return_free_pages();
}

#[cfg(target_env = "gnu")]
#[allow(unsafe_code)]
fn set_allocator_parameter(name: libc::c_int, bytes: libc::c_int) {
    // SAFETY: mallopt only changes allocator parameters, under the allocator's own lock.
    let is_accepted = unsafe { libc::mallopt(name, bytes) } != 0;
    if !is_accepted {
        log::debug!("the allocator rejected the setting {name}");
    }
}

/// Returns free heap pages to the system. Called after startup, to release the memory that only
/// startup needed.
#[allow(unsafe_code)]
pub fn return_free_pages() {
    #[cfg(target_env = "gnu")]
    // SAFETY: malloc_trim only releases free pages, under the allocator's own locks.
    let _ = unsafe { libc::malloc_trim(0) };
}

/// Returns free heap pages shortly after each signal. A burst of requests or connections leaves
/// free blocks in the middle of the heap, and glibc only shrinks a heap at its end.
pub async fn return_free_pages_after(work_done: Rc<Signal>) {
    loop {
        work_done.notified().await;
        Timer::after(RELEASE_DELAY).await;
        return_free_pages();
    }
}

/// Raises the limit on open files, because each connection needs a descriptor. The soft limit is
/// usually only 1024.
pub(super) fn raise_open_file_limit(settings: &Settings) {
    let wanted = settings.resources.connections_max;
    let per_server = (wanted + SPARE_CONNECTIONS_MAX) as u64;
    let needed = http_servers(settings) * per_server + EXTRA_DESCRIPTORS;

    // A limit of `None` means unlimited.
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let current = current.unwrap_or(u64::MAX);
    if current >= needed {
        return;
    }

    let raised = needed.min(maximum.unwrap_or(u64::MAX)).max(current);
    if let Err(error) = setrlimit(Resource::Nofile, Rlimit { current: Some(raised), maximum }) {
        log::warn!("cannot raise the limit of open files from {current} to {raised}: {error}");
    }

    let allowed = connections_max(settings);
    if allowed < wanted {
        log::warn!("the limit of open files allows only {allowed} connections");
    }
}

/// Returns `--max-connections`, or less if clients could otherwise use up the file descriptors.
pub(super) fn connections_max(settings: &Settings) -> usize {
    let limit = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);

    // Most of a low limit still goes to clients.
    let for_clients = limit - EXTRA_DESCRIPTORS.min(limit / 6);
    let per_server = usize::try_from(for_clients / http_servers(settings)).unwrap_or(usize::MAX);
    let affordable = per_server.saturating_sub(SPARE_CONNECTIONS_MAX).max(1);
    affordable.min(settings.resources.connections_max)
}

/// The metrics listeners have their own server, with its own connections.
fn http_servers(settings: &Settings) -> u64 {
    if settings.clients.listen_metrics.is_empty() { 1 } else { 2 }
}
