//! Random writes that the linearizability checker does not model: leases, range deletes and
//! transactions with several operations. The simulated clients send them between their own
//! requests.
//!
//! They use separate keys (`x0` to `x4`, and `y`), and their responses are ignored. They are still
//! checked, because all nodes must reach the same state, and watchers must see the same events.

use fastrand::Rng;
use solder_base::types::{
    Bytes, Command, DeleteRangeRequest, KeyRange, LeaseId, NodeId, PutRequest, RangeRequest, TxnOp,
    TxnRequest,
};
use solder_replica::Event;

use crate::simulator::SimResult;
use crate::simulator::simulation::Simulation;

impl Simulation {
    pub(super) fn send_background_write(&mut self, node: NodeId) -> SimResult {
        if !self.is_running(node) {
            return Ok(());
        }
        let command = random_command(&mut self.rng);
        let request = self.register_unchecked_request(node);
        self.step_replica(node, Event::Propose { request, data: command.encode() })
    }
}

fn random_command(rng: &mut Rng) -> Command {
    // There are few leases and keys, so that commands often affect each other. A command may name a
    // lease that does not exist, and then all nodes must reject it.
    let lease = LeaseId(rng.i64(1..5));
    let key = Bytes::from(format!("x{}", rng.u32(..5)).as_str());
    // A large value makes a WAL batch span several blocks.
    let value_bytes_max = if rng.bool() { 9_000 } else { 200 };
    let value = Bytes::from(vec![b'v'; rng.usize(..value_bytes_max)]);

    match rng.u32(..6) {
        0 => Command::LeaseGrant { id: lease, ttl_s: 60 },
        // `only_in: None` lets the command take effect in any term.
        1 => Command::LeaseRevoke { id: lease, only_in: None },
        2 | 3 => Command::Put(PutRequest { key, value, lease, ..PutRequest::default() }),
        4 => Command::DeleteRange(DeleteRangeRequest {
            range: KeyRange::prefix(b"x"),
            ..DeleteRangeRequest::default()
        }),
        _ => put_read_put(key, value),
    }
}

/// Returns a transaction that reads its own first write, and changes two keys in one revision.
fn put_read_put(key: Bytes, value: Bytes) -> Command {
    let put = |key| TxnOp::Put(PutRequest { key, value: value.clone(), ..PutRequest::default() });
    let read = RangeRequest { range: KeyRange::prefix(b"x"), ..RangeRequest::default() };
    Command::Txn(TxnRequest {
        compare: Vec::new(),
        success: vec![put(key), TxnOp::Range(read), put(b"y".into())],
        failure: Vec::new(),
    })
}
