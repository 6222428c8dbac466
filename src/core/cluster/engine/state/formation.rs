//! Tracks cluster formation. A new cluster is *forming*, and accepts no writes from clients, until
//! all its founding boards have joined. Until then, the cluster setting `forming` has their number.
//!
//! A *row* is a record in the member table. A member *has served* once it has run and published its
//! name and the id of its data directory in its row. The row's `board` is the hardware id.

use std::collections::BTreeMap;

use solder_base::types::notes::WAITING_FOR;
use solder_base::types::{AutopilotChange, Bytes, Command, Forming};
use solder_client::rpc::{Condition, conditions};

use super::EngineState;
use crate::board::options::Bootstrap;

impl EngineState {
    /// The number of missing founding boards, and their total number. Returns `None` once the
    /// cluster has formed.
    pub(crate) fn missing_boards(&self) -> Option<(u32, u32)> {
        // A founder's own settings apply until it has stored them.
        let forming = match self.pending_autopilot() {
            Some(change) => change.forming.unwrap_or(Forming::Done),
            None => self.member_table.cluster.forming,
        };

        let size = match forming {
            Forming::Done => return None,
            // The size is not stored yet, but the founder knows it.
            Forming::NotReady => match &self.options.start {
                Bootstrap::Discovery(formation) => formation.size,
                // Without a known size, no number of boards is enough.
                _ => u32::MAX,
            },
            Forming::Boards(size) => size,
        };
        Some((size.saturating_sub(self.count_boards()), size))
    }

    /// Counts the boards that have served. Being admitted is not enough, because a board may never
    /// start, or may return as a different member. Two members with the same hardware id count as
    /// two boards only while both are connected.
    fn count_boards(&self) -> u32 {
        let mut without_hardware_id = 0;
        let mut online_by_hardware_id: BTreeMap<&Bytes, u32> = BTreeMap::new();

        for id in self.membership().members() {
            let Some(row) = self.member_table.row(id).filter(|row| row.has_served()) else {
                continue;
            };
            if row.board.is_empty() {
                without_hardware_id += 1;
                continue;
            }

            let online = online_by_hardware_id.entry(&row.board).or_default();
            if self.is_online(id) {
                *online += 1;
            }
        }

        // An offline member may be the same board before it lost its data, so it adds nothing to
        // the count. Each hardware id still stands for at least one board.
        let with_hardware_id: u32 =
            online_by_hardware_id.into_values().map(|online| online.max(1)).sum();
        without_hardware_id + with_hardware_id
    }

    /// The command that ends formation, once enough boards have served.
    pub(super) fn next_formation_update(&self) -> Option<Command> {
        let Forming::Boards(size) = self.member_table.cluster.forming else { return None };
        if self.count_boards() < size {
            return None;
        }

        let change = AutopilotChange { forming: Some(Forming::Done), ..AutopilotChange::default() };
        Some(Command::Autopilot(change))
    }

    /// Returns whether this member's copy of the cluster's row can be trusted to say if the cluster
    /// is still forming. A board that has just joined has no such row yet, so its feature level
    /// is 0.
    pub(crate) fn has_cluster_state(&self) -> bool {
        self.autopilot.has_cluster_state || self.member_table.cluster.level > 0
    }

    pub(crate) fn set_has_cluster_state(&mut self) {
        self.autopilot.has_cluster_state = true;
    }

    /// A status message that says how many founding boards are still missing.
    pub(super) fn formation_note(&self) -> Option<String> {
        let (missing, size) = self.missing_boards()?;
        if missing == 0 {
            return None;
        }
        Some(format!("{WAITING_FOR}{missing} more of {size} boards"))
    }

    /// While the cluster is forming, reports how many boards are missing and how to continue
    /// without them.
    pub(crate) fn formation_condition(&self) -> Option<Condition> {
        let note = self.formation_note()?;
        let (missing, size) = self.missing_boards()?;
        let present = size.saturating_sub(missing).max(1);

        let details = format!("{note}. Writes are blocked until then");
        let fix = format!(
            "start the missing boards with this board's discovery URL. To continue without them, \
             run `solder cluster set --size={present}`"
        );
        Some(conditions::FORMING.with(details, fix))
    }
}
