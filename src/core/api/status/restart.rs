//! Decides whether it is safe to stop a board, for a rolling restart.

use solder_client::rpc::conditions::{BOARD_UNRESPONSIVE, SENDING_STORE, STARTING};

use super::{BoardState, BoardStatus, ClusterStatus, Voters};

/// A smaller cluster never has a voter to spare, so it is ready once all boards are back.
const FAILOVER_BOARDS_MIN: usize = 3;

impl ClusterStatus {
    /// Explains why no board should be stopped yet. The problems of devices and services do not
    /// count, because stopping a board may be their fix.
    pub fn obstacle_to_stopping(&self) -> Option<String> {
        if let Some(obstacle) = self.boards.iter().find_map(board_obstacle) {
            return Some(obstacle);
        }
        if let Some(condition) = self.conditions.iter().find(|it| it.blocks_writes()) {
            return Some(condition.details.clone());
        }
        if !self.cluster.has_leader {
            return Some("the cluster has no leader".to_owned());
        }

        let lacks_voter = self.boards.len() >= FAILOVER_BOARDS_MIN && !self.survives_any_stop();
        lacks_voter.then(|| "the cluster has too few voters to lose one".to_owned())
    }

    /// Tells whether writes continue, whichever board stops.
    pub fn survives_any_stop(&self) -> bool {
        Voters::of(&self.boards).spare() > 0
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
