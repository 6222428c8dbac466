//! Granting, renewing and expiring leases on a single member, in real time.
//!
//! `with_member` runs a member for the length of a closure, and then drops it as in a crash. An
//! empty store is at revision 1. Puts and deletes create revisions, but granting a lease does not.
//! `list` returns the leases in the order in which they expire.

use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use async_io::Timer;
use solder_base::types::{
    Command, Error, KeyRange, KeyRev, LeaseId, Outcome, PutRequest, Revision,
};
use solder_datadir::board::Options;
use solder_member::RunningMember;
use tempfile::tempdir;
use test_support::runtime::{eventually_within, sleep_ms, spawn};

use super::fixture::{
    get, options, proposals_committed, put_request, wait_for_startup_writes, with_member,
    with_new_member,
};
use super::watch_fixture::{Event, events_up_to_revision, from_now, start_watch};

/// The time in which leases of a few seconds must have expired.
const EXPIRY_TIMEOUT: Duration = Duration::from_secs(20);

/// Lowers the minimum TTL to one second. It is 1.5 election timeouts, rounded up.
fn short_ttl_options(dir: impl AsRef<Path>) -> Options {
    let mut options = options(dir);
    options.timing.election = Duration::from_millis(500);
    options
}

/// Grants a lease with an ID that the member chooses.
async fn grant_with_ttl_s(member: &RunningMember, ttl_s: i64) -> LeaseId {
    let (id, granted_ttl_s) = member.leases().grant(LeaseId::NONE, ttl_s).await.unwrap();
    assert!(id.0 > 0);
    assert_eq!(granted_ttl_s, ttl_s);
    id
}

async fn put_with_lease(member: &RunningMember, key: &str, lease: LeaseId) {
    let request = PutRequest { lease, ..put_request(key, "v") };
    member.propose(Command::Put(request)).await.unwrap();
}

/// Returns the remaining TTL, or `None` if the lease does not exist.
async fn remaining_s(member: &RunningMember, lease: LeaseId) -> Option<i64> {
    let with_keys = false;
    let status = member.leases().time_to_live(lease, with_keys).await.unwrap();
    status.map(|status| status.ttl_s)
}

#[test]
fn zero_ttl_is_raised_to_the_minimum() {
    let dir = tempdir().unwrap();
    with_member(short_ttl_options(&dir), async |member| {
        let (id, granted_ttl_s) = member.leases().grant(LeaseId::NONE, 0).await.unwrap();

        assert!(id.0 > 0);
        assert_eq!(granted_ttl_s, 1);
    });
}

#[test]
#[ignore = "slow"]
fn expired_lease_deletes_its_keys() {
    let dir = tempdir().unwrap();
    with_member(short_ttl_options(&dir), async |member| {
        let mut stream = start_watch(&member, from_now(KeyRange::all()));
        let requested_at = Instant::now();
        let lease = grant_with_ttl_s(&member, 5).await;
        put_with_lease(&member, "b", lease).await;
        put_with_lease(&member, "a", lease).await;

        // The remaining TTL is rounded down.
        let with_keys = true;
        let status = member.leases().time_to_live(lease, with_keys).await.unwrap().unwrap();
        let elapsed_s = requested_at.elapsed().as_secs() as i64;
        assert!((4 - elapsed_s..=4).contains(&status.ttl_s), "{} s are left", status.ttl_s);
        assert_eq!(status.granted_ttl_s, 5);
        assert_eq!(status.keys, vec!["a".into(), "b".into()]);

        // The puts created revisions 2 and 3. The expiry deletes both keys in revision 4, in key
        // order.
        let events = events_up_to_revision(&mut stream, 4).await;
        assert!(requested_at.elapsed() >= Duration::from_secs(5), "the lease expired early");
        assert!(events.ends_with(&[
            Event { rev: KeyRev::new(4, 0), key: "a".into(), value: None },
            Event { rev: KeyRev::new(4, 1), key: "b".into(), value: None },
        ]));

        assert_eq!(remaining_s(&member, lease).await, None);
        assert_eq!(member.leases().keep_alive(lease).await, Ok(None));
        assert_eq!(member.leases().revoke(lease).await, Err(Error::LeaseNotFound));
    });
}

#[test]
#[ignore = "slow"]
fn keep_alive_extends_a_lease_without_writing() {
    let dir = tempdir().unwrap();
    with_member(short_ttl_options(&dir), async |member| {
        wait_for_startup_writes(&member).await;
        let long = grant_with_ttl_s(&member, 1000).await;
        let short = grant_with_ttl_s(&member, 4).await;
        put_with_lease(&member, "a", short).await;
        let committed_before = proposals_committed(&member);

        // Renew for six seconds, which is longer than the short TTL.
        for _ in 0..24 {
            sleep_ms(250).await;
            assert_eq!(member.leases().keep_alive(short).await, Ok(Some(4)));
            assert_eq!(member.leases().keep_alive(long).await, Ok(Some(1000)));
        }
        assert_eq!(proposals_committed(&member), committed_before);
        assert_eq!(member.leases().list().await, Ok(vec![short, long]));
        assert_eq!(get(&member, "a").await.as_deref(), Some("v"));

        member.leases().revoke(short).await.unwrap();
        assert_eq!(member.leases().list().await, Ok(vec![long]));
        assert_eq!(get(&member, "a").await, None);
    });
}

/// A checkpoint writes the remaining TTL of a long lease to the WAL, so that a restart does not
/// reset the lease to its full TTL.
#[test]
#[ignore = "slow"]
fn restart_resumes_leases_from_their_checkpoints() {
    let dir = tempdir().unwrap();
    let mut options = short_ttl_options(&dir);
    options.limits.lease.checkpoint_interval = Duration::from_secs(5);
    // By default, a checkpoint also includes the leases whose checkpoints are due soon.
    options.limits.lease.checkpoint_window = Duration::ZERO;

    let leases = with_member(options.clone(), async |member| grant_and_checkpoint(&member).await);
    // Downtime must not count against a TTL.
    thread::sleep(Duration::from_secs(1));

    with_member(options, async |member| {
        let short_s = remaining_s(&member, leases.short).await.unwrap();
        let checkpointed_s = remaining_s(&member, leases.checkpointed).await.unwrap();
        let renewed_s = remaining_s(&member, leases.renewed).await.unwrap();
        // A lease without a checkpoint restarts with its full TTL, and so does the renewed lease.
        // Each range allows a few seconds for a slow start.
        assert!((3..=5).contains(&short_s), "{short_s}");
        assert!((92..=95).contains(&checkpointed_s), "{checkpointed_s}");
        assert!((97..=100).contains(&renewed_s), "{renewed_s}");

        eventually_within(EXPIRY_TIMEOUT, "the short lease expires", async || {
            remaining_s(&member, leases.short).await.is_none()
        })
        .await;
    });
}

struct CheckpointLeases {
    /// A TTL of 5 s, and no checkpoint.
    short: LeaseId,
    /// A TTL of 100 s, with a checkpoint at 95 s.
    checkpointed: LeaseId,
    /// A TTL of 100 s, renewed after its checkpoint.
    renewed: LeaseId,
}

async fn grant_and_checkpoint(member: &RunningMember) -> CheckpointLeases {
    let checkpointed = grant_with_ttl_s(member, 100).await;
    let renewed = grant_with_ttl_s(member, 100).await;
    let also_renewed = grant_with_ttl_s(member, 100).await;
    // The short lease comes last, so that the syncs of the other grants do not use up its TTL.
    let short = grant_with_ttl_s(member, 5).await;
    let granted_at = Instant::now();
    // Keep the short lease alive until the first checkpoint, after five seconds.
    for second in 1..=5 {
        Timer::at(granted_at + Duration::from_secs(second)).await;
        assert_eq!(member.leases().keep_alive(short).await, Ok(Some(5)));
    }

    // Renew halfway between the first and second checkpoint. This needs one write, which clears the
    // checkpoints of both leases.
    Timer::at(granted_at + Duration::from_millis(7500)).await;
    let committed_before = proposals_committed(member);
    let ttls = member.leases().keep_all_alive(&[also_renewed, renewed]).await;
    assert_eq!(ttls, Ok(vec![Some(100); 2]));
    assert_eq!(proposals_committed(member), committed_before + 1);

    CheckpointLeases { short, checkpointed, renewed }
}

#[test]
fn grant_validates_the_id_and_the_ttl() {
    /// The longest TTL that etcd accepts.
    const TTL_MAX_S: i64 = 9_000_000_000;
    with_new_member(async |member| {
        assert_eq!(member.leases().grant(LeaseId(-5), 60).await, Ok((LeaseId(-5), 60)));
        assert_eq!(member.leases().grant(LeaseId(-5), 60).await, Err(Error::LeaseExists));

        let too_long = member.leases().grant(LeaseId(6), TTL_MAX_S + 1).await;
        assert_eq!(too_long, Err(Error::LeaseTtlTooLarge));
        assert_eq!(member.leases().grant(LeaseId(7), TTL_MAX_S).await, Ok((LeaseId(7), TTL_MAX_S)));

        // The shortest lease comes last, so that it cannot expire during another sync.
        // A negative TTL is raised to the minimum, which is 2 s with the default election timeout.
        assert_eq!(member.leases().grant(LeaseId(6), -1).await, Ok((LeaseId(6), 2)));
        assert_eq!(member.leases().list().await, Ok(vec![LeaseId(6), LeaseId(-5), LeaseId(7)]));

        // Revoking a lease without keys creates no revision.
        let revoke = Command::LeaseRevoke { id: LeaseId(-5), only_in: None };
        let applied = member.propose(revoke).await.unwrap();
        assert!(matches!(applied.outcome, Outcome::LeaseRevoked { revision: Revision(1) }));
    });
}

#[test]
#[ignore = "slow"]
fn a_thousand_leases_expire() {
    let dir = tempdir().unwrap();
    with_member(short_ttl_options(&dir), async |member| {
        let mut grants = Vec::new();
        for _ in 0..1000 {
            let member = member.clone();
            grants.push(spawn(async move { grant_with_ttl_s(&member, 1).await }));
        }
        for task in grants {
            task.await;
        }

        eventually_within(EXPIRY_TIMEOUT, "all leases expire", async || {
            member.leases().list().await.unwrap().is_empty()
        })
        .await;
    });
}
