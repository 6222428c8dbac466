//! Tells how long a request has waited in its socket, while this server was frozen or stalled.
//!
//! The kernel accepts connections and data while the process is stopped, so the server cannot time
//! that wait itself.

use std::os::fd::{AsFd, AsRawFd as _};
use std::time::Duration;

/// A request that has waited this long was delayed by the server.
const WAIT_MS_MIN: u32 = 1000;

const TCP_ESTABLISHED: u8 = 1;

/// The beginning of Linux's `struct tcp_info`, which is the same on all architectures.
#[derive(Default)]
#[repr(C)]
struct TcpInfo {
    state: u8,
    _flags: [u8; 7],
    _counters: [u32; 11],
    last_data_received_ms_ago: u32,
}

/// The wait of a delayed request. The default is no delay.
#[derive(Clone, Copy, Debug, Default)]
pub struct ReceiveDelay {
    pub waited: Duration,
    /// The client has hung up since. Without a wait that proves nothing: some clients close their
    /// connection, or their half of it, as soon as they have sent a request.
    pub is_abandoned: bool,
}

/// Returns the delay of the last data that a socket has received. A unix socket has none.
#[allow(unsafe_code)]
pub fn receive_delay(socket: impl AsFd) -> ReceiveDelay {
    let fd = socket.as_fd().as_raw_fd();
    let mut info = TcpInfo::default();
    let pointer = (&raw mut info).cast::<libc::c_void>();
    let mut size = size_of::<TcpInfo>() as libc::socklen_t;

    // SAFETY: the socket is open, the kernel writes at most `size` bytes to `info`, and any bytes
    // are valid for its fields.
    let result =
        unsafe { libc::getsockopt(fd, libc::IPPROTO_TCP, libc::TCP_INFO, pointer, &raw mut size) };
    if result != 0 || info.last_data_received_ms_ago < WAIT_MS_MIN {
        return ReceiveDelay::default();
    }

    ReceiveDelay {
        waited: Duration::from_millis(info.last_data_received_ms_ago.into()),
        is_abandoned: info.state != TCP_ESTABLISHED,
    }
}
