//! Counters for `/metrics`: RPCs by method and result, and learner promotions.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use solder_base::types::Error;
use solder_client::rpc::{Kind, Target};

use super::Code;

#[derive(Default)]
pub(crate) struct CallCounters {
    /// The gRPC type of each method, and the number of calls that have started.
    pub(crate) started: RefCell<BTreeMap<Method, (&'static str, u64)>>,
    pub(crate) handled: RefCell<BTreeMap<MethodResult, (&'static str, u64)>>,
    /// Learners that were promoted by a call to this member.
    pub(crate) promoted: Cell<u64>,
    /// Failed promotions, by etcd's error text.
    pub(crate) promotion_failures: RefCell<BTreeMap<String, u64>>,
}

/// Service and method.
type Method = (&'static str, &'static str);

/// Service, method, and result.
type MethodResult = (&'static str, &'static str, Code);

impl CallCounters {
    pub(crate) fn start(&self, target: Target) -> CallGuard<'_> {
        let mut started = self.started.borrow_mut();
        started.entry((target.service, target.method)).or_insert((type_label(target.kind), 0)).1 +=
            1;
        CallGuard { counters: self, target, code: Code::Canceled }
    }

    pub(super) fn promoted(&self, failure: Option<&Error>) {
        match failure {
            None => self.promoted.set(self.promoted.get() + 1),
            Some(error) => {
                *self.promotion_failures.borrow_mut().entry(error.to_string()).or_default() += 1
            }
        }
    }
}

/// A call in progress. Dropping it counts the call as handled, so dashboards can compute the number
/// of open calls.
pub(crate) struct CallGuard<'a> {
    counters: &'a CallCounters,
    target: Target,
    code: Code,
}

impl CallGuard<'_> {
    pub(crate) fn finish(mut self, code: Code) {
        self.code = code;
    }
}

impl Drop for CallGuard<'_> {
    fn drop(&mut self) {
        let Target { service, method, kind, .. } = self.target;
        let mut handled = self.counters.handled.borrow_mut();
        handled.entry((service, method, self.code)).or_insert((type_label(kind), 0)).1 += 1;
    }
}

/// Returns the value of the `grpc_type` metric label.
fn type_label(kind: Kind) -> &'static str {
    match kind {
        Kind::Read | Kind::Write => "unary",
        Kind::ServerStream => "server_stream",
        Kind::BidiStream => "bidi_stream",
    }
}
