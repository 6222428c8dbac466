//! The DNS health check: sends one query to a server, and judges its response code.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::time::Duration;

use async_io::Async;
use domain::base::iana::Rcode;
use domain::base::{Message, MessageBuilder, Name, Rtype};
use solder_base::signal::within;

/// How soon to repeat the query, so that one lost packet does not fail the check.
const RESEND_INTERVAL: Duration = Duration::from_secs(1);

/// The longest response to a query without EDNS.
const RESPONSE_BYTES_MAX: usize = 512;

/// Asks a server for the address of `name`. "No such name" passes too, because it shows that the
/// server works. The caller sets the timeout.
pub(super) async fn probe(server: SocketAddr, name: &str) -> io::Result<()> {
    let id = fastrand::u16(..);
    let query = encode_query(id, name).ok_or_else(|| {
        io::Error::new(ErrorKind::InvalidInput, format!("{name:?} is not a valid DNS name"))
    })?;

    let any_address: IpAddr =
        if server.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = Async::<UdpSocket>::bind((any_address, 0))?;
    socket.get_ref().connect(server)?;

    let code = loop {
        socket.send(&query).await?;
        if let Some(code) = within(RESEND_INTERVAL, receive_code(&socket, id)).await {
            break code?;
        }
    };

    match code {
        Rcode::NOERROR | Rcode::NXDOMAIN => Ok(()),
        code => Err(io::Error::other(format!("the DNS server returned {code} for {name}"))),
    }
}

fn encode_query(id: u16, name: &str) -> Option<Vec<u8>> {
    let mut query = MessageBuilder::new_vec().question();
    query.header_mut().set_id(id);
    query.header_mut().set_rd(true);
    query.push((Name::vec_from_str(name).ok()?, Rtype::A)).ok()?;
    Some(query.finish())
}

/// Waits for the response with this ID, and ignores all other packets.
async fn receive_code(socket: &Async<UdpSocket>, id: u16) -> io::Result<Rcode> {
    let mut buffer = vec![0; RESPONSE_BYTES_MAX];
    loop {
        // Unlike `recv`, this always yields.
        socket.readable().await?;
        let length = socket.recv(&mut buffer).await?;

        let Ok(message) = Message::from_slice(&buffer[..length]) else { continue };
        let header = message.header();
        if header.qr() && header.id() == id {
            return Ok(header.rcode());
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_lite::future::zip;

    use super::*;

    /// Probes a server that first echoes the query, and then responds with this code.
    fn probe_server_that_returns(code: Rcode) -> io::Result<()> {
        let server = Async::<UdpSocket>::bind((Ipv4Addr::LOCALHOST, 0)).expect("a free port");
        let address = server.get_ref().local_addr().expect("a bound socket");

        let serving = async {
            let mut buffer = [0; 512];
            let (length, client) = server.recv_from(&mut buffer).await.expect("a query");
            let query = Message::from_slice(&buffer[..length]).expect("a valid query");
            let response = MessageBuilder::new_vec().start_error(query, code).finish();

            for packet in [query.as_slice(), &response] {
                server.send_to(packet, client).await.expect("loopback works");
            }
        };
        smol::block_on(zip(probe(address, "localhost"), serving)).0
    }

    #[test]
    fn passes_only_if_the_server_can_look_up_names() {
        assert!(probe_server_that_returns(Rcode::NOERROR).is_ok());
        assert!(probe_server_that_returns(Rcode::NXDOMAIN).is_ok());
        assert!(probe_server_that_returns(Rcode::SERVFAIL).is_err());
        assert!(probe_server_that_returns(Rcode::REFUSED).is_err());
    }
}
