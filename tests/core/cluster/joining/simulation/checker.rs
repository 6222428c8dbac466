//! The properties that a simulated run must have.
//!
//! Safety: at most one cluster is ever founded. Liveness: when the faults have stopped, the first
//! registered board founds the cluster and all others join, unless the faults made that impossible.
//!
//! In a run, boards register under one token at a discovery service, while the simulation crashes
//! them and wipes their disks. The token has a size, which is the planned number of boards. A
//! cluster is identified by the key of the board that founded it. A foreign registration comes from
//! a client that knows the token, but not the secret that the boards share.

use solder_join::Registrations;

use super::board::{Key, SimBoard, State};

/// Remembers each cluster that was founded, even if its founder later loses its disk.
#[derive(Default)]
pub(super) struct SafetyChecker {
    clusters: Vec<Key>,
}

impl SafetyChecker {
    /// Fails if this is a second cluster.
    ///
    /// The same cluster can be recorded twice. A founder keeps a record of its decision until after
    /// it has created the store. If it loses its data before it deletes that record, it founds
    /// again at its next start, with the same key.
    pub(super) fn record_founding(&mut self, cluster: Key) -> Result<(), String> {
        if !self.clusters.contains(&cluster) {
            self.clusters.push(cluster);
        }
        if self.clusters.len() > 1 {
            return Err(format!("one token created the clusters {:x?}", self.clusters));
        }
        Ok(())
    }

    pub(super) fn cluster_count(&self) -> u32 {
        self.clusters.len() as u32
    }

    /// Fails if a board has data of a cluster that `record_founding` has not seen.
    pub(super) fn check_data_on_boards(&self, boards: &[SimBoard]) -> Result<(), String> {
        for cluster in boards.iter().filter_map(|board| board.disk.cluster) {
            if !self.clusters.contains(&cluster) {
                return Err(format!(
                    "a board has data of cluster {cluster:x}, which was never founded"
                ));
            }
        }
        Ok(())
    }
}

/// The acceptable ends of a run whose token has not expired.
#[derive(PartialEq)]
pub(super) enum Ending {
    AllJoined,
    /// The first registered board cannot found the cluster, and no other board may replace it.
    NoFounder,
}

/// Checks the boards after the phase without faults. `registrations.boards` is in the order of
/// registration, and excludes foreign registrations. Registrations are never removed, so the role
/// of founder never passes to another board: that could create a second cluster.
pub(super) fn check_liveness(
    boards: &[SimBoard],
    registrations: &Registrations,
) -> Result<Ending, String> {
    let first_id = &registrations.boards.first().ok_or("no board has registered")?.id;
    let Some(first) = boards.iter().find(|board| board.has_id(first_id)) else {
        // Its disk was wiped, and it has a new ID now.
        return Ok(Ending::NoFounder);
    };

    if !first.has_founded_cluster() {
        // A foreign registration could be a real board that was given another secret. So that two
        // such groups do not both found a cluster, the first board then waits for a majority of the
        // size, and at least two boards, with its own secret. With size 1 it waits forever, because
        // the other boards see no free slot and do not register.
        let is_blocked_by_foreign = registrations.size == 1 && !registrations.foreign.is_empty();
        // A founder that has lost its data exits with an error, rather than found a second cluster.
        let has_exited = first.state == State::Failed;
        if has_exited || is_blocked_by_foreign {
            return Ok(Ending::NoFounder);
        }
        return Err(format!("the first registered board has not founded the cluster: {first:?}"));
    }

    for (index, board) in boards.iter().enumerate() {
        if board.state != State::Member {
            let size = registrations.size;
            return Err(format!("board {index} has not joined the cluster of {size}: {board:?}"));
        }
    }
    Ok(Ending::AllJoined)
}
