//! Reports whether this member's data is up to date, and the conditions (problems) of this member
//! and the whole cluster. Also provides metrics.
//!
//! Conditions travel over the peer connections, so they reach `solder status` even if boards serve
//! clients only on loopback. They are collected on request. An idle cluster sends nothing.

use std::time::Duration;

use async_io::Timer;
use solder_base::logging::with_member_names;
use solder_base::signal::{join_all, within};
use solder_base::types::NodeId;
use solder_client::rpc::Condition;
use solder_client::rpc::conditions::Code;
use solder_core::replica::{PeerRequest, PeerResponse};

use crate::member::engine::handle::HealthHandle;
use crate::member::engine::metrics::MemberMetrics;
use crate::member::threads::liveness::Liveness;
use crate::peer::PeerMetrics;

/// The leader must respond within a second, so it does not wait longer than this for each member.
const COLLECT_TIMEOUT: Duration = Duration::from_millis(700);

/// Keeps the leader's response far below the size of a frame.
const CONDITIONS_MAX: usize = 500;

/// The file system that holds this member's data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskUsage {
    pub free_bytes: u64,
    pub size_bytes: u64,
}

/// etcd's `minNoLeaderPeriods`.
const LEADERLESS_ELECTIONS: u32 = 3;

impl HealthHandle<'_> {
    /// Tells whether this member receives and applies the cluster's changes.
    pub fn is_current(self) -> bool {
        self.engine.with_core(|core| core.is_current())
    }

    /// Adds a condition of this board, or replaces the one with the same code.
    pub fn report(self, condition: Condition) {
        self.engine
            .with_core(|core| core.health.reported.insert(condition.code.clone(), condition));
    }

    /// Reports a condition, and logs it.
    pub fn warn(self, condition: Condition) {
        log::warn!("{condition}");
        self.report(condition);
    }

    pub fn clear(self, code: Code) {
        self.engine
            .with_core(|core| core.health.reported.retain(|_, condition| !condition.is(code)));
    }

    /// The conditions that this member knows of locally.
    pub fn conditions(self) -> Vec<Condition> {
        let voters = self.explain_no_leader().or_else(|| self.missing_voters());
        let named = |mut condition: Condition| {
            condition.details = with_member_names(condition.details);
            condition.fix = with_member_names(condition.fix);
            condition
        };
        voters
            .into_iter()
            .chain(self.engine.with_core(|core| core.conditions()))
            .map(named)
            .collect()
    }

    /// This member's conditions, followed by those of all members that the leader reaches, possibly
    /// with duplicates.
    pub async fn cluster_conditions(self) -> Vec<Condition> {
        let others = match self.engine.with_core(|core| core.leader()) {
            Some(leader) if leader != self.member.id() => {
                let include_followers = true;
                self.conditions_of(leader, include_followers).await
            }
            _ => self.collect_from_followers().await,
        };
        [self.conditions(), others].concat()
    }

    pub(super) async fn reply_with_conditions(self, include_followers: bool) -> PeerResponse {
        let mut all = self.conditions();
        if include_followers {
            all.extend(self.collect_from_followers().await);
        }
        all.truncate(CONDITIONS_MAX);
        PeerResponse::Conditions(serde_json::to_string(&all).expect("conditions are text"))
    }

    /// Returns nothing unless this member leads.
    async fn collect_from_followers(self) -> Vec<Condition> {
        let online: Vec<NodeId> = self.engine.with_core(|core| {
            core.membership()
                .members()
                .filter(|id| core.replica.node().is_responsive(*id))
                .collect()
        });
        let include_followers = false;
        let requests = online
            .into_iter()
            .map(|id| within(COLLECT_TIMEOUT, self.conditions_of(id, include_followers)));
        join_all(requests).await.into_iter().flatten().flatten().collect()
    }

    async fn conditions_of(self, id: NodeId, include_followers: bool) -> Vec<Condition> {
        match self.engine.call_peer(id, PeerRequest::Conditions { of_all: include_followers }).await
        {
            Some(PeerResponse::Conditions(json)) => serde_json::from_str(&json).unwrap_or_default(),
            _ => Vec::new(),
        }
    }

    /// Describes the progress of the log replay, or returns `None` once it is complete.
    pub fn replay_status(self) -> Option<String> {
        self.engine.with_core(|core| core.replay_condition()).map(|condition| condition.details)
    }

    /// Returns whether less than 90% of the quota is used. Restricted clients cannot write beyond
    /// that.
    pub fn allows_restricted_writes(self) -> bool {
        self.engine.with_core(|core| core.storage.quota.allows_restricted_writes())
    }

    pub fn metrics(self) -> MemberMetrics {
        self.engine.with_core(|core| core.metrics())
    }

    /// How long ago each thread completed a turn, for a watchdog.
    pub fn liveness(self) -> Liveness {
        self.engine.liveness.snapshot()
    }

    /// The size and free space of the data directory's file system, or `None` if `statvfs` fails.
    pub fn disk_usage(self) -> Option<DiskUsage> {
        let found = rustix::fs::statvfs(&self.engine.options.data_dir).ok()?;
        let bytes = |blocks: u64| blocks.saturating_mul(found.f_frsize);
        Some(DiskUsage { free_bytes: bytes(found.f_bavail), size_bytes: bytes(found.f_blocks) })
    }

    /// Does this member's data differ from the majority's, so that it refuses all requests?
    pub fn is_corrupt(self) -> bool {
        self.engine.with_core(|core| core.alarms.is_corrupt)
    }

    /// Tells whether this member knows a leader. Its data may still be stale: see `is_current`.
    pub fn has_leader(self) -> bool {
        self.engine.with_core(|core| core.leader().is_some())
    }

    /// Waits until this member has not been current for three election timeouts, as etcd does for
    /// streams that require a leader. It polls, because thousands of streams may wait.
    pub async fn wait_leader_lost(self) {
        let mut missed = 0;
        while missed < LEADERLESS_ELECTIONS {
            Timer::after(self.engine.with_core(|core| core.options.election)).await;
            missed = if self.is_current() { 0 } else { missed + 1 };
        }
    }

    /// Counters of the connections to the other members, in the order of their ids.
    pub fn peer_metrics(self) -> Vec<PeerMetrics> {
        self.engine.peer_metrics()
    }
}
