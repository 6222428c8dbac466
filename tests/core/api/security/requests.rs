//! Sends single requests over TCP or Unix sockets, with or without TLS.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;

use rustls::{ClientConfig, ClientConnection, StreamOwned};
use solder_base::tls::{ClientCertificate, Trust};

/// How the server has reacted to a request.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Outcome {
    Status(u16),
    /// The server has ended the connection without a response, as after a failed TLS handshake.
    Disconnected,
}

pub(super) fn get(stream: impl Read + Write, path: &str) -> Outcome {
    send(stream, &format!("GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n"))
}

pub(super) fn get_with_token(stream: impl Read + Write, path: &str, token: &str) -> Outcome {
    let headers = format!("Host: localhost\r\nAuthorization: {token}\r\n");
    send(stream, &format!("GET {path} HTTP/1.1\r\n{headers}\r\n"))
}

fn send(stream: impl Read + Write, request: &str) -> Outcome {
    read_status(stream, request).map_or(Outcome::Disconnected, Outcome::Status)
}

fn read_status(mut stream: impl Read + Write, request: &str) -> Option<u16> {
    stream.write_all(request.as_bytes()).ok()?;

    let mut status_line = String::new();
    BufReader::new(stream).read_line(&mut status_line).ok()?;
    status_line.split(' ').nth(1)?.parse().ok()
}

/// Wraps a socket in a TLS client. The handshake happens at the first read or write.
pub(super) fn with_tls<S: Read + Write>(
    socket: S,
    config: ClientConfig,
) -> StreamOwned<ClientConnection, S> {
    let session = ClientConnection::new(Arc::new(config), "localhost".try_into().unwrap());
    StreamOwned::new(session.unwrap(), socket)
}

/// Requests `/metrics` over HTTPS with this client certificate.
pub(super) fn https_get_as(address: SocketAddr, identity: ClientCertificate) -> Outcome {
    get_metrics(address, Some(identity))
}

/// Requests `/metrics` over HTTPS without a client certificate.
pub(super) fn https_get_anonymously(address: SocketAddr) -> Outcome {
    get_metrics(address, None)
}

/// The client does not verify the server's certificate.
fn get_metrics(address: SocketAddr, identity: Option<ClientCertificate>) -> Outcome {
    let config = Trust::Any.config(identity).unwrap();
    get(with_tls(TcpStream::connect(address).unwrap(), config), "/metrics")
}
