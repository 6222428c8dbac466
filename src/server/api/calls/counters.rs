//! Counters for `/metrics`: RPCs by method and result, and learner promotions.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
};

use solder_base::types::Error;
use solder_client::rpc::{Kind, Target};

use super::Code;

#[derive(Default)]
pub(crate) struct Counters {
    /// The gRPC type of each method, and the number of calls that have started.
    pub(crate) started: RefCell<BTreeMap<Method, (&'static str, u64)>>,
    pub(crate) handled: RefCell<BTreeMap<Ended, (&'static str, u64)>>,
    /// Learners that were promoted by a call to this member.
    pub(crate) promoted: Cell<u64>,
    /// Failed promotions, by etcd's error text.
    pub(crate) not_promoted: RefCell<BTreeMap<String, u64>>,
}

/// Service and method.
type Method = (&'static str, &'static str);

/// Service, method, and result.
type Ended = (&'static str, &'static str, Code);

impl Counters {
    pub(crate) fn start(&self, target: Target) -> Running<'_> {
        let mut started = self.started.borrow_mut();
        started.entry((target.service, target.method)).or_insert((name(target.kind), 0)).1 += 1;
        Running { counters: self, target, code: Code::Canceled }
    }

    pub(super) fn promoted(&self, failure: Option<&Error>) {
        match failure {
            None => self.promoted.set(self.promoted.get() + 1),
            Some(error) => *self.not_promoted.borrow_mut().entry(error.to_string()).or_default() += 1,
        }
    }
}

/// A call in progress. Dropping it counts the call as handled, so dashboards can compute the number of open calls.
pub(crate) struct Running<'a> {
    counters: &'a Counters,
    target: Target,
    code: Code,
}

impl Running<'_> {
    pub(crate) fn end(mut self, code: Code) {
        self.code = code;
    }
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        let Target { service, method, kind, .. } = self.target;
        let mut handled = self.counters.handled.borrow_mut();
        handled.entry((service, method, self.code)).or_insert((name(kind), 0)).1 += 1;
    }
}

/// Returns the value of the `grpc_type` metric label.
fn name(kind: Kind) -> &'static str {
    match kind {
        Kind::Read | Kind::Write => "unary",
        Kind::ServerStream => "server_stream",
        Kind::BidiStream => "bidi_stream",
    }
}
