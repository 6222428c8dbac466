//! The messages between solder and its supervisor. Each is one packet of JSON on a socket pair.
//!
//! ```text
//!   solder                              supervisor
//!     Renew, Terminate, Abort  ------>                 at any time
//!                              <------  Exited
//!     StopDescendants          ------>                 unless they may keep running
//!                              <------  AllExited
//!     Release                  ------>
//! ```
//!
//! If the socket closes before `Release`, the other process has died.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use rustix::net::{self, AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// `Renew` is the longest message, with at most 140 bytes.
const MESSAGE_BYTES_MAX: usize = 256;

#[derive(Serialize, Deserialize)]
pub(super) enum Request {
    /// The lease was renewed.
    Renew(Deadlines),
    /// Ask the command to exit, without a time limit.
    Terminate,
    /// Stop all processes quickly.
    Abort,
    /// Stop the processes that the command has left behind.
    StopDescendants { after_ctrl_c: bool },
    /// Exit, and let any remaining processes run unless they were aborted.
    Release,
}

#[derive(Serialize, Deserialize)]
pub(super) enum Event {
    /// The command has exited.
    Exited { wait_status: i32, was_aborted: bool },
    /// Its descendants have exited too.
    AllExited { was_aborted: bool },
}

/// When all processes get SIGTERM and SIGKILL, unless the lease is renewed.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Deadlines {
    pub(super) terminate_at: SharedInstant,
    pub(super) kill_at: SharedInstant,
}

/// An `Instant`, as the time since `EPOCH`. A relative time would be wrong if the sender were
/// suspended before it sends the message.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct SharedInstant(Duration);

/// The first deadlines are computed before the fork, so both processes have the same value.
static EPOCH: LazyLock<Instant> = LazyLock::new(Instant::now);

impl From<Instant> for SharedInstant {
    fn from(instant: Instant) -> SharedInstant {
        SharedInstant(instant.saturating_duration_since(*EPOCH))
    }
}

impl SharedInstant {
    pub(super) fn get(self) -> Instant {
        *EPOCH + self.0
    }
}

/// One end of the socket pair. It never blocks.
pub(super) struct Channel(OwnedFd);

impl Channel {
    pub(super) fn pair() -> io::Result<(Channel, Channel)> {
        let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
        let (first, second) =
            net::socketpair(AddressFamily::UNIX, SocketType::SEQPACKET, flags, None)?;
        Ok((Channel(first), Channel(second)))
    }

    /// Ignores errors, because `receive` reports that the other process has died.
    pub(super) fn send(&self, message: &impl Serialize) {
        let packet = serde_json::to_vec(message).expect("messages are valid JSON");
        let _ = net::send(&self.0, &packet, SendFlags::NOSIGNAL);
    }

    /// Fails with `WouldBlock` if there is no message yet.
    pub(super) fn receive<T: DeserializeOwned>(&self) -> io::Result<T> {
        let mut packet = [0; MESSAGE_BYTES_MAX];
        let (length, _) = net::recv(&self.0, &mut packet, RecvFlags::empty())?;
        Ok(serde_json::from_slice(&packet[..length])?)
    }
}

impl AsFd for Channel {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}
