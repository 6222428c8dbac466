//! A cluster that several boards form together, seen from the first of them.

use std::time::{Duration, Instant};

use async_io::Timer;
use futures_lite::future::zip;
use solder_base::types::{
    AutopilotChange, Command, Error, Forming, KeyRange, LeaseId, PutRequest, RangeRequest,
    Revision, TxnOp, TxnRequest,
};
use solder_node::board::{Bootstrap, Formation, Options};
use solder_node::member::{ClusterSettingsChange, Member};

use super::fixture::{get, options, put, with};

const MISSING: Error = Error::StillForming { missing: 1, size: 2 };

fn founder(dir: &std::path::Path) -> Options {
    let autopilot = AutopilotChange {
        voters_max: Some(5),
        replace_after_s: Some(60),
        learners_max: Some(100),
        forming: Some(Forming::Boards(2)),
    };

    let mut options = options(dir);
    options.membership.autopilot = Some(autopilot);
    options.timing.heartbeat = Duration::from_millis(20);
    options.timing.election = Duration::from_millis(200);
    options
}

async fn txn(member: &Member, op: TxnOp) -> Result<(), Error> {
    let txn = TxnRequest { success: vec![op], ..TxnRequest::default() };
    member.propose(Command::Txn(txn)).await.map(drop)
}

async fn refuses_writes(member: &Member) {
    // Each write waits two seconds for the missing board, so they run concurrently.
    let plain_put = async { assert_eq!(put(member, "a", "1").await, Err(MISSING)) };
    let compaction = async { assert_eq!(member.compact(Revision(1), false).await, Err(MISSING)) };
    let grant = async { assert_eq!(member.leases().grant(LeaseId(7), 60).await, Err(MISSING)) };
    let op = TxnOp::Put(PutRequest { key: "a".into(), ..PutRequest::default() });
    let transaction = async { assert_eq!(txn(member, op).await, Err(MISSING)) };
    Box::pin(zip(zip(plain_put, compaction), zip(grant, transaction))).await;

    // Reads are answered.
    assert_eq!(get(member, "a").await, None);
    let op = TxnOp::Range(RangeRequest { range: KeyRange::single("a"), ..RangeRequest::default() });
    assert_eq!(txn(member, op).await, Ok(()));
    assert_eq!(member.header().revision, Revision(1));
}

#[test]
fn no_write_is_acknowledged_before_all_have_joined() {
    let dir = tempfile::tempdir().unwrap();
    with(founder(dir.path()), |member, _| async move { refuses_writes(&member).await });
    // The same after a restart. Waiting writes are done once the boards that have joined are
    // enough.
    with(founder(dir.path()), |member, executor| async move {
        refuses_writes(&member).await;
        let late = member.clone();
        let late = executor.spawn(async move { put(&late, "a", "1").await });
        // A board that was added and never connected does not count as joined.
        member.membership().add(vec!["http://10.0.0.2:2380".into()], true).await.unwrap();
        assert_eq!(late.await, Err(MISSING));
        let late = member.clone();
        let late = executor.spawn(async move { put(&late, "a", "1").await });
        member.membership().change_cluster_settings(of(1)).await.unwrap();
        assert_eq!(late.await, Ok(Revision(2)));
        assert_eq!(put(&member, "a", "2").await, Ok(Revision(3)));
    });
    with(founder(dir.path()), |member, _| async move {
        assert_eq!(put(&member, "a", "3").await, Ok(Revision(4)));
        let settings = member.membership().cluster_settings().await.unwrap();
        assert_eq!(
            (settings.voters_max, settings.replace_after_s, settings.learners_max),
            (5, 60, 100)
        );
    });
}

async fn has_token(member: &Member, token: &str) -> bool {
    member
        .joining()
        .invitations()
        .await
        .expect("it serves")
        .iter()
        .any(|invitee| invitee.id == token)
}

fn of(size: u32) -> ClusterSettingsChange {
    ClusterSettingsChange { size: Some(size), ..ClusterSettingsChange::default() }
}

/// The boards may be switched on weeks apart. The token's lifetime begins when the last one has
/// joined.
#[test]
fn a_token_does_not_expire_before_all_have_joined() {
    let dir = tempfile::tempdir().unwrap();
    let (token, ttl) = ("ab".repeat(16), Duration::from_secs(2));
    let formation =
        Formation { token: token.clone(), size: 3, key: "key".into(), hardware_id: "board".into() };
    let mut options = founder(dir.path());
    options.start = Bootstrap::Discovery(formation.clone());
    options.membership.founding_ttl_s = ttl.as_secs() as i64;
    options.membership.autopilot = None;
    for life in 0..2 {
        let (token, formation) = (&token, &formation);
        with(options.clone(), |member, _| async move {
            member.joining().start_formation(formation, [7; 16]).await;
            Timer::after(3 * ttl).await;
            assert!(has_token(&member, token).await, "in life {life} it has ended");
        });
    }
    with(options, |member, _| async move {
        // An operator has fewer boards than planned, and lowers the size.
        let refused = |given| Err(Error::OutOfRange { name: "size", given, least: 1, most: 3 });
        assert_eq!(member.membership().change_cluster_settings(of(4)).await.map(drop), refused(4));
        assert_eq!(member.membership().change_cluster_settings(of(2)).await.map(drop), Ok(()));
        assert_eq!(put(&member, "a", "1").await, Err(MISSING));
        assert_eq!(member.membership().change_cluster_settings(of(1)).await.map(drop), Ok(()));
        assert!(put(&member, "a", "1").await.is_ok());
        assert_eq!(
            member.membership().change_cluster_settings(of(1)).await.map(drop),
            Err(Error::AlreadyFormed)
        );
        let begun = Instant::now();
        while has_token(&member, &token).await {
            assert!(begun.elapsed() < 10 * ttl, "it does not end");
            Timer::after(ttl / 10).await;
        }
    });
}

#[test]
fn roles_have_reasons() {
    let dir = tempfile::tempdir().unwrap();
    with(founder(dir.path()), |member, _| async move {
        // The settings of a new cluster are written in its first moments.
        while member.membership().cluster_settings().await.unwrap().voters_max == 0 {
            async_io::Timer::after(Duration::from_millis(10)).await;
        }
        let (added, _) =
            member.membership().add(vec!["http://10.0.0.2:2380".into()], true).await.unwrap();
        // A new leader gives the others time to answer.
        let mut whys = Vec::new();
        while !whys.last().is_some_and(|why: &String| why.starts_with("learner: not reached for "))
        {
            async_io::Timer::after(Duration::from_millis(50)).await;
            let roles = member.membership().roles().await.unwrap();
            let role = roles.into_iter().find(|role| role.id == added.id);
            assert!(role.as_ref().is_none_or(|role| role.since_s > 0));
            whys.extend(role.map(|role| role.why));
        }
        // On a busy machine the leader may no longer be new.
        let awaited = "learner: no answer yet: the leader was just elected";
        assert!(whys.len() == 1 || whys[0] == awaited, "{whys:?}");
    });
    let plain = tempfile::tempdir().unwrap();
    with(options(plain.path()), |member, _| async move {
        assert_eq!(member.membership().roles().await, Ok(Vec::new()));
    });
}
