//! Gives up the damaged database if its replacement does not fit, and others have the data.

use std::time::Duration;

use crate::output::Purpose;
use crate::policy::Round;
use crate::policy::transfers::Transfers;
use crate::view::View;
use crate::{Call, StoreReport, Work};

const RETRY_DELAY: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(crate) struct RepairSpace {
    round: Round,
    /// The other voters in this round, and those of them whose store is complete.
    asked: usize,
    intact: usize,
}

impl RepairSpace {
    /// Asks the other voters about their stores while a full disk blocks the repair.
    pub(crate) fn on_tick(&mut self, view: &View, transfers: &Transfers) -> Vec<Call> {
        if !view.is_repairing() || !transfers.is_blocked() || !self.round.is_due(view) {
            return Vec::new();
        }

        let others = view.voters().into_iter().filter(|id| *id != view.id());
        let calls = self.round.begin(Purpose::RepairSpace, others.map(Work::FetchStoreReport));
        (self.asked, self.intact) = (calls.len(), 0);
        calls
    }

    /// Returns whether the damaged database may be deleted, because most other voters are intact.
    pub(crate) fn on_result(&mut self, view: &View, report: Option<StoreReport>) -> bool {
        self.intact += usize::from(report.is_some_and(|report| !report.is_incomplete));
        self.round.on_result(view, RETRY_DELAY) && self.intact > self.asked / 2
    }
}
