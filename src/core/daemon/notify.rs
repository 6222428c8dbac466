//! Sends `sd_notify` messages to the service manager. If `NOTIFY_SOCKET` is not set, nothing is
//! sent.
//!
//! If a notification fails, Solder logs a warning, and the manager's own timeouts apply.

use std::env;
use std::time::Duration;

use sd_notify::NotifyState;
use solder_base::system::local_server::{NOT_SERVING_PREFIX, REJECTED_ERRNO, WAITING_PREFIX};

/// Returns true if a service manager, such as systemd, expects notifications from this process.
pub fn has_service_manager() -> bool {
    env::var_os("NOTIFY_SOCKET").is_some_and(|socket| !socket.is_empty())
}

/// Reports that startup has finished, but that the board cannot serve until the operator acts.
pub fn needs_operator(reason: &str) {
    send(&[NotifyState::Ready, NotifyState::Status(&format!("{NOT_SERVING_PREFIX}{reason}"))]);
}

/// Tells `solder join` that the board can join only without its data.
pub fn rejected() {
    send(&[NotifyState::Errno(REJECTED_ERRNO)]);
}

/// Reports that the board is now serving clients.
pub fn ready(status: &str) {
    send(&[NotifyState::Ready, NotifyState::Status(status)]);
}

/// Reports that the board is shutting down. It rejects new requests and finishes those in flight.
pub fn stopping() {
    send(&[NotifyState::Stopping, NotifyState::Status("stopping")]);
}

/// Sets the status line that `systemctl status` shows.
pub fn status(status: &str) {
    send(&[NotifyState::Status(status)]);
}

/// Extends the startup timeout to `within` from now, for reading a long WAL or catching up.
pub fn extend_startup(within: Duration) {
    let micros = u32::try_from(within.as_micros()).unwrap_or(u32::MAX);
    send(&[NotifyState::ExtendTimeoutUsec(micros)]);
}

/// Ends the startup although the board does not serve yet, because the boot waits for the startup.
/// `goal` continues `WAITING_PREFIX`. The watchdog is active from now on.
pub fn waiting(goal: &str) {
    send(&[NotifyState::Ready, NotifyState::Status(&format!("{WAITING_PREFIX}{goal}"))]);
}

/// How often to call `ping_watchdog`: half of the manager's timeout, as `sd_watchdog_enabled(3)`
/// advises. `None`: it has no watchdog.
pub fn watchdog_interval() -> Option<Duration> {
    let interval = sd_notify::watchdog_enabled()? / 2;
    if interval.is_zero() { None } else { Some(interval) }
}

/// Pings the watchdog. Call this only after checking that all threads are making progress.
pub fn ping_watchdog() {
    send(&[NotifyState::Watchdog]);
}

fn send(state: &[NotifyState<'_>]) {
    if let Err(error) = sd_notify::notify(state) {
        log::warn!("cannot notify the service manager: {error}");
    }
}
