//! Serves DNS over UDP and TCP.
//!
//! DNS shares the main thread with Raft and the devices, and a busy client always has another query
//! waiting. So every loop here awaits `readable`, which sleeps until the next poll of all sockets
//! even if data is waiting. With `yield_now`, the task would use up each time slice before the
//! engine and the other sockets get a turn.

use std::io;
use std::net::{TcpListener, TcpStream};
use std::rc::Rc;
use std::time::Duration;

use async_io::{Async, Timer};
use futures_lite::future::zip;
use futures_lite::{AsyncReadExt as _, AsyncWriteExt as _, FutureExt as _};
use smol::LocalExecutor;
use socket_pktinfo::PktInfo;
use solder_base::signal::within;
use solder_base::types::Error;
use solder_member::Cluster;

use super::hosts::HostResolver;
use super::lookup::lookup;
use super::message::{Query, Records, Transport, parse_query};
use super::sockets::{DnsSockets, QuerySocket};
use crate::Catalog;

/// The most UDP queries to handle before the other tasks get a turn.
const QUERIES_PER_TURN: usize = 32;

/// The size of the UDP receive buffer. No useful query is longer.
const QUERY_BYTES_MAX: usize = 4096;

/// How many queries can wait while this board probes instances or resolves host names. Further
/// queries are dropped, and clients retry.
const PENDING_MAX: usize = 64;

/// The maximum number of TCP connections. A client needs only one, briefly.
const CONNECTIONS_MAX: usize = 32;
/// The longest time that a TCP connection may stay open.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(10);

/// The pause after an operating system error, such as too many open files.
const RETRY_DELAY: Duration = Duration::from_millis(100);

struct DnsServer {
    cluster: Cluster,
    catalog: Rc<Catalog>,
    executor: Rc<LocalExecutor<'static>>,
    hosts: HostResolver,
    udp: QuerySocket,
    /// Each pending query holds a clone, so the reference count is their number.
    pending: Rc<()>,
}

/// Serves queries until the future is dropped.
pub async fn serve(
    sockets: DnsSockets,
    cluster: Cluster,
    catalog: Rc<Catalog>,
    executor: Rc<LocalExecutor<'static>>,
) {
    let server = Rc::new(DnsServer {
        cluster,
        catalog,
        executor,
        hosts: HostResolver::default(),
        udp: sockets.udp,
        pending: Rc::new(()),
    });
    zip(serve_udp(&server), serve_tcp(&server, &sockets.tcp)).await;
}

async fn serve_udp(server: &Rc<DnsServer>) {
    let mut buffer = vec![0; QUERY_BYTES_MAX];

    loop {
        if server.udp.readable().await.is_err() {
            Timer::after(RETRY_DELAY).await;
        }

        for _ in 0..QUERIES_PER_TURN {
            let Ok((length, packet)) = server.udp.try_receive(&mut buffer) else { break };
            let query = &buffer[..length];

            if let Some(response) = server.respond_without_waiting(query).await {
                server.udp.reply(&response, &packet);
            } else {
                reply_in_background(server, query.to_vec(), packet);
            }
        }
    }
}

/// Gives a query its own task, so that it does not delay other queries.
fn reply_in_background(server: &Rc<DnsServer>, query: Vec<u8>, packet: PktInfo) {
    if Rc::strong_count(&server.pending) > PENDING_MAX {
        return;
    }

    let task_server = server.clone();
    let permit = server.pending.clone();
    let responding = async move {
        let response = task_server.respond(&query, Transport::Udp).await;
        task_server.udp.reply(&response, &packet);
        drop(permit);
    };
    server.executor.spawn(responding.boxed_local()).detach();
}

async fn serve_tcp(server: &Rc<DnsServer>, listener: &Async<TcpListener>) {
    // Each connection holds a clone, so the reference count is their number.
    let connected = Rc::new(());

    loop {
        let Ok(stream) = accept(listener).await else {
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
        server.executor.spawn(serving.boxed_local()).detach();
    }
}

async fn accept(listener: &Async<TcpListener>) -> io::Result<Async<TcpStream>> {
    listener.readable().await?;
    let (stream, _) = listener.accept().await?;
    Ok(stream)
}

impl DnsServer {
    /// Serves one TCP connection. Each message is preceded by its length in two bytes.
    async fn serve_connection(&self, mut stream: Async<TcpStream>) -> io::Result<()> {
        let mut length = [0; 2];
        while stream.read_exact(&mut length).await.is_ok() {
            let mut query = vec![0; u16::from_be_bytes(length).into()];
            stream.read_exact(&mut query).await?;

            // A client that sends anything but a query is disconnected.
            let response = self.respond(&query, Transport::Tcp).await;
            let Ok(length @ 1..) = u16::try_from(response.len()) else { break };

            let frame = [&length.to_be_bytes()[..], &response].concat();
            stream.write_all(&frame).await?;
            stream.readable().await?;
        }
        Ok(())
    }

    /// Returns the response to a query. An empty result means to send nothing.
    async fn respond(&self, query: &[u8], transport: Transport) -> Vec<u8> {
        let query = match parse_query(query) {
            Ok(query) => query,
            Err(rejection) => return rejection,
        };

        let finding = async {
            let mut records = lookup(&self.catalog, &query.target).await?;
            self.hosts.resolve(&self.catalog, &mut records).await?;
            Ok(records)
        };
        to_response(&query, finding.await, transport)
    }

    /// Like `respond` for UDP, but returns `None` if the response depends on another machine. It
    /// does if an instance has a host name. Also, a board that does not receive the cluster's
    /// changes must first probe whether the instances respond.
    async fn respond_without_waiting(&self, query: &[u8]) -> Option<Vec<u8>> {
        let query = match parse_query(query) {
            Ok(_) if !self.cluster.is_current() => return None,
            Ok(query) => query,
            Err(rejection) => return Some(rejection),
        };

        match lookup(&self.catalog, &query.target).await {
            Ok(records) if records.host_names().next().is_some() => None,
            result => Some(to_response(&query, result, Transport::Udp)),
        }
    }
}

fn to_response(query: &Query<'_>, result: Result<Records, Error>, transport: Transport) -> Vec<u8> {
    match result {
        Ok(records) => query.response(&records, transport),
        Err(error) => {
            log::debug!("DNS: cannot look up {:?}: {error}", query.target);
            query.server_failure()
        }
    }
}
