//! Simulated clients that send random operations on a few keys, while faults are being injected.
//!
//! A client sends one request, waits for the response, and pauses for a random think time. If the
//! call times out, its result stays unknown, and the client continues with another node.
//!
//! Every call and response is recorded in the history for the linearizability checker. Its
//! timestamps are event counts, because several events can have the same virtual time.

use solder_base::types::{Bytes, Revision};
use test_support::checkers::history::{CallId, Op, ReadAt, Response};

use super::Request;
use crate::simulator::queue::SimEvent;
use crate::simulator::rng::RngExt;
use crate::simulator::simulation::{Phase, Simulation};
use crate::simulator::{SECOND, SimResult};

pub struct Client {
    /// Selects the node that gets the client's requests. `resolve_endpoint` takes this number
    /// modulo the number of nodes, so it stays valid when members are added or removed.
    endpoint: usize,
    /// The number of calls so far. It identifies the timers of earlier calls.
    calls: u64,
    /// The call that the client is waiting for. Responses to other calls are ignored.
    outstanding: Option<CallId>,
}

/// Identifies the call that a request or response belongs to.
#[derive(Clone, Copy)]
pub struct ClientCall {
    client: usize,
    id: CallId,
}

/// A response on its way to a client.
pub struct ClientResponse {
    call: ClientCall,
    response: Response,
}

impl Simulation {
    pub(super) fn start_clients(&mut self) {
        for client in 0..self.config.workload.clients {
            self.workload.clients.push(Client { endpoint: client, calls: 0, outstanding: None });
            let delay = self.rng.u64(..SECOND);
            self.schedule(delay, SimEvent::WakeClient { client, after_call: 0 });
        }
    }

    /// Makes the client's next call. This runs after its think time, or when a call has timed out.
    pub fn wake_client(&mut self, client: usize, after_call: u64) -> SimResult {
        // Each call has two timers, its timeout and its think time. Only the first one counts.
        if self.workload.clients[client].calls != after_call || self.phase != Phase::Faults {
            return Ok(());
        }

        let has_timed_out = self.workload.clients[client].outstanding.is_some();
        if has_timed_out || self.rng.one_in(10) {
            self.workload.clients[client].endpoint = self.random_endpoint();
        }
        let node = self.resolve_endpoint(self.workload.clients[client].endpoint);

        let op = self.random_op(client);
        let id = self.checkers.history.invoke(client as u64, op.clone(), self.stats.events);
        let calls = after_call + 1;
        self.workload.clients[client].calls = calls;
        self.workload.clients[client].outstanding = Some(id);

        let timeout = self.config.workload.client_timeout;
        self.schedule(timeout, SimEvent::WakeClient { client, after_call: calls });
        let request = Request { node, call: ClientCall { client, id }, op };
        self.send_over_client_link(SimEvent::Request(Box::new(request)));

        // This extra write uses other keys, and is not recorded in the history.
        if self.rng.one_in(4) && !self.is_paused(node) {
            self.send_background_write(node)?;
        }
        Ok(())
    }

    pub(super) fn send_response(&mut self, call: ClientCall, response: Response) {
        let response = ClientResponse { call, response };
        self.send_over_client_link(SimEvent::Response(Box::new(response)));
    }

    pub fn receive_response(&mut self, ClientResponse { call, response }: ClientResponse) {
        let client = &mut self.workload.clients[call.client];
        if client.outstanding != Some(call.id) {
            // The call has timed out.
            return;
        }
        client.outstanding = None;
        let after_call = client.calls;

        if self.phase == Phase::Faults && matches!(response, Response::Put { .. }) {
            self.record_write_gap();
        }
        self.checkers.history.complete(call.id, response, self.stats.events);

        let think_time = self.rng.u64(..=self.config.workload.think_time_max);
        self.schedule(think_time, SimEvent::WakeClient { client: call.client, after_call });
    }

    /// Tests use the longest gap between two acknowledged puts as a measure of downtime.
    fn record_write_gap(&mut self) {
        let gap = self.now - self.workload.last_put_acked_at;
        self.stats.longest_write_gap = self.stats.longest_write_gap.max(gap);
        self.workload.last_put_acked_at = self.now;
    }

    fn random_op(&mut self, client: usize) -> Op {
        let key = Bytes::from(format!("k{}", self.rng.u64(..self.config.workload.keys)).as_str());
        let value = self.unique_value(client);
        let is_compaction = self.rng.per_mille(self.config.workload.compaction_per_mille);
        let percentile = self.rng.u32(..100);

        if is_compaction {
            let revision = self.random_recent_revision();
            // The watch checker uses this to recognize a compaction that no client requested.
            self.workload.highest_compaction = self.workload.highest_compaction.max(revision);
            return Op::Compact { revision };
        }
        match percentile {
            0..38 => Op::Put { key, value },
            38..46 => Op::Delete { key },
            46..60 => Op::Cas { expected: self.guess_mod_revision(&key), key, value },
            60..66 => {
                let at = ReadAt::Revision(self.random_recent_revision());
                Op::Get { key, at, serializable: self.rng.bool() }
            }
            66..92 => Op::Get { key, at: ReadAt::Latest, serializable: false },
            _ => Op::Get { key, at: ReadAt::Latest, serializable: true },
        }
    }

    /// Values are unique so that the checker can tell which write a read has observed.
    fn unique_value(&mut self, client: usize) -> Bytes {
        let calls = self.workload.clients[client].calls;
        let mut value = format!("{client}.{calls}.{} ", self.rng.u32(..)).into_bytes();

        let padded_length = self.rng.usize(..=self.config.workload.value_bytes_max);
        value.resize(padded_length.max(value.len()), b'.');
        Bytes::from(value)
    }

    /// Returns the expected revision for a compare-and-swap. It is usually the key's real revision,
    /// and otherwise 0 ("the key does not exist"), so that swaps both succeed and fail.
    fn guess_mod_revision(&mut self, key: &Bytes) -> Revision {
        let mut recent_events = self.checkers.event_log.events().iter().rev().take(50);
        match recent_events.find(|event| event.key == *key) {
            // An event without a value is a deletion. `at.main` is the revision of the event.
            Some(event) if event.value.is_some() && !self.rng.one_in(4) => event.at.main,
            _ => Revision(0),
        }
    }

    fn random_recent_revision(&mut self) -> Revision {
        let Revision(last) = match self.leader() {
            // Forks have no common event log.
            Some(leader) if self.config.may_fork() => {
                return self.process(leader).store().revision();
            }
            _ => self.checkers.event_log.last_revision(),
        };
        Revision(self.rng.i64((last - 30).max(1)..=last))
    }
}
