//! Traces one client request, to show where it spent its time.
//!
//! Neither the peers nor the *replica* (the Raft state machine) know about traces, so a trace works
//! from the outside:
//!
//! 1. `Trace::record` polls the request's handler, and the engine tags what the handler submits.
//! 2. `Recorder::follow` creates a `TracedWrite` or a `TracedRead` for the tagged request.
//! 3. After each event, `Recorder::observe` lets it inspect the replica, and add what has changed
//!    to the `Timeline`. The time since the previous milestone normally counts towards
//!    `waited_for`, the stage that the event has ended.
//! 4. `Trace::finish` returns the timeline as text, and names the slowest stage.
//!
//! Without a trace, this costs one check per request and one per event.

mod progress;
mod read;
mod timeline;
mod write;

use std::cell::RefCell;
use std::rc::Rc;

use solder_base::types::NodeId;
use solder_replica::{Effect, RequestId};

use self::read::TracedRead;
pub(crate) use self::timeline::Stage;
use self::timeline::Timeline;
use self::write::TracedWrite;
use crate::Request;
use crate::view::View;

/// Each trace adds work to every event of the replica, and so to the requests of all other clients.
const TRACES_MAX: usize = 16;

/// The beginnings of the remarks below the timeline. Member names follow them.
const UNACKNOWLEDGED: &str = "Not acknowledged before the response:";
const ASK_LEADER: &str =
    "The leader has the full timeline. Point --endpoints at it, or run this command on";

/// The traces in progress.
#[derive(Default)]
pub(crate) struct Traces {
    recorders: Vec<SharedRecorder>,
}

impl Traces {
    /// Returns `None` if too many requests are being traced.
    pub(crate) fn start(&mut self, view: &View) -> Option<SharedRecorder> {
        if self.recorders.len() >= TRACES_MAX {
            return None;
        }

        let recorder = Rc::new(RefCell::new(Recorder::new(view)));
        self.recorders.push(recorder.clone());
        Some(recorder)
    }

    pub(crate) fn end(&mut self, recorder: &SharedRecorder) {
        self.recorders.retain(|other| !Rc::ptr_eq(other, recorder));
    }

    /// Called with the effects of each event, which has ended the stage `waited_for`.
    pub(crate) fn observe(&self, view: &View, effects: &[Effect], waited_for: Stage) {
        for recorder in &self.recorders {
            recorder.borrow_mut().observe(&Step { view, effects, waited_for });
        }
    }
}

/// What one event did.
struct Step<'a> {
    view: &'a View,
    effects: &'a [Effect],
    /// The stage that the event has ended, such as `Member(attic)` for a message from attic.
    waited_for: Stage,
}

pub type SharedRecorder = Rc<RefCell<Recorder>>;

/// The engine's side of a `Trace`.
pub struct Recorder {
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
    fn new(view: &View) -> Recorder {
        let mut timeline = Timeline::start(view.now);
        let role = match view.leader() {
            None => "which has no leader",
            Some(_) if view.is_leader() => "the leader",
            Some(_) => "a follower",
        };
        timeline.note(format!("received by {}, {role}", view.label(view.id())));

        Recorder { timeline, leader: view.leader(), operation: Operation::Local }
    }

    /// Starts to follow `request`, which the engine is about to submit as `id`.
    pub(crate) fn follow(&mut self, view: &View, request: &Request, id: RequestId) {
        self.operation = match request {
            Request::Propose(data, _) => Operation::Write(TracedWrite::new(data.clone())),
            Request::Read(_) | Request::Barrier(_) if !view.can_read_locally() => {
                Operation::Read(TracedRead::new(view, id))
            }
            _ => return,
        };
    }

    /// Records what one event did for the request.
    fn observe(&mut self, step: &Step) {
        self.timeline.advance(step.view.now);
        self.observe_leader(step.view);

        let timeline = &mut self.timeline;
        match &mut self.operation {
            Operation::Local => {}
            Operation::Write(write) => write.observe(step, timeline),
            Operation::Read(read) => read.observe(step, timeline),
        }
    }

    fn observe_leader(&mut self, view: &View) {
        if self.leader == view.leader() {
            return;
        }
        self.leader = view.leader();

        if let Operation::Read(read) = &mut self.operation {
            read.on_leader_changed();
        }

        match self.leader {
            Some(id) => self
                .timeline
                .milestone(Stage::Election, format!("{} is the leader", view.label(id))),
            None => self.timeline.note("no leader".to_owned()),
        }
    }

    pub(crate) fn finish(&mut self, view: &View, is_ok: bool) -> Vec<String> {
        self.timeline.advance(view.now);
        let uses_raft = !matches!(self.operation, Operation::Local);
        if is_ok {
            let text = if uses_raft { "answered" } else { "answered from the local store" };
            self.timeline.milestone(Stage::Respond, text.to_owned());
        } else {
            self.timeline.milestone(self.operation.current_stage(view), "failed".to_owned());
        }
        let mut lines = self.timeline.take_lines();

        let names: Vec<String> =
            self.operation.awaited_voters().iter().map(|id| view.label(*id)).collect();
        let awaited = names.join(", ");
        if !awaited.is_empty() {
            lines.push(format!("{UNACKNOWLEDGED} {awaited}"));
        }

        if uses_raft
            && !view.is_leader()
            && let Some(leader) = self.leader
        {
            lines.push(format!("{ASK_LEADER} {}", view.label(leader)));
        }

        let quorum = format!("a quorum (no response from {awaited})");
        lines.push(self.timeline.describe_slowest(view, &quorum));
        lines
    }
}

impl Operation {
    /// What the request is waiting for now.
    fn current_stage(&self, view: &View) -> Stage {
        match self {
            Operation::Local => Stage::Queue,
            Operation::Write(write) => write.current_stage(view),
            Operation::Read(read) => read.progress.current_stage(view),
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
