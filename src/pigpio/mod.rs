//! pigpiod's protocol, so that programs made for it (gpiozero, pigpio.py, Node-RED) use the lines of this board, or of another.
//!
//! ```text
//!   TCP --Call--> Session --PinCall--> Pins --+--> here:  the agent of this board's devices
//!                    ^                        '--> there: the keys of another board's devices
//!                    '--Report-- Notifier <------ levels
//! ```
//!
//! - Writes act at once, and a read after a write agrees with it. The cluster is told after two seconds without a write.
//! - Only numbers that pigpio knows are answered. After anything else the connection is closed, so that no web page can send a command
//!   inside its own protocol.
//! - Files and shell commands, which pigpiod offers too, are never served.

mod notifier;
mod pins;
mod protocol;
mod session;

use std::{
    net::{IpAddr, SocketAddr, TcpListener},
    rc::Rc,
};

use async_io::Async;
use smol::LocalExecutor;

pub use self::pins::{Elsewhere, Pins};
use self::session::Server;

/// Connections at one time. Each program has two or three.
const CONNECTIONS_MAX: usize = 64;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Settings {
    /// Where to listen, and for which board's lines; `None`: this one's.
    pub listen: Vec<(SocketAddr, Option<String>)>,
    /// Other machines that may connect.
    pub allow: Vec<IpAddr>,
    /// The first write of a connection does not switch an output off: some programs write zeros when they start.
    pub keeps_first: bool,
}

/// Binds the address. Errors: one line.
pub fn bind(address: SocketAddr) -> Result<TcpListener, String> {
    TcpListener::bind(address).map_err(|error| format!("--pigpio cannot listen on {address}: {error}"))
}

/// Serves until it is dropped.
pub async fn serve(
    listener: TcpListener,
    pins: Pins,
    settings: Settings,
    executor: Rc<LocalExecutor<'static>>,
) {
    let listener = match Async::new(listener) {
        Ok(listener) => listener,
        Err(error) => return log::error!("pigpio's protocol is not served any more: {error}"),
    };
    let server = Rc::new(Server::new(pins, settings.keeps_first));
    let _notifying = executor.spawn({
        let server = server.clone();
        async move { server.notify().await }
    });
    let guests = Rc::new(());
    loop {
        let (stream, from) = match listener.accept().await {
            Ok(accepted) => accepted,
            // The client has gone already, or no descriptor is free.
            Err(error) => {
                log::debug!("a client of --pigpio was not accepted: {error}");
                async_io::Timer::after(std::time::Duration::from_millis(100)).await;
                continue;
            }
        };
        let ip = from.ip().to_canonical();
        if !ip.is_loopback() && !settings.allow.contains(&ip) {
            log::warn!("{ip} may not use --pigpio: --pigpio-allow {ip} lets it");
            continue;
        }
        if Rc::strong_count(&guests) > CONNECTIONS_MAX {
            log::warn!("--pigpio refuses {from}: it has {CONNECTIONS_MAX} clients already");
            continue;
        }
        let (server, guest) = (server.clone(), guests.clone());
        let serving = async move {
            if let Err(error) = server.serve(stream).await {
                log::debug!("the connection of {from} with --pigpio ended: {error}");
            }
            drop(guest);
        };
        executor.spawn(serving).detach();
    }
}
