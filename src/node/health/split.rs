//! Detects a split cluster.
//!
//! A recovery or a restore turns one board into a new cluster. The old cluster sees that board as a
//! *departed member*, and the new cluster sees the old boards as *former peers*.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use solder_base::types::NodeId;
use solder_base::types::notes::NO_LEADER;
use solder_client::rpc::{Condition, conditions};

use crate::engine::{Departure, Engine};

/// A board of the old cluster tries to connect every two seconds.
const FORMER_PEER_TTL: Duration = Duration::from_secs(15);
const FORMER_PEERS_MAX: usize = 16;

#[derive(Default)]
pub(super) struct SplitDetector {
    /// A member that has been recovered or restored into another cluster.
    departed_member: Option<(NodeId, Departure)>,
    /// Boards of the cluster that this one was recovered from: when each last connected, and
    /// whether it had a leader.
    former_peers: BTreeMap<IpAddr, (Instant, bool)>,
}

impl SplitDetector {
    /// Reports one former peer. A peer with a leader takes precedence, because it means that the
    /// cluster is split.
    pub(super) fn former_peer_condition(&self) -> Option<Condition> {
        let (address, (_, has_leader)) =
            self.former_peers.iter().max_by_key(|(_, (_, has_leader))| *has_leader)?;
        let fix = "run `solder invite` here, then `sudo solder join --fresh` on each board of the old cluster";
        Some(if *has_leader {
            let details = format!(
                "the cluster is split. The old cluster is running at {address}, and both sides accept writes"
            );
            conditions::CLUSTER_SPLIT.with(details, format!("to keep this side's data, {fix}"))
        } else {
            conditions::OLD_BOARD_ONLINE
                .with(format!("a board of the old cluster is back at {address}"), fix)
        })
    }

    /// Forgets the boards that no longer connect. Called at each tick.
    pub(super) fn forget_silent_boards(&mut self, now: Instant) {
        let is_recent = |seen_at| now.saturating_duration_since(seen_at) < FORMER_PEER_TTL;
        self.former_peers.retain(|_, (seen_at, _)| is_recent(*seen_at));

        if let Some((_, Departure::Restored { seen_at })) = self.departed_member
            && !is_recent(seen_at)
        {
            self.departed_member = None;
        }
    }

    /// Records that a member has connected, which shows that it belongs to this cluster.
    pub(super) fn record_return(&mut self, id: NodeId) {
        self.departed_member.take_if(|(departed, _)| *departed == id);
    }

    pub(super) fn record_departure(&mut self, engine: &Engine, id: NodeId, departure: Departure) {
        let is_first = self.departed_member.replace((id, departure)).is_none();
        if is_first && let Some(condition) = self.departure_condition(engine) {
            log::error!("{condition}");
        }
    }

    /// Records a connection from a board of the old cluster. Logs an error if the address is new,
    /// or if that board has gained a leader, because both clusters then accept writes.
    pub(super) fn record_former_peer(&mut self, address: IpAddr, has_leader: bool) {
        let peers = &mut self.former_peers;
        if peers.len() >= FORMER_PEERS_MAX {
            peers.pop_first();
        }
        let before = peers.insert(address, (Instant::now(), has_leader));
        let is_news = before.is_none_or(|(_, had_leader)| has_leader && !had_leader);
        if is_news && let Some(condition) = self.former_peer_condition() {
            log::error!("{condition}");
        }
    }

    /// Reports that a member of this cluster was recovered or restored into a new one.
    pub(super) fn departure_condition(&self, engine: &Engine) -> Option<Condition> {
        let (id, departure) =
            self.departed_member.filter(|(id, _)| engine.membership().contains(*id))?;
        let name = engine.display_name(id);
        let rejoin = if engine.member_table().uses_board_keys() {
            format!(
                "run `solder invite` on {name}, then `sudo solder join --fresh` on each board of this cluster"
            )
        } else {
            format!(
                "on {name}, add each board with `solder member add`, and start it with an empty data directory"
            )
        };
        Some(if !engine.has_leader() {
            let details = format!(
                "{NO_LEADER}: this cluster was replaced. {name} was {departure}, and continues without this board"
            );
            conditions::CLUSTER_REPLACED.with(details, rejoin)
        } else {
            let details = format!(
                "the cluster is split. {name} was {departure} into a new cluster, and both sides accept writes"
            );
            // Once the board has joined again, its name would select the new, healthy member.
            let fix = format!(
                "to keep the data of {name}, {rejoin}. To keep this side's data, run `solder member remove {id}`, and let {name} join again"
            );
            conditions::CLUSTER_SPLIT.with(details, fix)
        })
    }
}
