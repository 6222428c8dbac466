//! Counters for `/metrics`: RPCs by method and result, and learner promotions.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use solder_base::types::Error;
use solder_client::rpc::{Kind, Target};

use super::Code;

#[derive(Default)]
pub(crate) struct CallCounters {
    /// The number of calls that have started.
    pub(crate) started: RefCell<BTreeMap<MethodLabels, u64>>,
    /// The number of calls that have ended, by result.
    pub(crate) handled: RefCell<BTreeMap<(MethodLabels, Code), u64>>,
    /// Learners that were promoted by a call to this member.
    pub(crate) promoted: Cell<u64>,
    /// Failed promotions, by etcd's error text.
    pub(crate) promotion_failures: RefCell<BTreeMap<String, u64>>,
}

/// The metric labels of a gRPC method. They display in the Prometheus text format.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, derive_more::Display)]
#[display("grpc_method=\"{method}\",grpc_service=\"{service}\",grpc_type=\"{kind}\"")]
pub(crate) struct MethodLabels {
    service: &'static str,
    method: &'static str,
    kind: &'static str,
}

impl CallCounters {
    /// Counts a call as started. Its result is `Canceled` unless the guard's `finish` is called.
    pub(crate) fn start(&self, target: Target) -> CallGuard<'_> {
        let labels = MethodLabels {
            service: target.service,
            method: target.method,
            kind: type_label(target.kind),
        };

        *self.started.borrow_mut().entry(labels).or_default() += 1;
        CallGuard { counters: self, labels, code: Code::Canceled }
    }

    /// Counts an attempt to promote a learner to a voter.
    pub(super) fn count_promotion(&self, failure: Option<&Error>) {
        match failure {
            None => self.promoted.set(self.promoted.get() + 1),
            Some(error) => {
                let mut failures = self.promotion_failures.borrow_mut();
                *failures.entry(error.to_string()).or_default() += 1;
            }
        }
    }
}

/// A call in progress. Dropping it counts the call as handled, so dashboards can compute the number
/// of open calls.
pub(crate) struct CallGuard<'a> {
    counters: &'a CallCounters,
    labels: MethodLabels,
    code: Code,
}

impl CallGuard<'_> {
    /// Sets the call's result and drops the guard, which counts the call.
    pub(crate) fn finish(mut self, code: Code) {
        self.code = code;
    }
}

impl Drop for CallGuard<'_> {
    fn drop(&mut self) {
        let mut handled = self.counters.handled.borrow_mut();
        *handled.entry((self.labels, self.code)).or_default() += 1;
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
