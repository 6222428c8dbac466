//! Tracks cluster formation. A new cluster is *forming*, and accepts no writes from clients, until
//! all its founding boards have joined. Until then, the cluster setting `forming` has their number.
//!
//! A member *has served* once it has run and published its name and the id of its data directory in
//! its row. The row's `board` is the hardware id.

use std::collections::BTreeMap;

use solder_base::types::{AutopilotChange, Bytes, Command, Forming};
use solder_client::rpc::{Condition, conditions};

use crate::view::View;

/// Whether this member knows if the cluster is still forming.
#[derive(Default)]
pub(crate) struct FormationState {
    /// This process has received the cluster's state from a leader.
    has_cluster_state: bool,
}

impl FormationState {
    /// Called after a linearizable read.
    pub(crate) fn on_up_to_date(&mut self) {
        self.has_cluster_state = true;
    }

    /// Returns whether this member's copy of the cluster's row can be trusted to say if the cluster
    /// is still forming. A board that has just joined has no such row yet, so its feature level
    /// is 0.
    pub(crate) fn is_known(&self, view: &View) -> bool {
        self.has_cluster_state || view.member_table.cluster.level > 0
    }
}

/// The autopilot settings of a board that founds a cluster alone. Returns `None` once the
/// cluster has stored its own.
pub(crate) fn pending_settings(view: &View) -> Option<AutopilotChange> {
    let settings = view.options.founding.autopilot?;

    let is_stored = view.member_table.cluster.voters_max > 0;
    if is_stored || !view.is_alone() { None } else { Some(settings) }
}

/// The number of missing founding boards, and their total number. Returns `None` once the
/// cluster has formed.
pub(crate) fn missing_boards(view: &View) -> Option<(u32, u32)> {
    // A founder's own settings apply until it has stored them.
    let forming = match pending_settings(view) {
        Some(change) => change.forming.unwrap_or(Forming::Done),
        None => view.member_table.cluster.forming,
    };

    let size = match forming {
        Forming::Done => return None,
        // The size is not stored yet, but the founder knows it. Otherwise no number is enough.
        Forming::NotReady => view.options.founding.size.unwrap_or(u32::MAX),
        Forming::Boards(size) => size,
    };
    Some((size.saturating_sub(count_boards(view)), size))
}

/// Counts the boards that have served. Being admitted is not enough, because a board may never
/// start, or may return as a different member. Two members with the same hardware id count as
/// two boards only while both are connected.
fn count_boards(view: &View) -> u32 {
    let mut without_hardware_id = 0;
    let mut online_by_hardware_id: BTreeMap<&Bytes, u32> = BTreeMap::new();

    for id in view.membership.members() {
        let Some(row) = view.member_table.row(id).filter(|row| row.has_served()) else {
            continue;
        };
        if row.board.is_empty() {
            without_hardware_id += 1;
            continue;
        }

        let online = online_by_hardware_id.entry(&row.board).or_default();
        if view.is_online(id) {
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
pub(super) fn next_update(view: &View) -> Option<Command> {
    let Forming::Boards(size) = view.member_table.cluster.forming else { return None };
    if count_boards(view) < size {
        return None;
    }

    let change = AutopilotChange { forming: Some(Forming::Done), ..AutopilotChange::default() };
    Some(Command::Autopilot(change))
}

/// A status message that says how many founding boards are still missing.
pub(crate) fn note(view: &View) -> Option<String> {
    let (missing, size) = missing_boards(view)?;
    if missing == 0 {
        return None;
    }
    Some(format!("waiting for {missing} more of {size} boards"))
}

/// While the cluster is forming, reports how many boards are missing and how to continue
/// without them.
pub(crate) fn condition(view: &View) -> Option<Condition> {
    let note = note(view)?;
    let (missing, size) = missing_boards(view)?;
    let present = size.saturating_sub(missing).max(1);

    let details = format!("{note}. Writes are blocked until then");
    let fix = format!(
        "start the missing boards with this board's discovery URL. To continue without them, \
         run `solder cluster set --size={present}`"
    );
    Some(conditions::FORMING.with(details, fix))
}
