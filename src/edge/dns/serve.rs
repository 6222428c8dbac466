//! Serves DNS over UDP and TCP, and looks up the records for each query.

use std::{
    io,
    net::{IpAddr, SocketAddr, TcpListener, TcpStream, UdpSocket},
    rc::Rc,
    time::Duration,
};

use async_io::{Async, Timer};
use futures_lite::{AsyncReadExt as _, AsyncWriteExt as _, future::zip};
use smol::LocalExecutor;
use solder_base::{input::Url, signal::within, types::Error};
use solder_node::member::{Cluster, address_outward};

use super::{
    answer::{Records, read},
    question::Wanted,
};
use crate::services::{Catalogue, Found, label};

/// The size of the UDP receive buffer. No useful query is longer.
const QUERY_BYTES_MAX: usize = 4096;

/// How many queries can wait while this board probes instances. Further queries are dropped, and clients retry.
const WAITING_MAX: usize = 64;

/// The maximum number of TCP connections. A client needs only one, briefly.
const CONNECTIONS_MAX: usize = 32;
/// The longest time that a TCP connection may stay open.
const CONNECTION: Duration = Duration::from_secs(10);

/// The pause after an operating system error, such as too many open files.
const PAUSE: Duration = Duration::from_millis(100);

/// The sockets of one address.
pub struct Dns {
    udp: Async<UdpSocket>,
    tcp: Async<TcpListener>,
}

/// Binds the UDP and TCP sockets. The error is one line that includes the address.
pub fn bind(address: SocketAddr) -> Result<Dns, String> {
    let bound = || -> io::Result<Dns> {
        let tcp = Async::<TcpListener>::bind(address)?;
        // Use the TCP socket's port, in case the operating system chose it.
        let udp = Async::<UdpSocket>::bind(tcp.get_ref().local_addr()?)?;
        Ok(Dns { udp, tcp })
    };
    bound().map_err(|error| match error.kind() {
        io::ErrorKind::AddrInUse => {
            format!("DNS at {address}: another program uses this port: choose another with --dns")
        }
        _ => format!("DNS at {address}: {error}"),
    })
}

struct Server {
    cluster: Cluster,
    catalogue: Rc<Catalogue>,
    executor: Rc<LocalExecutor<'static>>,
}

/// Serves queries until the future is dropped.
pub async fn serve(
    dns: Dns,
    cluster: Cluster,
    catalogue: Rc<Catalogue>,
    executor: Rc<LocalExecutor<'static>>,
) {
    let server = Rc::new(Server { cluster, catalogue, executor });
    zip(serve_udp(&server, Rc::new(dns.udp)), serve_tcp(&server, &dns.tcp)).await;
}

async fn serve_udp(server: &Rc<Server>, socket: Rc<Async<UdpSocket>>) {
    let mut buffer = vec![0; QUERY_BYTES_MAX];
    // Each pending query holds a clone, so the reference count is their number.
    let waiting = Rc::new(());
    loop {
        let Ok((length, from)) = socket.recv_from(&mut buffer).await else {
            Timer::after(PAUSE).await;
            continue;
        };
        // A board that is up to date with the cluster probes no instances, so it responds immediately.
        if server.cluster.is_current() {
            send(&socket, &server.answer(&buffer[..length], false).await, from).await;
        } else if Rc::strong_count(&waiting) <= WAITING_MAX {
            let (server, socket, permit) = (server.clone(), socket.clone(), waiting.clone());
            let (executor, query) = (server.executor.clone(), buffer[..length].to_vec());
            let answering = async move {
                send(&socket, &server.answer(&query, false).await, from).await;
                drop(permit);
            };
            executor.spawn(answering).detach();
        }
    }
}

/// Sends a response, unless it is empty. Ignores errors, because a client that is unreachable needs no response.
async fn send(socket: &Async<UdpSocket>, answer: &[u8], to: SocketAddr) {
    if !answer.is_empty() {
        let _ = socket.send_to(answer, to).await;
    }
}

async fn serve_tcp(server: &Rc<Server>, listener: &Async<TcpListener>) {
    // Each connection holds a clone, so the reference count is their number.
    let connected = Rc::new(());
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            Timer::after(PAUSE).await;
            continue;
        };
        if Rc::strong_count(&connected) > CONNECTIONS_MAX {
            continue;
        }
        let (server, one) = (server.clone(), connected.clone());
        let executor = server.executor.clone();
        let serving = async move {
            if let Some(Err(error)) = within(CONNECTION, server.converse(stream)).await {
                log::debug!("a connection for DNS has ended: {error}");
            }
            drop(one);
        };
        executor.spawn(serving).detach();
    }
}

impl Server {
    async fn converse(&self, mut stream: Async<TcpStream>) -> io::Result<()> {
        let mut length = [0; 2];
        while stream.read_exact(&mut length).await.is_ok() {
            let mut query = vec![0; u16::from_be_bytes(length).into()];
            stream.read_exact(&mut query).await?;
            let answer = self.answer(&query, true).await;
            let Ok(length) = u16::try_from(answer.len()) else { break };
            stream.write_all(&[&length.to_be_bytes()[..], &answer].concat()).await?;
        }
        Ok(())
    }

    /// Returns the response to a query. An empty result means to send nothing.
    async fn answer(&self, query: &[u8], by_tcp: bool) -> Vec<u8> {
        match read(query) {
            // Look up one more record than fits, to detect truncation.
            Ok(query) => match self.look_up(&query.wanted, query.records_max(by_tcp) + 1).await {
                Ok(records) => query.answer(&records, by_tcp),
                Err(error) => {
                    log::debug!("DNS: {:?} could not be looked up: {error}", query.wanted);
                    query.failed()
                }
            },
            Err(refusal) => refusal,
        }
    }

    /// Looks up the records for a name, with at most `most` instances.
    async fn look_up(&self, wanted: &Wanted, most: usize) -> Result<Records, Error> {
        Ok(match wanted {
            Wanted::Zone => Records { exists: true, ..Records::default() },
            Wanted::Nothing => Records::default(),
            Wanted::Address(address) => {
                Records { exists: true, addresses: vec![*address], ..Records::default() }
            }
            Wanted::Board(board) => self.board(board).await?,
            Wanted::Service { name, tag, udp } => {
                let mut all = self.catalogue.all(name).await?;
                all.retain(|found| tag.as_ref().is_none_or(|tag| found.instance.tags.contains(tag)));
                all.retain(|found| udp.is_none_or(|udp| found.instance.udp == udp));
                let exists = !all.is_empty();
                let instances = choose(self.catalogue.usable(all).await, most);
                Records { exists, instances, addresses: Vec::new() }
            }
        })
    }

    /// The addresses at which the other members find a board.
    async fn board(&self, name: &str) -> Result<Records, Error> {
        let members = self.cluster.peer_urls().await?;
        let mut known = members.iter().filter(|(member, _)| label(member) == name).peekable();
        let exists = known.peek().is_some();
        let urls = known.flat_map(|(_, urls)| urls);
        let mut addresses: Vec<IpAddr> =
            urls.filter_map(|url| Url::parse(url).ok()?.host.parse().ok()).collect();
        addresses.retain(|address| !address.is_loopback() && !address.is_unspecified());
        if addresses.is_empty() && label(&self.cluster.name()) == name {
            addresses.extend(address_outward());
        }
        Ok(Records { exists, instances: Vec::new(), addresses })
    }
}

/// Picks up to `most` instances in weighted random order. Clients use the first instance, so the chance of being first
/// is proportional to the weight.
fn choose(instances: Vec<Found>, most: usize) -> Vec<Found> {
    let place = |found: &Found| match found.instance.weight {
        0 => f64::INFINITY,
        weight => -fastrand::f64().max(f64::MIN_POSITIVE).ln() / f64::from(weight),
    };
    let mut placed: Vec<(f64, Found)> = instances.into_iter().map(|found| (place(&found), found)).collect();
    placed.sort_unstable_by(|a, b| a.0.total_cmp(&b.0));
    placed.into_iter().take(most).map(|(_, found)| found).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::services::Instance;

    #[test]
    fn heavier_ones_come_first_more_often() {
        let found = |board: &str, weight| Found {
            board: board.into(),
            instance: Instance { weight, ..Instance::default() }.into(),
        };
        let mut firsts = std::collections::BTreeMap::<String, u32>::new();
        for _ in 0..4000 {
            let all = || vec![found("light", 1), found("heavy", 3), found("last", 0)];
            let chosen = choose(all(), 3);
            assert_eq!((chosen.len(), &*chosen[2].board), (3, "last"));
            let [first] = &choose(all(), 1)[..] else { panic!("one was asked for") };
            *firsts.entry(first.board.to_string()).or_default() += 1;
        }
        assert!((2700..3300).contains(&firsts["heavy"]), "{firsts:?}");
    }
}
