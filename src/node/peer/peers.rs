//! `Peers`, the public interface of the peer transport.

use std::{
    cell::RefCell,
    collections::BTreeSet,
    future::Future,
    rc::Rc,
    task::Waker,
    time::{Instant, SystemTime},
};

use async_io::Timer;
use smol::{LocalExecutor, Task};
use solder_base::{
    tls::Clock,
    types::{Bytes, ClusterId, EntryId, NodeId, Start, Term},
};
use solder_core::replica::PeerMessage;

use super::{
    MemberAddress, PeerTable, accept,
    exchange::{ca_key, certificate},
    link::{Peer, PeerEvent, PeerFigures, PeerListener, PeerReach, Reception, Shared, Totals, dial},
    protocol::{BYE_TIMEOUT, Bye, Frame, IDLE_BEATS, Limits, ListenerRequest, Purpose, in_time},
    tls::{Handshaker, Tls},
};

/// This board's identity and limits.
#[derive(Clone, Debug)]
pub struct Options {
    pub cluster: ClusterId,
    pub member: NodeId,
    /// The random ID of this board's data directory.
    pub incarnation: u64,
    /// Identifies this run of the process, so that peers can detect that its storage was rolled back. The default value
    /// disables the detection.
    pub start: Start,
    /// Needed for `https` listeners and peers.
    pub tls: Option<Tls>,
    pub limits: Limits,
    /// Used only to check certificates.
    pub wall_clock: fn() -> SystemTime,
}

impl Options {
    pub fn new(cluster: ClusterId, member: NodeId, incarnation: u64) -> Options {
        Options {
            cluster,
            member,
            incarnation,
            start: Start::NONE,
            tls: None,
            limits: Limits::default(),
            wall_clock: SystemTime::now,
        }
    }
}

/// A member's connections to all its peers. It stays on its executor's thread, and dropping it stops its tasks.
pub struct Peers {
    shared: Rc<Shared>,
    accepting: RefCell<Vec<Task<()>>>,
    wall_clock: fn() -> SystemTime,
    _beat: Task<()>,
}

impl Peers {
    /// Starts accepting connections. `rng` adds jitter to retry delays. The error is one line that names the
    /// certificate file and the problem.
    pub fn start(
        options: Options,
        listeners: Vec<PeerListener>,
        executor: Rc<LocalExecutor<'static>>,
        rng: fastrand::Rng,
    ) -> Result<Peers, String> {
        let tls = start_tls(options.tls, options.wall_clock, &listeners)?;
        let ids = (options.cluster, options.member, options.incarnation, options.start);
        let shared = Rc::new(Shared::new(ids, options.limits, tls, executor.clone(), rng));
        let beat = executor.spawn(beat(shared.clone()));
        let peers =
            Peers { shared, accepting: RefCell::default(), wall_clock: options.wall_clock, _beat: beat };
        peers.accept(listeners);
        Ok(peers)
    }

    fn accept(&self, listeners: Vec<PeerListener>) {
        let spawn = |listener| self.shared.executor.spawn(accept::accept(self.shared.clone(), listener));
        *self.accepting.borrow_mut() = listeners.into_iter().map(spawn).collect();
    }

    /// Replaces the listeners and the TLS identity, without affecting existing connections. Blocks on file I/O. Fails
    /// like `start`, and then changes nothing.
    pub fn listen(&self, listeners: Vec<PeerListener>, tls: Option<Tls>) -> Result<(), String> {
        self.shared.set_tls(start_tls(tls, self.wall_clock, &listeners)?);
        self.accept(listeners);
        // Peers that could not be reached before may be reachable now.
        for peer in self.shared.peers.borrow().values() {
            Purpose::LANES.iter().for_each(|purpose| peer.lane(*purpose).again.raise());
        }
        Ok(())
    }

    /// Stops accepting connections until `listen` is called. When the future completes, the ports can be bound again,
    /// even with overlapping addresses.
    pub fn close_listeners(&self) -> impl Future<Output = ()> + use<> {
        let accepting = self.accepting.take();
        async {
            for task in accepting {
                task.cancel().await;
            }
        }
    }

    /// Requests the CA key, and the HTTPS CA key if there is one, from each other voter in turn, or just from `only`.
    /// Pass the result to `BoardTls::keep_ca_key`, which verifies and stores it. The error lists each voter's failure.
    pub fn ask_ca_key(
        &self,
        only: Option<NodeId>,
    ) -> impl Future<Output = Result<(Bytes, Option<Bytes>), String>> + use<> {
        ca_key::ask(self.shared.clone(), only)
    }

    /// Requests a certificate for this public key from each voter in turn, for use with `BoardTls::renew`. The error
    /// lists each voter's failure.
    pub fn ask_certificate(&self, public_key: Bytes) -> impl Future<Output = Result<Bytes, String>> + use<> {
        certificate::ask(self.shared.clone(), Frame::Certify(public_key))
    }

    /// Like `ask_certificate`, but requests this board's HTTPS certificate.
    pub fn ask_listener_certificate(
        &self,
        request: ListenerRequest,
    ) -> impl Future<Output = Result<Bytes, String>> + use<> {
        certificate::ask(self.shared.clone(), Frame::CertifyListener(request))
    }

    /// Queues a message for its recipient without blocking. Any message may be lost. A message for an unknown member is
    /// dropped.
    pub fn send(&self, message: PeerMessage) {
        let (_, to) = message.ends();
        if let Some(peer) = self.shared.peer(to) {
            peer.send(message);
        }
    }

    /// Sets `Memory::last_candidacy`, which peers learn when they connect.
    pub fn set_last_candidacy(&self, term: Term) {
        self.shared.last_candidacy.set(term);
    }

    /// Sets the state that this board reports to peers: its last log entry, the voters if there are exactly two, and
    /// `Memory::is_old`. Peers learn the last entry when they connect. Changes to the other two are sent immediately.
    pub fn set_standing(&self, last: EntryId, two_voters: Option<[NodeId; 2]>, is_old: bool) {
        let shared = &self.shared;
        shared.last.set(last);
        let was = (shared.two_voters.replace(two_voters), shared.is_old.replace(is_old));
        if was != (two_voters, is_old) {
            for peer in shared.peers.borrow().values() {
                peer.connections().iter().for_each(|connection| connection.work.raise());
            }
        }
    }

    /// Sets the first entry of the term in which this board leads. Call it before sending that entry. See
    /// `Memory::hear`.
    pub fn set_term_start(&self, start: EntryId) {
        self.shared.term_start.set(Some(start));
    }

    /// Takes all new events. `waker` is woken when there are more.
    pub fn take(&self, into: &mut Vec<PeerEvent>, waker: &Waker) {
        self.shared.inbox.take(into, waker);
    }

    /// Sets the handler for join requests. Without a handler, joining boards are told to retry later.
    pub fn set_reception(&self, reception: Rc<dyn Reception>) {
        *self.shared.reception.borrow_mut() = Some(reception);
    }

    /// Applies the current member table. Connects to new members, and notifies and disconnects removed members. Other
    /// members keep their connections, even if their address has changed.
    pub fn set_members(&self, peer_table: PeerTable) {
        let PeerTable { members, removed, member_list, takes_guests, is_led } = peer_table;
        let stay: BTreeSet<NodeId> = members.iter().map(|member| member.id).collect();
        *self.shared.removed.borrow_mut() = removed;
        *self.shared.member_list.borrow_mut() = member_list;
        self.shared.takes_guests.set(takes_guests);
        self.shared.is_led.set(is_led);
        self.end_others(&stay);
        for member in members.into_iter().filter(|member| member.id != self.shared.me) {
            self.set_member(member);
        }
    }

    fn end_others(&self, stay: &BTreeSet<NodeId>) {
        let shared = &self.shared;
        let is_removed = |id: &NodeId| shared.removed.borrow().contains(id);
        shared.peers.borrow_mut().retain(|id, peer| {
            let is_guest = peer.is_guest.get() && shared.takes_guests.get() && !is_removed(id);
            let stays = stay.contains(id) || is_guest;
            if !stays {
                peer.end(if is_removed(id) { Bye::Removed } else { Bye::NotMember });
            }
            stays
        });
    }

    fn set_member(&self, member: MemberAddress) {
        let shared = &self.shared;
        let is_new = !shared.peers.borrow().contains_key(&member.id);
        let peer = shared.welcome(member.id);
        let was_guest = peer.is_guest.replace(false);
        if !peer.is_kept.replace(member.is_kept) {
            peer.kept_since.set(Instant::now());
        }
        peer.set_incarnation(member.incarnation);
        peer.set_key(member.key);
        peer.votes.set(member.votes);
        peer.fills.set(member.fills);
        let has_moved = peer.set_urls(member.urls);
        if is_new || has_moved {
            warn_of_plain(&peer);
        }
        for purpose in Purpose::LANES {
            let lane = peer.lane(purpose);
            lane.dial.raise();
            if has_moved {
                lane.again.raise();
            }
            if is_new || was_guest {
                let dialling = dial::keep(shared.clone(), peer.clone(), purpose);
                peer.dialling.borrow_mut().push(shared.executor.spawn(dialling));
            }
        }
    }

    /// Returns the metrics of each peer, ordered by ID.
    pub fn figures(&self) -> Vec<PeerFigures> {
        self.shared.peers.borrow().values().map(|peer| peer.figures()).collect()
    }

    /// Returns the reachability of each peer, ordered by ID.
    pub fn reach(&self) -> Vec<PeerReach> {
        self.shared.peers.borrow().values().map(|peer| peer.reach()).collect()
    }

    pub fn totals(&self) -> Totals {
        self.shared.totals.borrow().clone()
    }

    /// Sends `Bye` to all peers, and waits up to a second for the connections to close.
    pub async fn stop(self) {
        self.accepting.borrow_mut().clear();
        self.end_all();
        let gone = async {
            while self.shared.peers.borrow().values().any(|peer| !peer.connections().is_empty()) {
                Timer::after(BYE_TIMEOUT / 100).await;
            }
        };
        in_time(BYE_TIMEOUT, gone).await;
    }

    fn end_all(&self) {
        self.shared.is_stopping.set(true);
        self.shared.strangers.borrow_mut().clear();
        // The join handler may hold a reference to `Peers`, so drop it to break the cycle.
        self.shared.reception.borrow_mut().take();
        for peer in self.shared.peers.borrow().values() {
            peer.end(Bye::Stopping);
        }
    }
}

impl Drop for Peers {
    /// Stops the tasks explicitly, because they hold references to the shared state.
    fn drop(&mut self) {
        self.end_all();
    }
}

fn start_tls(
    tls: Option<Tls>,
    wall_clock: fn() -> SystemTime,
    listeners: &[PeerListener],
) -> Result<Option<Handshaker>, String> {
    if tls.is_none() && listeners.iter().any(|listener| listener.is_tls) {
        return Err("--listen-peer-urls with https:// needs --peer-cert-file, --peer-key-file and \
                    --peer-trusted-ca-file"
            .into());
    }
    tls.map(|tls| Handshaker::start(tls, Clock(wall_clock))).transpose()
}

fn warn_of_plain(peer: &Peer) {
    for url in peer.urls.borrow().iter().filter(|url| !url.is_tls && !url.is_loopback()) {
        log::warn!(
            "member {} is reached at {url} without TLS: any machine on the network path can read and change everything",
            peer.id
        );
    }
}

/// Periodically pings connections and closes idle ones. One timer serves all connections.
async fn beat(shared: Rc<Shared>) {
    loop {
        Timer::after(shared.limits.beat).await;
        shared.peers.borrow().values().for_each(|peer| look_after(peer));
    }
}

fn look_after(peer: &Peer) {
    for purpose in Purpose::LANES {
        let lane = peer.lane(purpose);
        for connection in lane.connections() {
            let idle = connection.beat();
            let is_kept = peer.keeps(purpose) && lane.sends_on(connection.number);
            // A pong tests the link as well as a ping does. Only voters need to measure round trips themselves.
            let is_tested = connection.was_pinged.take() && !is_kept && !connection.is_dialled;
            // Only the dialling side closes an idle connection, because only it knows whether it would redial.
            if idle >= IDLE_BEATS && connection.is_dialled && !is_kept {
                connection.end(Bye::Idle);
            } else if purpose == Purpose::Urgent && !is_tested {
                connection.ping();
            }
        }
    }
}
