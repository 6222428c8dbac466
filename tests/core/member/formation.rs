//! The first member (the founder) of a cluster that is still forming.
//!
//! A cluster that is created with a size rejects writes until that many boards have joined. No
//! other board ever starts in these tests. They complete the formation by lowering the size to 1.
//!
//! The autopilot is the part of the leader that decides which members vote. A learner is a member
//! that does not vote. `roles` reports the autopilot's reason for each member's role. `with_member`
//! runs the founder for the length of a closure, so a second call is a restart.

use std::path::Path;
use std::time::Duration;

use async_io::Timer;
use futures_lite::future::zip;
use solder_base::types::{
    AutopilotChange, Command, Error, Forming, KeyRange, LeaseId, Revision, TxnOp, TxnRequest,
};
use solder_datadir::board::{Bootstrap, Formation, Options};
use solder_event_loop::ClusterSettingsChange;
use solder_member::RunningMember;
use tempfile::tempdir;
use test_support::runtime::{eventually, eventually_within};

use super::fixture::{
    Role, add_absent_member, compact, get, options, put, put_request, range_request, spawn_put,
    with_member, with_new_member,
};

/// The error for a write while the cluster's size is 2, and only the founder has joined.
const STILL_FORMING: Error = Error::StillForming { missing: 1, size: 2 };

/// Returns the options of the founder of a cluster of two boards.
/// The other autopilot settings are arbitrary. A test checks that they survive a restart.
fn founder_options(dir: impl AsRef<Path>) -> Options {
    let mut options = options(dir);
    options.membership.autopilot = Some(AutopilotChange {
        voters_max: Some(5),
        replace_after_s: Some(60),
        learners_max: Some(100),
        forming: Some(Forming::Boards(2)),
    });
    options.timing.heartbeat = Duration::from_millis(20);
    options.timing.election = Duration::from_millis(200);
    options
}

async fn set_cluster_size(member: &RunningMember, size: u32) -> Result<(), Error> {
    let change = ClusterSettingsChange { size: Some(size), ..ClusterSettingsChange::default() };
    member.membership().change_cluster_settings(change).await.map(drop)
}

async fn txn(member: &RunningMember, op: TxnOp) -> Result<(), Error> {
    let txn = TxnRequest { success: vec![op], ..TxnRequest::default() };
    member.propose(Command::Txn(txn)).await.map(drop)
}

async fn assert_read_only(member: &RunningMember) {
    // Each write waits two seconds for the missing board, so they run concurrently.
    let plain_put = async { assert_eq!(put(member, "a", "1").await, Err(STILL_FORMING)) };
    let compaction = async { assert_eq!(compact(member, Revision(1)).await, Err(STILL_FORMING)) };
    let grant = async {
        assert_eq!(member.leases().grant(LeaseId(7), 60).await, Err(STILL_FORMING));
    };
    let write = TxnOp::Put(put_request("a", ""));
    let transaction = async { assert_eq!(txn(member, write).await, Err(STILL_FORMING)) };
    Box::pin(zip(zip(plain_put, compaction), zip(grant, transaction))).await;

    assert_eq!(get(member, "a").await, None);
    let read = TxnOp::Range(range_request(KeyRange::single("a")));
    assert_eq!(txn(member, read).await, Ok(()));
    assert_eq!(member.header().revision, Revision(1));
}

#[test]
#[ignore = "slow"]
fn rejects_writes_until_all_boards_have_joined() {
    let dir = tempdir().unwrap();
    with_member(founder_options(&dir), async |member| assert_read_only(&member).await);

    // The cluster is still forming after a restart.
    with_member(founder_options(&dir), async |member| {
        assert_read_only(&member).await;

        // A board that was added but never connected does not count as joined.
        let waiting_put = spawn_put(&member, "a", "1");
        add_absent_member(&member, Role::Learner).await;
        assert_eq!(waiting_put.await, Err(STILL_FORMING));

        // A waiting write succeeds as soon as the formation is complete.
        let waiting_put = spawn_put(&member, "a", "1");
        set_cluster_size(&member, 1).await.unwrap();
        assert_eq!(waiting_put.await, Ok(Revision(2)));
        assert_eq!(put(&member, "a", "2").await, Ok(Revision(3)));
    });

    // The cluster stays formed after a restart, and has kept its other settings.
    with_member(founder_options(&dir), async |member| {
        assert_eq!(put(&member, "a", "3").await, Ok(Revision(4)));

        let settings = member.membership().cluster_settings().await.unwrap();
        assert_eq!(settings.voters_max, 5);
        assert_eq!(settings.replace_after_s, 60);
        assert_eq!(settings.learners_max, 100);
    });
}

/// Returns whether boards can still join with `token`. The cluster stores a discovery token as an
/// invitation, which is a permission to join.
async fn has_invitation(member: &RunningMember, token: &str) -> bool {
    let invitations = member.joining().invitations().await.unwrap();
    invitations.iter().any(|invitation| invitation.id == token)
}

/// Boards may be switched on weeks apart, so the token's TTL starts when the last one has joined.
#[test]
#[ignore = "slow"]
fn discovery_token_expires_only_after_all_boards_have_joined() {
    const TTL: Duration = Duration::from_secs(2);
    let token = "ab".repeat(16);
    // `key` and `hardware_id` stand for hashes of the founder's public key and hardware ID. Their
    // values do not matter here.
    let formation = Formation {
        token: token.clone(),
        size: 3,
        ttl_s: TTL.as_secs() as i64,
        key: "key".into(),
        hardware_id: "board".into(),
    };
    let dir = tempdir().unwrap();
    let mut options = founder_options(&dir);
    options.start = Bootstrap::Discovery(formation.clone());
    // This removes the size of 2, which is for a board that founds a cluster alone. With a
    // discovery token, the size comes from `formation`.
    options.membership.autopilot = None;

    for start in ["first start", "restart"] {
        with_member(options.clone(), async |member| {
            // This stores the token as an invitation.
            let secret = [7; 16];
            member.joining().start_formation(&formation, secret).await;
            Timer::after(3 * TTL).await;
            assert!(has_invitation(&member, &token).await, "the token expired after the {start}");
        });
    }

    with_member(options, async |member| {
        lower_size_from_three_to_one(&member).await;

        eventually_within(10 * TTL, "the token expires", async || {
            !has_invitation(&member, &token).await
        })
        .await;
    });
}

/// Completes the formation by lowering its size, as if fewer boards were available than planned.
async fn lower_size_from_three_to_one(member: &RunningMember) {
    // The size can only be lowered.
    let too_large = Error::OutOfRange { name: "size", given: 4, least: 1, most: 3 };
    assert_eq!(set_cluster_size(member, 4).await, Err(too_large));

    assert_eq!(set_cluster_size(member, 2).await, Ok(()));
    assert_eq!(put(member, "a", "1").await, Err(STILL_FORMING));

    assert_eq!(set_cluster_size(member, 1).await, Ok(()));
    put(member, "a", "1").await.unwrap();
    assert_eq!(set_cluster_size(member, 1).await, Err(Error::AlreadyFormed));
}

#[test]
fn roles_explain_why_an_unreachable_member_is_a_learner() {
    // A new leader gives the other members time to respond before it calls them unreachable.
    const NEW_LEADER_REASON: &str = "learner: no answer yet: the leader was just elected";
    const UNREACHABLE_PREFIX: &str = "learner: not reached for ";

    let dir = tempdir().unwrap();
    with_member(founder_options(&dir), async |member| {
        // `voters_max` is 0 until the founder has written the value from `founder_options`.
        eventually("the founder has written the cluster settings", async || {
            member.membership().cluster_settings().await.unwrap().voters_max > 0
        })
        .await;
        let learner = add_absent_member(&member, Role::Learner).await;

        let mut reasons = Vec::new();
        eventually("the learner is reported as unreachable", async || {
            let roles = member.membership().roles().await.unwrap();
            let Some(role) = roles.iter().find(|role| role.id == learner) else { return false };
            // This is the Unix time at which the member got its role, or 0 if that is unknown.
            assert!(role.since_s > 0);
            reasons.push(role.why.clone());
            role.why.starts_with(UNREACHABLE_PREFIX)
        })
        .await;

        // On a busy machine, the leader may no longer be new at the first check.
        assert!(reasons.len() == 1 || reasons[0] == NEW_LEADER_REASON, "{reasons:?}");
    });
}

/// The default options have no autopilot: an operator chooses the voters.
#[test]
fn roles_are_empty_without_autopilot() {
    with_new_member(async |member| {
        assert_eq!(member.membership().roles().await, Ok(Vec::new()));
    });
}
