//! Generates random histories that are linearizable by construction.
//!
//! Each call gets a random invocation time, linearization point (the time at which it takes effect)
//! and response time. A sequential model of the store then executes the calls in order of their
//! linearization points. Some calls are rejected, and some get no response.
//!
//! The tests of the linearizability checker use these histories. The model also records every
//! change in an event log, which the checker can take as a second input.

use fastrand::Rng;

use super::model_store::ModelStore;
use test_support::checkers::CheckResult;
use test_support::checkers::event_log::EventLog;
use test_support::checkers::history::{Call, Completion, History, Response};

/// The calls of a generated run, and the store that executed them.
#[derive(Debug)]
pub(super) struct Execution {
    /// In order of invocation.
    pub(super) calls: Vec<Call>,
    pub(super) store: ModelStore,
}

struct Timing {
    invoked_at: u64,
    /// `None` if the call never takes effect.
    linearized_at: Option<u64>,
    /// `None` if the client gets no response.
    completed_at: Option<u64>,
}

impl Execution {
    pub(super) fn generate(rng: &mut Rng, call_count: usize) -> Execution {
        // A higher latency makes more calls overlap.
        let latency_max = rng.u64(1..40);
        // A call begins every three time units on average, so most latencies overlap other calls.
        let duration = 3 * call_count as u64;
        let mut timings: Vec<Timing> =
            (0..call_count).map(|_| Timing::random(rng, duration, latency_max)).collect();
        // The order in which the store executes the calls. Each operation is chosen only at its
        // turn, so that it can refer to the store's revisions at that moment. A call that never
        // takes effect has no linearization point, and its position does not affect the store.
        timings.sort_by_key(|timing| timing.linearized_at.unwrap_or(timing.invoked_at));

        let mut store = ModelStore::new();
        let mut calls = Vec::new();
        // Each call has its own client, whose number also makes the written value unique.
        for (client, timing) in (0..).zip(timings) {
            let op = store.random_op(rng, &format!("v{client}"));
            let response = match timing.linearized_at {
                Some(_) => store.execute(&op, rng),
                // If the request was lost, the next line discards this response.
                None => Response::Rejected,
            };
            let completion = timing.completed_at.map(|time| Completion { time, response });
            calls.push(Call { client, op, invoked_at: timing.invoked_at, completion });
        }

        calls.sort_by_key(|call| call.invoked_at);
        Execution { calls, store }
    }

    pub(super) fn history(&self) -> History {
        let mut history = History::default();
        for call in &self.calls {
            let id = history.invoke(call.client, call.op.clone(), call.invoked_at);
            if let Some(Completion { time, response }) = call.completion.clone() {
                history.complete(id, response, time);
            }
        }
        history
    }

    pub(super) fn event_log(&self) -> CheckResult<EventLog> {
        let mut log = EventLog::default();
        log.merge(&self.store.events)?;
        Ok(log)
    }
}

impl Timing {
    fn random(rng: &mut Rng, duration: u64, latency_max: u64) -> Timing {
        let invoked_at = rng.u64(0..duration);
        let linearized_at = invoked_at + rng.u64(0..latency_max);
        let completed_at = linearized_at + rng.u64(0..latency_max);

        let (linearized_at, completed_at) = match rng.u8(0..20) {
            // The store rejects the request.
            0 => (None, Some(completed_at)),
            // The request is lost.
            1 => (None, None),
            // The response is lost.
            2 | 3 => (Some(linearized_at), None),
            // The client times out, and the request takes effect much later.
            4 => (Some(invoked_at + rng.u64(0..duration)), None),
            _ => (Some(linearized_at), Some(completed_at)),
        };
        Timing { invoked_at, linearized_at, completed_at }
    }
}
