//! Tells whether the state of an alert's subject (a board, device, service or task) is unknown.
//!
//! A problem disappears from the status when it is resolved, but also when the board that reports
//! it goes offline. Only the first case may end its alert. A subject that was removed from the
//! cluster is not unknown, so its alerts end.

use solder_client::rpc::Condition;
use solder_client::rpc::conditions::TASK_FAILED;

use super::open::prevents_election;
use crate::status::{BoardStatus, ClusterStatus, board_named};

/// Returns whether `status` cannot show if `alert` is resolved.
pub fn is_unknown(alert: &Condition, status: &ClusterStatus) -> bool {
    // These alerts are about blocked writes or a cluster alarm, which every board sees itself.
    if prevents_election(alert) {
        return false;
    }

    let boards = &status.boards;
    // `member` is set if the alert is about a board, and holds that board's ID.
    if !alert.member.is_empty() {
        return boards.iter().any(|board| board.id == alert.member && board.is_silent());
    }
    if alert.is(TASK_FAILED) {
        let host = alert.subject.trim_prefix("on ");
        return board_named(boards, host).is_some_and(BoardStatus::is_silent);
    }

    status.parts.iter().rev().find_map(|part| part.is_unknown(alert, boards)).unwrap_or(false)
}
