//! Damages one block of one board's database or WAL, while a client writes to the other two boards.
//!
//! Each trial has a new cluster. The damage must be harmless or repaired within two minutes, the
//! writes must continue, and no backup may be wrong. Reads may be wrong until the board has
//! detected the damage, so the test only counts those. `ROUNDS` sets the number of trials.

use std::net::SocketAddr;
use std::sync::Mutex;
use std::thread;
use std::time::{Duration, Instant};

use fastrand::Rng;
use test_support::client::CallError;
use test_support::{Client, Cluster, StopFlag, print_uncaptured, random, wait};

use super::card::{self, BLOCK_BYTES, Card, Image};
use super::fixture::{
    CARD_FAILING, DAMAGED, Keys, REPAIR_TIMEOUT, REPAIRED, SETTINGS_PREFIX, assert_never_damaged,
    assert_writable, card_of, check_in_service, conditions, read_local, settings,
    start_cluster_with, wait_until_intact,
};
use crate::cluster::helpers::errors::CORRUPT;

pub(super) const EVENTS_PREFIX: &str = "house/events/";
const WRITE_INTERVAL: Duration = Duration::from_millis(20);

/// Each read covers ten settings, so that these reads cover all settings.
const READS_PER_TRIAL: usize = 30;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Target {
    Database,
    Wal,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    FlippedBit,
    ZeroedBlock,
    StaleBlock,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum BoardState {
    Running,
    Stopped,
    Killed,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Plan {
    pub(super) target: Target,
    pub(super) fault: Fault,
    pub(super) state: BoardState,
    is_leader: bool,
}

impl Plan {
    pub(super) fn random(rng: &mut Rng) -> Plan {
        let states = [BoardState::Running, BoardState::Stopped, BoardState::Killed];
        Plan {
            target: rng.choice([Target::Database, Target::Database, Target::Wal]).unwrap(),
            fault: rng.choice([Fault::FlippedBit, Fault::ZeroedBlock, Fault::StaleBlock]).unwrap(),
            state: rng.choice(states).unwrap(),
            is_leader: rng.bool(),
        }
    }

    pub(super) fn read_target(self, card: &Card) -> Image {
        match self.target {
            Target::Database => card::read_image(vec![card.database()]),
            Target::Wal => card::read_image(card.wal_segments()),
        }
    }

    /// Damages a block that is not blank. A stale block gets its content from `earlier`.
    pub(super) fn inject(self, card: &Card, earlier: &Image, rng: &mut Rng) {
        let current = self.read_target(card);
        let mut candidates = Vec::new();
        for (file, bytes) in &current {
            for (number, block) in bytes.as_chunks::<BLOCK_BYTES>().0.iter().enumerate() {
                let offset = number * BLOCK_BYTES;
                let old = earlier.get(file).and_then(|old| old.get(offset..offset + BLOCK_BYTES));
                let old = old.unwrap_or(&[0; BLOCK_BYTES]);
                if card::is_used(block) && (self.fault != Fault::StaleBlock || old != block) {
                    candidates.push((file, offset, block, old));
                }
            }
        }

        let (file, offset, block, old) = rng.choice(candidates).expect("a used block");
        println!("damaging the block at {offset} of {}", file.display());
        match self.fault {
            Fault::FlippedBit => {
                let used: Vec<usize> = (0..BLOCK_BYTES).filter(|&at| block[at] != 0).collect();
                let at = rng.choice(used).unwrap();
                card::overwrite(file, offset + at, &[block[at] ^ (1 << rng.u8(..8))]);
            }
            Fault::ZeroedBlock => card::overwrite(file, offset, &[0; BLOCK_BYTES]),
            Fault::StaleBlock => card::overwrite(file, offset, old),
        }
    }
}

/// Writes *events*: one new key after the other, in key order.
#[derive(Default)]
struct Writer {
    acknowledged: Mutex<Keys>,
    stop: StopFlag,
}

impl Writer {
    fn run(&self, boards: &[SocketAddr]) {
        let mut clients: Vec<Client> = boards.iter().copied().map(Client::new).collect();
        for number in (0_usize..).take_while(|_| !self.stop.is_set()) {
            let key = format!("{EVENTS_PREFIX}{number:06}");
            let value = format!("event-{number}");
            match clients[number % boards.len()].put(key.as_bytes(), value.as_bytes()) {
                Ok(_) => {
                    self.acknowledged.lock().unwrap().insert(key, value);
                }
                Err(CallError::Rejected { code, .. }) if code == CORRUPT.grpc_code => {
                    panic!("an intact board rejects a write because of the damage");
                }
                // The leader may be changing.
                Err(_) => {}
            }
            thread::sleep(WRITE_INTERVAL);
        }
    }

    fn acknowledged(&self) -> Keys {
        self.acknowledged.lock().unwrap().clone()
    }

    #[track_caller]
    fn wait_for_progress(&self) {
        let expected = self.acknowledged().len() + 10;
        wait::until("the intact boards accept writes", || self.acknowledged().len() >= expected);
    }
}

#[derive(Debug, Default)]
struct Outcome {
    /// An upper bound, since it includes the detection. `None`: the damage was harmless.
    repair_time: Option<Duration>,
    wrong_reads: usize,
    crashes: usize,
}

struct Trial<'a> {
    cluster: Cluster,
    victim: usize,
    writer: &'a Writer,
    outcome: Outcome,
}

impl Trial<'_> {
    fn damage(&mut self, plan: Plan, rng: &mut Rng) {
        let card = card_of(&self.cluster, self.victim);
        self.writer.wait_for_progress();
        let earlier = plan.read_target(&card);
        self.writer.wait_for_progress();
        wait::until("the files have changed", || plan.read_target(&card) != earlier);

        match plan.state {
            BoardState::Running => {}
            BoardState::Stopped => self.cluster.stop(self.victim),
            BoardState::Killed => self.cluster.kill(self.victim),
        }
        plan.inject(&card, &earlier, rng);
    }

    fn observe(&mut self) {
        let damaged_at = Instant::now();
        self.read_settings();
        self.check_backup();
        self.writer.wait_for_progress();
        self.wait_until_in_service(damaged_at);

        // A restart stands in for the daily check of the WAL, and shows that a repair is durable.
        self.cluster.kill(self.victim);
        self.wait_until_in_service(Instant::now());
        self.writer.wait_for_progress();
    }

    /// Repeats a request to the victim, and restarts the victim as systemd would.
    #[track_caller]
    fn retry<T>(&mut self, request: impl Fn(SocketAddr) -> Result<T, CallError>) -> T {
        wait::until_ok(REPAIR_TIMEOUT, || {
            let server = self.cluster.server_mut(self.victim);
            self.outcome.crashes += usize::from(server.exit_status().is_some());
            if !server.is_running() {
                server.spawn();
            }
            request(server.address())
        })
    }

    fn is_detected(&mut self) -> bool {
        !self.retry(|board| conditions(board, &[DAMAGED, REPAIRED, CARD_FAILING])).is_empty()
    }

    fn read_settings(&mut self) {
        for group in 0..READS_PER_TRIAL {
            let prefix = format!("{SETTINGS_PREFIX}{group:02}");
            let mut expected = settings();
            expected.retain(|key, _| key.starts_with(&prefix));

            let was_detected = self.is_detected();
            let Ok(keys) = read_local(self.cluster.address(self.victim), &prefix) else { continue };
            if keys != expected {
                assert!(!was_detected, "a wrong read of {prefix} after the detection: {keys:?}");
                self.outcome.wrong_reads += 1;
            }
        }
    }

    /// A backup may fail, or lack the newest events. It must have everything before its last event.
    fn check_backup(&self) {
        let cli = self.cluster.cli(self.victim).current_dir(self.cluster.scratch.path());
        if !cli.run("backup backup.db").is_success() {
            return;
        }

        let export = cli.json("export house/ --backup backup.db");
        let mut events: Keys = serde_json::from_value(export["keys"].clone()).unwrap();
        assert_eq!(events.split_off(SETTINGS_PREFIX), settings(), "in the backup");

        let mut expected = self.writer.acknowledged();
        expected.retain(|key, _| Some(key) <= events.keys().next_back());
        assert_has_all(&events, &expected, "the backup");
    }

    fn wait_until_in_service(&mut self, since: Instant) {
        self.retry(check_in_service);
        let elapsed = since.elapsed();
        assert!(elapsed < REPAIR_TIMEOUT, "the repair took {elapsed:?}");

        if self.is_detected() {
            self.outcome.repair_time = self.outcome.repair_time.or(Some(elapsed));
        }
    }

    fn check_all_boards(&self) {
        for member in self.cluster.all() {
            assert_writable(&self.cluster, member);
            wait_until_intact(&self.cluster, member);

            let board = self.cluster.address(member);
            let events = read_local(board, EVENTS_PREFIX).unwrap();
            assert_has_all(&events, &self.writer.acknowledged(), &format!("m{member}"));
            if member != self.victim {
                assert_never_damaged(board);
            }
        }
    }
}

fn assert_has_all(actual: &Keys, expected: &Keys, holder: &str) {
    for (key, value) in expected {
        assert_eq!(actual.get(key), Some(value), "{holder} has lost {key}");
    }
}

fn run_trial(seed: u64) -> Outcome {
    let mut rng = Rng::with_seed(seed);
    let plan = Plan::random(&mut rng);
    println!("SEED={seed} ROUNDS=1: {plan:?}");

    // Flushes give the database's pages older versions. Without flushes, only the WAL has events.
    let cluster = start_cluster_with(|cluster| {
        if plan.target == Target::Database {
            cluster.flags.push("--flush-interval=100ms".to_owned());
        }
    });
    let victim = if plan.is_leader { cluster.leader() } else { cluster.follower() };
    let intact_boards = cluster.addresses_but(victim);
    let writer = Writer::default();
    let mut trial = Trial { cluster, victim, writer: &writer, outcome: Outcome::default() };

    thread::scope(|scope| {
        let _stop = writer.stop.set_on_drop();
        scope.spawn(|| writer.run(&intact_boards));
        trial.damage(plan, &mut rng);
        trial.observe();
    });

    trial.check_all_boards();
    println!("{:?}", trial.outcome);
    trial.outcome
}

#[test]
#[ignore = "slow"]
fn random_damage_is_harmless_or_repaired() {
    let first_seed = random::seed();
    let seeds = first_seed..first_seed + random::rounds(3, 3);
    let outcomes: Vec<Outcome> = seeds.map(run_trial).collect();

    let repairs: Vec<Duration> = outcomes.iter().filter_map(|trial| trial.repair_time).collect();
    let longest = repairs.iter().copied().max().unwrap_or_default();
    let crashes: usize = outcomes.iter().map(|trial| trial.crashes).sum();
    let wrong_reads: usize = outcomes.iter().map(|trial| trial.wrong_reads).sum();
    print_uncaptured(&format!(
        "random damage: {} harmless, {} repaired in at most {longest:.1?}, {crashes} crashes. \
         Before detection, {wrong_reads} of {} reads were wrong, in {} trials",
        outcomes.len() - repairs.len(),
        repairs.len(),
        outcomes.len() * READS_PER_TRIAL,
        outcomes.iter().filter(|trial| trial.wrong_reads > 0).count(),
    ));
}
