//! Decides whether this member's data is up to date, and collects its conditions (problems reported
//! to operators).
//!
//! Three detectors live here: a stalled follower, a slow disk, and a split cluster. A recovery or a
//! restore turns one board into a new cluster. The old cluster sees that board as a *departed
//! member*, and the new cluster sees the old boards as *former peers*.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use solder_base::types::notes::NO_LEADER;
use solder_base::types::{NodeId, scaled_timeout};
use solder_client::rpc::{Condition, conditions};
use solder_core::autopilot::span;

use super::notices::Notices;
use super::{Core, is_due};

/// A follower that applies none of the committed entries for this long is stalled. A healthy SD
/// card pauses for a few seconds at most.
const STALLED_AFTER: Duration = Duration::from_secs(15);

/// A good SD card syncs in under 20 ms.
const SLOW_SYNC: Duration = Duration::from_millis(250);

/// The disk counts as slow once slow syncs outnumber fast ones by this much. Every SD card pauses
/// occasionally, so a single slow sync is ignored.
const SLOW_SCORE: u32 = 4;

/// An idle board does not sync, so its last measurement expires.
const SLOW_DISK_TTL: Duration = Duration::from_secs(600);

/// A board of the old cluster tries to connect every two seconds.
const FORMER_PEER_TTL: Duration = Duration::from_secs(15);
const FORMER_PEERS_MAX: usize = 16;

/// How a member has left for a new cluster.
#[derive(Clone, Copy, derive_more::Display)]
pub(super) enum Departure {
    #[display("recovered")]
    Recovered,
    /// A restored board cannot prove who it was, so it counts only while it keeps responding.
    #[display("restored")]
    Restored { seen_at: Instant },
}

#[derive(Default)]
pub(crate) struct Health {
    /// Conditions that other components have reported, by code.
    pub(crate) reported: BTreeMap<String, Condition>,
    /// The stall detector: the applied index or the number of records received, and since when the
    /// member has been waiting for that value to advance. `None` unless the member has a leader and
    /// is behind or receiving a store.
    last_progress: Option<(u64, Instant)>,
    is_stalled: bool,
    /// Rises with each slow sync and falls with each fast one. See `SLOW_SCORE`.
    slow_score: u32,
    last_slow_sync: Option<(Instant, Duration)>,
    /// A member that has been recovered or restored into another cluster.
    pub(super) departed_member: Option<(NodeId, Departure)>,
    /// Boards of the cluster that this one was recovered from: when each last connected, and
    /// whether it had a leader.
    former_peers: BTreeMap<IpAddr, (Instant, bool)>,
    pub(super) notices: Notices,
}

impl Health {
    pub(super) fn record_sync(&mut self, took: Duration) {
        if took < SLOW_SYNC {
            self.slow_score = self.slow_score.saturating_sub(1);
        } else {
            self.slow_score = (self.slow_score + 1).min(2 * SLOW_SCORE);
            self.last_slow_sync = Some((Instant::now(), took));
        }
    }

    fn slow_disk_condition(&self) -> Option<Condition> {
        let is_slow = self.slow_score >= SLOW_SCORE;
        let (_, took) =
            self.last_slow_sync.filter(|(at, _)| is_slow && at.elapsed() < SLOW_DISK_TTL)?;
        let details = format!("the disk is slow (a sync takes {} ms)", took.as_millis());
        let fix = "stop other programs that write to the disk, or replace the SD card";
        Some(conditions::DISK_SLOW.with(details, fix))
    }

    /// Reports one former peer. A peer with a leader takes precedence, because it means that the
    /// cluster is split.
    fn former_peer_condition(&self) -> Option<Condition> {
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
}

impl Core {
    /// Tells whether this member receives and applies the cluster's changes. Knowing a leader is
    /// not enough, because heartbeats also reach a member that gets no entries. Everything that
    /// must not act on stale data uses this definition.
    ///
    /// A leader is always current. Any other member is current if it knows a leader, has disk
    /// space, is not stalled, is not receiving a copy of the store (catching up), and has not lost
    /// acknowledged writes (rolled back).
    pub(crate) fn is_current(&self) -> bool {
        let node = self.replica.node();
        let is_stale = !self.storage.quota.has_disk_space()
            || self.health.is_stalled
            || node.is_catching_up()
            || node.is_rolled_back();
        self.is_leader() || (self.leader().is_some() && !is_stale)
    }

    /// Updates the stall detector and forgets former peers that no longer connect. Called at each
    /// tick.
    ///
    /// Progress is the number of records received during a store transfer, or else the applied
    /// index while it is behind the leader's commit index. The member is stalled if it has a leader
    /// and that number has not changed for `STALLED_AFTER`.
    pub(super) fn check_health(&mut self, now: Instant) {
        let (applied, node, health) =
            (self.storage.progress.applied, self.replica.node(), &mut self.health);
        let applied_if_behind =
            (applied < node.leader_commit() && !node.is_catching_up()).then_some(applied.0);
        let position = self
            .storage
            .transfers
            .received()
            .or(applied_if_behind)
            .filter(|_| node.leader().is_some());
        health.last_progress = position.map(|position| {
            health.last_progress.filter(|(last, _)| *last == position).unwrap_or((position, now))
        });
        let timeout = scaled_timeout(STALLED_AFTER);
        health.is_stalled =
            health.last_progress.is_some_and(|(_, since)| is_due(Some(since), timeout, now));
        health.former_peers.retain(|_, (at, _)| !is_due(Some(*at), FORMER_PEER_TTL, now));

        if let Some((_, Departure::Restored { seen_at })) = health.departed_member
            && is_due(Some(seen_at), FORMER_PEER_TTL, now)
        {
            health.departed_member = None;
        }
    }

    pub(super) fn record_departure(&mut self, id: NodeId, departure: Departure) {
        if self.health.departed_member.replace((id, departure)).is_none() {
            self.departure_condition().iter().for_each(|condition| log::error!("{condition}"));
        }
    }

    /// Records a connection from a board of the old cluster. Logs an error if the address is new,
    /// or if that board has gained a leader, because both clusters then accept writes.
    pub(super) fn record_former_peer(&mut self, address: IpAddr, has_leader: bool) {
        let peers = &mut self.health.former_peers;
        if peers.len() >= FORMER_PEERS_MAX {
            peers.pop_first();
        }
        let before = peers.insert(address, (Instant::now(), has_leader));
        if before.is_none_or(|(_, had_leader)| has_leader && !had_leader) {
            self.health
                .former_peer_condition()
                .iter()
                .for_each(|condition| log::error!("{condition}"));
        }
    }

    /// Reports that a member of this cluster was recovered or restored into a new one.
    pub(crate) fn departure_condition(&self) -> Option<Condition> {
        let (id, departure) =
            self.health.departed_member.filter(|(id, _)| self.membership().contains(*id))?;
        let name = self.display_name(id);
        let rejoin = if self.member_table.uses_board_keys() {
            format!(
                "run `solder invite` on {name}, then `sudo solder join --fresh` on each board of this cluster"
            )
        } else {
            format!(
                "on {name}, add each board with `solder member add`, and start it with an empty data directory"
            )
        };
        Some(if self.leader().is_none() {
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

    pub(crate) fn stall_condition(&self) -> Option<Condition> {
        let is_stalled = self.health.is_stalled && self.storage.quota.has_disk_space();
        let (_, since) = self.health.last_progress.filter(|_| is_stalled)?;
        let stalled_for = span(since.elapsed());
        let details = format!("this board has not applied the cluster's changes for {stalled_for}");
        Some(
            conditions::BOARD_STALLED
                .with(details, "check its disk and its log: `journalctl -u solder`"),
        )
    }

    pub(crate) fn attribute_to(&self, id: NodeId, condition: Condition) -> Condition {
        condition.about_board(id, self.display_name(id))
    }

    /// All conditions that do not depend on the connections to the voters.
    pub(crate) fn conditions(&self) -> Vec<Condition> {
        let own = [
            self.disk_full_condition(),
            self.stall_condition(),
            self.health.slow_disk_condition(),
            self.replay_condition(),
            self.rollback_condition(),
            self.profile_timeouts_condition(),
        ];
        let own = own.into_iter().flatten().chain(self.health.reported.values().cloned());
        let mut all: Vec<Condition> =
            self.active_alarms().into_iter().map(|alarm| self.alarm_condition(alarm)).collect();
        all.extend(self.storage.paused_members.iter().map(|id| self.paused_condition(*id)));
        all.extend(own.map(|condition| self.attribute_to(self.id(), condition)));
        all.extend(self.departure_condition().filter(|_| self.leader().is_some()));
        all.extend(
            self.health.former_peer_condition().into_iter().chain(self.formation_condition()),
        );
        all.extend(self.link_conditions().into_iter().chain(self.transfer_conditions()));
        if self.is_leader() && self.has_others() {
            all.extend(self.peers.advice.suggest(self.options.heartbeat, self.options.election));
        }
        all
    }
}
