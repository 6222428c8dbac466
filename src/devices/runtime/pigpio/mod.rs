//! A server for the pigpiod protocol. It lets pigpio clients (gpiozero, pigpio.py, Node-RED) use
//! the lines of this board or of another board.
//!
//! ```text
//!   TCP --PigpioRequest--> Session --PinCall--> PinBackend --+--> Local:  this board's devices
//!                             ^                     | levels '--> Remote: the gateway
//!                             |                     v
//!                             '---Notification-- Notifier
//! ```
//!
//! - A write succeeds once the hardware has the level. For this board's lines, the level is
//!   published to the cluster after two seconds without a write. For another board's lines, each
//!   write is a command that goes through the gateway.
//! - Only a call that sets a line's mode or level takes the line away from a peripheral.
//! - An unknown level, such as that of an offline board, is an error for a single read. The
//!   protocol has no way to report it elsewhere, so it is 0 in a bank read, and causes no edge.
//! - A command number outside pigpio's range closes the connection. This keeps a web page from
//!   smuggling a command inside another protocol, such as HTTP.
//! - pigpiod's file and shell commands are never served.

mod glitch;
mod notifier;
mod numbers;
mod pins;
mod protocol;
mod remote;
mod session;

use std::net::{IpAddr, SocketAddr, TcpListener};
use std::rc::Rc;
use std::time::Duration;

use async_io::{Async, Timer};
use futures_lite::FutureExt as _;
use futures_lite::future::yield_now;
use smol::LocalExecutor;

pub(crate) use self::numbers::{LineNumbers, find_line};
pub use self::pins::PinBackend;
pub use self::remote::RemoteBoard;
pub use self::session::PigpioServer;

/// The maximum number of concurrent connections. Each client program opens two or three.
const CONNECTIONS_MAX: usize = 64;

/// The pause after a failed `accept`, so that a lasting error does not cause a busy loop.
const RETRY_DELAY: Duration = Duration::from_millis(100);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PigpioSettings {
    /// The addresses to listen on, each with the board whose lines it serves. `None` means this
    /// board.
    pub listen: Vec<(SocketAddr, Option<String>)>,
    /// Other machines that may connect.
    pub allow: Vec<IpAddr>,
    /// A connection's first write to a line cannot switch it off, because some programs write zeros
    /// when they start.
    pub ignores_first_off: bool,
}

/// pigpiod writes voltages, so programs for an active-low relay invert their values themselves.
pub fn double_inversion_warning(output: &str) -> String {
    format!(
        "{output} is active-low, and pigpio clients write 1 for on. With gpiozero's \
         active_high=False, off() would switch it on. Write active_high=True, and do not invert it \
         in any other program"
    )
}

/// Serves clients until the future is dropped.
pub async fn serve(
    listener: TcpListener,
    pins: PinBackend,
    settings: PigpioSettings,
    executor: Rc<LocalExecutor<'static>>,
) {
    let listener = match Async::new(listener) {
        Ok(listener) => listener,
        Err(error) => {
            log::error!("cannot serve the pigpio protocol: {error}");
            return;
        }
    };

    let server = Rc::new(PigpioServer::new(pins, settings.ignores_first_off));
    let _notifying = executor.spawn({
        let server = server.clone();
        async move { server.run_notifier().await }.boxed_local()
    });

    accept_clients(&listener, &server, &settings.allow, &executor).await;
}

/// Starts a task for each client that connects from this machine or from an allowed address.
async fn accept_clients(
    listener: &Async<TcpListener>,
    server: &Rc<PigpioServer>,
    allowed: &[IpAddr],
    executor: &LocalExecutor<'static>,
) {
    // Each connection holds a clone, so the reference count is their number plus one.
    let connections = Rc::new(());
    loop {
        // `accept` does not yield while more clients are waiting.
        yield_now().await;

        let (stream, from) = match listener.accept().await {
            Ok(accepted) => accepted,
            // The client has already disconnected, or the process is out of file descriptors.
            Err(error) => {
                log::debug!("cannot accept a pigpio client: {error}");
                Timer::after(RETRY_DELAY).await;
                continue;
            }
        };

        let ip = from.ip().to_canonical();
        if !ip.is_loopback() && !allowed.contains(&ip) {
            log::warn!("{ip} may not use --pigpio. To allow it, add --pigpio-allow {ip}");
            continue;
        }
        if Rc::strong_count(&connections) > CONNECTIONS_MAX {
            log::warn!(
                "rejected the pigpio client {from}: {CONNECTIONS_MAX} clients are already connected"
            );
            continue;
        }

        let server = server.clone();
        let permit = connections.clone();
        let serving = async move {
            if let Err(error) = server.serve(stream).await {
                log::debug!("the pigpio connection from {from} ended: {error}");
            }
            drop(permit);
        };
        executor.spawn(serving.boxed_local()).detach();
    }
}
