//! Reports the progress of store transfers, startup and cluster formation in the log and the status. It also logs
//! advice on timeouts that suit the network.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use solder_base::types::{NodeId, Revision, notes::SENDING};
use solder_client::rpc::{Condition, conditions};
use solder_core::replica::{TransferDone, TransferJob};

use super::{Core, is_due};

/// How often to log progress. This shows that a transfer is alive without logging every chunk.
const TELL_EVERY: Duration = Duration::from_secs(5);

/// How often to sample round-trip times. It matches the ping interval (`peer::Limits::beat`).
const LOOK_EVERY: Duration = Duration::from_secs(10);

/// How often to repeat the advice on timeouts.
const ADVISE_EVERY: Duration = Duration::from_secs(3600);

/// Outgoing and incoming store transfers.
#[derive(Debug, Default)]
pub(super) struct Transfers {
    to: BTreeMap<NodeId, Moving>,
    here: Option<Moving>,
    /// Set while incoming records cannot be stored, with the reason.
    stuck: Option<Condition>,
}

/// The progress of one transfer.
#[derive(Clone, Copy, Debug)]
struct Moving {
    begun: Instant,
    told: Instant,
    records: u64,
    at: Revision,
}

impl Moving {
    fn new(now: Instant) -> Moving {
        Moving { begun: now, told: now, records: 0, at: Revision(0) }
    }

    /// Is it time for the next message?
    fn is_due(&mut self, now: Instant) -> bool {
        let is_due = is_due(Some(self.told), TELL_EVERY, now);
        if is_due {
            self.told = now;
        }
        is_due
    }
}

impl Transfers {
    /// The number of records so far, while this member is receiving the store.
    pub(super) fn received(&self) -> Option<u64> {
        self.here.map(|moving| moving.records)
    }

    pub(super) fn begins(&mut self, job: &TransferJob, newest: Revision) {
        let now = Instant::now();
        match job {
            TransferJob::Open { peer, .. } => {
                self.to.insert(*peer, Moving::new(now));
            }
            TransferJob::Read { peer, after, .. } => {
                let Some(moving) = self.to.get_mut(peer) else { return };
                moving.at = after.main;
                if moving.is_due(now) {
                    log::info!("{}", sending(*peer, moving, newest));
                }
            }
            TransferJob::Close { peer } => {
                if let Some(moving) = self.to.remove(peer).filter(|moving| moving.at > Revision(0)) {
                    let took = moving.begun.elapsed();
                    log::info!(
                        "stopped sending the store to member {peer}, at revision {}, after {took:.1?}",
                        moving.at
                    );
                }
            }
            TransferJob::Begin { .. } => {
                log::info!(
                    "this member is too far behind to catch up from the log: the leader is sending its store"
                );
                self.here = Some(Moving::new(now));
            }
            TransferJob::Store { piece, .. } => {
                // After a restart the transfer continues where it was.
                let moving = self.here.get_or_insert_with(|| Moving::new(now));
                moving.records += piece.slice.records.len() as u64;
                moving.at = piece.slice.next.main;
                if moving.is_due(now) {
                    log::info!("{}", receiving(moving));
                }
            }
        }
    }

    pub(super) fn stand_still(&mut self, what: String) {
        // Only the sender knows how much is still to come.
        let records = self.received().unwrap_or(0);
        let stuck = conditions::DISK_FULL.with(
            format!("this member has no room for the cluster's store, of which it has {records} records so far: {what}"),
            "free some space, or give it a larger disk or --db-map-bytes. It needs somewhat more than the DB SIZE of `solder endpoint \
             status --cluster`, and continues automatically",
        );
        log::error!("{stuck}");
        self.stuck = Some(stuck);
    }

    pub(super) fn done(&mut self, done: &TransferDone) {
        let is_ours = matches!(
            done,
            TransferDone::Begun { .. } | TransferDone::Stored { .. } | TransferDone::Finished { .. }
        );
        if is_ours && self.stuck.take().is_some() {
            log::info!("there is room again: catching up continues");
        }
        if matches!(done, TransferDone::Finished { .. })
            && let Some(moving) = self.here.take()
        {
            let took = moving.begun.elapsed();
            log::info!("caught up: {} records, up to revision {}, in {took:.1?}", moving.records, moving.at);
        }
    }
}

fn sending(peer: NodeId, moving: &Moving, newest: Revision) -> String {
    let percent = 100 * moving.at.0.max(0) / newest.0.max(1);
    format!("{SENDING}{peer}: revision {} of {newest} ({percent} %)", moving.at)
}

fn receiving(moving: &Moving) -> String {
    format!("catching up: {} records, up to revision {}, so far", moving.records, moving.at)
}

impl Core {
    pub(super) fn transfer_conditions(&self) -> impl Iterator<Item = Condition> {
        let Transfers { to, here, stuck } = &self.storage.transfers;
        let here = here.iter().map(|moving| conditions::CATCHING_UP.with(receiving(moving), ""));
        let to = to.iter().map(|(peer, moving)| {
            conditions::SENDING_STORE.with(sending(*peer, moving, self.figures.revision), "")
        });
        stuck.iter().cloned().chain(here).chain(to).map(|condition| self.about(self.me(), condition))
    }

    /// While the cluster is forming, reports how many boards are missing and how to continue without them.
    pub(crate) fn founding_advice(&self) -> Option<Condition> {
        let note = self.founding_note()?;
        let (missing, size) = self.awaited_boards()?;
        let there = size.saturating_sub(missing).max(1);
        Some(conditions::FORMING.with(
            format!("{note}; until then writes are not accepted"),
            format!("start the missing boards with this board's discovery URL, or continue without them: `solder cluster set --size={there}`"),
        ))
    }

    pub(crate) fn starting(&self) -> Option<Condition> {
        let (applied, until) = self.replaying()?;
        let details = format!(
            "starting: {applied} of {until} log entries are applied that were committed before the start; reads wait until all are"
        );
        Some(conditions::STARTING.with(details, ""))
    }

    /// Returns whether it is time to sample round-trip times. The rate matches the ping rate, so that no measurement is
    /// counted twice.
    pub(crate) fn wants_round_trips(&mut self) -> bool {
        let now = Instant::now();
        let wants = self.has_others() && is_due(Some(self.peers.advice.sampled_at), LOOK_EVERY, now);
        if wants {
            self.peers.advice.sampled_at = now;
        }
        wants
    }

    /// Takes the latest round trip to each voter, and logs advice on timeouts if it is due.
    pub(crate) fn round_trips(&mut self, trips: impl Iterator<Item = (NodeId, Duration)>) {
        let now = Instant::now();
        self.peers.advice.tick(now);
        let voters = &self.replica.node().membership().voters;
        trips.filter(|(id, _)| voters.contains(id)).for_each(|(_, took)| self.peers.advice.round_trip(took));
        if !self.is_leader() || !is_due(self.peers.advice.logged_at, ADVISE_EVERY, now) {
            return;
        }
        if let Some(suggestion) = self.peers.advice.suggest(self.options.heartbeat, self.options.election) {
            self.peers.advice.logged_at = Some(now);
            log::warn!("{suggestion}");
        }
    }
}
