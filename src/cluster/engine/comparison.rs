//! The engine's interface for comparing data between members. `member::comparisons` carries the
//! statements, and `state::conflict` acts on the result.

use std::cell::Ref;
use std::time::Instant;

use serde::{Deserialize, Serialize};
use solder_base::types::{Error, NodeId, Revision};
use solder_raft_store::comparison::{Comparison, Report, Verdict};

use super::{Engine, EngineState};

/// What a member says about its data. Both options are `None` if its store is damaged.
#[derive(Deserialize, Serialize)]
pub(crate) struct DataStatement {
    member: NodeId,
    revision: Option<Revision>,
    pub(crate) report: Option<Report>,
}

impl Engine {
    pub(crate) fn data_statement(&self) -> DataStatement {
        let report = (!self.is_repairing()).then(|| self.comparison().report().clone());
        DataStatement { member: self.id(), revision: self.state().recoverable_revision(), report }
    }

    pub(crate) fn receive_statement(&self, statement: DataStatement) {
        let DataStatement { member, revision, report } = statement;
        self.with_state(|state| {
            state.conflict.revisions.insert(member, revision);
            match report.filter(|_| !state.is_repairing()) {
                Some(report) => state.conflict.comparison.receive(member, report),
                None => state.conflict.comparison.retain(|id| id != member),
            }
        });
    }

    pub(crate) fn comparison(&self) -> Ref<'_, Comparison> {
        Ref::map(self.state(), |state| &state.conflict.comparison)
    }

    /// A number that changes whenever there is something new to compare.
    pub(crate) fn checksums_version(&self) -> u64 {
        self.state().conflict.version
    }

    pub(crate) fn record_passed_check(&self) {
        self.with_state(|state| state.conflict.comparison.record_passed_check());
    }

    pub(crate) fn act_on_verdict(&self) {
        self.with_state(EngineState::act_on_verdict);
        self.schedule_turn();
    }

    /// Since when this member's data is in doubt. A conflict begins a moment later.
    pub(crate) fn disputed_since(&self) -> Option<Instant> {
        self.state().conflict.disputed_since
    }

    pub(crate) fn is_in_conflict(&self) -> bool {
        self.state().is_in_conflict()
    }

    pub(crate) fn is_deadlocked(&self) -> bool {
        self.state().is_deadlocked()
    }

    /// Fails at the first doubt about this member's data.
    pub(crate) fn check_trusted(&self) -> Result<(), Error> {
        self.check_intact()?;
        if self.state().verdict() == Verdict::Trusted { Ok(()) } else { Err(Error::NotReady) }
    }

    /// How much data this member and the members that it has heard from have. `None` stands for an
    /// unusable store.
    pub(crate) fn recoverable_revisions(&self) -> Vec<(NodeId, Option<Revision>)> {
        let state = self.state();
        let mut all = Vec::from_iter(state.conflict.revisions.clone());
        all.push((self.id(), state.recoverable_revision()));
        all
    }
}
