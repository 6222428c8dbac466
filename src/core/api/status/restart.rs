//! Decides whether it is safe to stop a board, for a rolling restart: the cluster must have a
//! spare voter (see `failover`), and every board must be back from its own restart.

use solder_client::rpc::conditions::{ALARM_CORRUPT, BOARD_UNRESPONSIVE, SENDING_STORE, STARTING};

use super::failover::describe_unsynced;
use super::{BoardState, BoardStatus, ClusterStatus};

/// A smaller cluster never has a voter to spare, so it is ready once all boards are back.
const FAILOVER_BOARDS_MIN: usize = 3;

impl ClusterStatus {
    /// Explains why no board should be stopped yet. The problems of devices and services do not
    /// count, because stopping a board may be their fix.
    pub fn obstacle_to_stopping(&self) -> Option<String> {
        if let Some(obstacle) = self.boards.iter().find_map(board_obstacle) {
            return Some(obstacle);
        }
        let mut conditions = self.conditions.iter();
        if let Some(condition) = conditions.find(|it| it.blocks_writes() || it.is(ALARM_CORRUPT)) {
            return Some(condition.details.clone());
        }
        if !self.cluster.has_leader {
            return Some("the cluster has no leader".to_owned());
        }
        let check = self.cluster.voter_check.as_ref();
        if let Some(obstacle) = check.and_then(|check| describe_unsynced(&self.boards, check)) {
            return Some(obstacle);
        }

        let failover = self.failover();
        let is_small = self.boards.len() < FAILOVER_BOARDS_MIN;
        if failover.spare > 0 || (is_small && failover.fault.is_none()) {
            return None;
        }

        let cause = if failover.current > failover.needed {
            "some voters may not reach each other"
        } else {
            "the cluster has too few voters to lose one"
        };
        Some(failover.fault.unwrap_or_else(|| cause.to_owned()))
    }
}

fn board_obstacle(board: &BoardStatus) -> Option<String> {
    // A board that has just stopped still counts as online, but no longer responds.
    let is_silent = board.state == BoardState::Unknown
        || board.poll_failure.is_some()
        || board.has_condition(BOARD_UNRESPONSIVE);

    let problem = if board.is_offline() {
        "is offline"
    } else if is_silent {
        "does not respond"
    } else if board.has_condition(STARTING) {
        "is starting"
    } else if board.is_stale {
        "does not have the latest changes"
    } else if board.has_condition(SENDING_STORE) {
        "is sending its data to another board"
    } else {
        return None;
    };
    Some(format!("{} {problem}", board.name))
}
