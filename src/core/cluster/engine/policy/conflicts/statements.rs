//! What members tell each other about their data: statements for the comparison, and the writes of
//! each copy for the operator. `member::comparisons` and `member::conflicts` carry them.

use serde::{Deserialize, Serialize};
use solder_base::types::{NodeId, Revision};
use solder_replica::comparison::Report;

use super::Conflicts;
use crate::board::client_writes::ClientWrites;
use crate::engine::View;

/// What a member says about its data. Both options are `None` if its store is damaged.
#[derive(Deserialize, Serialize)]
pub(crate) struct DataStatement {
    member: NodeId,
    revision: Option<Revision>,
    pub(crate) report: Option<Report>,
}

impl Conflicts {
    pub(crate) fn own_statement(&self, view: &View) -> DataStatement {
        let report = (!view.is_repairing()).then(|| self.comparison.report().clone());
        DataStatement { member: view.id(), revision: view.recoverable_revision(), report }
    }

    pub(crate) fn receive_statement(&mut self, view: &View, statement: DataStatement) {
        let DataStatement { member, revision, report } = statement;
        self.revisions.insert(member, revision);
        let is_intact = report.is_some();
        match report.filter(|_| !view.is_repairing()) {
            Some(report) => self.comparison.receive(member, report),
            None => self.comparison.retain(|id| id != member),
        }
        self.review_remembered(view, member, is_intact);
    }

    /// How much data this member and the members that it has heard from have. `None` stands for an
    /// unusable store.
    pub(crate) fn recoverable_revisions(&self, view: &View) -> Vec<(NodeId, Option<Revision>)> {
        let mut all = Vec::from_iter(self.revisions.clone());
        all.push((view.id(), view.recoverable_revision()));
        all
    }

    /// Returns the writes of a member's copy, unless they have changed since they were listed.
    pub(crate) fn client_writes(
        &self,
        view: &View,
        id: NodeId,
    ) -> Option<(Revision, ClientWrites)> {
        let listing = self.writes.get(&id).cloned()?;
        self.recoverable_revisions(view).contains(&(id, Some(listing.0))).then_some(listing)
    }

    /// Like `client_writes`, for another member that will ask again.
    pub(crate) fn request_own_writes(&mut self, view: &View) -> Option<(Revision, ClientWrites)> {
        let listing = self.client_writes(view, view.id());
        self.is_listing_requested = listing.is_none();
        listing
    }

    /// The usable copies whose writes are needed, but not known.
    pub(crate) fn unlisted_copies(&self, view: &View) -> Vec<NodeId> {
        let is_requested = self.is_listing_requested;
        if !self.is_in_conflict() && !is_requested {
            return Vec::new();
        }

        let mut copies = self.recoverable_revisions(view);
        copies.retain(|&(id, revision)| {
            let is_needed = revision.is_some() && (self.is_in_conflict() || id == view.id());
            is_needed && self.writes.get(&id).map(|(at, _)| *at) != revision
        });
        copies.into_iter().map(|(id, _)| id).collect()
    }

    pub(crate) fn record_writes(
        &mut self,
        view: &View,
        id: NodeId,
        revision: Revision,
        writes: ClientWrites,
    ) {
        self.is_listing_requested &= id != view.id();
        self.writes.insert(id, (revision, writes));
    }

    pub(crate) fn hides_keys(&self, view: &View) -> bool {
        self.hides_keys || view.member_table.users.is_enabled
    }

    pub(crate) fn set_hides_keys(&mut self, hides_keys: bool) {
        self.hides_keys = hides_keys;
    }
}
