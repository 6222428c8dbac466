//! Serves DNS over UDP and TCP, and looks up the records for each query.
//!
//! Services come from the `Catalogue`, this board's view of all *instances*. An instance is one
//! service on one board. Boards come from the cluster's member list.

use std::io;
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::rc::Rc;
use std::time::Duration;

use async_io::{Async, Timer};
use futures_lite::future::zip;
use futures_lite::{AsyncReadExt as _, AsyncWriteExt as _};
use smol::LocalExecutor;
use solder_base::input::Url;
use solder_base::signal::within;
use solder_base::types::Error;
use solder_node::board::primary_address;
use solder_node::member::Cluster;

use super::message::{Records, parse_query};
use super::question::QueryTarget;
use crate::services::{BoardInstance, Catalogue, dns_label};

/// The size of the UDP receive buffer. No useful query is longer.
const QUERY_BYTES_MAX: usize = 4096;

/// How many queries can wait while this board probes instances. Further queries are dropped, and
/// clients retry.
const PENDING_MAX: usize = 64;

/// The maximum number of TCP connections. A client needs only one, briefly.
const CONNECTIONS_MAX: usize = 32;
/// The longest time that a TCP connection may stay open.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(10);

/// The pause after an operating system error, such as too many open files.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// The sockets of one address.
pub struct DnsSockets {
    udp: Async<UdpSocket>,
    tcp: Async<TcpListener>,
}

#[derive(Debug, thiserror::Error)]
pub enum DnsBindError {
    #[error(
        "cannot serve DNS at {address}: another program uses this port. Choose a different port \
         with --dns"
    )]
    PortInUse { address: SocketAddr },
    #[error("cannot serve DNS at {address}: {source}")]
    Io { address: SocketAddr, source: io::Error },
}

/// Binds the UDP and TCP sockets.
pub fn bind(address: SocketAddr) -> Result<DnsSockets, DnsBindError> {
    bind_sockets(address).map_err(|source| match source.kind() {
        io::ErrorKind::AddrInUse => DnsBindError::PortInUse { address },
        _ => DnsBindError::Io { address, source },
    })
}

fn bind_sockets(address: SocketAddr) -> io::Result<DnsSockets> {
    let tcp = Async::<TcpListener>::bind(address)?;
    // Use the TCP socket's port, in case the operating system chose it.
    let udp = Async::<UdpSocket>::bind(tcp.get_ref().local_addr()?)?;
    Ok(DnsSockets { udp, tcp })
}

struct DnsServer {
    cluster: Cluster,
    catalogue: Rc<Catalogue>,
    executor: Rc<LocalExecutor<'static>>,
}

/// Serves queries until the future is dropped.
pub async fn serve(
    sockets: DnsSockets,
    cluster: Cluster,
    catalogue: Rc<Catalogue>,
    executor: Rc<LocalExecutor<'static>>,
) {
    let server = Rc::new(DnsServer { cluster, catalogue, executor });
    zip(serve_udp(&server, Rc::new(sockets.udp)), serve_tcp(&server, &sockets.tcp)).await;
}

async fn serve_udp(server: &Rc<DnsServer>, socket: Rc<Async<UdpSocket>>) {
    let is_tcp = false;
    let mut buffer = vec![0; QUERY_BYTES_MAX];
    // Each pending query holds a clone, so the reference count is their number.
    let waiting = Rc::new(());

    loop {
        let Ok((length, from)) = socket.recv_from(&mut buffer).await else {
            Timer::after(RETRY_DELAY).await;
            continue;
        };

        // A board that does not receive the cluster's changes must first probe whether the
        // service's instances respond. That takes time, so each query then gets its own task. A
        // board that is up to date with the cluster probes no instances, so it responds
        // immediately.
        if server.cluster.is_current() {
            let response = server.respond(&buffer[..length], is_tcp).await;
            send(&socket, &response, from).await;
        } else if Rc::strong_count(&waiting) <= PENDING_MAX {
            let task_server = server.clone();
            let socket = socket.clone();
            let permit = waiting.clone();
            let query = buffer[..length].to_vec();

            let responding = async move {
                let response = task_server.respond(&query, is_tcp).await;
                send(&socket, &response, from).await;
                drop(permit);
            };
            server.executor.spawn(responding).detach();
        }
    }
}

/// Sends a response, unless it is empty. Ignores errors, because a client that is unreachable needs
/// no response.
async fn send(socket: &Async<UdpSocket>, response: &[u8], to: SocketAddr) {
    if !response.is_empty() {
        let _ = socket.send_to(response, to).await;
    }
}

async fn serve_tcp(server: &Rc<DnsServer>, listener: &Async<TcpListener>) {
    // Each connection holds a clone, so the reference count is their number.
    let connected = Rc::new(());

    loop {
        let Ok((stream, _)) = listener.accept().await else {
            Timer::after(RETRY_DELAY).await;
            continue;
        };
        if Rc::strong_count(&connected) > CONNECTIONS_MAX {
            continue;
        }

        let task_server = server.clone();
        let permit = connected.clone();
        let serving = async move {
            let result = within(CONNECTION_TIMEOUT, task_server.serve_connection(stream)).await;
            if let Some(Err(error)) = result {
                log::debug!("a DNS connection ended: {error}");
            }
            drop(permit);
        };
        server.executor.spawn(serving).detach();
    }
}

impl DnsServer {
    /// Serves one TCP connection. Each message is preceded by its length in two bytes.
    async fn serve_connection(&self, mut stream: Async<TcpStream>) -> io::Result<()> {
        let mut length = [0; 2];
        while stream.read_exact(&mut length).await.is_ok() {
            let mut query = vec![0; u16::from_be_bytes(length).into()];
            stream.read_exact(&mut query).await?;

            let is_tcp = true;
            let response = self.respond(&query, is_tcp).await;

            let Ok(length) = u16::try_from(response.len()) else { break };
            let frame = [&length.to_be_bytes()[..], &response].concat();
            stream.write_all(&frame).await?;
        }
        Ok(())
    }

    /// Returns the response to a query. An empty result means to send nothing.
    async fn respond(&self, query: &[u8], is_tcp: bool) -> Vec<u8> {
        let query = match parse_query(query) {
            Ok(query) => query,
            Err(rejection) => return rejection,
        };

        // Look up one more record than fits, to detect truncation.
        let limit = query.records_max(is_tcp) + 1;
        match self.lookup(&query.target, limit).await {
            Ok(records) => query.response(&records, is_tcp),
            Err(error) => {
                log::debug!("DNS: cannot look up {:?}: {error}", query.target);
                query.server_failure()
            }
        }
    }

    /// Looks up the records for a name, with at most `limit` instances.
    async fn lookup(&self, target: &QueryTarget, limit: usize) -> Result<Records, Error> {
        Ok(match target {
            QueryTarget::Zone => Records { exists: true, ..Records::default() },
            QueryTarget::Nothing => Records::default(),
            QueryTarget::Address(address) => {
                Records { exists: true, addresses: vec![*address], ..Records::default() }
            }
            QueryTarget::Board(board) => self.board_records(board).await?,
            QueryTarget::Service { name, tag, udp } => {
                self.service_records(name, tag.as_ref(), *udp, limit).await?
            }
        })
    }

    /// Looks up the usable (healthy and reachable) instances of a service, optionally only those
    /// with a tag or protocol.
    async fn service_records(
        &self,
        name: &str,
        tag: Option<&String>,
        udp: Option<bool>,
        limit: usize,
    ) -> Result<Records, Error> {
        let mut matching = self.catalogue.instances(name).await?;
        if let Some(tag) = tag {
            matching.retain(|entry| entry.instance.tags.contains(tag));
        }
        if let Some(udp) = udp {
            matching.retain(|entry| entry.instance.udp == udp);
        }

        // The name exists even if none of its instances is usable.
        let exists = !matching.is_empty();
        let usable = self.catalogue.usable(matching).await;

        Ok(Records { exists, instances: weighted_shuffle(usable, limit), addresses: Vec::new() })
    }

    /// Looks up the addresses at which the other members reach a board.
    async fn board_records(&self, name: &str) -> Result<Records, Error> {
        let mut records = Records::default();
        for (member, urls) in self.cluster.peer_urls().await? {
            if dns_label(&member) == name {
                records.exists = true;
                records.addresses.extend(urls.iter().filter_map(|url| external_address(url)));
            }
        }

        // This board knows its own address, even if its peer URLs do not contain it.
        if records.addresses.is_empty()
            && dns_label(&self.cluster.name()) == name
            && let Some(address) = primary_address()
        {
            records.addresses.push(address);
        }

        Ok(records)
    }
}

/// Returns the host of a URL, if it is an IP address that other machines can use.
fn external_address(url: &str) -> Option<IpAddr> {
    let url = Url::parse(url).ok()?;
    let address: IpAddr = url.host.parse().ok()?;
    if address.is_loopback() || address.is_unspecified() {
        return None;
    }

    Some(address)
}

/// Picks up to `limit` instances in weighted random order. Clients use the first instance, so the
/// chance of being first is proportional to the weight.
fn weighted_shuffle(instances: Vec<BoardInstance>, limit: usize) -> Vec<BoardInstance> {
    // Each key is an exponentially distributed random number whose rate is the weight. Weight 0
    // sorts last.
    let sort_key = |entry: &BoardInstance| match entry.instance.weight {
        0 => f64::INFINITY,
        weight => -fastrand::f64().max(f64::MIN_POSITIVE).ln() / f64::from(weight),
    };

    let mut keyed: Vec<_> = instances.into_iter().map(|entry| (sort_key(&entry), entry)).collect();
    keyed.sort_by(|(a, _), (b, _)| a.total_cmp(b));
    keyed.into_iter().take(limit).map(|(_, entry)| entry).collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::services::Instance;

    #[test]
    fn heavier_instances_come_first_more_often() {
        let entry = |board: &str, weight| BoardInstance {
            board: board.into(),
            instance: Instance { weight, ..Instance::default() }.into(),
        };

        let mut firsts = BTreeMap::<String, u32>::new();
        for _ in 0..4000 {
            let all = || vec![entry("light", 1), entry("heavy", 3), entry("last", 0)];
            let chosen = weighted_shuffle(all(), 3);
            assert_eq!(chosen.len(), 3);
            assert_eq!(&*chosen[2].board, "last");

            let [first] = &weighted_shuffle(all(), 1)[..] else { panic!("expected one instance") };

            *firsts.entry(first.board.to_string()).or_default() += 1;
        }

        assert!((2700..3300).contains(&firsts["heavy"]), "{firsts:?}");
    }
}
