//! Reports whether this member's data is up to date, and the conditions (problems) of this member
//! and the whole cluster. Also provides metrics. This crate is internal, and its API may change at
//! any time.
//!
//! Conditions travel over the peer connections, so they reach `solder status` even if boards serve
//! clients only on loopback. They are collected on request. An idle cluster sends nothing.
//!
//! `Health` only observes. It feeds the engine's events to one detector per file, and nothing in
//! the engine depends on what they find.

mod conflict;
mod currency;
mod damage;
mod disk;
mod former_peers;
pub(crate) mod listings;
mod liveness_times;
mod quorum_loss;
mod reachability;
mod rollback;
mod split;
mod timeout_advice;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::{Duration, Instant};

use async_io::Timer;
use solder_base::logging::with_member_names;
use solder_base::signal::{join_all, within};
use solder_base::types::{Error, NodeId};
use solder_client::rpc::Condition;
use solder_client::rpc::conditions::{self, BOARD_UNRESPONSIVE, Code};
use solder_engine::{Engine, EngineEvent, MemberMetrics};
use solder_event_loop::{EngineHandle, Liveness, Waiters};
use solder_peer::PeerMetrics;
use solder_replica::{PeerRequest, PeerResponse};

use self::currency::Currency;
use self::damage::DamageReports;
use self::disk::DiskMonitor;
pub use self::disk::DiskUsage;
pub use self::listings::Listing;
pub use self::liveness_times::LivenessTimes;
use self::quorum_loss::LeaderOutage;
use self::rollback::RollbackLog;
use self::split::SplitDetector;
use self::timeout_advice::TimeoutAdvisor;

/// The share of a request's time for which the leader waits for each member. It needs the rest to
/// respond.
const COLLECT_SHARE: f32 = 0.7;

/// Keeps the leader's response far below the size of a frame.
const CONDITIONS_MAX: usize = 500;

/// etcd's `minNoLeaderPeriods`.
const LEADERLESS_ELECTIONS: u32 = 3;

/// How often a waiting lease renewal looks for a leader during one election timeout.
const RENEWAL_CHECKS: u32 = 10;

/// Metrics, and the conditions (problems) of this member and its cluster.
pub struct Health {
    engine: Rc<EngineHandle>,
    /// Conditions that other components have reported, by code.
    reported: RefCell<BTreeMap<String, Condition>>,
    disk: RefCell<DiskMonitor>,
    outage: RefCell<LeaderOutage>,
    /// Warns about storage that has lost acknowledged writes.
    rollback: RefCell<RollbackLog>,
    /// Detects that a recovery or a restore has split the boards into two clusters.
    pub listings: RefCell<listings::Listings>,
    split: RefCell<SplitDetector>,
    currency: RefCell<Currency>,
    damage: RefCell<DamageReports>,
    logged_conflict_fix: RefCell<Option<String>>,
    /// The tasks that wait for a storage failure.
    failure_waiters: Waiters,
    timeouts: RefCell<TimeoutAdvisor>,
}

impl Health {
    pub fn new(engine: Rc<EngineHandle>) -> Health {
        let now = Instant::now();
        Health {
            engine,
            reported: RefCell::default(),
            disk: RefCell::default(),
            outage: RefCell::default(),
            rollback: RefCell::new(RollbackLog::new(now)),
            listings: RefCell::default(),
            split: RefCell::default(),
            currency: RefCell::default(),
            damage: RefCell::default(),
            logged_conflict_fix: RefCell::default(),
            failure_waiters: Waiters::default(),
            timeouts: RefCell::new(TimeoutAdvisor::new()),
        }
    }

    pub fn handle_event(&self, event: &EngineEvent) {
        match event {
            EngineEvent::Tick(now) => self.tick(*now),
            EngineEvent::Synced(took) => self.disk.borrow_mut().record_sync(*took),
            EngineEvent::Notice(notice) => {
                self.timeouts.borrow_mut().handle_notice(&self.engine, notice);
                self.rollback.borrow_mut().log_notice(&self.engine, notice)
            }
            EngineEvent::StoreDamaged => {
                self.log_damage();
                self.failure_waiters.wake_all();
            }
            EngineEvent::DisputeBegan => self.listings.borrow_mut().on_dispute_began(),
            EngineEvent::PeerConnected(id) => self.split.borrow_mut().record_return(*id),
            EngineEvent::PeerDeparted(id, departure) => {
                self.split.borrow_mut().record_departure(&self.engine, *id, *departure)
            }
            EngineEvent::FormerPeer { address, has_leader } => {
                self.split.borrow_mut().record_former_peer(&self.engine, *address, *has_leader)
            }
            EngineEvent::MembersChanged
            | EngineEvent::AccessRows { .. }
            | EngineEvent::RoleStamped(_) => {}
        }
    }

    fn tick(&self, now: Instant) {
        self.rollback.borrow_mut().remind(&self.engine, now);
        self.disk.borrow_mut().log_paused_members(&self.engine);
        self.disk.borrow_mut().log_quota(&self.engine);
        self.measure_stall(now);
        self.remind_of_damage();
        self.log_conflict();
        self.split.borrow_mut().forget_silent_boards(now);
        self.warn_without_leader(now);
    }

    pub fn liveness_times(&self) -> LivenessTimes {
        LivenessTimes::new(self.engine.timing().election)
    }

    /// Adds a condition of this board, or replaces the one with the same code.
    pub fn report(&self, condition: Condition) {
        self.reported.borrow_mut().insert(condition.code.clone(), condition);
    }

    /// Reports a condition, and logs it.
    pub fn warn(&self, condition: Condition) {
        log::warn!("{condition}");
        self.report(condition);
    }

    /// Withdraws the condition with this code, if it was reported.
    pub fn clear(&self, code: Code) {
        self.reported.borrow_mut().retain(|_, condition| !condition.is(code));
    }

    /// The conditions that this member knows of locally.
    pub fn conditions(&self) -> Vec<Condition> {
        let mut all = Vec::new();
        // The damage is the only reason why a single or halted board has no leader.
        let is_explained =
            self.has_storage_failed() || (self.is_repairing() && self.engine.status().is_alone());
        if let Some(condition) = self.explain_no_leader().or_else(|| self.missing_voters())
            && !is_explained
        {
            all.push(condition);
        }
        all.extend(self.detected_conditions());
        all.extend(self.free_space_condition(&all));

        all.into_iter().map(name_members).collect()
    }

    /// All local conditions other than a missing leader or missing voters.
    fn detected_conditions(&self) -> Vec<Condition> {
        let engine = &self.engine;
        let mut all = Vec::new();

        for alarm in engine.read(Engine::alarms) {
            all.push(engine.read(|engine| engine.alarm_condition(alarm)));
        }
        all.extend(self.disk.borrow().paused_conditions(engine));
        all.extend(engine.read(Engine::quota_condition));
        all.extend(self.own_conditions());
        all.extend(self.split.borrow().conditions(engine));

        all.extend(engine.read(Engine::formation_condition));
        all.extend(engine.read(Engine::link_conditions));
        all.extend(engine.read(Engine::transfer_conditions));

        let leads_others = engine.status().is_leader && engine.status().has_others();
        if leads_others && let Some(condition) = self.timeouts.borrow().condition(engine) {
            all.push(condition);
        }
        all
    }

    /// The conditions that concern only this board.
    fn own_conditions(&self) -> Vec<Condition> {
        let engine = &self.engine;
        let detected = [
            self.conflict_condition(),
            self.damage_condition(),
            self.repaired_condition(),
            disk::full_condition(engine),
            self.hung_disk_condition().or_else(|| self.stall_condition()),
            self.disk.borrow().slow_disk_condition(),
            self.replay_status().map(|details| conditions::STARTING.with(details, "")),
            rollback::condition(engine),
            engine.read(Engine::timeouts_condition),
        ];

        let own_id = engine.id();
        let reported = self.reported.borrow();
        let all = detected.into_iter().flatten().chain(reported.values().cloned());
        all.map(|condition| condition.about_board(own_id, engine.status().display_name(own_id)))
            .collect()
    }

    /// Explains why requests are blocked: there is no leader, the cluster is still forming, or this
    /// board is out of date.
    pub fn explain_blocked(&self) -> Option<Condition> {
        damage::store_condition(&self.engine)
            .or_else(|| self.hung_disk_condition())
            .or_else(|| self.conflict_condition())
            .or_else(|| self.explain_no_leader())
            .or_else(|| self.engine.read(Engine::formation_condition))
            .or_else(|| self.explain_stale())
    }

    /// Why this board misses changes even if it has a leader.
    pub fn explain_stale(&self) -> Option<Condition> {
        let own_id = self.engine.id().to_string();
        self.detected_conditions()
            .into_iter()
            .find(|condition| condition.makes_stale() && condition.member == own_id)
    }

    /// This member's conditions, followed by those of all members that the leader reaches, possibly
    /// with duplicates. Without a leader, this member asks the members that it reaches. A member
    /// that does not respond in time has the condition `BOARD_UNRESPONSIVE`.
    pub async fn cluster_conditions(&self) -> Vec<Condition> {
        self.with_own_conditions(self.remote_conditions().await)
    }

    /// The first step of `cluster_conditions`.
    pub async fn remote_conditions(&self) -> Vec<Condition> {
        let leader = self.engine.status().leader;
        match leader {
            Some(leader) if leader != self.engine.id() => {
                let include_followers = true;
                let timeout = self.engine.timing().calls().details;
                self.conditions_of(leader, include_followers, timeout).await
            }
            Some(_) => self.collect_from_followers().await,
            None => self.collect_without_leader().await,
        }
    }

    /// The second step of `cluster_conditions`.
    pub fn with_own_conditions(&self, mut others: Vec<Condition>) -> Vec<Condition> {
        // The leader may have missed this member's response, which is not needed here.
        let own_id = self.engine.id().to_string();
        others.retain(|found| !found.is(BOARD_UNRESPONSIVE) || found.member != own_id);

        let mut all = self.conditions();
        all.extend(others);
        disk::explain_election_with_hung_disks(&self.engine, &mut all);
        disk::remove_mistaken_full_disks(&mut all);
        all
    }

    /// The response to another member's request for conditions.
    pub async fn reply_with_conditions(&self, include_followers: bool) -> PeerResponse {
        let mut all = self.conditions();
        if include_followers {
            all.extend(self.collect_from_followers().await);
            disk::remove_mistaken_full_disks(&mut all);
        }

        all.truncate(CONDITIONS_MAX);
        PeerResponse::Conditions(serde_json::to_string(&all).expect("conditions are text"))
    }

    /// Returns nothing unless this member leads.
    async fn collect_from_followers(&self) -> Vec<Condition> {
        let mut online: Vec<NodeId> = self.engine.membership().members().collect();
        online.retain(|id| self.engine.read_raft(|raft| raft.is_responsive(*id)));
        self.collect_from(online).await
    }

    /// Only a peer itself may know why it cannot vote. Its view of the whole cluster is left out.
    async fn collect_without_leader(&self) -> Vec<Condition> {
        let mut found = self.collect_from(self.engine.connections.reachable_peers()).await;
        found.retain(|condition| !condition.member.is_empty());
        found
    }

    async fn collect_from(&self, online: Vec<NodeId>) -> Vec<Condition> {
        let include_followers = false;
        let timeout = self.engine.timing().calls().details.mul_f32(COLLECT_SHARE);
        let requests =
            online.into_iter().map(|id| self.conditions_of(id, include_followers, timeout));
        join_all(requests).await.concat()
    }

    /// Asks another member for its conditions. If that fails, returns a condition that says so.
    async fn conditions_of(&self, id: NodeId, of_all: bool, timeout: Duration) -> Vec<Condition> {
        let call = self.engine.peer_calls().call(id, PeerRequest::Conditions { of_all });
        if let Some(Some(PeerResponse::Conditions(json))) = within(timeout, call).await
            && let Ok(conditions) = serde_json::from_str(&json)
        {
            return conditions;
        }

        let whose = if of_all { "the other boards'" } else { "its" };
        let details =
            format!("it did not respond in time, so {whose} problems may be missing here");
        let name = self.engine.member_row(id).unwrap_or_default().name;
        vec![BOARD_UNRESPONSIVE.report(details).about_board(id, name)]
    }

    /// Describes the progress of the log replay, or returns `None` once it is complete.
    pub fn replay_status(&self) -> Option<String> {
        let (applied, until) = self.engine.status().storage.replay_progress?;
        Some(format!(
            "starting: replayed {applied} of {until} WAL entries. Reads wait until the replay is \
             complete"
        ))
    }

    /// Returns whether less than 90% of the storage quota is used. Beyond that, access tokens with
    /// restricted rights cannot add data.
    pub fn allows_restricted_writes(&self) -> bool {
        self.engine.read(Engine::allows_restricted_writes)
    }

    pub fn metrics(&self) -> MemberMetrics {
        MemberMetrics {
            is_storage_damaged: self.damage_condition().is_some(),
            storage_repairs: self.engine.repairs().get().repairs.into(),
            ..self.engine.read(Engine::metrics)
        }
    }

    /// How long ago each thread completed a turn, for a watchdog.
    pub fn liveness(&self) -> Liveness {
        self.engine.liveness()
    }

    /// Fails if the store is damaged, or if a CORRUPT alarm names this member.
    pub fn check_intact(&self) -> Result<(), Error> {
        self.engine.check_intact()
    }

    /// Tells whether this member knows a leader. Its data may still be stale: see `is_current`.
    pub fn has_leader(&self) -> bool {
        self.engine.status().has_leader()
    }

    /// Waits until this member has not been current for three election timeouts, as etcd does for
    /// streams that require a leader. It polls, because thousands of streams may wait.
    pub async fn wait_leader_lost(&self) {
        self.wait_stale(LEADERLESS_ELECTIONS, 1).await;
    }

    /// Waits until this member has not been current for one election timeout. As in etcd, a lease
    /// renewal gives up then, because its client needs the rest of the TTL to try another member.
    pub async fn wait_election_overdue(&self) {
        self.wait_stale(1, RENEWAL_CHECKS).await;
    }

    /// Waits until every check during this many election timeouts has found this member stale.
    async fn wait_stale(&self, elections: u32, checks_per_election: u32) {
        let mut stale_periods = 0;
        while stale_periods < elections * checks_per_election {
            Timer::after(self.engine.timing().election / checks_per_election).await;
            if self.is_current() {
                stale_periods = 0;
            } else {
                stale_periods += 1;
            }
        }
    }

    /// Counters of the connections to the other members, in the order of their ids.
    pub fn peer_metrics(&self) -> Vec<PeerMetrics> {
        self.engine.connections.metrics()
    }
}

/// Adds names to the member IDs in the texts of a condition.
fn name_members(mut condition: Condition) -> Condition {
    condition.details = with_member_names(condition.details);
    condition.fix = with_member_names(condition.fix);
    condition
}
