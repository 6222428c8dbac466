//! Connects to peers: one task for each lane of each peer that has an address.
//!
//! ```text
//!   until needed --> attempt --> session --> (lasted long enough: reset the backoff) --.
//!        ^                '-- failed: the queue drops its data --> backoff ------------'
//! ```
//!
//! A backoff or name lookup is cut short if the peer connects to this board or gets a new address.

use std::{
    io,
    net::{IpAddr, SocketAddr, TcpStream, ToSocketAddrs},
    rc::Rc,
    sync::Arc,
    time::{Duration, Instant},
};

use async_io::Async;
use futures_lite::future::or;
use smol::{channel::bounded, lock::Semaphore};
use solder_base::{
    input::Url,
    signal::{returning, within},
    types::NodeId,
};

use super::{Greetings, Peer, PeerEvent, Shared, lane::Lane, read_greeting, session, write_greeting};
use crate::peer::{
    protocol::{LOOKUP_MAX, Purpose, Refusal, STEADY, greeting_check},
    tls::{
        Stream,
        stream::{self, tune},
        verifier::is_distrust,
    },
};

/// Why an attempt failed.
#[derive(derive_more::From)]
pub(crate) enum Trouble {
    #[from]
    Link(io::Error),
    /// The greetings were not exchanged in time.
    Late,
    /// The peer's data directory has changed. The peer learns this from its own connection attempts.
    Wiped,
    /// The other board did not present the member's key, so nothing that it sends is trusted, not even a refusal.
    WrongKey,
    /// Like `WrongKey`, but the presented key belongs to this other member.
    Other(NodeId),
    /// The member was recovered, and now belongs to another cluster.
    Left,
    Refused {
        reason: Refusal,
        text: String,
    },
}

impl Trouble {
    /// Describes a failed attempt to connect to `url`.
    pub(crate) fn explain(&self, url: &Url) -> String {
        match self {
            Trouble::Link(error) => explain(url, error),
            Trouble::Late => format!("{url}: no answer in time"),
            Trouble::Wiped => {
                format!(
                    "{url}: the board there has other data than this member had: its disk may have been wiped"
                )
            }
            Trouble::WrongKey => format!(
                "{url}: the board there has not shown the key that the list of members has for this member: it may be another \
                 board"
            ),
            Trouble::Other(id) => format!("{url} belongs to member {id}"),
            Trouble::Left => format!("{url}: this member was recovered, and now belongs to another cluster"),
            Trouble::Refused { text, .. } => text.clone(),
        }
    }
}

/// Returns the error's text. Replaces rustls's message for a missing `close_notify`, which is a link to its manual.
pub(crate) fn words(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::UnexpectedEof => "the connection was closed there".into(),
        _ => error.to_string(),
    }
}

/// Describes a connection error for users, with advice.
pub(crate) fn explain(url: &Url, error: &io::Error) -> String {
    let advice = if url.is_tls && error.kind() == io::ErrorKind::InvalidData {
        "; both boards need certificates of one CA: with --peer-trusted-ca-file, for the names in their URLs; without, both \
             must have joined one cluster"
    } else {
        ""
    };
    format!("{url}: {}{advice}", words(error))
}

/// Keeps the lane connected for as long as it is needed, and reconnects after failures.
pub(crate) async fn keep(shared: Rc<Shared>, peer: Rc<Peer>, purpose: Purpose) {
    // Most pairs of boards never connect, so allocate the large future only when it is needed.
    until_wanted(&peer, peer.lane(purpose)).await;
    Box::pin(keep_connecting(shared, peer, purpose)).await;
}

async fn keep_connecting(shared: Rc<Shared>, peer: Rc<Peer>, purpose: Purpose) {
    let lane = peer.lane(purpose);
    // A restarted process serves again within moments, so the first pause is short.
    let mut backoff = solder_base::types::Backoff::new(Duration::from_millis(50), shared.limits.redial_max);
    let mut said = String::new();
    let mut attempt = 0;
    loop {
        until_wanted(&peer, lane).await;
        let index = attempt % peer.urls.borrow().len().max(1);
        let Some(url) = peer.urls.borrow().get(index).cloned() else { continue };
        let is_changed = returning(lane.again.raised(), None);
        let Some(found) = or(async { Some(look_up(&shared.lookups, &url).await) }, is_changed).await else {
            continue;
        };
        attempt += 1;
        match connect(&shared, &peer, purpose, &url, found).await {
            Ok((stream, greetings)) => {
                said.clear();
                let begun = Instant::now();
                serve(&shared, &peer, stream, greetings).await;
                if begun.elapsed() >= STEADY {
                    backoff.reset();
                }
            }
            Err(trouble) => {
                peer.note_failure(&url, &trouble);
                failed(&shared, &peer, lane, &url, &trouble, &mut said);
                if !matches!(trouble, Trouble::Link(_) | Trouble::Late) {
                    backoff.skip_to_longest();
                }
            }
        }
        // Add jitter, because other boards lost the peer at the same moment.
        let time = backoff.next_pause().mul_f64(0.5 + shared.rng.borrow_mut().f64() / 2.0);
        // The backoff ends early if the peer connects or gets a new address.
        if within(time, lane.again.raised()).await.is_some() {
            backoff.reset();
        }
        lane.queue.borrow_mut().up();
    }
}

/// Runs the session in its own task, so that it can still send `Bye` if the dial task is cancelled because the peer was
/// removed.
async fn serve(shared: &Rc<Shared>, peer: &Rc<Peer>, stream: Stream, greetings: Greetings) {
    let (done, ended) = bounded::<()>(1);
    let (serving, peer) = (shared.clone(), peer.clone());
    let serve = async move {
        session::run(serving, peer, stream, true, greetings).await;
        drop(done);
    };
    shared.executor.spawn(serve).detach();
    // Nothing is ever sent: this waits until the sender is dropped.
    let _ = ended.recv().await;
}

/// Waits until a connection is needed. New messages, lost connections and member table changes can cause that.
async fn until_wanted(peer: &Peer, lane: &Lane) {
    let is_wanted = || {
        let is_kept = peer.keeps(lane.purpose);
        !lane.is_connected() && (is_kept || !lane.queue.borrow().is_empty()) && !peer.urls.borrow().is_empty()
    };
    while !is_wanted() {
        lane.dial.raised().await;
    }
}

/// Handles a failed attempt. `said` holds the last warning, so that a repeated failure is logged only once.
fn failed(shared: &Shared, peer: &Peer, lane: &Lane, url: &Url, trouble: &Trouble, said: &mut String) {
    peer.counted.borrow_mut().dials_failed += 1;
    if !lane.is_connected() {
        lane.queue.borrow_mut().down();
        peer.bulk_lost();
    }
    let text = format!("cannot connect with member {}: {}", peer.id, trouble.explain(url));
    if let Trouble::Other(_) = trouble {
        // A board that lost its disk has rejoined as another member. Stop dialling this address for the old member
        // until the table changes.
        log::debug!("{text}");
        peer.urls.borrow_mut().retain(|known| known != url);
    } else if matches!(trouble, Trouble::Link(error) if error.kind() == io::ErrorKind::UnexpectedEof) {
        // A peer closes silently if it has just started and knows no members yet, or if it is shutting down.
        log::debug!("{text}");
    } else if text != *said {
        log::warn!("{text}");
        *said = text;
    }
    match trouble {
        Trouble::Refused { reason, .. } => shared.refused_by(peer.id, *reason),
        Trouble::Left => shared.inbox.push(PeerEvent::Left(peer.id), 0),
        _ => {}
    }
}

/// Connects and exchanges greetings, with a timeout. Succeeds only if the peer accepts. `found` is the result of
/// `look_up`.
pub(crate) async fn connect(
    shared: &Shared,
    peer: &Peer,
    purpose: Purpose,
    url: &Url,
    found: io::Result<Vec<SocketAddr>>,
) -> Result<(Stream, Greetings), Trouble> {
    let timeout = shared.limits.greeting_timeout;
    within(timeout, greet(shared, peer, purpose, url, &found?)).await.ok_or(Trouble::Late)?
}

async fn greet(
    shared: &Shared,
    peer: &Peer,
    purpose: Purpose,
    url: &Url,
    addresses: &[SocketAddr],
) -> Result<(Stream, Greetings), Trouble> {
    let socket = reach(addresses, shared.limits.silence_timeout).await?;
    let mut stream = match shared.connect(socket, url).await {
        Err(error) if is_distrust(&error) && peer.has_key() => {
            let has_left = Box::pin(has_new_ca(shared, peer, purpose, addresses)).await.unwrap_or(false);
            return Err(if has_left { Trouble::Left } else { error.into() });
        }
        stream => stream?,
    };
    if !shared.is_key_of(peer.id, &stream) {
        let other = shared.member_with(stream.shown());
        stream::leave(stream).await;
        return Err(other.map_or(Trouble::WrongKey, Trouble::Other));
    }
    let mine = shared.greeting(peer.id, purpose, None);
    write_greeting(&mut stream, &mine).await?;
    let theirs = read_greeting(&mut stream).await?;
    match greeting_check::of_called(&mine, &theirs) {
        _ if greeting_check::is_split(&mine, &theirs) => Err(Trouble::Left),
        None if !peer.is_incarnation(theirs.incarnation) => Err(Trouble::Wiped),
        // The peer's `NotMember` is a result of its changed data directory, which it can see from this board's
        // greeting.
        Some(Refusal::NotMember) if greeting_check::is_disowned(&theirs, &mine) => Err(Trouble::Wiped),
        None => Ok((stream, Greetings { mine, theirs })),
        Some(reason) => Err(Trouble::Refused { reason, text: reason.explain(&mine, &theirs) }),
    }
}

/// Checks whether the peer was recovered without the CA key, and so has a new CA but still its own key. Exchanging
/// greetings lets both sides report the split.
async fn has_new_ca(
    shared: &Shared,
    peer: &Peer,
    purpose: Purpose,
    addresses: &[SocketAddr],
) -> io::Result<bool> {
    let mut stream =
        shared.connect_unverified(reach(addresses, shared.limits.silence_timeout).await?).await?;
    if !peer.is_key(stream.shown()) {
        return Ok(false);
    }
    let mine = shared.greeting(peer.id, purpose, None);
    write_greeting(&mut stream, &mine).await?;
    Ok(greeting_check::is_split(&mine, &read_greeting(&mut stream).await?))
}

/// Connects to the first address that answers.
pub(crate) async fn reach(addresses: &[SocketAddr], silence: Duration) -> io::Result<Async<TcpStream>> {
    let mut trouble = io::Error::from(io::ErrorKind::AddrNotAvailable);
    for address in addresses {
        match Async::<TcpStream>::connect(*address).await {
            Ok(socket) => {
                tune(&socket, silence)?;
                return Ok(socket);
            }
            Err(error) => trouble = error,
        }
    }
    Err(trouble)
}

/// Resolves the URL's host, with a timeout of `LOOKUP_MAX`.
pub(crate) async fn look_up(lookups: &Arc<Semaphore>, url: &Url) -> io::Result<Vec<SocketAddr>> {
    if let Ok(address) = url.host.parse::<IpAddr>() {
        return Ok(vec![SocketAddr::new(address, url.port)]);
    }
    let late =
        || io::Error::new(io::ErrorKind::TimedOut, format!("{} could not be looked up in time", url.host));
    within(LOOKUP_MAX, resolve(lookups, url)).await.ok_or_else(late)?
}

/// Calls the blocking system resolver on another thread. IPv4 addresses come first, as when binding. A semaphore limits
/// concurrent lookups. Each lookup holds its permit until the resolver returns, even if the caller has given up.
async fn resolve(lookups: &Arc<Semaphore>, url: &Url) -> io::Result<Vec<SocketAddr>> {
    let place = lookups.acquire_arc().await;
    let (host, port) = (url.host.clone(), url.port);
    smol::unblock(move || {
        let _place = place;
        let mut addresses: Vec<SocketAddr> = (host.as_str(), port).to_socket_addrs()?.collect();
        addresses.sort_by_key(SocketAddr::is_ipv6);
        Ok(addresses)
    })
    .await
}
