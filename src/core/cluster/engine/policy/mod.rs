//! The *policies*: everything that the engine decides besides serving requests.
//!
//! A policy is a type with private fields, or a set of functions if it needs no state. It receives
//! events, a read-only `View`, and sometimes another policy to ask. It may log, but it cannot
//! propose, send or change anything else. It returns what should happen, and the spine performs it
//! (see `state::policies`).
//!
//! | policy | decides |
//! |---|---|
//! | `admission` | whether the leader accepts a new member |
//! | `alarms` | when to raise and clear NOSPACE and CORRUPT |
//! | `autopilot` | which members vote |
//! | `conflicts` | what follows if the members' data differs |
//! | `eviction` | when this member must exit |
//! | `formation` | when a new cluster has all its founding boards |
//! | `hung_disk` | whether the disk counts as failed |
//! | `links` | which members reach each other, and who should lead |
//! | `publisher` | how to update this member's row and the cluster settings |
//! | `quotas` | whose quota limits the data |
//! | `repair` | when a damaged store is checked again or replaced |
//! | `timeouts` | which heartbeat interval and election timeout apply |
//!
//! `revision_times`, `slow_requests`, `traces` and `transfers` only observe.

pub(crate) mod admission;
pub(crate) mod alarms;
pub(crate) mod autopilot;
pub(crate) mod conflicts;
pub(crate) mod eviction;
pub(crate) mod formation;
mod hung_disk;
pub(crate) mod links;
mod publisher;
pub(crate) mod quotas;
pub(crate) mod repair;
pub(crate) mod revision_times;
mod slow_requests;
pub(crate) mod timeouts;
pub(crate) mod traces;
mod transfers;

use std::time::{Duration, Instant};

use solder_mvcc::store::Store;

use super::View;

/// The policies that have state.
#[derive(Default)]
pub(crate) struct Policies {
    pub(crate) alarms: alarms::Alarms,
    pub(crate) autopilot: autopilot::Autopilot,
    pub(crate) conflicts: conflicts::Conflicts,
    pub(super) demotion: autopilot::DemotionLog,
    pub(crate) eviction: eviction::Eviction,
    pub(crate) formation: formation::FormationState,
    pub(super) handover: links::LeaderHandover,
    pub(crate) hung_disk: hung_disk::HungDisk,
    pub(crate) link_reports: links::LinkReports,
    pub(crate) link_tester: links::LinkTester,
    pub(crate) publisher: publisher::Publisher,
    pub(crate) quotas: quotas::Quotas,
    pub(super) recheck: repair::RecheckSchedule,
    pub(crate) repair: repair::Repair,
    pub(crate) revision_times: revision_times::RevisionTimes,
    pub(super) slow_requests: slow_requests::SlowRequests,
    pub(super) traces: traces::Traces,
    pub(crate) transfers: transfers::Transfers,
}

impl Policies {
    pub(super) fn new(view: &View, store: &Store, now: Instant) -> Policies {
        Policies {
            alarms: alarms::Alarms::new(store.alarms().collect()),
            conflicts: conflicts::Conflicts::new(store, &view.options.data_dir, now),
            demotion: autopilot::DemotionLog::new(view),
            publisher: publisher::Publisher::new(view),
            ..Policies::default()
        }
    }
}

/// Returns whether `interval` has elapsed since `last`, or `last` is `None`.
fn is_due(last: Option<Instant>, interval: Duration, now: Instant) -> bool {
    last.is_none_or(|at| now.saturating_duration_since(at) >= interval)
}
