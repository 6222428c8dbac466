//! The boards of a test, on one thread.

use std::cell::RefCell;
use std::future::Future;
use std::rc::Rc;
use std::task::Waker;
use std::time::Duration;

use async_io::Timer;
use smol::LocalExecutor;
use solder_base::types::{
    Bytes, ClusterId, Entry, EntryId, Index, KeyRev, NodeId, Payload, ProposalId, Term,
};
use solder_core::raft::{Envelope, Message, PeerMemory};
use solder_core::replica::{PeerMessage, TransferMessage, TransferSession};
use solder_node::peer::{
    Limits, MemberAddress, Options, PeerEvent, PeerListener, PeerMetrics, PeerRejection, PeerTable,
    PeerUrl, Peers,
};
use test_support::wait::{TIMEOUT, until_async, until_ok};

pub(crate) const CLUSTER: ClusterId = ClusterId(0xc1);

/// Runs a test and the boards in it.
pub(crate) fn run<F: Future<Output = ()>>(story: impl FnOnce(Rc<LocalExecutor<'static>>) -> F) {
    let executor = Rc::new(LocalExecutor::new());
    async_io::block_on(executor.run(story(executor.clone())));
}

pub(crate) async fn pause(time: Duration) {
    Timer::after(time).await;
}

/// A board: its peers, and the events from them.
pub(crate) struct Board {
    pub(crate) id: NodeId,
    pub(crate) url: PeerUrl,
    pub(crate) peers: Peers,
    messages: RefCell<Vec<PeerMessage>>,
    greeted: RefCell<Vec<(NodeId, PeerMemory)>>,
    met: RefCell<Vec<NodeId>>,
    lost: RefCell<Vec<NodeId>>,
    refusals: RefCell<Vec<(NodeId, PeerRejection)>>,
    disowned: RefCell<Vec<(NodeId, bool)>>,
}

/// Short pauses, so that tests are fast.
pub(crate) fn limits() -> Limits {
    Limits { redial_max: Duration::from_millis(100), ..Limits::default() }
}

pub(crate) fn options(id: u64) -> Options {
    Options { limits: limits(), ..Options::new(CLUSTER, NodeId(id), id) }
}

impl Board {
    pub(crate) fn start(executor: &Rc<LocalExecutor<'static>>, id: u64) -> Board {
        Board::start_at(executor, options(id), "http://127.0.0.1:0")
    }

    pub(crate) fn start_at(
        executor: &Rc<LocalExecutor<'static>>,
        options: Options,
        url: &str,
    ) -> Board {
        let mut url = PeerUrl::parse(url).expect("a URL");
        // Tests restart boards on the same port. If the kernel chose it, another test could take it
        // in between.
        if url.port == 0 {
            url.port = test_support::server::free_address().port();
        }
        // A process that another test is starting can hold a copy of the previous listener for a
        // moment.
        let listener = until_ok(TIMEOUT, || PeerListener::bind(&url));
        let id = options.member;
        let rng = fastrand::Rng::with_seed(id.0);
        let peers =
            Peers::start(options, vec![listener], executor.clone(), rng).expect("good options");
        Board {
            id,
            url,
            peers,
            messages: RefCell::default(),
            greeted: RefCell::default(),
            met: RefCell::default(),
            lost: RefCell::default(),
            refusals: RefCell::default(),
            disowned: RefCell::default(),
        }
    }

    pub(crate) fn address(&self, keep_alive: bool) -> MemberAddress {
        let urls = vec![self.url.clone()];
        MemberAddress { id: self.id, urls, keep_alive, ..MemberAddress::default() }
    }

    /// Sets its member table to these boards.
    pub(crate) fn knows(&self, others: &[&Board]) {
        let members = others.iter().map(|other| other.address(false)).collect();
        self.peers.set_members(PeerTable { members, ..PeerTable::default() });
    }

    /// The same, and keeps connections to them.
    pub(crate) fn keeps(&self, others: &[&Board]) {
        let members = others.iter().map(|other| other.address(true)).collect();
        self.peers.set_members(PeerTable { members, ..PeerTable::default() });
    }

    pub(crate) fn figures(&self, of: u64) -> PeerMetrics {
        let found = self.peers.metrics().into_iter().find(|figures| figures.id == NodeId(of));
        found.unwrap_or_else(|| panic!("{} does not know {of}", self.id))
    }

    pub(crate) fn is_connected(&self, with: u64) -> bool {
        self.peers.metrics().iter().any(|figures| figures.id == NodeId(with) && figures.is_active)
    }

    fn pump(&self) {
        let mut events = Vec::new();
        self.peers.take_events(&mut events, Waker::noop());
        for event in events {
            match event {
                PeerEvent::Received(message) => self.messages.borrow_mut().push(message),
                PeerEvent::MemoryReport { by, memory } => {
                    self.greeted.borrow_mut().push((by, memory))
                }
                PeerEvent::Connected(id) => self.met.borrow_mut().push(id),
                PeerEvent::Disconnected(id) => self.lost.borrow_mut().push(id),
                PeerEvent::Rejected { by, reason } => self.refusals.borrow_mut().push((by, reason)),
                PeerEvent::IncarnationMismatch { by, has_leader } => {
                    self.disowned.borrow_mut().push((by, has_leader))
                }
                // `members::conditions` tests these with whole servers.
                PeerEvent::LeftCluster(_)
                | PeerEvent::Restored(_)
                | PeerEvent::FormerPeer { .. } => {}
            }
        }
    }

    /// All messages so far.
    pub(crate) fn messages(&self) -> Vec<String> {
        self.pump();
        self.messages.borrow().iter().map(describe).collect()
    }

    /// What that peer last said about logs and voters.
    pub(crate) fn last_memory(&self, of: u64) -> Option<PeerMemory> {
        self.pump();
        let greeted = self.greeted.borrow();
        greeted.iter().rfind(|(by, _)| *by == NodeId(of)).map(|(_, memory)| *memory)
    }

    pub(crate) fn met(&self) -> Vec<u64> {
        self.pump();
        self.met.borrow().iter().map(|id| id.0).collect()
    }

    pub(crate) fn lost(&self) -> Vec<u64> {
        self.pump();
        self.lost.borrow().iter().map(|id| id.0).collect()
    }

    /// The peers that knew this board with other data, and whether they knew a leader.
    pub(crate) fn disowned(&self) -> Vec<(u64, bool)> {
        self.pump();
        self.disowned.borrow().iter().map(|(by, is_led)| (by.0, *is_led)).collect()
    }

    pub(crate) fn refusals(&self) -> Vec<(u64, PeerRejection)> {
        self.pump();
        self.refusals.borrow().iter().map(|(by, reason)| (by.0, *reason)).collect()
    }

    pub(crate) fn heartbeat(&self, to: u64, round: u64) {
        self.peers.send(heartbeat(self.id.0, to, round));
    }

    /// Sends heartbeats until one arrives, since messages may be lost while connections change.
    pub(crate) async fn reaches(&self, other: &Board) {
        let round = fastrand::u64(1 << 32..1 << 40);
        let wanted = format!("heartbeat {round}");
        until_async(&format!("{} reaches {}", self.id, other.id), || {
            self.heartbeat(other.id.0, round);
            self.pump();
            other.messages().contains(&wanted)
        })
        .await;
    }
}

pub(crate) fn describe(message: &PeerMessage) -> String {
    match message {
        PeerMessage::Raft(envelope) => match &envelope.message {
            Message::Heartbeat { round, .. } => format!("heartbeat {round}"),
            Message::Append { prev, .. } => format!("append {}", prev.index),
            Message::VoteRequest { last, .. } => format!("vote {}", last.index),
            other => format!("{other:?}"),
        },
        PeerMessage::Transfer { session, .. } => format!("transfer {}", session.0),
        other => format!("{other:?}"),
    }
}

fn raft(from: u64, to: u64, message: Message) -> PeerMessage {
    PeerMessage::Raft(Envelope { from: NodeId(from), to: NodeId(to), term: Term(1), message })
}

pub(crate) fn heartbeat(from: u64, to: u64, round: u64) -> PeerMessage {
    raft(from, to, Message::Heartbeat { commit: Index(0), round })
}

/// A request that no later one replaces.
pub(crate) fn vote(from: u64, to: u64, index: u64) -> PeerMessage {
    raft(
        from,
        to,
        Message::VoteRequest { pre: true, last: EntryId::new(1, index), transfer: false },
    )
}

pub(crate) fn append(from: u64, to: u64, prev: u64, bytes: usize) -> PeerMessage {
    let payload = Payload::Command { id: ProposalId::default(), data: Bytes::from(vec![7; bytes]) };
    let entries = vec![Entry { id: EntryId::new(1, prev + 1), payload }];
    raft(from, to, Message::Append { prev: EntryId::new(1, prev), entries, commit: Index(0) })
}

pub(crate) fn transfer(from: u64, to: u64, session: u64) -> PeerMessage {
    let message = TransferMessage::Want { after: KeyRev::new(1, 0), committed: EntryId::default() };
    PeerMessage::Transfer {
        from: NodeId(from),
        to: NodeId(to),
        session: TransferSession(session),
        message,
    }
}
