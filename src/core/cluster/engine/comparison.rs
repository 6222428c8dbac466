//! The engine's interface for comparing data between members. `member::comparisons` carries the
//! statements, and `state::conflict` acts on the result.

use std::cell::Ref;
use std::collections::BTreeMap;
use std::time::Instant;

use serde::{Deserialize, Serialize};
use solder_base::types::{Error, NodeId, Revision};
use solder_replica::comparison::{Comparison, Report, Verdict};

use super::state::Difference;
use super::{Engine, EngineState};
use crate::board::client_writes::ClientWrites;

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
        DataStatement { member: self.id(), revision: self.recoverable_revision(), report }
    }

    pub(crate) fn receive_statement(&self, statement: DataStatement) {
        let DataStatement { member, revision, report } = statement;
        self.with_state(|state| {
            state.conflict.revisions.insert(member, revision);
            let is_intact = report.is_some();
            match report.filter(|_| !state.is_repairing()) {
                Some(report) => state.conflict.comparison.receive(member, report),
                None => state.conflict.comparison.retain(|id| id != member),
            }
            state.review_remembered(member, is_intact);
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

    pub(crate) fn has_history_conflict(&self) -> bool {
        self.state().has_history_conflict()
    }

    pub(crate) fn lasting_conflicts(&self) -> BTreeMap<NodeId, Difference> {
        self.state().lasting_conflicts()
    }

    pub(crate) fn is_deadlocked(&self) -> bool {
        self.state().is_deadlocked()
    }

    /// Fails at the first doubt about this member's data.
    pub(crate) fn check_trusted(&self) -> Result<(), Error> {
        self.check_intact()?;
        if self.state().verdict() == Verdict::Trusted { Ok(()) } else { Err(Error::NotReady) }
    }

    pub(crate) fn recoverable_revision(&self) -> Option<Revision> {
        self.state().recoverable_revision()
    }

    /// How much data this member and the members that it has heard from have. `None` stands for an
    /// unusable store.
    pub(crate) fn recoverable_revisions(&self) -> Vec<(NodeId, Option<Revision>)> {
        let state = self.state();
        let mut all = Vec::from_iter(state.conflict.revisions.clone());
        all.push((self.id(), state.recoverable_revision()));
        all
    }

    /// Returns the writes of a member's copy, unless they have changed since they were listed.
    pub(crate) fn client_writes(&self, id: NodeId) -> Option<(Revision, ClientWrites)> {
        let listing = self.state().conflict.writes.get(&id).cloned()?;
        self.recoverable_revisions().contains(&(id, Some(listing.0))).then_some(listing)
    }

    /// Like `client_writes`, for another member that will ask again.
    pub(crate) fn request_own_writes(&self) -> Option<(Revision, ClientWrites)> {
        let listing = self.client_writes(self.id());
        self.with_state(|state| state.conflict.is_listing_requested = listing.is_none());
        listing
    }

    /// The usable copies whose writes are needed, but not known.
    pub(crate) fn unlisted_copies(&self) -> Vec<NodeId> {
        let is_requested = self.state().conflict.is_listing_requested;
        if !self.is_in_conflict() && !is_requested {
            return Vec::new();
        }

        let mut copies = self.recoverable_revisions();
        copies.retain(|&(id, revision)| {
            let is_needed = revision.is_some() && (self.is_in_conflict() || id == self.id());
            is_needed && self.state().conflict.writes.get(&id).map(|(at, _)| *at) != revision
        });
        copies.into_iter().map(|(id, _)| id).collect()
    }

    pub(crate) fn record_writes(&self, id: NodeId, revision: Revision, writes: ClientWrites) {
        self.with_state(|state| {
            state.conflict.is_listing_requested &= id != state.id();
            state.conflict.writes.insert(id, (revision, writes));
        });
    }

    pub(crate) fn hides_keys(&self) -> bool {
        self.state().conflict.hides_keys || self.member_table().users.is_enabled
    }

    pub(crate) fn set_hides_keys(&self, hides_keys: bool) {
        self.with_state(|state| state.conflict.hides_keys = hides_keys);
    }
}
