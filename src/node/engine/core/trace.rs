//! Records the timeline of one client request, to show where it spent its time. For a put:
//!
//! ```text
//!   0.00 ms  received by hall, the leader
//!   0.05 ms  proposed as entry 42             milestone
//!   4.10 ms  written to the WAL and synced
//!   9.30 ms  acknowledged by attic
//!   9.31 ms  committed                        milestone
//!   9.50 ms  applied                          milestone
//!   9.60 ms  answered                         milestone
//! ```
//!
//! A *milestone* is a step that the request had to wait for. The time since the previous milestone
//! counts towards one `Stage`, and the slowest stage is named at the end. Other steps happen in
//! parallel.
//!
//! Neither the peers nor the *replica* (the Raft state machine) know about traces, so a trace works
//! from the outside:
//!
//! 1. `Trace::record` polls the request's handler, and the engine tags what the handler submits.
//! 2. `Timeline::follow` notes how to recognize the tagged write or read.
//! 3. `Timeline::observe` inspects the replica after each event, and records what has changed.
//!
//! Without a trace, this costs one check per request and one per event.

use std::cell::RefCell;
use std::mem;
use std::rc::Rc;
use std::time::{Duration, Instant};

use solder_base::types::{Bytes, Entry, EntryId, Index, NodeId, Payload, ProposalId};
use solder_core::raft::{Envelope, Message, Node};
use solder_core::replica::RequestResult::ReadAt;
use solder_core::replica::{Effect, PeerMessage, RequestId};

use super::Core;
use super::stages::{Span, Stage};
use crate::engine::{Engine, EngineRequest};

/// Each trace adds work to every step of the replica, and so to the requests of all other clients.
const TRACES_MAX: usize = 16;

/// The timeline must fit in a response header, even if the request is retried through many
/// elections.
const STEPS_MAX: usize = 40;

/// The beginnings of the notes below the timeline. Member names follow them.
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
    spans: Vec<Span>,
    leader: Option<NodeId>,
    /// The latest proposal or read. A request may need several, one after the other.
    progress: Progress,
}

/// How far one write or one linearizable read has come. A write sets `command`, and a read sets
/// `read`.
#[derive(Default)]
struct Progress {
    /// A write's command. Its address identifies it, because another client may send the same
    /// bytes.
    command: Option<Bytes>,
    /// The ID under which a follower has forwarded the write. The entry comes back from the leader
    /// in a new buffer, so only this ID identifies it.
    forwarded_as: Option<ProposalId>,
    forwarded_to: Option<NodeId>,
    entry: Option<EntryId>,
    /// This member's WAL has synced the entry.
    is_synced: bool,
    read: Option<RequestId>,
    /// A leader confirms a read with a numbered round of heartbeats, which must start after the
    /// read has arrived. This is the last round that started too early.
    stale_round: u64,
    /// On the leader: the voters that have not acknowledged the entry or the read.
    awaited: Vec<NodeId>,
    /// The index that must be applied: the write's entry once it is committed, or the read index.
    committed: Option<Index>,
    is_applied: bool,
}

impl Progress {
    fn uses_raft(&self) -> bool {
        self.command.is_some() || self.read.is_some()
    }

    fn is_own_command(&self, data: &Bytes) -> bool {
        self.command.as_ref().is_some_and(|own| own.as_ptr() == data.as_ptr())
    }

    fn is_own_entry(&self, entry: &Entry) -> bool {
        let Payload::Command { id, data } = &entry.payload else { return false };
        self.is_own_command(data) || self.forwarded_as == Some(*id)
    }

    /// The index of the write's entry, if the log has it.
    fn entry_index(&self, node: &Node) -> Option<Index> {
        let entry = self.entry?;

        // Another leader may have replaced an uncommitted entry.
        let is_in_log = self.committed.is_some() || node.term_at(entry.index) == Some(entry.term);
        if is_in_log { Some(entry.index) } else { None }
    }

    fn is_acknowledged_by(&self, voter: NodeId, node: &Node) -> bool {
        if self.read.is_some() {
            return node.read_round(voter) > self.stale_round;
        }

        let Some(index) = self.entry_index(node) else { return false };
        node.progress_of(voter).is_some_and(|peer| index <= peer.matched)
    }

    /// The index of the write once it is committed, or the read index once it is confirmed.
    fn index_to_apply(&self, core: &Core, effects: &[Effect]) -> Option<Index> {
        let node = core.replica.node();
        if let Some(index) = self.entry_index(node)
            && index <= node.commit()
        {
            return Some(index);
        }

        // The replica responds in the same step if it has already applied the read index.
        let read = self.read?;
        for effect in effects {
            if let Effect::Respond { request, answer: ReadAt(index) } = effect
                && *request == read
            {
                return Some(*index);
            }
        }
        core.replica.confirmed_read_index(read)
    }

    /// The stage that the request has not got past.
    fn current_stage(&self, core: &Core) -> Stage {
        if self.is_applied {
            Stage::Respond
        } else if self.committed.is_some() {
            Stage::Apply
        } else if self.entry.is_some() && !self.is_synced {
            Stage::Sync
        } else if !self.awaited.is_empty() {
            Stage::Quorum
        } else if !self.uses_raft() || core.is_leader() {
            Stage::Queue
        } else {
            core.blocking_stage()
        }
    }
}

impl Trace {
    /// Starts a trace. Returns `None` if too many requests are being traced.
    pub(crate) fn start(engine: &Rc<Engine>) -> Option<Trace> {
        engine.with_core(|core| {
            if core.requests.traces.len() >= TRACES_MAX {
                return None;
            }

            let timeline = Rc::new(RefCell::new(Timeline::new(core)));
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
    if !core.is_leader() {
        return Vec::new();
    }
    core.voters().into_iter().filter(|id| *id != core.id()).collect()
}

impl Timeline {
    fn new(core: &Core) -> Timeline {
        let mut timeline = Timeline {
            started_at: Instant::now(),
            lines: Vec::new(),
            spans: Vec::new(),
            leader: core.leader(),
            progress: Progress::default(),
        };

        let role = match core.leader() {
            None => "which has no leader",
            Some(_) if core.is_leader() => "the leader",
            Some(_) => "a follower",
        };
        timeline.step(format!("received by {}, {role}", core.label(core.id())));
        timeline
    }

    fn step(&mut self, text: String) {
        // If the timeline is full, the newest step replaces the last one, so that the response is
        // always shown.
        self.lines.truncate(STEPS_MAX - 1);

        let elapsed_ms = self.started_at.elapsed().as_secs_f64() * 1e3;
        self.lines.push(format!("{elapsed_ms:9.2} ms  {text}"));
    }

    fn milestone(&mut self, stage: Stage, text: String) {
        let previous: Duration = self.spans.iter().map(|span| span.took).sum();
        self.spans.push(Span { stage, took: self.started_at.elapsed() - previous });
        self.step(text);
    }

    /// Starts to follow `request`, which the engine is about to handle.
    pub(super) fn follow(&mut self, core: &Core, request: &EngineRequest) {
        let mut progress = Progress::default();
        match request {
            EngineRequest::Propose(data, _) => progress.command = Some(data.clone()),
            EngineRequest::Read(_) | EngineRequest::Barrier(_) if !core.can_read_locally() => {
                // This is the id that `Core::submit` assigns next.
                progress.read = Some(RequestId(core.requests.last_id + 1));
                progress.awaited = followers(core);
            }
            _ => return,
        }

        progress.stale_round = core.replica.node().read_round(core.id());
        self.progress = progress;
    }

    /// Records what one step of the replica did for the request. `stage` is the wait that the
    /// step's event has ended, so a milestone in this step normally counts towards `stage`.
    pub(super) fn observe(&mut self, core: &Core, effects: &[Effect], stage: Stage) {
        self.observe_leader(core);

        for effect in effects {
            match effect {
                Effect::Send(PeerMessage::Raft(envelope)) => {
                    self.observe_send(core, envelope, stage)
                }
                Effect::Append(append) => self.observe_append(core, &append.entries, stage),
                _ => {}
            }
        }

        self.observe_sync(core);
        self.observe_acknowledgements(core);
        self.observe_commit(core, effects, stage);
        self.observe_apply(core);
    }

    fn observe_leader(&mut self, core: &Core) {
        if self.leader == core.leader() {
            return;
        }
        self.leader = core.leader();

        // A new leader counts its rounds from the start.
        self.progress.stale_round = 0;

        match self.leader {
            Some(id) => {
                self.milestone(Stage::Election, format!("{} is the leader", core.label(id)))
            }
            None => self.step("no leader".to_owned()),
        }
    }

    /// Records a milestone if the message forwards the request to the leader.
    fn observe_send(&mut self, core: &Core, envelope: &Envelope, stage: Stage) {
        let progress = &mut self.progress;
        let awaits_read_index = progress.read.is_some() && progress.committed.is_none();
        match &envelope.message {
            Message::Propose { id, data } if progress.is_own_command(data) => {
                progress.forwarded_as = Some(*id);
            }
            Message::ReadIndex { .. } if awaits_read_index => {}
            _ => return,
        }

        // A request is forwarded again only if the previous recipient has not completed it.
        let stage = match progress.forwarded_to {
            Some(previous) => Stage::Member(previous),
            None => stage,
        };
        progress.forwarded_to = Some(envelope.to);

        self.milestone(stage, format!("forwarded to the leader, {}", core.label(envelope.to)));
    }

    fn observe_append(&mut self, core: &Core, entries: &[Entry], stage: Stage) {
        let Some(entry) = entries.iter().find(|entry| self.progress.is_own_entry(entry)) else {
            return;
        };
        self.progress.entry = Some(entry.id);
        self.progress.awaited = followers(core);

        let action = if core.is_leader() { "proposed" } else { "replicated to this member" };
        self.milestone(stage, format!("{action} as entry {}", entry.index()));
    }

    fn observe_sync(&mut self, core: &Core) {
        let node = core.replica.node();
        let Some(index) = self.progress.entry_index(node) else { return };
        if self.progress.is_synced || index > node.durable() {
            return;
        }
        self.progress.is_synced = true;

        let text = "written to the WAL and synced".to_owned();
        if core.is_leader() || self.progress.committed.is_some() {
            self.step(text);
        } else {
            // A follower cannot see whether the leader is waiting for its sync, so it assumes that.
            self.milestone(Stage::Sync, text);
        }
    }

    fn observe_acknowledgements(&mut self, core: &Core) {
        let mut awaited = mem::take(&mut self.progress.awaited);
        awaited.retain(|&voter| {
            let has_acknowledged = self.progress.is_acknowledged_by(voter, core.replica.node());
            if has_acknowledged {
                self.step(format!("acknowledged by {}", core.label(voter)));
            }
            !has_acknowledged
        });
        self.progress.awaited = awaited;
    }

    fn observe_commit(&mut self, core: &Core, effects: &[Effect], stage: Stage) {
        if self.progress.committed.is_some() {
            return;
        }
        let Some(index) = self.progress.index_to_apply(core, effects) else { return };
        self.progress.committed = Some(index);

        let text = if self.progress.read.is_some() {
            let source = self.remote_leader_name(core).unwrap_or_else(|| "a quorum".to_owned());
            format!("read index {index} confirmed by {source}")
        } else {
            "committed".to_owned()
        };

        // An idle leader announces the commit only after this follower has synced, or after the
        // next heartbeat.
        let is_syncing =
            !core.is_leader() && self.progress.entry.is_some() && !self.progress.is_synced;
        let stage = if is_syncing { Stage::Sync } else { stage };
        self.milestone(stage, text);
    }

    fn observe_apply(&mut self, core: &Core) {
        let Some(index) = self.progress.committed else { return };

        if !self.progress.is_applied && index <= core.replica.node().applied_index() {
            self.progress.is_applied = true;
            self.milestone(Stage::Apply, "applied".to_owned());
        }
    }

    /// The leader's name, if another member is the leader.
    fn remote_leader_name(&self, core: &Core) -> Option<String> {
        if core.is_leader() {
            return None;
        }
        self.leader.map(|id| core.label(id))
    }

    fn finish(&mut self, core: &Core, is_ok: bool) -> Vec<String> {
        let uses_raft = self.progress.uses_raft();
        if is_ok {
            let text = if uses_raft { "answered" } else { "answered from the local store" };
            self.milestone(Stage::Respond, text.to_owned());
        } else {
            self.milestone(self.progress.current_stage(core), "failed".to_owned());
        }
        let mut lines = mem::take(&mut self.lines);

        let names: Vec<String> = self.progress.awaited.iter().map(|id| core.label(*id)).collect();
        let awaited = names.join(", ");
        if !awaited.is_empty() {
            lines.push(format!("{UNACKNOWLEDGED} {awaited}"));
        }

        if uses_raft && let Some(name) = self.remote_leader_name(core) {
            lines.push(format!("{ASK_LEADER} {name}"));
        }

        let quorum = format!("a quorum (no response from {awaited})");
        lines.push(core.describe_slowest(&self.spans, &quorum));
        lines
    }
}
