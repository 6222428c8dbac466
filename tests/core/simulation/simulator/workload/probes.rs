//! A probe is a put which proves that a node serves requests again.
//!
//! After the cluster simulator has repaired all faults, it sends probes to each member until that
//! member has acknowledged one.

use solder_base::types::{Bytes, NodeId, Outcome};
use solder_replica::RequestResult;
use test_support::checkers::history::Op;

use super::{Request, Sender};
use crate::simulator::queue::SimEvent;
use crate::simulator::simulation::Simulation;
use crate::simulator::{Micros, SECOND};

const PROBE_TIMEOUT: Micros = 10 * SECOND;

/// The state of one node's probes.
#[derive(Default)]
pub struct Probe {
    pub is_acked: bool,
    /// When the outstanding probe was sent.
    sent_at: Option<Micros>,
}

impl Probe {
    pub(super) fn record_result(&mut self, result: &RequestResult) {
        self.is_acked |= matches!(result, RequestResult::Applied(Outcome::Put(_)));
        // If the probe has failed, this lets `send_probe` try again immediately.
        self.sent_at = None;
    }
}

impl Simulation {
    /// Sends a probe to a node, unless an earlier probe is outstanding and has not timed out.
    pub fn send_probe(&mut self, id: NodeId) {
        let now = self.now;
        let probe = &mut self.node_mut(id).probe;
        if probe.sent_at.is_some_and(|sent_at| now - sent_at <= PROBE_TIMEOUT) {
            return;
        }
        probe.sent_at = Some(now);

        let key = Bytes::from(format!("probe{id}").as_str());
        let value = Bytes::from(format!("{id} at {now}").as_str());
        let request = Request { node: id, sender: Sender::Probe, op: Op::Put { key, value } };
        self.send_over_client_link(SimEvent::Request(Box::new(request)));
    }
}
