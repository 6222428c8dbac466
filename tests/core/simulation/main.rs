//! Runs whole clusters in the deterministic [`simulator`], and checks Solder's guarantees under
//! faults. A seed determines everything that happens in a run.
//!
//! ```text
//! cargo test --test simulation                                     # the quick tests
//! SEED=17 cargo test --test simulation random_faults               # one seed
//! TRACE=1 SEED=17 cargo test --test simulation random_faults -- --nocapture      # prints every event
//! SEEDS=0..100000 cargo test --profile soak --test simulation random_faults      # about an hour
//! BUG=AppliedTwice cargo test --test simulation finds_every -- --ignored        # one deliberate bug
//! ```
//!
//! A passing run proves little if nothing happened in it. The tests guard against that in two ways.
//! With enough seeds, they require that each kind of fault occurred often. They also enable
//! deliberate bugs in Solder's code, which the simulator must find.
//!
//! A `Config` sets a run's cluster size, workload and faults. `simulator::run` returns an error if
//! a guarantee was broken, and otherwise counts of what happened. The lower bounds on those counts
//! only detect a simulator that has stopped reaching a situation. They are not limits of Solder.
//! Without `--include-ignored`, `random::seed_range` and `random::seeds` use only the first third
//! of their range.

mod checker_tests;
mod simulator;

use std::ops::Range;
use std::thread;

use simulator::{Config, SECOND, Stats};
use solder_base::types::{Bug, Bugs};
use test_support::checkers::Anomaly;
use test_support::{bugs, random};

const DEFAULT_SEEDS: Range<u64> = 0..400;

/// Each deliberate bug must be found within this many seeds. The hardest bug to find is
/// `PersistedByIndexAlone`, which needs about 40.
const SEEDS_PER_BUG: u64 = 100;

/// The deliberate bugs that lose no data, but keep a member from serving again.
const PREVENT_RECOVERY: [Bug; 4] =
    [Bug::RecheckNotRepeated, Bug::NoSuccessor, Bug::DiskAlarmStays, Bug::FullMapNeverCopied];

#[test]
fn guarantees_hold_under_random_faults() {
    let seeds = random::seed_range(DEFAULT_SEEDS);
    let total = run_all(&seeds, Config::random);

    // The lower bounds need this many runs, so only a large `SEEDS` range checks them.
    if seeds.count() >= 2500 {
        assert_fault_coverage(&total);
    }
}

/// `simulator/damage_checks.rs` lists the guarantees.
#[test]
fn guarantees_hold_under_storage_damage() {
    let seeds = random::seed_range(0..300);
    let total = run_all(&seeds, Config::with_damage);

    let seed_count = seeds.count() as u64;
    if seed_count >= 100 {
        assert_damage_coverage(&total, seed_count);
    }
}

/// `simulator/fork_checks.rs` lists the guarantees.
#[test]
fn histories_never_merge_on_bad_cards() {
    let seeds = random::seed_range(0..300);
    let total = run_all(&seeds, Config::with_bad_cards);

    let seed_count = seeds.count() as u64;
    if seed_count >= 100 {
        assert!(total.runs_with_conflict >= seed_count / 10, "{total:?}");
        assert!(total.runs_with_leader >= seed_count / 4, "{total:?}");
        assert!(total.snapshots_finished >= seed_count / 20, "{total:?}");
        assert!(total.wals_salvaged >= seed_count / 200, "{total:?}");
        assert!(total.entries_relayed > 0, "{total:?}");
    }
}

/// `simulator/policy_checks.rs` lists the guarantees of this test and the next three.
#[test]
fn wrong_results_are_replaced_or_stop_the_member() {
    let seeds = random::seed_range(0..90);
    let total = run_all(&seeds, Config::with_wrong_results);

    let seed_count = seeds.count() as u64;
    if seed_count >= 30 {
        assert!(total.stores_outvoted >= seed_count / 5, "{total:?}");
        assert!(total.runs_in_conflict >= seed_count / 20, "{total:?}");
    }
}

#[test]
fn quotas_hold_and_their_alarms_end() {
    let seeds = random::seed_range(0..60);
    let total = run_all(&seeds, Config::with_quotas);

    let seed_count = seeds.count() as u64;
    if seed_count >= 20 {
        assert!(total.alarms_raised >= seed_count / 2, "{total:?}");
        assert!(total.fresh_copies >= seed_count / 10, "{total:?}");
    }
}

#[test]
fn a_leader_with_a_hung_disk_resigns() {
    let seeds = random::seed_range(0..30);
    let total = run_all(&seeds, Config::with_hung_disks);

    assert!(total.hung_leaders >= seeds.count() as u64 / 5, "{total:?}");
}

#[test]
fn intact_stores_return_after_read_errors() {
    let seeds = random::seed_range(0..60);
    let total = run_all(&seeds, Config::with_failing_reads);

    assert!(total.stores_resumed >= seeds.count() as u64 / 4, "{total:?}");
}

#[test]
fn a_sole_member_salvages_a_store_that_has_lost_history() {
    let seeds = random::seed_range(0..30);
    let total = run_all(&seeds, Config::with_lost_history);

    assert!(total.stores_salvaged >= seeds.count() as u64 / 4, "{total:?}");
}

/// `simulator/scenarios/late_board.rs` describes the faults.
#[test]
fn writes_survive_a_power_cut_with_late_boards() {
    let seeds = random::seed_range(0..90);
    let total = run_all(&seeds, Config::with_late_boards);

    assert!(total.late_boots >= seeds.count() as u64, "{total:?}");
}

#[test]
fn late_boards_lose_writes_without_the_wait() {
    let loses_write = |seed| {
        let config = Config { power_cut_ticks: 0, ..Config::with_late_boards(seed) };
        let result = simulator::run(seed, config, Bugs::default());
        result
            .inspect_err(|reason| eprintln!("seed {seed}: {reason:.160}"))
            .is_err_and(|reason| !is_recovery_timeout(&reason))
    };

    assert!((0..SEEDS_PER_BUG).any(loses_write));
}

/// Only a node whose storage was rolled back may report a rollback.
#[test]
fn a_start_on_a_full_disk_is_no_rollback() {
    let seeds = random::seed_range(0..60);
    let total = run_all(&seeds, Config::with_full_starts);

    let seed_count = seeds.count() as u64;
    if seed_count >= 20 {
        assert!(total.unrecorded_starts >= seed_count / 2, "{total:?}");
        assert!(total.rollbacks_detected > 0, "{total:?}");
    }
}

/// Each of these seeds has found a rare bug. A change to the simulator's random choices gives other
/// runs, so find them again then.
#[test]
fn rare_runs_pass() {
    let run = |seed, config| run_all(&(seed..seed + 1), config);

    // A copy drops the changes of a failed flush, whose retry would have noticed the free space.
    run(53_776, Config::with_damage);
    // A member restarts during its first copy, while the leader raises an alarm for its full disk.
    run(1908, Config::with_damage);
    // Damage shows while a step of a copy handles a full disk.
    run(12_852, Config::with_damage);
    // A member is removed before the leader has applied its addition.
    run(29_380, Config::with_damage);
    // A sole voter revokes a token, adds a voter, and restarts with a damaged WAL.
    run(4_011_264, Config::with_damage);
    // The offer of an earlier copy arrives after that of the current one.
    run(2_038_102, Config::random);
    // The database reverts during a copy.
    run(5_007_695, Config::with_bad_cards);
    // A member's supporters copy the other side's store during a dispute.
    run(819, Config::with_wrong_results);
}

/// Each check for forks must itself find a deliberate bug.
#[test]
#[ignore = "slow"]
fn fork_checks_find_deliberate_bugs() {
    let cases = [
        (Bug::ServesAfterConflict, "keeps serving"),
        (Bug::HistoryReportsIgnored, "removes the committed entry"),
        (Bug::SoleVoterSendsEarly, "removes the committed entry"),
    ];

    for (bug, expected) in cases {
        let finds_bug = |&seed: &u64| {
            let run = |bugs| simulator::run(seed, Config::with_bad_cards(seed), bugs);
            run(Bugs::only(bug)).is_err_and(|reason| reason.contains(expected))
                && run(Bugs::default()).is_ok()
        };
        let seed = (0..2000).find(finds_bug).unwrap_or_else(|| panic!("{bug:?} was not found"));
        eprintln!("{bug:?}: seed {seed}");
    }
}

/// In a large cluster, learners get their entries from other members instead of the leader.
#[test]
fn guarantees_hold_when_members_relay_entries() {
    let seeds = random::seed_range(0..100);
    let total = run_all(&seeds, Config::with_relays);

    let seed_count = seeds.count();
    // The bounds grow with the number of seeds. A default run has 34.
    if seed_count >= 34 {
        assert!(total.entries_relayed > 0, "{total:?}");
    }
    if seed_count >= 100 {
        // The engine sleeps through the ticks that Raft declares idle. It asserts that such a tick
        // does nothing, which needs many of them to occur.
        assert!(total.idle_sleeps > 1_000, "{total:?}");
    }
    if seed_count >= 500 {
        assert!(total.entries_relayed > 20_000, "{total:?}");
        assert!(total.entries_relayed_by_learners > 2_000, "{total:?}");
        assert!(total.fallbacks_from_relay_to_leader > 1_000, "{total:?}");
        // A rollback replaces a node's storage with an older backup.
        assert!(total.rollbacks > 50, "{total:?}");
        assert!(total.autopilot_changes > 100, "{total:?}");
    }
}

/// Autopilot is the part of Solder that chooses the voters. Nodes behind NAT cannot reach each
/// other, so it must replace a voter that has no connection to another voter.
#[test]
#[ignore = "slow"]
fn autopilot_chooses_connected_voters_behind_nat() {
    let seeds = random::seed_range(0..40);
    let total = run_all(&seeds, Config::with_nat);

    let seed_count = seeds.count();
    // Each run has checked its own final voters. These bounds show that autopilot had to act. A
    // default run has 14 seeds.
    if seed_count >= 14 {
        assert!(total.autopilot_changes > 0, "{total:?}");
    }
    if seed_count >= 40 {
        assert!(total.autopilot_changes > 30, "{total:?}");
        assert!(total.disconnected_voters_demoted > 0, "{total:?}");
    }
}

/// While a changing minority of the disks is full, puts must never stall for 8 seconds. For 5 of
/// them, a member may not have noticed its free space yet. The leader must also stop sending entries
/// to a node with a full disk, so that the node keeps its reserve of free space.
#[test]
#[ignore = "slow"]
fn writes_continue_while_a_quorum_has_disk_space() {
    let mut disks_filled = 0;
    for seed in random::seeds(0..6) {
        let voters = if seed % 2 == 0 { 3 } else { 5 };
        let config = Config::with_full_minority(voters);

        let stats = simulator::run(seed, config, Bugs::default()).unwrap();

        disks_filled += stats.minority_disks_filled;
        assert!(stats.longest_write_gap < 8 * SECOND, "{stats:?}");
        assert_eq!(stats.appends_to_full_disks, 0, "{stats:?}");
    }
    assert!(disks_filled > 0, "no disk was filled");
}

#[test]
#[ignore = "slow"]
fn same_seed_gives_same_trace() {
    for seed in random::seeds(DEFAULT_SEEDS).take(12) {
        for config in [Config::random, Config::with_damage, Config::with_wrong_results] {
            let run = || simulator::hash_of(|| simulator::run(seed, config(seed), Bugs::default()));
            assert_eq!(run(), run());
        }
    }
}

#[test]
#[ignore = "slow"]
fn finds_every_deliberate_bug() {
    let mut missed = Vec::new();
    thread::scope(|scope| {
        let mut searches = Vec::new();
        for bug in bugs::select(&bugs::STORE_BUGS, |bug| bug) {
            searches.push((bug, scope.spawn(move || search_for_bug(bug))));
        }
        for (bug, search) in searches {
            if let Err(reason) = search.join().unwrap() {
                missed.push(format!("{bug:?}: {reason}"));
            }
        }
    });
    assert!(missed.is_empty(), "{}", missed.join("\n"));
}

/// Real bugs get no config that is tuned for them, so random configs must find rare bugs too. This
/// bug needs a storage backup, a rollback and a heartbeat within a few round trips.
/// A rollback is a fault that replaces a node's storage with the older backup.
/// `SEEDS=0..20000` prints a better estimate of the rate.
#[test]
#[ignore = "slow"]
fn random_configs_find_a_rare_bug() {
    let seeds = random::seed_range(0..3000);
    let finds_bug = |seed| {
        let run = |bugs| simulator::run(seed, Config::random(seed), bugs);
        run(Bugs::only(Bug::CommitUnmatched)).is_err() && run(Bugs::default()).is_ok()
    };

    let mut found_by = Vec::new();
    random::run_seeds(
        seeds.clone(),
        |seed| Ok(finds_bug(seed).then_some(seed)),
        |seed_if_found| found_by.extend(seed_if_found),
    );

    eprintln!("{} of the seeds {seeds:?} find the bug: {found_by:?}", found_by.len());
    // At least one seed must find the bug, and one more for each further 2000 seeds.
    let required = seeds.count().div_ceil(2000);
    assert!(found_by.len() >= required, "fewer than one seed in 2000 finds the bug");
}

/// Runs all seeds, asserts that they pass, and returns the sum of their statistics.
fn run_all(seeds: &Range<u64>, config_for_seed: fn(u64) -> Config) -> Stats {
    let mut total = Stats::default();
    random::run_seeds(
        seeds.clone(),
        |seed| simulator::run(seed, config_for_seed(seed), Bugs::default()),
        |stats| total.add(&stats),
    );
    eprintln!("seeds {seeds:?}: {total:?}");
    total
}

/// Looks for a seed that fails with the bug and passes without it.
fn search_for_bug(bug: Bug) -> Result<(), String> {
    for seed in 0..SEEDS_PER_BUG {
        let config = Config::tuned_for_bug(bug, seed);
        let Err(reason) = simulator::run(seed, config.clone(), Bugs::only(bug)) else { continue };
        // For a bug that breaks safety, a slow recovery is a coincidence, and proves nothing.
        if is_recovery_timeout(&reason) && !PREVENT_RECOVERY.contains(&bug) {
            continue;
        }
        let first_line = reason.lines().next().unwrap_or_default();
        eprintln!("{bug:?}: seed {seed}: {first_line:.160}");

        return match simulator::run(seed, config, Bugs::default()) {
            Ok(_) => Ok(()),
            Err(reason) => Err(format!("seed {seed} also fails without the bug: {reason}")),
        };
    }
    Err(format!("not found in {SEEDS_PER_BUG} seeds"))
}

fn is_recovery_timeout(reason: &str) -> bool {
    let timeouts = [Anomaly::NoLeader, Anomaly::WriteNotAcknowledged, Anomaly::MemberLagging];
    timeouts.iter().any(|anomaly| reason.contains(&format!("{anomaly:?}:")))
}

fn assert_damage_coverage(total: &Stats, seed_count: u64) {
    let assert_per_1000_seeds = |count: u64, required: u64| {
        assert!(count >= required * seed_count / 1000, "{count} is too few: {total:?}");
    };

    assert_per_1000_seeds(total.stores_repaired, 400);
    assert_per_1000_seeds(total.unreadable_stores, 50);
    assert_per_1000_seeds(total.outdated_stores, 1);
    assert_per_1000_seeds(total.wal_losses, 100);
    assert_per_1000_seeds(total.wal_losses_repaired, 50);
    assert_per_1000_seeds(total.covered_wal_damage, 50);
    assert_per_1000_seeds(total.wals_retired, 50);

    assert_per_1000_seeds(total.damage_at_rest, 300);
    assert_per_1000_seeds(total.damage_during_repair, 100);
    assert_per_1000_seeds(total.damage_during_snapshot, 50);
    assert_per_1000_seeds(total.damage_during_election, 100);
    assert_per_1000_seeds(total.damage_during_membership_change, 5);
    assert_per_1000_seeds(total.crashes_during_repair, 100);

    assert_per_1000_seeds(total.handovers_by_caretakers, 50);
    assert_per_1000_seeds(total.promotions_by_caretakers, 5);
    assert_per_1000_seeds(total.votes_for_partners, 5);
    assert_per_1000_seeds(total.repairs_without_intact_quorum, 50);
    assert!(total.stuck_runs < seed_count / 4, "{total:?}");
}

/// Checks that the runs reached each important situation often.
fn assert_fault_coverage(total: &Stats) {
    assert!(total.acknowledged_calls >= 50_000, "{total:?}");
    assert!(total.elections >= 1_000, "{total:?}");
    assert!(total.snapshots_started >= 200, "{total:?}");
    assert!(total.partial_applies >= 1_000, "{total:?}");
    assert!(total.divergent_logs >= 100, "{total:?}");
    assert!(total.targeted_faults >= 500, "{total:?}");

    assert!(total.crashes >= 1_000, "{total:?}");
    assert!(total.crashes_during_wal_write >= 1_000, "{total:?}");
    assert!(total.crashes_during_partial_apply >= 100, "{total:?}");
    assert!(total.torn_wal_batches >= 15, "{total:?}");

    assert!(total.connection_resets >= 1_000, "{total:?}");
    assert!(total.connections_without_leader >= 1_000, "{total:?}");
    assert!(total.timeout_updates >= 1_000, "{total:?}");

    assert!(total.handovers_by_full_leaders >= 30, "{total:?}");
    assert!(total.rollbacks >= 500, "{total:?}");
    assert!(total.rollbacks_detected >= 300, "{total:?}");

    assert!(total.membership_changes >= 500, "{total:?}");
    assert!(total.autopilot_changes >= 500, "{total:?}");
    assert!(total.autopilot_demotions >= 50, "{total:?}");
}
