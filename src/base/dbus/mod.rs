//! A minimal D-Bus client for the system bus. It supports what avahi and systemd need: calls,
//! replies and signals.
//!
//! The client logs in with `AUTH EXTERNAL`, for which the bus asks the kernel for the client's
//! user. `message` has the format of everything after that.
//!
//! No crate is used, because `zbus` adds 1.4 MB to the binary, and the smaller crates block a
//! thread or need libdbus.

mod message;

use std::collections::VecDeque;
use std::os::unix::net::UnixStream;
use std::time::Duration;
use std::{env, io};

use async_io::Async;
use futures_lite::{AsyncReadExt, AsyncWriteExt};

pub use self::message::{Body, Message, Method, Reader};
use self::message::{ERROR, MESSAGE_BYTES_MAX, REPLY, SIGNAL, decode, encode_call, invalid};
use crate::signal::within;

/// The default socket of the system bus. `SOCKET_VARIABLE` overrides it.
const SOCKET: &str = "/run/dbus/system_bus_socket";
const SOCKET_VARIABLE: &str = "DBUS_SYSTEM_BUS_ADDRESS";

/// D-Bus's default timeout.
const TIMEOUT: Duration = Duration::from_secs(25);

/// The most signals that are queued while a call waits for its reply. Avahi sends one for each
/// state change.
const SIGNALS_MAX: usize = 64;

#[derive(Debug, derive_more::From)]
pub enum Error {
    /// The connection cannot be used any more.
    #[from]
    Connection(io::Error),
    /// The called service has returned an error of this name.
    Remote { name: String, text: String },
}

/// A connection to the bus.
pub struct Bus {
    socket: Async<UnixStream>,
    received: Vec<u8>,
    signals: VecDeque<Message>,
    serial: u32,
}

impl Bus {
    /// Connects to the system's bus.
    pub async fn connect() -> io::Result<Bus> {
        let path = match env::var(SOCKET_VARIABLE) {
            Ok(address) => socket_path(&address)
                .ok_or_else(|| invalid("the bus address does not have the form unix:path=.."))?,
            Err(_) => SOCKET.into(),
        };
        Bus::authenticate(Async::<UnixStream>::connect(path).await?).await
    }

    /// Logs in, then sends the `Hello` call that the bus requires first. The bus may send `DATA`
    /// lines before its `OK` line. Any other line is a rejection.
    async fn authenticate(mut socket: Async<UnixStream>) -> io::Result<Bus> {
        socket.write_all(b"\0AUTH EXTERNAL\r\nDATA\r\n").await?;
        let (mut line, mut byte) = (Vec::new(), [0]);
        while !line.starts_with(b"OK ") || !line.ends_with(b"\r\n") {
            if line.ends_with(b"\r\n") {
                let is_challenge = line == b"DATA\r\n";
                line.clear();
                if !is_challenge {
                    return Err(io::Error::new(
                        io::ErrorKind::PermissionDenied,
                        "the bus rejected this user",
                    ));
                }
            }
            within(TIMEOUT, socket.read_exact(&mut byte)).await.ok_or_else(timed_out)??;
            line.push(byte[0]);
            if line.len() > MESSAGE_BYTES_MAX {
                return Err(invalid("the bus's greeting is too long"));
            }
        }
        socket.write_all(b"BEGIN\r\n").await?;
        let mut bus = Bus { socket, received: Vec::new(), signals: VecDeque::new(), serial: 0 };
        match bus.call(bus_method("Hello"), Body::default()).await {
            Ok(_) => Ok(bus),
            Err(Error::Connection(error)) => Err(error),
            Err(Error::Remote { text, .. }) => Err(io::Error::other(text)),
        }
    }

    /// Subscribes to signals.
    pub async fn add_match(&mut self, rule: &str) -> Result<(), Error> {
        self.call(bus_method("AddMatch"), Body::default().text(rule)).await.map(drop)
    }

    /// Returns true if a running service owns this name.
    pub async fn name_has_owner(&mut self, name: &str) -> Result<bool, Error> {
        let reply = self.call(bus_method("NameHasOwner"), Body::default().text(name)).await?;
        Ok(reply.body().u32()? != 0)
    }

    /// Starts a service unless it is running. Other calls never do that.
    pub async fn start_service(&mut self, name: &str) -> Result<(), Error> {
        // The second argument is for flags, which D-Bus does not use.
        self.call(bus_method("StartServiceByName"), Body::default().text(name).u32(0))
            .await
            .map(drop)
    }

    /// Calls a method and waits for its reply. Signals that arrive first are queued for
    /// `next_signal`.
    pub async fn call(&mut self, method: Method<'_>, body: Body) -> Result<Message, Error> {
        self.serial += 1;
        let (message, serial) = (encode_call(self.serial, method, &body), self.serial);
        let reply = async {
            self.socket.write_all(&message).await?;
            loop {
                let message = self.receive().await?;
                match message.kind {
                    REPLY | ERROR if message.reply_serial == serial => return Ok(message),
                    SIGNAL if self.signals.len() == SIGNALS_MAX => {
                        return Err(invalid("too many signals"));
                    }
                    SIGNAL => self.signals.push_back(message),
                    _ => {}
                }
            }
        };
        let reply = within(TIMEOUT, reply).await.ok_or_else(timed_out)??;
        if reply.kind == ERROR {
            let text = reply.body().text().unwrap_or_default();
            return Err(Error::Remote { name: reply.error_name, text });
        }
        Ok(reply)
    }

    /// The next signal. Cancel-safe.
    pub async fn next_signal(&mut self) -> io::Result<Message> {
        loop {
            if let Some(signal) = self.signals.pop_front() {
                return Ok(signal);
            }
            let message = self.receive().await?;
            if message.kind == SIGNAL {
                return Ok(message);
            }
        }
    }

    async fn receive(&mut self) -> io::Result<Message> {
        let mut bytes = [0; 1024];
        loop {
            if let Some((message, message_bytes)) = decode(&self.received)? {
                self.received.drain(..message_bytes);
                return Ok(message);
            }
            let count = self.socket.read(&mut bytes).await?;
            if count == 0 {
                return Err(io::Error::new(
                    io::ErrorKind::UnexpectedEof,
                    "the bus closed the connection",
                ));
            }
            self.received.extend_from_slice(&bytes[..count]);
        }
    }
}

fn timed_out() -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, format!("no response within {} s", TIMEOUT.as_secs()))
}

fn bus_method(name: &str) -> Method<'_> {
    let bus = "org.freedesktop.DBus";
    Method { service: bus, path: "/org/freedesktop/DBus", interface: bus, name }
}

/// The first path in `unix:path=/run/dbus/system_bus_socket,guid=..;tcp:..`.
fn socket_path(address: &str) -> Option<String> {
    let options = address.split(';').filter_map(|address| address.strip_prefix("unix:"));
    let mut options = options.flat_map(|options| options.split(','));
    options.find_map(|option| option.strip_prefix("path=")).map(Into::into)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_of_the_bus() {
        let path = |address| socket_path(address);
        assert_eq!(path("unix:path=/run/bus,guid=12"), Some("/run/bus".into()));
        assert_eq!(path("tcp:host=h;unix:guid=1,path=/b"), Some("/b".into()));
        assert_eq!(path("unix:abstract=/b"), None);
    }
}
