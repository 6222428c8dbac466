//! Records the timeline of one client request, as far as this member can see it. Peers know nothing
//! about a trace.
//!
//! While `Trace::record` polls a request's future, `Engine::submit` tags what that future submits.
//! The engine then shows the trace each step of the replica. Without a trace, this costs one check
//! per request and one per step.
//!
//! A *milestone* is a step that the request had to wait for. The time since the previous milestone
//! counts towards one `Stage`. Other steps happen in parallel, such as an acknowledgement that does
//! not complete the quorum.

use std::cell::RefCell;
use std::mem;
use std::rc::Rc;
use std::time::{Duration, Instant};

use solder_base::types::{Bytes, Entry, EntryId, Index, NodeId, Payload, ProposalId};
use solder_core::raft::{Envelope, Message};
use solder_core::replica::RequestResult::ReadAt;
use solder_core::replica::{Effect, PeerMessage, RequestId};

use super::Core;
use super::stages::Stage;
use crate::engine::{Engine, EngineRequest};

/// Each trace adds work to every step of the replica, and so to the requests of all other clients.
const TRACES_MAX: usize = 16;

/// The timeline must fit in a response header, even if the request is retried through many
/// elections.
const STEPS_MAX: usize = 40;

const UNACKNOWLEDGED: &str = "Not acknowledged before the response:";
const ASK_LEADER: &str =
    "The leader has the full timeline. Point --endpoints at it, or run this command on";

pub(crate) type SharedTimeline = Rc<RefCell<Timeline>>;

/// The trace of one request. Dropping it ends the recording.
pub struct Trace {
    engine: Rc<Engine>,
    timeline: SharedTimeline,
}

pub(crate) struct Timeline {
    started_at: Instant,
    lines: Vec<String>,
    /// The time between consecutive milestones.
    spans: Vec<(Stage, Duration)>,
    leader: Option<NodeId>,
    /// The latest proposal or read. A request may need several, one after the other.
    progress: Progress,
}

#[derive(Default)]
struct Progress {
    /// A write's command. Its address identifies it, because another client may send the same
    /// bytes.
    command: Option<Bytes>,
    forwarded_as: Option<ProposalId>,
    forwarded_to: Option<NodeId>,
    entry: Option<EntryId>,
    is_synced: bool,
    read: Option<RequestId>,
    /// The last round of heartbeats that began too early to confirm the read.
    stale_round: u64,
    /// On the leader: the voters that have not acknowledged the entry or the read.
    awaited: Vec<NodeId>,
    /// The index that must be applied: the write's entry once it is committed, or the read index.
    committed: Option<Index>,
    is_applied: bool,
}

impl Trace {
    /// Starts a trace. Returns `None` if too many requests are being traced.
    pub(crate) fn start(engine: &Rc<Engine>) -> Option<Trace> {
        engine.with_core(|core| {
            let (started_at, leader, progress) =
                (Instant::now(), core.leader(), Progress::default());
            let mut timeline =
                Timeline { started_at, lines: vec![], spans: vec![], leader, progress };
            let role = if core.is_leader() { "the leader" } else { "a follower" };
            let role = leader.map_or("which has no leader", |_| role);
            timeline.step(format!("received by {}, {role}", core.label(core.id())));
            let timeline =
                (core.requests.traces.len() < TRACES_MAX).then(|| Rc::new(timeline.into()))?;
            core.requests.traces.push(Rc::clone(&timeline));
            Some(Trace { engine: engine.clone(), timeline })
        })
    }

    /// Calls `poll`, which polls the request's handler, and traces the proposals and reads that it
    /// submits.
    pub fn record<T>(&self, poll: impl FnOnce() -> T) -> T {
        self.engine.polled_trace.replace(Some(self.timeline.clone()));
        let polled = poll();
        self.engine.polled_trace.take();
        polled
    }

    /// Ends the timeline with the response, and returns its lines. The last line names the slowest
    /// stage.
    pub fn finish(&self, is_ok: bool) -> Vec<String> {
        self.timeline.borrow_mut().finish(&self.engine.core(), is_ok)
    }
}

impl Drop for Trace {
    fn drop(&mut self) {
        self.engine.with_core(|core| {
            core.requests.traces.retain(|other| !Rc::ptr_eq(other, &self.timeline))
        });
    }
}

/// The voters whose acknowledgements this member receives.
fn followers(core: &Core) -> Vec<NodeId> {
    core.voters().into_iter().filter(|id| core.is_leader() && *id != core.id()).collect()
}

impl Timeline {
    fn step(&mut self, text: String) {
        // The newest step replaces the last one, so that the response is always shown.
        self.lines.truncate(STEPS_MAX - 1);
        self.lines
            .push(format!("{:9.2} ms  {text}", self.started_at.elapsed().as_secs_f64() * 1e3));
    }

    fn milestone(&mut self, stage: Stage, text: String) {
        let previous: Duration = self.spans.iter().map(|span| span.1).sum();
        self.spans.push((stage, self.started_at.elapsed() - previous));
        self.step(text);
    }

    /// Starts to follow `request`, which the engine is about to handle.
    pub(super) fn follow(&mut self, core: &Core, request: &EngineRequest) {
        let (command, read) = match request {
            EngineRequest::Propose(data, _) => (Some(data.clone()), None),
            _ if core.can_read_locally() => return,
            EngineRequest::Read(_) | EngineRequest::Barrier(_) => {
                (None, Some(core.requests.last_id + 1))
            }
            _ => return,
        };
        let (read, stale_round) = (read.map(RequestId), core.replica.node().read_round(core.id()));
        let awaited = read.map_or(Vec::new(), |_| followers(core));
        self.progress = Progress { command, read, stale_round, awaited, ..Progress::default() };
    }

    /// Records what one step of the replica did for the request. The step's event has ended
    /// `stage`.
    pub(super) fn observe(&mut self, core: &Core, effects: &[Effect], stage: Stage) {
        if mem::replace(&mut self.leader, core.leader()) != self.leader {
            // A new leader counts its rounds from the start.
            self.progress.stale_round = 0;
            match self.leader {
                Some(id) => {
                    self.milestone(Stage::Election, format!("{} is the leader", core.label(id)))
                }
                None => self.step("no leader".to_owned()),
            }
        }
        effects.iter().for_each(|effect| self.observe_effect(core, effect, stage));
        let (node, Progress { entry, read, stale_round, committed, .. }) =
            (core.replica.node(), &self.progress);
        let (read, stale_round, is_committed) = (*read, *stale_round, committed.is_some());
        // Another leader may have replaced an uncommitted entry.
        let index = entry
            .filter(|id| is_committed || node.term_at(id.index) == Some(id.term))
            .map(|id| id.index);
        let covers = |end: Index| index.is_some_and(|index| index <= end);
        if covers(node.durable()) && !mem::replace(&mut self.progress.is_synced, true) {
            // A follower cannot see whether the leader is waiting for its sync, so it assumes that.
            let text = "written to the WAL and synced".to_owned();
            if core.is_leader() || is_committed {
                self.step(text)
            } else {
                self.milestone(Stage::Sync, text)
            }
        }
        let has_acknowledged = |id: &NodeId| match read {
            Some(_) => node.read_round(*id) > stale_round,
            None => node.progress_of(*id).is_some_and(|peer| covers(peer.matched)),
        };
        while let Some(position) = self.progress.awaited.iter().position(has_acknowledged) {
            let name = core.label(self.progress.awaited.remove(position));
            self.step(format!("acknowledged by {name}"));
        }
        // The replica responds in the same step if it has already applied the read index.
        let responded = effects.iter().find_map(|effect| match effect {
            Effect::Respond { request, answer: ReadAt(at) } if read == Some(*request) => Some(*at),
            _ => None,
        });
        let read_index = responded.or(read.and_then(|id| core.replica.confirmed_read_index(id)));
        self.commit(core, index.filter(|_| covers(node.commit())).or(read_index), stage);
        let is_applied = self.progress.committed.is_some_and(|index| index <= node.applied_index());
        if is_applied && !mem::replace(&mut self.progress.is_applied, true) {
            self.milestone(Stage::Apply, "applied".to_owned());
        }
    }

    fn observe_effect(&mut self, core: &Core, effect: &Effect, stage: Stage) {
        let Progress { command, forwarded_as, read, committed, .. } = &self.progress;
        let is_own =
            |data: &Bytes| command.as_ref().is_some_and(|own| own.as_ptr() == data.as_ptr());
        let is_own_entry = |entry: &&Entry| match &entry.payload {
            Payload::Command { id, data } => is_own(data) || *forwarded_as == Some(*id),
            _ => false,
        };
        match effect {
            Effect::Send(PeerMessage::Raft(Envelope { to, message, .. })) => {
                match message {
                    Message::Propose { id, data } if is_own(data) => {
                        self.progress.forwarded_as = Some(*id)
                    }
                    Message::ReadIndex { .. } if read.is_some() && committed.is_none() => {}
                    _ => return,
                }
                // A request is forwarded again only if the previous recipient has not completed it.
                let stage = self.progress.forwarded_to.replace(*to).map_or(stage, Stage::Member);
                self.milestone(stage, format!("forwarded to the leader, {}", core.label(*to)));
            }
            Effect::Append(append) => {
                let Some(entry) = append.entries.iter().find(is_own_entry) else { return };
                (self.progress.entry, self.progress.awaited) = (Some(entry.id), followers(core));
                let how = if core.is_leader() { "proposed" } else { "replicated to this member" };
                self.milestone(stage, format!("{how} as entry {}", entry.index()));
            }
            _ => {}
        }
    }

    fn commit(&mut self, core: &Core, index: Option<Index>, stage: Stage) {
        let (Some(index), None) = (index, self.progress.committed) else { return };
        self.progress.committed = Some(index);
        let by = self
            .leader
            .filter(|_| !core.is_leader())
            .map_or("a quorum".to_owned(), |id| core.label(id));
        let confirmed = self.progress.read.map(|_| format!("read index {index} confirmed by {by}"));
        // An idle leader announces the commit only after this follower has synced, or after the
        // next heartbeat.
        let is_syncing =
            !core.is_leader() && self.progress.entry.is_some() && !self.progress.is_synced;
        self.milestone(
            if is_syncing { Stage::Sync } else { stage },
            confirmed.unwrap_or("committed".into()),
        );
    }

    fn finish(&mut self, core: &Core, is_ok: bool) -> Vec<String> {
        let Progress { command, entry, read, awaited, committed, is_synced, is_applied, .. } =
            &self.progress;
        let uses_raft = command.is_some() || read.is_some();
        let awaited = Vec::from_iter(awaited.iter().map(|id| core.label(*id))).join(", ");
        let stage = match () {
            () if is_ok || *is_applied => Stage::Respond,
            () if committed.is_some() => Stage::Apply,
            () if entry.is_some() && !is_synced => Stage::Sync,
            () if !awaited.is_empty() => Stage::Quorum,
            () if !uses_raft || core.is_leader() => Stage::Queue,
            () => core.blocking_stage(),
        };
        let answered = if uses_raft { "answered" } else { "answered from the local store" };
        self.milestone(stage, if is_ok { answered } else { "failed" }.to_owned());
        let mut lines = mem::take(&mut self.lines);
        lines.extend((!awaited.is_empty()).then(|| format!("{UNACKNOWLEDGED} {awaited}")));
        let leader =
            self.leader.filter(|_| uses_raft && !core.is_leader()).map(|id| core.label(id));
        lines.extend(leader.map(|name| format!("{ASK_LEADER} {name}")));
        lines.push(
            core.describe_slowest(&self.spans, &format!("a quorum (no response from {awaited})")),
        );
        lines
    }
}
