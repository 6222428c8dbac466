//! What members tell each other about their data. `comparisons` decides when.

use fastrand::Rng;
use serde::{Deserialize, Serialize};
use solder_base::types::{Index, NodeId, Revision};
use solder_replica::comparison::Report;

use super::Conflicts;
use crate::view::View;

/// The most members of one kind that are asked at a time. Two suffice for a verdict.
const WITNESSES_MAX: usize = 4;

/// What a member says about its data. Both options are `None` if its store is damaged.
#[derive(Deserialize, Serialize)]
pub struct DataStatement {
    member: NodeId,
    revision: Option<Revision>,
    report: Option<Report>,
}

impl DataStatement {
    /// The last entry that the statement covers.
    pub fn applied(&self) -> Option<Index> {
        self.report.as_ref().map(Report::applied)
    }
}

/// Chooses a few members at random, so that offline members cannot block a verdict.
pub fn choose_witnesses(rng: &mut Rng, members: impl Iterator<Item = NodeId>) -> Vec<NodeId> {
    rng.choose_multiple(members, WITNESSES_MAX)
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
}
