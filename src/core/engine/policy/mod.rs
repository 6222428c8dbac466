//! The *policies*: everything that the engine decides besides serving requests.
//!
//! A policy is a type with private fields, or a set of functions if it needs no state. It receives
//! events and a read-only `View`, which has the time. Some also ask another policy, and
//! `comparisons` hands its evidence to `conflicts`. A policy may log, but it cannot propose or send
//! anything. It returns what should happen, and the spine performs it (see `spine::policies`).
//!
//! | policy | decides |
//! |---|---|
//! | `admission` | whether the leader accepts a new member |
//! | `alarms` | when to raise and clear NOSPACE and CORRUPT |
//! | `autopilot` | which members vote |
//! | `comparisons` | when to compare data with other members, and to check the store |
//! | `conflicts` | what follows if the members' data differs |
//! | `eviction` | when this member must exit |
//! | `formation` | when a new cluster has all its founding boards |
//! | `hung_disk` | whether the disk counts as failed |
//! | `links` | which members reach each other, and who should lead |
//! | `publisher` | how to update this member's row and the cluster settings |
//! | `quotas` | whose quota limits the data, and when a full map gets a fresh copy |
//! | `repair` | when a damaged store is checked again or replaced |
//! | `timeouts` | which heartbeat interval and election timeout apply |
//!
//! `revision_times`, `slow_requests`, `traces` and `transfers` only observe.

pub(crate) mod admission;
pub(crate) mod alarms;
pub(crate) mod autopilot;
mod comparisons;
pub(crate) mod conflicts;
pub(crate) mod eviction;
pub(crate) mod formation;
mod hung_disk;
pub(crate) mod links;
pub(crate) mod publisher;
pub(crate) mod quotas;
pub(crate) mod repair;
pub(crate) mod revision_times;
mod slow_requests;
pub(crate) mod timeouts;
pub(crate) mod traces;
mod transfers;

use std::time::{Duration, Instant};

use fastrand::Rng;
use solder_base::types::NodeId;
use solder_mvcc::store::Store;

use crate::output::Purpose;
use crate::view::View;
use crate::{Call, Difference, Work};

/// The policies that have state.
pub(crate) struct Policies {
    pub(crate) alarms: alarms::Alarms,
    pub(crate) autopilot: autopilot::Autopilot,
    pub(crate) comparisons: comparisons::Comparisons,
    pub(crate) conflicts: conflicts::Conflicts,
    pub(crate) demotion: autopilot::DemotionLog,
    pub(crate) eviction: eviction::Eviction,
    pub(crate) formation: formation::FormationState,
    pub(crate) fresh_copy: quotas::FreshCopy,
    pub(crate) handover: links::LeaderHandover,
    pub(crate) hung_disk: hung_disk::HungDisk,
    pub(crate) limits: quotas::LimitCollector,
    pub(crate) link_reports: links::LinkReports,
    pub(crate) link_tester: links::LinkTester,
    pub(crate) publisher: publisher::Publisher,
    pub(crate) quotas: quotas::Quotas,
    pub(crate) recheck: repair::RecheckSchedule,
    pub(crate) repair: repair::Repair,
    pub(crate) repair_space: repair::RepairSpace,
    pub(crate) revision_times: revision_times::RevisionTimes,
    pub(crate) slow_requests: slow_requests::SlowRequests,
    pub(crate) traces: traces::Traces,
    pub(crate) transfers: transfers::Transfers,
}

impl Policies {
    pub(crate) fn new(
        view: &View,
        store: &Store,
        conflicts: Vec<(NodeId, Difference)>,
        rng: Rng,
    ) -> Policies {
        Policies {
            alarms: alarms::Alarms::new(store.alarms().collect()),
            comparisons: comparisons::Comparisons::new(rng),
            conflicts: conflicts::Conflicts::new(view, store, conflicts),
            demotion: autopilot::DemotionLog::new(view),
            publisher: publisher::Publisher::new(view),
            autopilot: Default::default(),
            eviction: Default::default(),
            formation: Default::default(),
            fresh_copy: Default::default(),
            handover: Default::default(),
            hung_disk: Default::default(),
            limits: Default::default(),
            link_reports: Default::default(),
            link_tester: Default::default(),
            quotas: Default::default(),
            recheck: Default::default(),
            repair: Default::default(),
            repair_space: Default::default(),
            revision_times: Default::default(),
            slow_requests: Default::default(),
            traces: Default::default(),
            transfers: Default::default(),
        }
    }
}

/// Returns whether `interval` has elapsed since `last`, or `last` is `None`.
fn is_due(last: Option<Instant>, interval: Duration, now: Instant) -> bool {
    last.is_none_or(|at| now.saturating_duration_since(at) >= interval)
}

/// Paces a policy's calls. A *round* is a set of calls that run together, and a pause follows it.
#[derive(Default)]
struct Round {
    awaited: usize,
    paused_until: Option<Instant>,
}

impl Round {
    /// Returns whether the next round may begin.
    fn is_due(&self, view: &View) -> bool {
        self.awaited == 0 && self.paused_until.is_none_or(|until| view.now >= until)
    }

    fn begin(&mut self, purpose: Purpose, work: impl IntoIterator<Item = Work>) -> Vec<Call> {
        assert_eq!(self.awaited, 0, "the previous round has not ended");
        let calls: Vec<Call> = work.into_iter().map(|work| Call { work, purpose }).collect();
        self.awaited = calls.len();
        calls
    }

    /// Counts a result. Returns whether it has ended the round.
    fn on_result(&mut self, view: &View, pause: Duration) -> bool {
        self.awaited = self.awaited.checked_sub(1).expect("a call has only one result");
        self.pause(view, pause);
        self.awaited == 0
    }

    fn pause(&mut self, view: &View, pause: Duration) {
        self.paused_until = Some(view.now + pause);
    }
}
