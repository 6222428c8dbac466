//! Detects a split cluster.
//!
//! A recovery or a restore turns one board into a new cluster. The old cluster sees that board as a
//! *departed member*, and the new cluster sees the old boards as *former peers*.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use solder_base::types::NodeId;
use solder_client::rpc::{Condition, conditions};
use solder_engine::Departure;
use solder_engine::remedy::{self, Card, Responders, THIS_BOARD};
use solder_event_loop::EngineHandle;

/// A board of the old cluster tries to connect every two seconds. If it cannot, `former_peers`
/// finds it at least every nine seconds.
const FORMER_PEER_TTL: Duration = Duration::from_secs(15);

/// Bounds the memory for former peers. Only one is reported at a time.
const FORMER_PEERS_MAX: usize = 16;

/// A board of the cluster that this cluster was recovered from.
struct FormerPeer {
    /// When the board last connected.
    seen_at: Instant,
    has_leader: bool,
}

#[derive(Default)]
pub(super) struct SplitDetector {
    /// A member that has been recovered or restored into another cluster.
    departed_member: Option<(NodeId, Departure)>,
    former_peers: BTreeMap<IpAddr, FormerPeer>,
}

impl SplitDetector {
    pub(super) fn conditions(&self, engine: &EngineHandle) -> Vec<Condition> {
        let mut all = Vec::new();

        // Without a leader, `quorum_loss` reports the departure as the reason.
        if engine.status().has_leader()
            && let Some(condition) = self.departure_condition(engine)
        {
            all.push(condition);
        }
        if let Some(condition) = self.former_peer_condition(engine) {
            all.push(condition);
        }
        all
    }

    /// Reports one former peer. A peer with a leader takes precedence, because it means that the
    /// cluster is split.
    fn former_peer_condition(&self, engine: &EngineHandle) -> Option<Condition> {
        let (address, peer) = self.former_peers.iter().max_by_key(|(_, peer)| peer.has_leader)?;
        let fix = format!(
            "{} on each board of the old cluster. This message clears {} s after the last board \
             has joined",
            rejoin_at(engine, THIS_BOARD),
            FORMER_PEER_TTL.as_secs()
        );

        if !peer.has_leader {
            let details = format!("a board of the old cluster is back at {address}");
            return Some(conditions::OLD_BOARD_ONLINE.with(details, fix));
        }

        let details = format!(
            "the cluster is split. The old cluster is running at {address}, and both sides accept \
             writes"
        );
        Some(conditions::CLUSTER_SPLIT.with(details, format!("to keep this side's data, {fix}")))
    }

    /// Forgets the boards that no longer connect. Called at each tick.
    pub(super) fn forget_silent_boards(&mut self, now: Instant) {
        let is_recent = |seen_at| now.saturating_duration_since(seen_at) < FORMER_PEER_TTL;
        self.former_peers.retain(|_, peer| is_recent(peer.seen_at));

        if let Some((_, Departure::Restored { seen_at })) = self.departed_member
            && !is_recent(seen_at)
        {
            self.departed_member = None;
        }
    }

    /// Records that a member has connected, which shows that it belongs to this cluster.
    pub(super) fn record_return(&mut self, id: NodeId) {
        if self.departed_member.is_some_and(|(departed, _)| departed == id) {
            self.departed_member = None;
        }
    }

    /// Records that a member now belongs to another cluster. Only the first report is logged.
    pub(super) fn record_departure(
        &mut self,
        engine: &EngineHandle,
        id: NodeId,
        departure: Departure,
    ) {
        let is_first = self.departed_member.is_none();
        self.departed_member = Some((id, departure));

        if is_first && let Some(condition) = self.departure_condition(engine) {
            log::error!("{condition}");
        }
    }

    /// Records a connection with a board of the old cluster. Logs an error if the address is new,
    /// or if that board has gained a leader, because both clusters then accept writes.
    pub(super) fn record_former_peer(
        &mut self,
        engine: &EngineHandle,
        address: IpAddr,
        has_leader: bool,
    ) {
        if self.former_peers.len() >= FORMER_PEERS_MAX {
            self.former_peers.pop_first();
        }
        let peer = FormerPeer { seen_at: Instant::now(), has_leader };
        let previous = self.former_peers.insert(address, peer);

        let should_log = previous.is_none_or(|previous| has_leader && !previous.has_leader);
        if should_log && let Some(condition) = self.former_peer_condition(engine) {
            log::error!("{condition}");
        }
    }

    /// Reports that a member of this cluster was recovered or restored into a new one.
    pub(super) fn departure_condition(&self, engine: &EngineHandle) -> Option<Condition> {
        let (id, departure) = self.departed_member?;
        if !engine.membership().contains(id) {
            return None;
        }

        let name = engine.status().display_name(id);
        let rejoin = format!("{} on each board of this cluster", rejoin_at(engine, &name));
        if !engine.status().has_leader() {
            let details = format!(
                "no leader: this cluster was replaced. {name} was {departure}, and continues \
                 without this board"
            );
            return Some(conditions::CLUSTER_REPLACED.with(details, rejoin));
        }

        let details = format!(
            "the cluster is split. {name} was {departure} into a new cluster, and both sides \
             accept writes"
        );
        // Remove the member by id. Once the board has joined again, its name would select the new,
        // healthy member.
        let fix = format!(
            "to keep the data of {name}, {rejoin}. To keep this side's data, run `solder member \
             remove {id}`, and let {name} join again"
        );
        Some(conditions::CLUSTER_SPLIT.with(details, fix))
    }
}

/// How a board of the old cluster moves to the new cluster on the board `name`.
fn rejoin_at(engine: &EngineHandle, name: &str) -> String {
    let has_invitations = engine.member_table().uses_board_keys()
        || (engine.status().is_alone() && engine.options().membership.peer_network.is_some());
    remedy::choose(Card::Member, None, Responders::Successor(name))
        .with_invitations(has_invitations)
        .advice(engine.options().setup())
}
