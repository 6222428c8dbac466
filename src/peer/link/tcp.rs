//! Resolves the host of a peer URL and opens a TCP connection to it, without blocking the executor.
//!
//! The two steps are separate, because a name lookup has its own, much longer timeout.

use std::io;
use std::net::{IpAddr, SocketAddr, TcpStream, ToSocketAddrs};
use std::sync::Arc;
use std::time::Duration;

use async_io::Async;
use smol::lock::Semaphore;
use solder_base::blocking::unblock;
use solder_base::input::Url;
use solder_base::signal::within;

use crate::protocol::LOOKUP_TIMEOUT;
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

/// Resolves the URL's host, with a timeout of `LOOKUP_TIMEOUT`.
pub(crate) async fn resolve(lookups: &Arc<Semaphore>, url: &Url) -> io::Result<Vec<SocketAddr>> {
    if let Ok(address) = url.host.parse::<IpAddr>() {
        return Ok(vec![SocketAddr::new(address, url.port)]);
    }

    match within(LOOKUP_TIMEOUT, resolve_blocking(lookups, url)).await {
        Some(result) => result,
        None => {
            let message = format!("timed out resolving {}", url.host);
            Err(io::Error::new(io::ErrorKind::TimedOut, message))
        }
    }
}

/// Calls the blocking system resolver on another thread. IPv4 addresses come first, as when
/// binding. A semaphore limits concurrent lookups. Each lookup holds its permit until the resolver
/// returns, even if the caller has given up.
async fn resolve_blocking(lookups: &Arc<Semaphore>, url: &Url) -> io::Result<Vec<SocketAddr>> {
    let permit = lookups.acquire_arc().await;
    let host = url.host.clone();
    let port = url.port;

    unblock(move || {
        let _permit = permit;
        let mut addresses: Vec<SocketAddr> = (host.as_str(), port).to_socket_addrs()?.collect();
        addresses.sort_by_key(SocketAddr::is_ipv6);
        Ok(addresses)
    })
    .await
}
