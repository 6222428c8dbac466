//! The events that drive a simulation, and the queue that orders them by virtual time.
//!
//! The simulator runs a whole cluster in one thread. It takes the earliest event, sets the clock to
//! that event's time, and runs a handler, which may schedule more events.

use std::collections::BTreeMap;

use solder_base::types::NodeId;
use solder_replica::PeerMessage;

use super::Micros;
use super::faults::Fault;
use super::node::{CallMessage, Handshake, Task};
use super::workload::{ClientResponse, Request};

/// Large payloads are boxed, because the queue moves its elements often.
pub enum SimEvent {
    /// A node gets power.
    StartNode(NodeId),
    /// One of a node's threads runs. The task is dropped if the node's incarnation has changed,
    /// which means that the node has crashed since the task was scheduled.
    RunTask {
        node: NodeId,
        incarnation: u64,
        task: Task,
    },

    /// A message from another node arrives.
    Message(Box<PeerMessage>),
    /// A node is notified of a new connection to `peer`.
    PeerConnected {
        node: NodeId,
        peer: NodeId,
    },
    /// A node is notified that its connection to `peer` has closed.
    PeerLost {
        node: NodeId,
        peer: NodeId,
    },
    /// The first message on a new connection arrives.
    Handshake(Handshake),
    /// A call of an engine takes its next step.
    Call(Box<CallMessage>),

    /// A client sends its next request, unless it has sent another since the call `after_call`.
    WakeClient {
        client: usize,
        after_call: u64,
    },
    /// A request arrives at a node.
    Request(Box<Request>),
    /// A response arrives at a client.
    Response(Box<ClientResponse>),
    /// The simulated watch client with this index reads the next changes.
    PollWatcher(usize),
    /// The simulated operator looks after the cluster.
    WakeOperator,
    /// An access token is created, revoked or used.
    UseToken,

    Fault(Fault),
    /// A fault that is aimed at one node, such as a new leader.
    TargetedFault {
        fault: Fault,
        target: NodeId,
    },
    /// The scripted sequence of faults checks whether it can take its next step.
    PollScenario,
}

impl SimEvent {
    /// Returns the node whose process handles this event. The event waits while it is paused.
    pub fn handled_by(&self) -> Option<NodeId> {
        match self {
            SimEvent::RunTask { node, .. }
            | SimEvent::PeerConnected { node, .. }
            | SimEvent::PeerLost { node, .. } => Some(*node),
            SimEvent::Handshake(handshake) => Some(handshake.to),
            SimEvent::Call(message) => Some(message.recipient()),
            SimEvent::Message(message) => {
                let (_from, to) = message.endpoints();
                Some(to)
            }
            SimEvent::Request(request) => Some(request.node),
            _ => None,
        }
    }
}

/// Events with the same time are returned in the order in which they were pushed.
#[derive(Default)]
pub struct EventQueue {
    /// The key is the event's time and its sequence number.
    events: BTreeMap<(Micros, u64), SimEvent>,
    next_sequence: u64,
}

impl EventQueue {
    pub fn push(&mut self, time: Micros, event: SimEvent) {
        self.events.insert((time, self.next_sequence), event);
        self.next_sequence += 1;
    }

    /// Removes the earliest event and returns it with its time, unless it is later than `deadline`.
    pub fn pop_until(&mut self, deadline: Micros) -> Option<(Micros, SimEvent)> {
        let earliest = self.events.first_entry()?;
        let (time, _) = *earliest.key();
        (time <= deadline).then(|| (time, earliest.remove()))
    }

    /// Drops all messages that are in flight from or to a node.
    pub fn drop_messages(&mut self, node: NodeId) {
        self.events.retain(|_, event| {
            let SimEvent::Message(message) = event else { return true };
            let (from, to) = message.endpoints();
            from != node && to != node
        });
    }
}
