//! Opens a TCP connection to a peer, without blocking the executor.

use std::io;
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use async_io::Async;

use crate::tls::stream::configure_socket;

/// Connects to the first address that accepts. If none does, returns the last error.
pub(crate) async fn connect_tcp(
    addresses: &[SocketAddr],
    ack_timeout: Duration,
) -> io::Result<Async<TcpStream>> {
    let mut failure = io::Error::from(io::ErrorKind::AddrNotAvailable);
    for address in addresses {
        match Async::<TcpStream>::connect(*address).await {
            Ok(socket) => {
                configure_socket(&socket, ack_timeout)?;
                return Ok(socket);
            }
            Err(error) => failure = error,
        }
    }

    Err(failure)
}
