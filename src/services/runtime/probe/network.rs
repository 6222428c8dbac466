//! Runs a TCP, HTTP or DNS check.
//!
//! 1. Resolve the host. Unless the check names one, it is the address that clients get.
//! 2. Drop the addresses that the check may not reach, and use only the others.
//! 3. If an address of this board fails, find out whether the service listens on loopback only.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream, ToSocketAddrs as _};
use std::time::Duration;

use async_io::Async;
use solder_base::blocking::unblock;
use solder_base::input::url::join_port;
use solder_base::signal::within;

use super::error::ConnectError;
use super::http::{self, HttpCheck};
use super::reach::is_this_board;
use super::{CheckError, ForbiddenHost, ProbeContext, Reach, dns};

const LOOPBACK: [IpAddr; 2] = [IpAddr::V4(Ipv4Addr::LOCALHOST), IpAddr::V6(Ipv6Addr::LOCALHOST)];

/// The time for explaining a failure. This board accepts or refuses a connection immediately.
const DIAGNOSIS_TIMEOUT: Duration = Duration::from_millis(500);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct NetworkCheck {
    /// `None` means the service's own address.
    pub(super) host: Option<String>,
    pub(super) port: u16,
    pub(super) protocol: Protocol,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Protocol {
    Tcp,
    Http(HttpCheck),
    Dns { name: String },
}

impl NetworkCheck {
    pub(super) async fn run(
        &self,
        context: &ProbeContext,
        timeout: Duration,
    ) -> Result<(), CheckError> {
        let host = self.host.as_ref().unwrap_or(&context.host);
        let addresses = reachable_addresses(host, self.port, &context.reach).await?;
        let address = addresses[0];

        let result = match &self.protocol {
            Protocol::Http(check @ HttpCheck { consul: Some(options), .. }) => {
                let url = check.url(host, self.port);
                Box::pin(options.run(url, addresses, &context.reach, timeout)).await
            }
            Protocol::Http(check) => {
                // Many servers accept the name localhost, but not an address that DHCP may change.
                let is_own = self.host.is_none()
                    && host.parse::<IpAddr>().is_ok()
                    && is_this_board(address.ip());
                let server_name = if is_own { "localhost" } else { host };
                http::run(check.url(host, self.port), server_name, addresses, timeout).await
            }
            Protocol::Tcp | Protocol::Dns { .. } => {
                let result = self.contact(&addresses, timeout).await;
                result.map_err(|source| self.connect_error(context, source))
            }
        };

        if let Err(CheckError::Connect { .. } | CheckError::Http { .. }) = result
            && let Some(loopback) = self.find_loopback_listener(address).await
        {
            return Err(CheckError::LoopbackOnly { loopback, address });
        }
        result
    }

    /// Like `run`, but the timeout also covers name resolution and all redirects.
    pub(super) async fn run_within(
        &self,
        context: &ProbeContext,
        timeout: Duration,
    ) -> Result<(), CheckError> {
        let result = within(timeout, Box::pin(self.run(context, timeout))).await;
        result.ok_or_else(|| self.connect_error(context, ConnectError::TimedOut(timeout)))?
    }

    fn connect_error(&self, context: &ProbeContext, source: ConnectError) -> CheckError {
        let host = self.host.as_ref().unwrap_or(&context.host);
        CheckError::Connect { target: join_port(host, self.port), source }
    }

    /// Tries the addresses in order until one accepts a connection or responds to the DNS query.
    async fn contact(
        &self,
        addresses: &[SocketAddr],
        timeout: Duration,
    ) -> Result<(), ConnectError> {
        let attempts = async {
            let mut first_error = None;
            for &address in addresses {
                let result = match &self.protocol {
                    Protocol::Dns { name } => {
                        Box::pin(dns::probe(address, name)).await.map_err(ConnectError::Dns)
                    }
                    Protocol::Tcp | Protocol::Http(_) => connect(address).await,
                };
                let Err(error) = result else { return Ok(()) };
                first_error.get_or_insert(error);
            }
            Err(first_error.unwrap_or(ConnectError::NoAddress))
        };

        within(timeout, attempts).await.ok_or(ConnectError::TimedOut(timeout))?
    }

    /// Returns the loopback address on which the service listens instead of `address`.
    async fn find_loopback_listener(&self, address: SocketAddr) -> Option<IpAddr> {
        let ip = address.ip();
        if ip.is_loopback() || ip.is_unspecified() || !is_this_board(ip) {
            return None;
        }
        // The service may listen there, and have failed for another reason.
        if self.contact(&[address], DIAGNOSIS_TIMEOUT).await.is_ok() {
            return None;
        }

        for loopback in LOOPBACK {
            let candidate = SocketAddr::new(loopback, self.port);
            if self.contact(&[candidate], DIAGNOSIS_TIMEOUT).await.is_ok() {
                return Some(loopback);
            }
        }
        None
    }
}

async fn connect(address: SocketAddr) -> Result<(), ConnectError> {
    match Async::<TcpStream>::connect(address).await {
        Ok(_) => Ok(()),
        Err(error) => Err(ConnectError::Failed(error.kind())),
    }
}

/// Returns the addresses of a host that a check may connect to. There is at least one.
pub(super) async fn reachable_addresses(
    host: &str,
    port: u16,
    reach: &Reach,
) -> Result<Vec<SocketAddr>, CheckError> {
    let resolved = resolve(host, port)
        .await
        .map_err(|source| CheckError::Resolve { target: join_port(host, port), source })?;

    let mut addresses = resolved.clone();
    addresses.retain(|address| reach.allows(address));
    if addresses.is_empty() {
        return Err(ForbiddenHost::new(host, &resolved).into());
    }
    Ok(addresses)
}

/// Resolves a host. IP addresses and `localhost` need no helper thread.
pub(crate) async fn resolve(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    if let Ok(address) = host.parse() {
        return Ok(vec![SocketAddr::new(address, port)]);
    }
    if host.eq_ignore_ascii_case("localhost") {
        return Ok(LOOPBACK.map(|address| SocketAddr::new(address, port)).to_vec());
    }

    let host_and_port = (host.to_owned(), port);
    Ok(unblock(move || host_and_port.to_socket_addrs()).await?.collect())
}
