//! Reports the progress of store transfers in the log and the status.
//!
//! A *store transfer* sends a copy of the store to a member that is too far behind to catch up from
//! the Raft log. The receiver is *catching up*.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use solder_base::logging::RateLimit;
use solder_base::types::{NodeId, Revision};
use solder_client::rpc::{Condition, conditions};
use solder_replica::{TransferDone, TransferJob};

use crate::view::View;

/// How often to log progress. This shows that a transfer is alive without logging every chunk.
const LOG_INTERVAL: Duration = Duration::from_secs(5);

/// Outgoing and incoming store transfers.
#[derive(Debug, Default)]
pub(crate) struct Transfers {
    outgoing: BTreeMap<NodeId, TransferProgress>,
    incoming: Option<TransferProgress>,
    /// Set while incoming records cannot be stored, with the reason.
    blocked: Option<Condition>,
}

/// The progress of one transfer.
#[derive(Debug)]
struct TransferProgress {
    started_at: Instant,
    log_limit: RateLimit,
    /// The records received so far. The sender does not count them.
    records: u64,
    /// The revision that the transfer has reached.
    revision: Revision,
}

impl TransferProgress {
    fn new(now: Instant) -> TransferProgress {
        let log_limit = RateLimit::every(LOG_INTERVAL).not_before(now + LOG_INTERVAL);
        TransferProgress { started_at: now, log_limit, records: 0, revision: Revision(0) }
    }

    /// Returns whether it is time for the next log message, and if so restarts the interval.
    fn try_log(&mut self, now: Instant) -> bool {
        self.log_limit.try_acquire(now).is_some()
    }
}

impl Transfers {
    /// The number of records so far, while this member is receiving the store.
    pub(crate) fn received(&self) -> Option<u64> {
        self.incoming.as_ref().map(|progress| progress.records)
    }

    /// Tracks a job on its way to the store worker. `Open`, `Read` and `Close` are the sender's
    /// jobs, and `Begin` and `Store` the receiver's.
    pub(crate) fn on_job(&mut self, view: &View, job: &TransferJob) {
        let now = view.now;
        match job {
            TransferJob::Open { peer, .. } => {
                self.outgoing.insert(*peer, TransferProgress::new(now));
            }
            TransferJob::Read { peer, after, .. } => {
                let Some(progress) = self.outgoing.get_mut(peer) else { return };
                progress.revision = after.main;
                if progress.try_log(now) {
                    log::info!("{}", describe_sending(*peer, progress, view.storage.revision));
                }
            }
            TransferJob::Check { .. } | TransferJob::Verify { .. } => {}
            TransferJob::Close { peer } => self.finish_sending(*peer, now),
            TransferJob::Begin { .. } | TransferJob::BeginFresh { .. } => {
                log::info!("copying the cluster's data from the leader");
                self.incoming = Some(TransferProgress::new(now));
            }
            TransferJob::Store { piece, .. } => {
                // After a restart the transfer continues where it was.
                let progress = self.incoming.get_or_insert_with(|| TransferProgress::new(now));
                progress.records += piece.slice.records.len() as u64;
                progress.revision = piece.slice.next.main;
                if progress.try_log(now) {
                    log::info!("{}", describe_receiving(progress));
                }
            }
        }
    }

    fn finish_sending(&mut self, peer: NodeId, now: Instant) {
        let Some(progress) = self.outgoing.remove(&peer) else { return };

        let revision = progress.revision;
        if revision > Revision(0) {
            let took = now - progress.started_at;
            log::info!(
                "stopped sending the store to member {peer}, at revision {revision}, after \
                 {took:.1?}"
            );
        }
    }

    /// Reports that received records cannot be stored. `what` is the text of the store's error.
    pub(crate) fn on_disk_full(&mut self, what: String) {
        // Only the sender knows how much is still to come.
        let records = self.received().unwrap_or(0);
        let details = format!(
            "this member has too little free space for the cluster's store, after receiving \
             {records} records ({what})"
        );
        let fix = "free some space, or use a larger disk. The member needs somewhat more than the \
                   DB SIZE in `solder endpoint status --cluster`, and then continues automatically";

        let blocked = conditions::DISK_FULL.with(details, fix);
        log::error!("{blocked}");
        self.blocked = Some(blocked);
    }

    /// Tracks a job that the store worker has completed.
    pub(crate) fn on_done(&mut self, view: &View, done: &TransferDone) {
        if matches!(done, TransferDone::Overflowed { .. }) {
            self.abandon_incoming();
        }

        let is_incoming = matches!(
            done,
            TransferDone::Begun { .. }
                | TransferDone::Stored { .. }
                | TransferDone::Verifying { .. }
                | TransferDone::Finished { .. }
        );
        if is_incoming && self.blocked.is_some() {
            self.blocked = None;
            log::info!("there is free space again, so catching up continues");
        }

        if matches!(done, TransferDone::Rejected { .. }) {
            log::warn!("the partial copy of the store is from another history, so it starts again");
        }
        if matches!(done, TransferDone::Finished { .. }) {
            self.finish_receiving(view.now);
        }
    }

    pub(crate) fn abandon_incoming(&mut self) {
        self.incoming = None;
        self.blocked = None;
    }

    fn finish_receiving(&mut self, now: Instant) {
        let Some(progress) = self.incoming.take() else { return };

        let TransferProgress { started_at, records, revision, .. } = progress;
        let took = now - started_at;
        log::info!("caught up: {records} records, up to revision {revision}, in {took:.1?}");
    }
}

fn describe_sending(peer: NodeId, progress: &TransferProgress, newest: Revision) -> String {
    let percent = 100 * progress.revision.0.max(0) / newest.0.max(1);
    format!(
        "sending the store to member {peer}: revision {} of {newest} ({percent} %)",
        progress.revision
    )
}

fn describe_receiving(progress: &TransferProgress) -> String {
    format!(
        "catching up: received {} records so far, up to revision {}",
        progress.records, progress.revision
    )
}

/// The status.
impl Transfers {
    pub(crate) fn is_blocked(&self) -> bool {
        self.blocked.is_some()
    }

    /// Describes the running transfers for the status.
    pub(crate) fn conditions(&self, view: &View) -> Vec<Condition> {
        let mut found = Vec::new();

        if let Some(blocked) = &self.blocked {
            found.push(blocked.clone());
        }
        if let Some(progress) = &self.incoming {
            found.push(conditions::CATCHING_UP.with(describe_receiving(progress), ""));
        }
        for (&peer, progress) in &self.outgoing {
            let details = describe_sending(peer, progress, view.storage.revision);
            found.push(conditions::SENDING_STORE.with(details, ""));
        }

        found.into_iter().map(|condition| view.attribute_to(view.id(), condition)).collect()
    }
}
