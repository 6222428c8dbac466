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
use std::env;
use std::io::{self, ErrorKind};
use std::os::unix::net::UnixStream;
use std::time::Duration;

use async_io::Async;
use futures_lite::{AsyncReadExt, AsyncWriteExt};

pub use self::message::{Body, Message, Method, Reader, decode, encode_call};
use self::message::{ERROR, MESSAGE_BYTES_MAX, REPLY, SIGNAL, invalid};
use crate::signal::within;

/// The default socket of the system bus. `SOCKET_VARIABLE` overrides it.
const SOCKET: &str = "/run/dbus/system_bus_socket";
const SOCKET_VARIABLE: &str = "DBUS_SYSTEM_BUS_ADDRESS";

/// The socket at which systemd serves root directly.
const SYSTEMD_SOCKET: &str = "/run/systemd/private";

/// D-Bus's default timeout.
const TIMEOUT: Duration = Duration::from_secs(25);

/// The most signals that are queued while a call waits for its reply. Avahi sends one for each
/// state change.
const SIGNALS_MAX: usize = 1024;

/// The size of one read from the socket, which is enough for a typical message.
const READ_BYTES: usize = 1024;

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
    /// Bytes from the socket that are not decoded yet.
    received: Vec<u8>,
    /// Signals that arrived during a call.
    signals: VecDeque<Message>,
    /// False on a direct connection to systemd, which sends every signal without being asked.
    keeps_signals: bool,
    /// The serial number of the last call. A reply carries the serial of its call.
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

        let mut socket = Async::<UnixStream>::connect(path).await?;
        authenticate(&mut socket, b"\0AUTH EXTERNAL\r\nDATA\r\n").await?;
        socket.write_all(b"BEGIN\r\n").await?;

        // The bus requires `Hello` as the first call.
        let mut bus = Bus::new(socket);
        match bus.call(bus_method("Hello"), Body::default()).await {
            Ok(_) => Ok(bus),
            Err(Error::Connection(error)) => Err(error),
            Err(Error::Remote { text, .. }) => Err(io::Error::other(text)),
        }
    }

    /// Connects directly to systemd, as `systemctl` does. This needs root, but no bus daemon.
    pub async fn connect_to_systemd() -> io::Result<Bus> {
        let mut socket = Async::<UnixStream>::connect(SYSTEMD_SOCKET).await?;
        // 30 is the user ID "0" in hexadecimal. BEGIN is sent early, so that systemd has finished
        // the login when the first call arrives.
        authenticate(&mut socket, b"\0AUTH EXTERNAL 30\r\nBEGIN\r\n").await?;

        Ok(Bus { keeps_signals: false, ..Bus::new(socket) })
    }

    fn new(socket: Async<UnixStream>) -> Bus {
        Bus {
            socket,
            received: Vec::new(),
            signals: VecDeque::new(),
            keeps_signals: true,
            serial: 0,
        }
    }

    /// Subscribes to signals.
    pub async fn add_match(&mut self, rule: &str) -> Result<(), Error> {
        self.call(bus_method("AddMatch"), Body::default().text(rule)).await?;
        Ok(())
    }

    /// Returns true if a running service owns this name.
    pub async fn name_has_owner(&mut self, name: &str) -> Result<bool, Error> {
        let reply = self.call(bus_method("NameHasOwner"), Body::default().text(name)).await?;
        Ok(reply.body().u32()? != 0)
    }

    /// Starts a service unless it is running. Other calls never do that.
    pub async fn start_service(&mut self, name: &str) -> Result<(), Error> {
        // The second argument is for flags, which D-Bus does not use.
        let arguments = Body::default().text(name).u32(0);
        self.call(bus_method("StartServiceByName"), arguments).await?;
        Ok(())
    }

    /// Calls a method and waits for its reply. Signals that arrive first are queued for
    /// `next_signal`.
    pub async fn call(&mut self, method: Method<'_>, body: Body) -> Result<Message, Error> {
        self.serial += 1;
        let call = encode_call(self.serial, method, &body);

        let reply = within(TIMEOUT, self.exchange(&call)).await.ok_or_else(timed_out)??;
        if reply.kind == ERROR {
            let text = reply.body().text().unwrap_or_default();
            return Err(Error::Remote { name: reply.error_name, text });
        }
        Ok(reply)
    }

    /// Sends the encoded call that has the current serial, and receives its reply.
    async fn exchange(&mut self, call: &[u8]) -> io::Result<Message> {
        self.socket.write_all(call).await?;

        loop {
            let message = self.receive().await?;
            match message.kind {
                REPLY | ERROR if message.reply_serial == self.serial => return Ok(message),
                SIGNAL if self.signals.len() == SIGNALS_MAX => {
                    return Err(invalid("too many signals"));
                }
                SIGNAL if self.keeps_signals => self.signals.push_back(message),
                _ => {}
            }
        }
    }

    /// The next signal. Cancel-safe.
    pub async fn next_signal(&mut self) -> io::Result<Message> {
        if let Some(signal) = self.signals.pop_front() {
            return Ok(signal);
        }

        loop {
            let message = self.receive().await?;
            if message.kind == SIGNAL {
                return Ok(message);
            }
        }
    }

    async fn receive(&mut self) -> io::Result<Message> {
        let mut bytes = [0; READ_BYTES];
        loop {
            if let Some((message, message_bytes)) = decode(&self.received)? {
                self.received.drain(..message_bytes);
                return Ok(message);
            }

            let count = self.socket.read(&mut bytes).await?;
            if count == 0 {
                return Err(io::Error::new(
                    ErrorKind::UnexpectedEof,
                    "the bus closed the connection",
                ));
            }
            self.received.extend_from_slice(&bytes[..count]);
        }
    }
}

/// Logs in. The bus may send `DATA` lines before its `OK` line. Any other line is a rejection.
async fn authenticate(socket: &mut Async<UnixStream>, request: &[u8]) -> io::Result<()> {
    socket.write_all(request).await?;

    let mut line = read_line(socket).await?;
    while line == b"DATA\r\n" {
        line = read_line(socket).await?;
    }
    if !line.starts_with(b"OK ") {
        return Err(io::Error::new(ErrorKind::PermissionDenied, "the bus rejected this user"));
    }
    Ok(())
}

/// Reads one line of the login, with its CR LF. It reads single bytes, so that it consumes nothing
/// after the line.
async fn read_line(socket: &mut Async<UnixStream>) -> io::Result<Vec<u8>> {
    let mut line = Vec::new();
    while !line.ends_with(b"\r\n") {
        let mut byte = [0];
        within(TIMEOUT, socket.read_exact(&mut byte)).await.ok_or_else(timed_out)??;

        line.push(byte[0]);
        if line.len() > MESSAGE_BYTES_MAX {
            return Err(invalid("the bus's greeting is too long"));
        }
    }
    Ok(line)
}

fn timed_out() -> io::Error {
    io::Error::new(ErrorKind::TimedOut, format!("no response within {} s", TIMEOUT.as_secs()))
}

fn bus_method(name: &str) -> Method<'_> {
    let bus = "org.freedesktop.DBus";
    Method { service: bus, path: "/org/freedesktop/DBus", interface: bus, name }
}

/// The first path in `unix:path=/run/dbus/system_bus_socket,guid=..;tcp:..`.
fn socket_path(address: &str) -> Option<String> {
    for transport in address.split(';') {
        let Some(options) = transport.strip_prefix("unix:") else { continue };
        if let Some(path) = options.split(',').find_map(|option| option.strip_prefix("path=")) {
            return Some(path.into());
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_the_socket_path_in_a_bus_address() {
        assert_eq!(socket_path("unix:path=/run/bus,guid=12"), Some("/run/bus".into()));
        assert_eq!(socket_path("tcp:host=h;unix:guid=1,path=/b"), Some("/b".into()));
        assert_eq!(socket_path("unix:abstract=/b"), None);
    }
}
