//! Accepts incoming connections and dispatches them by purpose. A connection is *pending* until the other side has
//! completed the TLS handshake and sent its greeting.
//!
//! A pending connection that sends invalid data is closed without a response. If a valid greeting is rejected, the
//! response gives the reason.

use std::{
    io,
    net::{SocketAddr, TcpStream},
    rc::Rc,
    time::Duration,
};

use async_io::{Async, Timer};
use futures_lite::future::yield_now;

use super::{
    exchange::{ca_key, certificate, join::Joining, member_query},
    link::{Greetings, PeerEvent, PeerListener, Shared, read_greeting, session, write_greeting},
    protocol::{BYE_TIMEOUT, Greeting, Purpose, greeting_check, in_time},
    tls::{
        Stream,
        stream::{self, tune},
    },
};

/// The delay after `accept` fails, for example because the system has run out of file descriptors or memory.
const PAUSE: Duration = Duration::from_millis(200);

pub(super) async fn accept(shared: Rc<Shared>, listener: PeerListener) {
    loop {
        match listener.socket.accept().await {
            Ok((socket, address)) => take_in(&shared, socket, address, listener.is_tls),
            // The caller gave up before the connection was accepted.
            Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => {}
            Err(error) => {
                log::warn!("accepting peers on {}: {error}; trying again in {PAUSE:?}", listener.address());
                Timer::after(PAUSE).await;
            }
        }
        yield_now().await;
    }
}

fn take_in(shared: &Rc<Shared>, socket: Async<TcpStream>, address: SocketAddr, is_tls: bool) {
    // On `[::]`, IPv4 callers appear with IPv6-mapped addresses.
    let address = SocketAddr::new(address.ip().to_canonical(), address.port());
    shared.totals.borrow_mut().accepted += 1;
    let mut strangers = shared.strangers.borrow_mut();
    let number = strangers.next();
    let task = shared.executor.spawn(serve(shared.clone(), number, socket, address, is_tls));
    // Dropping the evicted task cancels it and closes its socket.
    if strangers.add(address.ip(), task).is_some() {
        shared.totals.borrow_mut().strangers_pushed_out += 1;
    }
}

async fn serve(shared: Rc<Shared>, number: u64, socket: Async<TcpStream>, address: SocketAddr, is_tls: bool) {
    let too_long = shared.limits.greeting_timeout;
    let met = in_time(too_long, meet(&shared, socket, is_tls)).await;
    let met = met.unwrap_or_else(|| Err(io::Error::new(io::ErrorKind::TimedOut, "no greeting in time")));
    let leave = || no_stranger(&shared, number);
    match met {
        Err(error) => {
            leave();
            shared.totals.borrow_mut().strangers_failed += 1;
            let text =
                format!("a connection from {address} ended before it was accepted as a peer's: {error}");
            // A peer closes silently if this board is not the member that it wanted to reach.
            match error.kind() {
                io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset => log::debug!("{text}"),
                _ => shared.warn(&text),
            }
        }
        // From here on the connection no longer counts as pending.
        Ok((stream, theirs)) if Purpose::LANES.contains(&theirs.purpose) => {
            leave();
            greeted(&shared, stream, theirs, address).await;
        }
        // Other connections count as pending until they close, or until they prove that they may join.
        Ok((stream, theirs)) if theirs.purpose == Purpose::Join => {
            Joining { shared: &shared, theirs: &theirs, address }.run(stream, leave).await;
            leave();
        }
        Ok((stream, theirs)) => {
            match theirs.purpose {
                Purpose::CaKey => in_time(too_long, ca_key::answer(&shared, stream, &theirs)).await,
                Purpose::Certificate => {
                    in_time(too_long, certificate::answer(&shared, stream, &theirs)).await
                }
                _ => in_time(BYE_TIMEOUT, member_query::answer(&shared, stream, &theirs)).await,
            };
            leave();
        }
    }
}

/// Stops counting a connection as pending, so that it can no longer be evicted.
fn no_stranger(shared: &Shared, number: u64) {
    if let Some(task) = shared.strangers.borrow_mut().remove(number) {
        task.detach();
    }
}

async fn meet(shared: &Shared, socket: Async<TcpStream>, is_tls: bool) -> io::Result<(Stream, Greeting)> {
    tune(&socket, shared.limits.silence_timeout)?;
    let mut stream = if is_tls { shared.accept_tls(socket).await? } else { Stream::Plain(socket) };
    let theirs = read_greeting(&mut stream).await?;
    Ok((stream, theirs))
}

/// Accepts or rejects a member's urgent or bulk connection. If it is accepted, runs its session.
async fn greeted(shared: &Rc<Shared>, mut stream: Stream, theirs: Greeting, address: SocketAddr) {
    let verdict = shared.judge(&theirs, &stream);
    if verdict.is_none()
        && let Some(peer) = shared.peer(theirs.from)
    {
        peer.has_started(theirs.start);
    }
    let mine = shared.greeting(theirs.from, theirs.purpose, verdict);
    if greeting_check::is_disowned(&mine, &theirs) && shared.is_word_of(theirs.from, &stream) {
        shared.disowned_by(&theirs);
    }
    if greeting_check::is_split(&theirs, &mine) {
        shared.inbox.push(PeerEvent::FormerPeer { address: address.ip(), has_leader: theirs.is_led }, 0);
    } else if let Some(reason) = verdict {
        shared.warn(&format!("refused a peer at {address}: {}", reason.explain(&theirs, &mine)));
    }
    if verdict.is_some() {
        shared.totals.borrow_mut().refused += 1;
        in_time(BYE_TIMEOUT, stream::finish(stream, &mine.encode())).await;
        return;
    }
    let answered = in_time(BYE_TIMEOUT, write_greeting(&mut stream, &mine)).await;
    match answered.unwrap_or_else(|| Err(io::ErrorKind::TimedOut.into())) {
        Ok(()) => {
            let greetings = Greetings { mine, theirs };
            session::run(shared.clone(), shared.welcome(theirs.from), stream, false, greetings).await;
        }
        Err(error) => {
            log::debug!("member {} at {address} disconnected before it was accepted: {error}", theirs.from)
        }
    }
}
