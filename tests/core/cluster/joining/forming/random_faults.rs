//! Boards on a simulated LAN start with one URL, in a random order, while random faults hit them,
//! the network and the discovery service. A client keeps trying to write. A seed repeats the random
//! choices, but not their timing.
//!
//! With a discovery URL, the boards find each other through the service, and may accept no write
//! until they have the number of members that the URL was created for. With an invite URL, they
//! join the running board 0.
//!
//! No board may exit during the run. Once all faults are repaired, the boards must be one cluster
//! that has every acknowledged write.

use std::collections::VecDeque;
use std::thread;
use std::time::{Duration, Instant};

use fastrand::Rng;
use test_support::cluster::name;
use test_support::fault::Network;
use test_support::random;

use crate::cluster::joining::fixture::{LanFixture, Voters};

const ROUNDS: u64 = 1;
const THOROUGH_ROUNDS: u64 = 3;

/// Enough for a put that succeeds. A board that is still waiting does not respond in time.
const WRITE_TIMEOUT: Duration = Duration::from_millis(150);

#[test]
#[ignore = "needs root"]
fn few_boards_form_a_cluster_under_faults() {
    for _ in 0..random::rounds(ROUNDS, THOROUGH_ROUNDS) {
        let board_counts = [1, 2, 3, 4];
        run_in_parallel(&board_counts, form_with_discovery_url);
    }
}

#[test]
#[ignore = "needs root"]
fn many_boards_form_a_cluster_under_faults() {
    for _ in 0..random::rounds(ROUNDS, THOROUGH_ROUNDS) {
        let board_counts = [5, 6, 9];
        run_in_parallel(&board_counts, form_with_discovery_url);
    }
}

#[test]
#[ignore = "needs root"]
fn invited_boards_join_under_faults() {
    for _ in 0..random::rounds(ROUNDS, ROUNDS) {
        let board_counts = [2, 3, 5];
        run_in_parallel(&board_counts, join_with_invite_url);
    }
}

/// Runs a scenario once for each number of boards. The runs mostly wait, so they can overlap.
fn run_in_parallel(board_counts: &[usize], scenario: fn(usize, Rng)) {
    Network::require_prerequisites();
    let seed = random::seed();
    thread::scope(|scope| {
        for &boards in board_counts {
            // Each number of boards gets its own random sequence from the one seed.
            let rng = Rng::with_seed(seed ^ ((boards as u64) << 32));
            scope.spawn(move || scenario(boards, rng));
        }
    });
}

fn form_with_discovery_url(boards: usize, mut rng: Rng) {
    // Sometimes more boards use the URL than it was created for.
    let size = if rng.u8(..3) == 0 { rng.usize(1..=boards) } else { boards };
    // One run in four has no faults.
    let injects_faults = rng.u8(..4) > 0;
    let mut rng = Rng::with_seed(rng.u64(..));

    let mut lan = random_network(boards, &mut rng);
    let url = lan.new_discovery_url_of_size(size);
    let schedule = random_schedule(lan.all(), &mut rng);

    let run = FaultRun {
        lan,
        rng,
        url,
        members_needed: size,
        schedule,
        injects_faults,
        started: Vec::new(),
        write_attempts: 0,
    };
    run.execute();
}

fn join_with_invite_url(boards: usize, mut rng: Rng) {
    let mut lan = random_network(boards, &mut rng);
    // The boards do not use the service here. It runs because some of the faults affect it.
    lan.start_discovery_service();
    let url = lan.start_first_board_and_invite(&[]);
    let schedule = random_schedule(lan.all_but(0), &mut rng);

    // Board 0 is already a complete cluster, so writes may succeed at any time.
    let run = FaultRun {
        lan,
        rng,
        url,
        members_needed: 1,
        schedule,
        injects_faults: true,
        started: vec![0],
        write_attempts: 0,
    };
    run.execute();
}

/// In half of the networks, each machine has a default route, as on a LAN with a router. The route
/// leads to the simulated hub, which forwards nothing.
fn random_network(boards: usize, rng: &mut Rng) -> LanFixture {
    let lan = LanFixture::with_boards(boards);
    if rng.bool() {
        for machine in 0..=lan.discovery_machine() {
            lan.net().add_default_route(machine);
        }
    }
    lan
}

struct ScheduledStart {
    time: Instant,
    board: usize,
}

/// Shuffles the boards, and starts them an average of 0, 0.1 or 1 seconds apart.
fn random_schedule(mut boards: Vec<usize>, rng: &mut Rng) -> VecDeque<ScheduledStart> {
    rng.shuffle(&mut boards);
    let mean_interval = Duration::from_millis([0, 100, 1000][rng.usize(..3)]);

    let mut schedule = VecDeque::new();
    let mut time = Instant::now();
    for board in boards {
        schedule.push_back(ScheduledStart { time, board });
        time += mean_interval.mul_f64(rng.f64() * 2.0);
    }
    schedule
}

#[derive(Clone, Copy, PartialEq)]
enum Fault {
    KillBoard,
    RestartBoard,
    CutBothWays,
    CutOneWay,
    Unplug,
    HealNetwork,
    KillService,
    RestartService,
}

const FAULTS: [Fault; 8] = [
    Fault::KillBoard,
    Fault::RestartBoard,
    Fault::CutBothWays,
    Fault::CutOneWay,
    Fault::Unplug,
    Fault::HealNetwork,
    Fault::KillService,
    Fault::RestartService,
];

struct FaultRun {
    lan: LanFixture,
    rng: Rng,
    /// The discovery URL or invite URL with which the boards start.
    url: String,
    /// How many members the cluster needs before it may accept writes.
    members_needed: usize,
    /// The boards that have not started yet, earliest first.
    schedule: VecDeque<ScheduledStart>,
    injects_faults: bool,
    /// The boards that have started, including those that were killed since.
    started: Vec<usize>,
    /// A write that timed out can still be applied, so no key is used twice.
    write_attempts: usize,
}

impl FaultRun {
    fn execute(mut self) {
        // Faults continue for up to four seconds after the last board has started.
        let mut end = self.schedule.back().unwrap().time;
        if self.injects_faults {
            end += Duration::from_millis(self.rng.u64(..4000));
        }

        while !self.schedule.is_empty() || Instant::now() < end {
            self.start_due_boards();
            if self.injects_faults {
                self.inject_fault();
            }
            self.try_write();
            self.assert_no_board_has_exited();
            thread::sleep(Duration::from_millis(self.rng.u64(..300)));
        }

        self.lan.net().heal_all();
        self.lan.start_discovery_service();
        // This restarts the killed boards.
        self.lan.spawn_or_resume_all();
        self.lan.assert_one_healthy_cluster(Voters::default_for(self.lan.size()));
    }

    /// A board that has not started, or that the test has killed, has no exit status either.
    fn assert_no_board_has_exited(&mut self) {
        for board in self.lan.all() {
            assert_eq!(self.lan.server_mut(board).exit_status(), None, "{}", name(board));
        }
    }

    fn start_due_boards(&mut self) {
        let now = Instant::now();
        while self.schedule.front().is_some_and(|start| start.time <= now) {
            let board = self.schedule.pop_front().unwrap().board;
            self.lan.spawn_joining([board], &self.url);
            self.started.push(board);
        }
    }

    fn inject_fault(&mut self) {
        let fault = FAULTS[self.rng.usize(..FAULTS.len())];
        match fault {
            Fault::KillBoard => {
                let board = self.random_board();
                self.lan.kill(board);
            }
            Fault::RestartBoard => {
                let mut killed = self.started.clone();
                killed.retain(|&board| !self.lan.server(board).is_running());
                if let Some(board) = self.rng.choice(killed) {
                    self.lan.spawn(board);
                }
            }
            Fault::CutBothWays | Fault::CutOneWay => {
                let from = self.random_machine();
                let to = self.random_machine();
                if from == to {
                    return;
                }
                self.lan.net().cut(from, to);
                if fault == Fault::CutBothWays {
                    self.lan.net().cut(to, from);
                }
            }
            Fault::Unplug => {
                let machine = self.random_machine();
                self.lan.net().unplug(machine);
            }
            Fault::HealNetwork => self.lan.net().heal_all(),
            Fault::KillService => self.lan.discovery_service.kill(),
            Fault::RestartService => self.lan.start_discovery_service(),
        }
    }

    /// Sends one put to a random board. If it succeeds, the final check expects it on every board.
    fn try_write(&mut self) {
        let board = self.random_board();
        if !self.lan.server(board).is_running() {
            return;
        }

        self.write_attempts += 1;
        let key = format!("data/{:06}", self.write_attempts);
        let value = self.rng.u64(..).to_string();
        if self.lan.put_and_record(board, key, value, WRITE_TIMEOUT).is_ok() {
            let members = self.lan.members(board);
            assert!(members.len() >= self.members_needed, "accepted a write with only {members:?}");
        }
    }

    fn random_board(&mut self) -> usize {
        self.rng.usize(..self.lan.size())
    }

    /// Returns a board or the discovery service.
    fn random_machine(&mut self) -> usize {
        self.rng.usize(..=self.lan.discovery_machine())
    }
}
