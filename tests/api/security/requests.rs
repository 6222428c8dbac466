//! Sends single requests over TCP or Unix sockets, with or without TLS.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;

use rustls::{ClientConfig, ClientConnection, StreamOwned};
use solder_base::tls::{ClientCertificate, Trust};

/// Returns the status of a GET, or `None` if the server ends the connection without a response.
/// Each line of `headers` ends with CRLF.
pub(super) fn get_status(mut stream: impl Read + Write, path: &str, headers: &str) -> Option<u16> {
    let request = format!("GET {path} HTTP/1.1\r\nHost: localhost\r\n{headers}\r\n");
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

/// Requests `/metrics` over HTTPS, without verifying the server. Returns the status, or `None` if
/// the server rejects the connection.
pub(super) fn https_status(
    address: SocketAddr,
    identity: Option<ClientCertificate>,
) -> Option<u16> {
    let config = Trust::Any.config(identity).unwrap();
    get_status(with_tls(TcpStream::connect(address).unwrap(), config), "/metrics", "")
}
