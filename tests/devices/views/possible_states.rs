//! The states that one device may have in the random device test, given the commands so far.
//!
//! Suppose that a lamp is off, and the test sends "on":
//!
//! - The command succeeds (`set_confirmed`). The lamp must be on.
//! - The command gets no response (`allow_late`). The lamp may be off or on, and may still come on
//!   for some time, because its board may apply the command late.
//! - Nothing confirms that the cluster has stored the change, as with MQTT (`set_unconfirmed`). The
//!   lamp must be on. But a fault may lose the change, and turn the lamp off again.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::time::{Duration, Instant};

/// A board stores a command for another board in a key with a lease of 20 s. If the sender dies,
/// the command can still be applied until that lease expires. The other 5 s are a margin.
const LATE_COMMAND_WINDOW: Duration = Duration::from_secs(25);

#[derive(Clone, Debug)]
pub(super) struct PossibleStates {
    /// The states that the device may have if no command is late or lost.
    pub(super) expected: BTreeSet<String>,
    /// The states that a late command may still cause, each with its deadline.
    late: BTreeMap<String, Instant>,
    /// The states to which a fault may return the device, because the cluster may not have stored a
    /// later change yet.
    rollbacks: BTreeSet<String>,
}

impl PossibleStates {
    pub(super) fn new(state: &str) -> PossibleStates {
        PossibleStates {
            expected: BTreeSet::from([state.to_owned()]),
            late: BTreeMap::new(),
            rollbacks: BTreeSet::new(),
        }
    }

    pub(super) fn set_confirmed(&mut self, state: &str) {
        self.expected = BTreeSet::from([state.to_owned()]);
    }

    /// Records a change to one of these states. It is certain unless a fault follows soon.
    pub(super) fn set_unconfirmed(&mut self, states: BTreeSet<String>) {
        let previous = mem::replace(&mut self.expected, states);
        self.allow_rollback_to(previous);
    }

    /// Records a change that may happen now, later or never.
    pub(super) fn allow_late(&mut self, state: &str) {
        self.late.insert(state.to_owned(), Instant::now() + LATE_COMMAND_WINDOW);
    }

    pub(super) fn allow_late_on_or_off(&mut self) {
        self.allow_late("on");
        self.allow_late("off");
    }

    pub(super) fn allow_rollback_to(&mut self, states: impl IntoIterator<Item = String>) {
        self.rollbacks.extend(states);
    }

    /// Records a fault, which may undo the unconfirmed changes.
    pub(super) fn record_fault(&mut self) {
        for state in mem::take(&mut self.rollbacks) {
            self.allow_late(&state);
        }
    }

    /// Records that all interfaces show this state, so the cluster has stored it. Late states stay
    /// possible, because a command may still be in transit.
    pub(super) fn record_agreement(&mut self, state: &str) {
        self.set_confirmed(state);
        self.rollbacks.clear();
    }

    pub(super) fn has_unconfirmed_change(&self) -> bool {
        !self.rollbacks.is_empty()
    }

    /// Returns the states that an interface may show now.
    pub(super) fn allowed_now(&self) -> BTreeSet<String> {
        let mut states = self.expected.clone();
        for (state, deadline) in &self.late {
            if *deadline > Instant::now() {
                states.insert(state.clone());
            }
        }
        states
    }
}
