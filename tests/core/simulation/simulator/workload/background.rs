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
use solder_engine::Request;
use solder_mvcc::lease::Renewal;

use crate::simulator::SimResult;
use crate::simulator::rng::RngExt;
use crate::simulator::simulation::Simulation;

impl Simulation {
    pub(super) fn send_background_write(&mut self, node: NodeId) -> SimResult {
        if !self.is_running(node) {
            return Ok(());
        }
        if self.rng.one_in(8) {
            return self.renew_lease(node);
        }
        let command = random_command(&mut self.rng);
        self.propose(node, command, |_, _| Ok(()))
    }

    fn renew_lease(&mut self, node: NodeId) -> SimResult {
        let lease = LeaseId(self.rng.i64(1..5));
        let now = self.set_clock(node);
        let engine = &mut self.process_mut(node).engine;
        let uptime = engine.uptime(now);

        match engine.lessor().keep_alive(lease, uptime) {
            Renewal::NeedsCheckpoint(_, command) => {
                self.request(node, |slot| Request::Lease(command, slot), |_, _| Ok(()))
            }
            _ => Ok(()),
        }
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
        0 => Command::LeaseGrant { id: lease, ttl_s: rng.pick(&[2, 5, 60]) },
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
