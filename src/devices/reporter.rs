//! Tells the cluster of this board's devices: one transaction at a time, on a lease that ends with the board.

use std::{
    cell::Cell,
    rc::Rc,
    time::{Duration, Instant},
};

use futures_lite::future::or;

use super::{board::Board, budget::Budget, handle::Reported, own_device::Clock};
use crate::{
    logging,
    member::{LeaseNews, Member, OwnLease},
    signal::{Job, finished},
    types::{Command, Error, LeaseId, scaled},
};

/// Without its board, a device's state disappears after this time.
const LEASE: Duration = Duration::from_secs(60);

/// The pause after something has failed.
const RETRY: Duration = Duration::from_secs(1);

/// The end of a report, or of a renewal of the lease.
pub(super) enum Done {
    Reported { names: Vec<String>, result: Result<(), Error> },
    Leased(LeaseNews),
}

pub(super) struct Reporter {
    member: Member,
    budget: Budget,
    reported: Rc<Cell<Reported>>,
    lease: OwnLease,
    retry: Duration,
    reporting: Option<Job<Done>>,
}

impl Reporter {
    pub(super) fn new(member: Member, bytes_a_day: u64, reported: Rc<Cell<Reported>>) -> Reporter {
        reported.set(Reported { bytes: 0, bytes_a_day });
        Reporter {
            budget: Budget::new(bytes_a_day),
            reported,
            lease: OwnLease::new(member.clone(), scaled(LEASE)),
            retry: Duration::ZERO,
            reporting: None,
            member,
        }
    }

    /// The majority is back: there is no reason to wait any longer.
    pub(super) fn hurry(&mut self) {
        self.retry = Duration::ZERO;
        self.lease.hurry();
    }

    /// Begins what is due. Call it only with the majority.
    pub(super) fn start(&mut self, now: Duration, board: &mut Board) {
        // The list of lines alone needs no lease.
        let needs_lease = !board.is_empty();
        if needs_lease {
            self.lease.start();
        }
        let lease = if needs_lease { self.lease.id() } else { Some(LeaseId::NONE) };
        let Some(lease) = lease.filter(|_| self.reporting.is_none()) else { return };
        if now < self.ready(board) {
            return;
        }
        board.set_clock(clock(now));
        let Some(report) = board.report(now, lease) else { return };
        let was_exhausted = self.budget.is_exhausted(now);
        let bytes = self.budget.spend(now, report.bytes);
        self.reported.update(|reported| Reported { bytes: reported.bytes + bytes, ..reported });
        if self.budget.is_exhausted(now) && !was_exhausted {
            log::warn!(
                "the devices of this board report too often: to spare the cards, their changes are published more rarely from now on. \
                 See --device-report-bytes"
            );
        }
        let member = self.member.clone();
        self.reporting = Some(Box::pin(async move {
            let result = member.propose(Command::Txn(report.request)).await.map(drop);
            Done::Reported { names: report.names, result }
        }));
    }

    /// The next time at which `start` has something to report.
    pub(super) fn next(&self, board: &Board) -> Option<Duration> {
        // A job that runs ends by itself.
        let is_waiting =
            self.reporting.is_none() && (self.lease.id().is_some() || self.lease.due().is_some());
        let untold = board.untold().filter(|_| is_waiting)?;
        Some(untold.max(self.ready(board)))
    }

    /// What a client waits for is its own doing, and needs no budget.
    fn ready(&self, board: &Board) -> Duration {
        let ready = if board.is_awaited { self.budget.rested() } else { self.budget.ready() };
        ready.max(self.retry)
    }

    /// When the lease is to be renewed.
    pub(super) fn renew(&self) -> Option<Instant> {
        self.lease.due().filter(|_| self.lease.id().is_some())
    }

    pub(super) async fn done(&mut self) -> Done {
        let leased = async { Done::Leased(self.lease.news().await) };
        or(finished(&mut self.reporting), leased).await
    }

    pub(super) fn conclude(&mut self, now: Duration, done: Done, board: &mut Board) {
        match done {
            Done::Reported { result: Ok(()), .. } | Done::Leased(LeaseNews::Renewed) => {}
            Done::Leased(LeaseNews::New) => board.tell_all(),
            Done::Leased(LeaseNews::Failed) => self.retry = now + RETRY,
            Done::Reported { names, result: Err(error) } => {
                log::debug!("devices are reported later: {error}");
                board.tell_again(names);
                self.lease.failed(&error);
                self.retry = now + RETRY;
            }
        }
    }
}

/// `now`: on the clock of this board's devices.
pub(super) fn clock(now: Duration) -> Clock {
    Clock { zero_s: logging::now_s().map(|unix_s| unix_s as i64 - now.as_secs() as i64) }
}
