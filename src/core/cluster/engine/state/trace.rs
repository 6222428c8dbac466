//! Traces one client request, to show where it spent its time.
//!
//! Neither the peers nor the *replica* (the Raft state machine) know about traces, so a trace works
//! from the outside:
//!
//! 1. `Trace::record` polls the request's handler, and the engine tags what the handler submits.
//! 2. `Recorder::follow` creates a `TracedWrite` or a `TracedRead` for the tagged request.
//! 3. After each event, `Recorder::observe` lets it inspect the replica, and add what has changed
//!    to the `Timeline`.
//! 4. `Trace::finish` returns the timeline as text, and names the slowest stage.
//!
//! Without a trace, this costs one check per request and one per event.

use std::cell::RefCell;
use std::rc::Rc;

use solder_base::types::NodeId;
use solder_replica::Effect;

use super::EngineState;
use super::stages::Stage;
use super::trace_read::TracedRead;
use super::trace_timeline::Timeline;
use super::trace_write::TracedWrite;
use crate::engine::{Engine, EngineRequest};

/// Each trace adds work to every event of the replica, and so to the requests of all other clients.
const TRACES_MAX: usize = 16;

/// The beginnings of the remarks below the timeline. Member names follow them.
const UNACKNOWLEDGED: &str = "Not acknowledged before the response:";
const ASK_LEADER: &str =
    "The leader has the full timeline. Point --endpoints at it, or run this command on";

/// The trace of one request. Dropping it ends the recording.
pub struct Trace {
    engine: Rc<Engine>,
    recorder: SharedRecorder,
}

impl Trace {
    /// Starts a trace. Returns `None` if too many requests are being traced.
    pub(crate) fn start(engine: &Rc<Engine>) -> Option<Trace> {
        engine.with_state(|state| {
            if state.requests.traces.len() >= TRACES_MAX {
                return None;
            }

            let recorder = Rc::new(RefCell::new(Recorder::new(state)));
            state.requests.traces.push(Rc::clone(&recorder));
            Some(Trace { engine: engine.clone(), recorder })
        })
    }

    /// Calls `poll`, which polls the request's handler, and traces the proposals and reads that it
    /// submits.
    pub fn record<T>(&self, poll: impl FnOnce() -> T) -> T {
        self.engine.polled_trace.replace(Some(self.recorder.clone()));
        let polled = poll();
        self.engine.polled_trace.take();
        polled
    }

    /// Ends the timeline with the response, and returns its lines. The last line names the slowest
    /// stage.
    pub fn finish(&self, is_ok: bool) -> Vec<String> {
        self.recorder.borrow_mut().finish(&self.engine.state(), is_ok)
    }
}

impl Drop for Trace {
    fn drop(&mut self) {
        self.engine.with_state(|state| {
            state.requests.traces.retain(|other| !Rc::ptr_eq(other, &self.recorder))
        });
    }
}

pub(crate) type SharedRecorder = Rc<RefCell<Recorder>>;

/// The engine's side of a `Trace`.
pub(crate) struct Recorder {
    timeline: Timeline,
    /// The leader as of the previous event.
    leader: Option<NodeId>,
    /// The latest operation. A request may need several, one after the other.
    operation: Operation,
}

/// What the request has asked Raft to do.
enum Operation {
    /// Nothing so far.
    Local,
    Write(TracedWrite),
    Read(TracedRead),
}

impl Recorder {
    fn new(state: &EngineState) -> Recorder {
        let mut timeline = Timeline::start();
        let role = match state.leader() {
            None => "which has no leader",
            Some(_) if state.is_leader() => "the leader",
            Some(_) => "a follower",
        };
        timeline.note(format!("received by {}, {role}", state.label(state.id())));

        Recorder { timeline, leader: state.leader(), operation: Operation::Local }
    }

    /// Starts to follow `request`, which the engine is about to handle.
    pub(super) fn follow(&mut self, state: &EngineState, request: &EngineRequest) {
        self.operation = match request {
            EngineRequest::Propose(data, _) => Operation::Write(TracedWrite::new(data.clone())),
            EngineRequest::Read(_) | EngineRequest::Barrier(_) if !state.can_read_locally() => {
                Operation::Read(TracedRead::new(state))
            }
            _ => return,
        };
    }

    /// Records what one event did for the request. `waited_for` is the stage that the event has
    /// ended, such as `Member(attic)` for a message from attic.
    pub(super) fn observe(&mut self, state: &EngineState, effects: &[Effect], waited_for: Stage) {
        self.observe_leader(state);

        let timeline = &mut self.timeline;
        match &mut self.operation {
            Operation::Local => {}
            Operation::Write(write) => write.observe(state, effects, waited_for, timeline),
            Operation::Read(read) => read.observe(state, effects, waited_for, timeline),
        }
    }

    fn observe_leader(&mut self, state: &EngineState) {
        if self.leader == state.leader() {
            return;
        }
        self.leader = state.leader();

        if let Operation::Read(read) = &mut self.operation {
            read.on_leader_changed();
        }

        match self.leader {
            Some(id) => self
                .timeline
                .milestone(Stage::Election, format!("{} is the leader", state.label(id))),
            None => self.timeline.note("no leader".to_owned()),
        }
    }

    fn finish(&mut self, state: &EngineState, is_ok: bool) -> Vec<String> {
        let uses_raft = !matches!(self.operation, Operation::Local);
        if is_ok {
            let text = if uses_raft { "answered" } else { "answered from the local store" };
            self.timeline.milestone(Stage::Respond, text.to_owned());
        } else {
            self.timeline.milestone(self.operation.current_stage(state), "failed".to_owned());
        }
        let mut lines = self.timeline.take_lines();

        let names: Vec<String> =
            self.operation.awaited_voters().iter().map(|id| state.label(*id)).collect();
        let awaited = names.join(", ");
        if !awaited.is_empty() {
            lines.push(format!("{UNACKNOWLEDGED} {awaited}"));
        }

        if uses_raft
            && !state.is_leader()
            && let Some(leader) = self.leader
        {
            lines.push(format!("{ASK_LEADER} {}", state.label(leader)));
        }

        let quorum = format!("a quorum (no response from {awaited})");
        lines.push(state.describe_slowest(self.timeline.spans(), &quorum));
        lines
    }
}

impl Operation {
    /// What the request is waiting for now.
    fn current_stage(&self, state: &EngineState) -> Stage {
        match self {
            Operation::Local => Stage::Queue,
            Operation::Write(write) => write.current_stage(state),
            Operation::Read(read) => read.progress.current_stage(state),
        }
    }

    fn awaited_voters(&self) -> &[NodeId] {
        match self {
            Operation::Local => &[],
            Operation::Write(write) => write.progress.awaited_voters(),
            Operation::Read(read) => read.progress.awaited_voters(),
        }
    }
}
