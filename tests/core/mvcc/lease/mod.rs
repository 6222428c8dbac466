//! Tests the lessor, which tracks the remaining time of each lease on the leader.
//!
//! The lessor has no clock and writes nothing itself. A test passes the current time to each call,
//! and `take_due` returns the commands that the leader should propose: a revocation for each
//! expired lease, and *checkpoints*. A checkpoint stores the remaining time of long leases, by
//! default every 300 seconds, so that a new leader does not restart them from their full TTL.

mod random;

use std::time::Duration;

use solder_base::types::{Command, Error, LeaseId, LeaseRemaining, Outcome, Revision, Term};
use solder_mvcc::lease::{self, LeaseChange, Lessor, Options, Renewal};

const TERM: Term = Term(3);
const A: LeaseId = LeaseId(1);
const B: LeaseId = LeaseId(2);
const C: LeaseId = LeaseId(3);
const D: LeaseId = LeaseId(4);

#[test]
fn revokes_a_lease_once_when_it_expires() {
    // A expires at 6 s, and B at 7 s. `deadline` is the next time at which a command is due.
    let mut lessor = leading_lessor();
    lessor.apply(&granted(A, 5), secs(1));
    lessor.apply(&granted(B, 4), secs(3));
    assert_eq!(lessor.ids(), [A, B]);
    assert_eq!(lessor.deadline(), Some(secs(6)));

    assert_eq!(lessor.take_due(secs(6) - Duration::from_nanos(1)), []);
    assert_eq!(lessor.take_due(secs(6)), [revoke(A)]);
    assert_eq!(lessor.take_due(secs(6)), []);
    assert_eq!(lessor.deadline(), Some(secs(7)));

    // Once the revocation is applied, only B is left, with one of its four seconds. `time_to_live`
    // returns the remaining time and the full TTL.
    lessor.apply(&LeaseChange::Revoked { id: A }, secs(6));
    assert_eq!(lessor.time_to_live(A, secs(6)), None);
    assert_eq!(lessor.time_to_live(B, secs(6)), Some((secs(1), 4)));
}

#[test]
fn retries_a_revocation_only_if_it_was_rejected() {
    let mut lessor = leading_lessor();
    lessor.apply(&granted(A, 5), secs(0));
    assert_eq!(lessor.take_due(secs(5)), [revoke(A)]);

    let retry_at = millis(5100);
    lessor.on_rejected(&revoke(A), retry_at);
    assert_eq!(lessor.take_due(retry_at - millis(1)), []);
    assert_eq!(lessor.deadline(), Some(retry_at));
    assert_eq!(lessor.take_due(retry_at), [revoke(A)]);

    // The outcome of the retry is unknown, so the lessor waits for it indefinitely.
    assert_eq!(lessor.take_due(secs(1000)), []);
    assert_eq!(lessor.deadline(), None);

    // The rejection of an earlier term's proposal says nothing about this one.
    lessor.on_rejected(&Command::LeaseRevoke { id: A, only_in: Some(Term(2)) }, secs(1001));
    assert_eq!(lessor.take_due(secs(2000)), []);
}

/// With the default options, the minimum TTL is 2 seconds.
#[test]
fn raises_a_short_ttl_to_the_minimum() {
    let lessor = leading_lessor();
    for requested in [-1, 0, 1, 2] {
        assert_eq!(lessor.granted_ttl_s(requested), 2);
    }
    assert_eq!(lessor.granted_ttl_s(3), 3);
}

/// The minimum is 1.5 election timeouts, rounded up to whole seconds.
#[test]
fn minimum_ttl_grows_with_the_election_timeout() {
    assert_eq!(lease::ttl_min_s(millis(100)), 1);
    assert_eq!(lease::ttl_min_s(millis(1000)), 2);
    assert_eq!(lease::ttl_min_s(millis(1400)), 3);
}

#[test]
fn regular_renewals_write_nothing() {
    let mut lessor = leading_lessor();
    lessor.apply(&granted(A, 5), secs(0));
    lessor.apply(&granted(B, 5000), secs(0));

    for now in (4..4000).step_by(4).map(secs) {
        assert_eq!(lessor.keep_alive(A, now), Renewal::Renewed(5));
        assert_eq!(lessor.keep_alive(B, now), Renewal::Renewed(5000));
        assert_eq!(lessor.take_due(now), []);
    }
    assert_eq!(lessor.keep_alive(LeaseId(9), secs(0)), Renewal::NotFound);
}

/// A client must not be told that its lease is alive while it may be revoked, or that it has ended
/// before the revocation is committed.
#[test]
fn does_not_renew_an_expired_lease() {
    let mut lessor = leading_lessor();
    lessor.apply(&granted(A, 5), secs(0));

    // The response is the same before and after the revocation is proposed.
    assert_eq!(lessor.keep_alive(A, secs(5)), Renewal::Expiring);
    assert_eq!(lessor.take_due(secs(5)), [revoke(A)]);
    assert_eq!(lessor.keep_alive(A, secs(5)), Renewal::Expiring);
    assert!(lessor.is_expiring(A, secs(5)));

    // A former leader leaves the decision to its successor.
    lessor.demote();
    assert!(!lessor.is_expiring(A, secs(5)));
    assert_eq!(lessor.keep_alive(A, secs(5)), Renewal::NotLeader);
    assert_eq!(lessor.take_due(secs(9)), []);
    assert_eq!(lessor.deadline(), None);
}

#[test]
fn checkpoints_long_leases_in_batches() {
    let mut lessor = leading_lessor();
    lessor.apply(&granted(A, 300), secs(0));
    lessor.apply(&granted(B, 1000), secs(10));
    lessor.apply(&granted(C, 2000), secs(60));
    lessor.apply(&granted(D, 3000), secs(100));

    // Only a lease that lasts longer than the interval of 300 s gets a checkpoint, so A does not.
    assert_eq!(lessor.take_due(secs(300)), [revoke(A)]);

    // B is due at 310 s. A checkpoint also takes the leases that are due in the next 60 s. That
    // includes C (360 s), but not D (400 s).
    assert_eq!(lessor.deadline(), Some(secs(310)));
    let first = checkpoint(&[(B, 700), (C, 1750)]);
    assert_eq!(lessor.take_due(secs(310)), std::slice::from_ref(&first));
    assert_eq!(lessor.deadline(), Some(secs(400)));
    lessor.apply(&checkpointed(&first), secs(311));

    // D has 2699.5 s left. Rounding up ensures that a lease never expires early.
    assert_eq!(lessor.take_due(millis(400_500)), [checkpoint(&[(D, 2700)])]);

    // One interval later, B and C get their next checkpoint. They expire at 1010 s and 2060 s.
    assert_eq!(lessor.take_due(secs(611)), [checkpoint(&[(B, 399), (C, 1449)])]);
}

/// Otherwise, a new leader would resume from the stored 700 s, although the client was promised
/// 1000 s. `NeedsCheckpoint` holds the TTL, and the command that must be applied before the reply.
#[test]
fn renewal_after_a_checkpoint_must_reset_the_stored_time() {
    let reduced = checkpoint(&[(A, 700)]);
    let reset = checkpoint(&[(A, 1000)]);
    let needs_reset = Renewal::NeedsCheckpoint(1000, reset.clone());

    let mut lessor = leading_lessor();
    lessor.apply(&granted(A, 1000), secs(0));
    assert_eq!(lessor.take_due(secs(300)), std::slice::from_ref(&reduced));

    // The checkpoint counts as soon as it is proposed, because it may be committed at any time.
    assert_eq!(lessor.keep_alive(A, secs(301)), needs_reset);
    lessor.apply(&checkpointed(&reduced), secs(302));
    assert_eq!(lessor.keep_alive(A, secs(302)), needs_reset);

    // Each of the two renewals returned a reset. Once both are applied, renewals need no write.
    lessor.apply(&checkpointed(&reset), secs(303));
    lessor.apply(&checkpointed(&reset), secs(303));
    assert_eq!(lessor.keep_alive(A, secs(304)), Renewal::Renewed(1000));

    // A rejected checkpoint is retried, and needs no reset. `on_rejected` takes the time of the
    // retry, not the current time, so the renewal comes while the second retry is still waiting.
    assert_eq!(lessor.take_due(secs(604)), std::slice::from_ref(&reduced));
    lessor.on_rejected(&reduced, millis(604_100));
    assert_eq!(lessor.take_due(millis(604_100)), std::slice::from_ref(&reduced));
    lessor.on_rejected(&reduced, millis(604_200));
    assert_eq!(lessor.keep_alive(A, millis(604_150)), Renewal::Renewed(1000));
}

#[test]
fn new_leader_resumes_from_the_checkpoints() {
    // Each lease is restored with its TTL and its checkpoint. A follower runs no timers.
    let mut lessor = Lessor::new(Options::default());
    lessor.restore([(A, 5, None), (B, 1000, Some(7)), (C, 6, Some(100))]);
    assert_eq!(lessor.take_due(secs(50)), []);
    assert_eq!(lessor.deadline(), None);

    lessor.promote(TERM, secs(100));
    assert_eq!(lessor.ids(), [A, C, B], "in order of expiry");
    assert_eq!(lessor.time_to_live(A, secs(100)), Some((secs(5), 5)));
    assert_eq!(lessor.time_to_live(B, secs(100)), Some((secs(7), 1000)));
    assert_eq!(lessor.time_to_live(C, secs(100)), Some((secs(6), 6)), "at most the full TTL");

    // Each new term restarts the timers.
    lessor.promote(TERM.next(), secs(103));
    assert_eq!(lessor.deadline(), Some(secs(108)));
}

#[test]
fn revokes_at_most_a_thousand_leases_per_second() {
    let mut lessor = leading_lessor();
    for id in 1..=2500 {
        lessor.apply(&granted(LeaseId(id), 10), secs(0));
    }

    let mut now = secs(10);
    let mut revoked = 0;
    while let Some(deadline) = lessor.deadline() {
        now = now.max(deadline);
        let batch = lessor.take_due(now);
        assert!((1..=100).contains(&batch.len()), "{} revocations at {now:?}", batch.len());
        revoked += batch.len();
    }

    // That is 25 batches, 100 ms apart.
    assert_eq!(revoked, 2500);
    assert_eq!(now, secs(10) + millis(2400));
}

#[test]
fn handles_the_maximum_number_of_leases() {
    /// The most leases that a store accepts.
    const COUNT: i64 = 65_536;
    let ttl_s = |id: i64| 100 + id % 1000;
    let mut lessor = Lessor::new(Options::default());
    lessor.restore((1..=COUNT).map(|id| (LeaseId(id), ttl_s(id), None)));
    lessor.promote(TERM, secs(0));

    for id in 1..=COUNT {
        assert!(matches!(lessor.keep_alive(LeaseId(id), secs(50)), Renewal::Renewed(_)));
    }
    // The shortest TTL is 100 s, and all leases were renewed at 50 s.
    assert_eq!(lessor.deadline(), Some(secs(150)));
    assert_eq!(lessor.ids().len(), COUNT as usize);

    // 300 s later, one batch of 100 revocations is due, and a checkpoint for each 1000 long leases.
    let long_leases = (1..=COUNT).filter(|&id| ttl_s(id) > 300).count();
    assert_eq!(lessor.take_due(secs(350)).len(), 100 + long_leases.div_ceil(1000));
}

#[test]
fn derives_lease_changes_from_applied_commands() {
    let revision = Revision(1);
    let change =
        |command: &Command, outcome| LeaseChange::from_applied(&command.encode(), &outcome);

    let grant = Command::LeaseGrant { id: A, ttl_s: 2 };
    let outcome = Outcome::LeaseGranted { revision, id: A, ttl_s: 2 };
    assert_eq!(change(&grant, outcome), Some(granted(A, 2)));

    let outcome = Outcome::LeaseRevoked { revision };
    assert_eq!(change(&revoke(A), outcome), Some(LeaseChange::Revoked { id: A }));

    let command = checkpoint(&[(A, 2)]);
    let outcome = Outcome::LeasesCheckpointed { revision };
    assert_eq!(change(&command, outcome), Some(checkpointed(&command)));

    assert_eq!(change(&revoke(A), Outcome::Rejected(Error::LeaseNotFound)), None);
}

/// Returns a lessor that became the leader in `TERM` at time zero. Its commands carry `only_in:
/// Some(TERM)`, so that the store rejects them in any other term.
fn leading_lessor() -> Lessor {
    let mut lessor = Lessor::new(Options::default());
    lessor.promote(TERM, secs(0));
    lessor
}

fn secs(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

fn millis(milliseconds: u64) -> Duration {
    Duration::from_millis(milliseconds)
}

/// Returns the change that results from applying a grant. The lease's timer starts at the time that
/// the test passes to `Lessor::apply`.
fn granted(id: LeaseId, ttl_s: i64) -> LeaseChange {
    LeaseChange::Granted { id, ttl_s }
}

fn revoke(id: LeaseId) -> Command {
    Command::LeaseRevoke { id, only_in: Some(TERM) }
}

/// Returns the command that stores the remaining seconds of these leases.
fn checkpoint(leases: &[(LeaseId, i64)]) -> Command {
    let leases = leases.iter().map(|&(id, remaining_s)| LeaseRemaining { id, remaining_s });
    Command::LeaseCheckpoint { leases: leases.collect(), only_in: Some(TERM) }
}

/// Returns the change that results from applying a checkpoint command.
fn checkpointed(command: &Command) -> LeaseChange {
    match command {
        Command::LeaseCheckpoint { leases, .. } => LeaseChange::Checkpointed(leases.clone()),
        other => panic!("{other:?} is not a checkpoint"),
    }
}
