//! A board with a small quota and a small memory map, among boards with large ones.

use std::time::Duration;

use solder_base::signal::join_all;
use solder_base::types::{AlarmAction, AlarmKind, AlarmRequest, Error, NodeId, Revision};
use solder_client::rpc::Condition;
use solder_client::rpc::conditions::{
    ALARM_NOSPACE, Code, DISK_FULL, MAP_FULL, QUOTA_EXCEEDED, QUOTA_NEARLY_FULL,
};
use solder_member::RunningMember;
use test_support::runtime::{eventually, run, within};

use super::boards::{Board, start_voters};
use super::fixture::{compact, compact_physically, delete_all, get, put};

const SMALL: &str = "zero";
const QUOTA_BYTES: usize = 1 << 20;
const MAP_BYTES: usize = 4 << 20;
const VALUE_BYTES: usize = 60_000;

fn small_board() -> Board {
    let mut board = Board::new(SMALL);
    let storage = &mut board.options.storage;
    storage.quota_bytes = QUOTA_BYTES as u64;
    storage.lmdb.map_bytes_max = MAP_BYTES as u64;
    storage.lmdb.headroom_bytes = 512 << 10;
    storage.store.pending_bytes_max = 256 << 10;
    board
}

fn two_large_and_one_small() -> [Board; 3] {
    [Board::new("a"), Board::new("b"), small_board()]
}

/// Adds about this many bytes to the history.
async fn write(member: &RunningMember, bytes: usize) -> Result<(), Error> {
    let value = "v".repeat(VALUE_BYTES);
    for number in 0..bytes / VALUE_BYTES {
        put(member, &format!("key{number}"), &value).await?;
    }
    Ok(())
}

/// The least that an operator can do: no physical compaction, and no defragmentation.
async fn delete_and_compact(member: &RunningMember) {
    member.propose(delete_all()).await.unwrap();
    compact(member, member.header().revision).await.unwrap();
}

async fn disarm(via: &RunningMember, member: NodeId) {
    let clear = AlarmRequest { action: AlarmAction::Deactivate, member, kind: AlarmKind::NoSpace };
    via.maintenance().change_alarm(clear).await.unwrap();
}

async fn alarms(member: &RunningMember) -> Vec<(NodeId, AlarmKind)> {
    member.maintenance().alarms().await.unwrap()
}

async fn find_in_status(member: &RunningMember, code: Code) -> Option<Condition> {
    member.health().cluster_conditions().await.into_iter().find(|condition| condition.is(code))
}

async fn wait_until_status_blames_small_board(member: &RunningMember, code: Code) {
    eventually(&format!("the status has {code:?}"), async || {
        // A board that has never caught up has not published its name, so only it knows the name.
        let all = member.health().cluster_conditions().await;
        all.iter().any(|condition| condition.is(code) && condition.subject == SMALL)
    })
    .await;
    assert_eq!(find_in_status(member, DISK_FULL).await, None);
}

async fn wait_until_too_small_to_vote(leader: &RunningMember) {
    eventually("the leader explains the learner's role", async || {
        let roles = leader.membership().contacts().await.unwrap();
        roles.iter().any(|role| role.why.contains("exceeds its quota"))
    })
    .await;
}

/// Checks that the small board catches up without further writes, and then works as usual.
async fn assert_recovers(small: &RunningMember, leader: &RunningMember) {
    eventually("the small board has caught up", async || {
        small.header().revision == leader.header().revision && small.health().is_current()
    })
    .await;

    put(small, "after", "1").await.unwrap();
    assert_eq!(get(leader, "after").await.as_deref(), Some("1"));
    let hash = async |member: &RunningMember| {
        member.maintenance().hash_kv(Revision(0)).await.unwrap().hash
    };
    assert_eq!(hash(small).await, hash(leader).await);
    assert_eq!(alarms(leader).await, []);
}

#[test]
fn smallest_voter_limits_the_writes_through_every_member() {
    run(async {
        let mut boards = two_large_and_one_small();
        let members = start_voters(&mut boards).await;
        let [leader, _, small] = &members;

        for writer in &members {
            write(writer, QUOTA_BYTES / 100 * 85).await.unwrap();
            for member in &members {
                wait_until_status_blames_small_board(member, QUOTA_NEARLY_FULL).await;
            }

            let results = join_all((0..16).map(|_| write(writer, MAP_BYTES))).await;
            assert_eq!(results, vec![Err(Error::NoSpace); 16]);
            assert_eq!(alarms(small).await, [(small.id(), AlarmKind::NoSpace)]);
            assert_eq!(find_in_status(leader, MAP_FULL).await, None);
            let alarm = find_in_status(leader, ALARM_NOSPACE).await.unwrap();
            assert!(!alarm.to_string().contains("disk"), "{alarm}");

            // These puts arrive before the members have removed the history.
            delete_and_compact(writer).await;
            disarm(writer, small.id()).await;
            for member in &members {
                member.read_barrier().await.unwrap();
                put(member, "after", "1").await.unwrap();
            }
            eventually("every member has freed the space", async || {
                members.iter().all(|member| {
                    let metrics = member.health().metrics();
                    metrics.db_used_bytes + metrics.pending_bytes < QUOTA_BYTES as u64 / 10
                })
            })
            .await;
            assert_eq!(alarms(leader).await, []);
        }
    });
}

#[test]
#[ignore = "slow"]
fn voter_that_overflows_in_a_transfer_recovers_once_keys_are_deleted() {
    run(async {
        let mut boards = two_large_and_one_small();
        let [leader, follower, small] = start_voters(&mut boards).await;
        boards[2].stop(small).await;
        write(&follower, 3 * MAP_BYTES).await.unwrap();

        // The member overflows, and is then restarted with its partial copy.
        let small = boards[2].start();
        wait_until_status_blames_small_board(&follower, MAP_FULL).await;
        boards[2].stop(small).await;
        let small = boards[2].start();
        wait_until_status_blames_small_board(&small, MAP_FULL).await;

        // The leader has paused the member, but neither it nor its successor clears the alarm.
        eventually("puts are rejected", async || {
            put(&leader, "k", "").await == Err(Error::NoSpace)
        })
        .await;
        leader.maintenance().transfer_leadership(follower.id()).await.unwrap();
        eventually("the new leader has paused the member", async || {
            follower.health().conditions().iter().any(|condition| condition.is(MAP_FULL))
        })
        .await;
        follower.propose(delete_all()).await.unwrap();
        assert_eq!(alarms(&follower).await, [(small.id(), AlarmKind::NoSpace)]);

        // A transfer that stayed open would block the removal for a minute.
        within(Duration::from_secs(30), "the history is removed", compact_physically(&follower))
            .await;
        disarm(&follower, small.id()).await;
        assert_recovers(&small, &follower).await;
    });
}

#[test]
#[ignore = "slow"]
fn small_learner_neither_stops_the_cluster_nor_is_promoted() {
    run(async {
        let mut boards = [Board::new("a")];
        let [leader] = start_voters(&mut boards).await;
        let mut board = small_board();
        let small = board.start_as_learner(&leader).await;
        small.ready().await;

        write(&leader, 2 * QUOTA_BYTES).await.unwrap();
        wait_until_status_blames_small_board(&leader, QUOTA_EXCEEDED).await;
        eventually("the learner accepts puts", async || put(&small, "k", "").await.is_ok()).await;
        wait_until_too_small_to_vote(&leader).await;
        let promotion = leader.membership().promote(small.id()).await;
        assert_eq!(promotion.err(), Some(Error::LearnerNotReady));

        write(&leader, MAP_BYTES).await.unwrap();
        wait_until_status_blames_small_board(&leader, MAP_FULL).await;
        assert_eq!(alarms(&leader).await, []);

        delete_and_compact(&leader).await;
        assert_recovers(&small, &leader).await;
        eventually("the learner is promoted", async || {
            leader.membership().promote(small.id()).await.is_ok()
        })
        .await;
    });
}

#[test]
#[ignore = "slow"]
fn member_recovers_from_a_flush_that_can_never_fit() {
    run(async {
        let mut boards = [Board::new("a")];
        // The learner gets every entry from the log.
        boards[0].options.limits.tail_bytes_max = 4 * MAP_BYTES as u64;
        let [leader] = start_voters(&mut boards).await;
        let mut board = small_board();
        let small = board.start_as_learner(&leader).await;
        small.ready().await;

        // The third value does not fit, and the entries after it wait for its flush.
        let value = "v".repeat(1_450_000);
        for key in ["a", "b", "c"] {
            small.read_barrier().await.unwrap();
            put(&leader, key, &value).await.unwrap();
        }
        write(&leader, 3 * VALUE_BYTES).await.unwrap();
        wait_until_status_blames_small_board(&small, MAP_FULL).await;

        delete_and_compact(&leader).await;
        assert_recovers(&small, &leader).await;
    });
}

#[test]
#[ignore = "slow"]
fn member_recovers_with_a_larger_quota_and_map() {
    run(async {
        let mut boards = [Board::new("a")];
        let [leader] = start_voters(&mut boards).await;
        write(&leader, 2 * MAP_BYTES).await.unwrap();
        let mut board = small_board();
        let small = board.start_as_learner(&leader).await;
        wait_until_status_blames_small_board(&small, MAP_FULL).await;

        board.stop(small).await;
        board.options.storage.quota_bytes *= 16;
        board.options.storage.lmdb.map_bytes_max *= 16;
        assert_recovers(&board.start(), &leader).await;
    });
}
