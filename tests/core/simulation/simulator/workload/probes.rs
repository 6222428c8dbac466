//! A probe is a put which proves that a node serves requests again.
//!
//! After the cluster simulator has repaired all faults, it sends probes to each member until that
//! member has acknowledged one.

use solder_base::types::{Bytes, NodeId};
use test_support::checkers::history::Op;

use super::convert::to_command;
use crate::simulator::SimResult;
use crate::simulator::simulation::Simulation;

/// The state of one node's probes.
#[derive(Default)]
pub struct Probe {
    pub is_acked: bool,
    /// The process that has yet to respond to a probe.
    sent_to: Option<u64>,
}

impl Simulation {
    /// Sends a probe to a node, unless an earlier probe is outstanding.
    pub fn send_probe(&mut self, id: NodeId) -> SimResult {
        let node = self.node_mut(id);
        if node.probe.sent_to.replace(node.incarnation) == Some(node.incarnation) {
            return Ok(());
        }

        let key = Bytes::from(format!("probe{id}").as_str());
        let value = Bytes::from(format!("{id} at {}", self.now).as_str());
        self.propose(id, to_command(&Op::Put { key, value }), move |sim, result| {
            sim.node_mut(id).probe = Probe { is_acked: result.is_ok(), sent_to: None };
            if result.is_ok() { sim.on_acknowledged(id) } else { Ok(()) }
        })
    }
}
