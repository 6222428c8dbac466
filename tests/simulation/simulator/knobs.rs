//! The settings that a seed determines before a run: the size of the cluster, how many faults there
//! are, and how small its limits are.
//!
//! Each kind of fault is absent, rare or frequent, independently of the others. So runs differ in
//! their kinds of faults, not only in the random order.
//!
//! A swarm world goes further (Groce et al., "Swarm Testing", 2012). It enables only a few kinds of
//! fault, at high rates. Faults mask each other: for example, a restart after a copy of the storage
//! makes the rollback easy to detect.

use solder_base::types::Bug;

use super::Micros;
use super::pilot::BLIND_MAX;
use super::stories::Story;

pub const MILLI: Micros = 1_000;
pub const SECOND: Micros = 1_000_000;

/// The settings of one run. All rates of faults are mean times between two faults of a kind. `None`
/// means never.
#[derive(Clone, Debug)]
pub struct Knobs {
    pub voters: u64,
    /// Learners from the beginning, beside those for autopilot. They get sources.
    pub learners: u64,
    /// The board with this id has a released build, which knows no sources.
    pub released: Option<u64>,
    /// Uses the real LMDB on a RAM disk instead of the simulated database in memory.
    pub lmdb: bool,
    /// How long the faults go on.
    pub stormy: Micros,
    /// The most by which a board's clock may be slower than another's, in percent.
    pub slow_clock: u64,
    pub network: Network,
    pub disk: Disk,
    pub faults: Faults,
    /// The probability, in 1000, that a fault is aimed at a new leader or at a member whose log
    /// differs from the leader's.
    pub ambush: u32,
    pub story: Option<Story>,
    pub clients: Clients,
    pub bounds: Bounds,
    pub timing: Timing,
    /// Set if the cluster chooses its voters automatically.
    pub autopilot: Option<Autopilot>,
    /// The boards whose id this divides write one page in each transaction of a flush. So their
    /// power often fails between two.
    pub tiny_flushes: Option<u64>,
}

#[derive(Clone, Copy, Debug)]
pub struct Autopilot {
    pub voters_max: usize,
    /// The boards that are learners from the beginning.
    pub learners: u64,
    pub replace_after: Micros,
    /// So many random boards, voters or learners, cannot reach each other.
    pub behind_nat: usize,
}

/// Timeouts. They are settings of the cluster and can change while it runs.
#[derive(Clone, Copy, Debug)]
pub struct Timing {
    pub tick: Micros,
    pub election_ticks: u32,
    /// A board that has power answers each request within this time, even if the answer is that the
    /// result is unknown.
    pub request_ticks: u64,
}

#[derive(Clone, Debug)]
pub struct Network {
    /// The number of lost messages in 1000.
    pub lost: u32,
    pub doubled: u32,
    pub delay_min: Micros,
    pub delay_max: Micros,
    /// The number of messages in 1000 that take up to three seconds, which is longer than an
    /// election.
    pub straggling: u32,
    /// The probability, in 1000, that a board is told when another one is connected or its process
    /// has ended.
    pub told_of_peers: u32,
    /// Boards tell each other what they remember. Otherwise, a leader assumes that a board still
    /// has the log that it knew, whatever a restart has changed.
    pub greets: bool,
}

#[derive(Clone, Debug)]
pub struct Disk {
    pub sync_min: Micros,
    pub sync_max: Micros,
    pub apply_max: Micros,
    pub flush_every: Micros,
    pub flush_max: Micros,
    /// How long finished work may wait until the replica is told.
    pub report_max: Micros,
    /// The longest sync while a disk is slow.
    pub slow_max: Micros,
}

#[derive(Clone, Debug, Default)]
pub struct Faults {
    pub partition: Option<Micros>,
    pub crash: Option<Micros>,
    pub pause: Option<Micros>,
    pub slow_disk: Option<Micros>,
    pub full_disk: Option<Micros>,
    pub failing_sync: Option<Micros>,
    pub full_store: Option<Micros>,
    pub lost_disk: Option<Micros>,
    pub membership: Option<Micros>,
    pub leader_transfer: Option<Micros>,
    /// One leader after the other is cut off, and then all boards lose power.
    pub brownout: Option<Micros>,
    /// Boards are told that a process has ended, although it still runs.
    pub reset: Option<Micros>,
    /// New timeouts, which each board learns at a different time.
    pub retime: Option<Micros>,
    /// A board's storage is replaced with an older copy.
    pub old_storage: Option<Micros>,
    /// The cards of some boards fill up, never of a majority, and those of others become empty.
    pub full_cards: Option<Micros>,
}

#[derive(Clone, Debug)]
pub struct Clients {
    pub count: u64,
    pub think_max: Micros,
    pub patience: Micros,
    pub keys: u64,
    /// The longest value. A batch must have several sectors to be torn in a power cut.
    pub value_bytes: usize,
    pub watchers: u64,
    /// The number of compactions in 1000 calls.
    pub compactions: u32,
}

#[derive(Clone, Debug)]
pub struct Bounds {
    pub append_bytes: u64,
    pub window_bytes: u64,
    pub uncommitted_bytes: u64,
    pub tail_bytes: u64,
    pub unapplied_bytes: u64,
    pub piece_bytes: u64,
    pub pending_bytes: u64,
    pub segment_bytes: u32,
}

impl Timing {
    /// etcd's defaults.
    pub const USUAL: Timing = Timing { tick: 100 * MILLI, election_ticks: 10, request_ticks: 50 };

    pub fn draw(rng: &mut fastrand::Rng) -> Timing {
        Timing {
            tick: [50 * MILLI, 100 * MILLI, 200 * MILLI][rng.usize(..3)],
            election_ticks: [5, 10, 20][rng.usize(..3)],
            request_ticks: [25, 50, 100][rng.usize(..3)],
        }
    }
}

impl Knobs {
    /// Draws the settings of an ordinary seed. Three in four are swarm worlds.
    pub fn of_seed(rng: &mut fastrand::Rng) -> Knobs {
        let knobs = Knobs::draw(rng);
        if rng.u32(..4) > 0 { knobs.into_swarm(rng) } else { knobs }
    }

    /// Replaces the faults with a few frequent kinds. The run is shorter, because more happens in
    /// each second.
    fn into_swarm(mut self, rng: &mut fastrand::Rng) -> Knobs {
        (self.voters, self.lmdb) = (self.voters.clamp(2, 5), false);
        self.stormy = rng.u64(6..14) * SECOND;
        self.ambush = [500, 1000, 1000][rng.usize(..3)];
        self.faults = Faults::swarm(rng, self.voters);
        // Lost and late messages are kinds of fault too. With many of them, few elections would
        // finish in so short a run.
        if rng.u32(..4) > 0 {
            (self.network.lost, self.network.straggling, self.slow_clock) = (0, 0, 0);
            self.disk.sync_max = self.disk.sync_max.min(20 * MILLI);
            // Long enough that messages are in flight during a fault.
            self.network.delay_max = [20, 50, 80][rng.usize(..3)] * MILLI;
            self.timing = Timing { election_ticks: 5, ..Timing::USUAL };
            // Clients that give up early leave more entries at a leader that is cut off. With a
            // longer log in memory, Appends replace those entries instead of a transfer.
            (self.clients.patience, self.clients.think_max) =
                (300 * MILLI, self.clients.think_max.min(100 * MILLI));
            self.bounds.tail_bytes =
                self.bounds.tail_bytes.max(10 * self.clients.value_bytes as u64 + 3_000);
        }
        self
    }

    /// Draws settings in which about half of all kinds of fault occur.
    fn draw(rng: &mut fastrand::Rng) -> Knobs {
        let voters = [1, 2, 3, 3, 3, 3, 3, 5, 5, 7][rng.usize(..10)];
        let mut knobs = Knobs {
            voters,
            learners: 0,
            released: None,
            lmdb: rng.u32(..10) == 0,
            stormy: rng.u64(15..40) * SECOND,
            slow_clock: [0, 10, 100, 300][rng.usize(..4)],
            network: Network::draw(rng),
            disk: Disk::draw(rng),
            faults: Faults::draw(rng, voters),
            ambush: 0,
            story: None,
            clients: Clients::draw(rng),
            bounds: Bounds::draw(rng),
            timing: Timing::USUAL,
            autopilot: None,
            tiny_flushes: None,
        };
        if rng.u32(..4) == 0 {
            knobs.switch_on_autopilot(Autopilot::draw(rng));
        }
        let often = [SECOND, 3 * SECOND][rng.usize(..2)];
        // Not if the cluster chooses its voters automatically: it may demote a sound voter, and
        // then the board with the old storage is one of two voters that are both needed.
        let can_go_back = voters > 2 && !knobs.lmdb;
        knobs.faults.old_storage = (rng.bool() && can_go_back).then_some(often);
        if knobs.faults.old_storage.is_some() {
            // A new voter without data would be a second voter that lacks entries.
            knobs.faults.membership = None;
        }
        knobs.tiny_flushes = [None, None, Some(1), Some(2)][rng.usize(..4)];
        knobs
    }

    /// The same with more learners than the voters can feed. Timeouts and windows let them keep up,
    /// or they would never get a source.
    pub fn with_sources(rng: &mut fastrand::Rng) -> Knobs {
        let mut knobs = Knobs::draw(rng);
        (knobs.voters, knobs.lmdb) = (knobs.voters.min(3), false);
        knobs.learners = rng.u64(3..=5) - knobs.autopilot.map_or(0, |autopilot| autopilot.learners);
        knobs.released = (rng.u32(..4) == 0).then(|| rng.u64(1..=6));
        knobs.stormy = rng.u64(10..20) * SECOND;
        knobs.slow_clock = knobs.slow_clock.min(100);
        knobs.disk.sync_max = knobs.disk.sync_max.min(200 * MILLI);
        knobs.bounds.window_bytes = knobs.bounds.window_bytes.max(8_000);
        // Sources end with each term, so leaders must last for a while.
        knobs.network.lost /= 3;
        knobs.network.straggling /= 3;
        let Faults { partition, crash, leader_transfer, brownout, .. } = &mut knobs.faults;
        [partition, crash, leader_transfer, brownout]
            .into_iter()
            .flatten()
            .for_each(|mean| *mean *= 2);
        knobs
    }

    /// A cluster that chooses its voters automatically, in which some boards cannot reach each
    /// other.
    pub fn with_nat(rng: &mut fastrand::Rng) -> Knobs {
        let mut knobs = Knobs::calm([1, 3, 3, 5][rng.usize(..4)], 5, 40 * SECOND);
        let (learners, behind_nat) = (rng.u64(2..=3), rng.usize(2..=3));
        knobs.switch_on_autopilot(Autopilot { learners, behind_nat, ..Autopilot::draw(rng) });
        let Faults { partition, crash, leader_transfer, .. } = &mut knobs.faults;
        for mean in [partition, crash, leader_transfer] {
            *mean = rng.bool().then_some(12 * SECOND);
        }
        knobs
    }

    /// Also enlarges the window: with a tiny one, a learner stays behind as long as clients write.
    fn switch_on_autopilot(&mut self, autopilot: Autopilot) {
        self.autopilot = Some(autopilot);
        self.voters = self.voters.min(5);
        self.bounds.window_bytes = 256_000;
    }

    /// The settings in which one particular bug shows. Some bugs need three conditions at once,
    /// which rarely occur together in random settings.
    pub fn against(bug: Bug, rng: &mut fastrand::Rng) -> Knobs {
        let mut knobs = Knobs::draw(rng);
        knobs.faults.old_storage = None;
        match bug {
            // Again and again, a leader dies after it has replicated an old entry and before its
            // own first one.
            Bug::CommitOlderTerm => {
                (knobs.voters, knobs.slow_clock) = (3, 0);
                (knobs.bounds.append_bytes, knobs.bounds.window_bytes) = (1, 1);
                knobs.network =
                    Network { delay_max: 120 * MILLI, told_of_peers: 950, ..Network::kind() };
                knobs.network.delay_min = 30 * MILLI;
                knobs.disk = Disk::kind();
                knobs.story = Some(Story::FigureEight);
                knobs.clients = Clients {
                    count: 6,
                    think_max: 20 * MILLI,
                    patience: 300 * MILLI,
                    ..knobs.clients
                };
                knobs.faults = Faults::default();
            }
            // A leader is cut off during a write, and another replaces it before the disk has
            // finished.
            Bug::PersistedByIndexAlone => {
                (knobs.voters, knobs.slow_clock) = (3, 0);
                knobs.network = Network { doubled: 400, ..Network::kind() };
                knobs.disk = Disk { slow_max: 3 * SECOND, ..Disk::kind() };
                knobs.clients =
                    Clients { count: 6, think_max: 20 * MILLI, value_bytes: 0, ..knobs.clients };
                knobs.bounds = Bounds::roomy();
                knobs.faults = Faults { brownout: Some(2 * SECOND), ..Faults::default() };
            }
            // A leader is suspended while reads wait and their round of heartbeats is answered,
            // until others have led and written.
            Bug::ReadByEarlierRound => {
                (knobs.voters, knobs.slow_clock) = (3, 0);
                knobs.network =
                    Network { delay_min: 5 * MILLI, delay_max: 10 * MILLI, ..Network::kind() };
                knobs.disk = Disk::kind();
                knobs.story = Some(Story::StandingLeader);
                knobs.clients = Clients {
                    count: 8,
                    think_max: 20 * MILLI,
                    patience: 2 * SECOND,
                    keys: 1,
                    ..knobs.clients
                };
                knobs.bounds = Bounds::roomy();
                knobs.faults = Faults::default();
            }
            // Leadership is transferred again and again, while clients write and read one key.
            Bug::StaleReadAfterElection => {
                (knobs.voters, knobs.slow_clock) = (3, 0);
                knobs.network =
                    Network { delay_min: 5 * MILLI, delay_max: 50 * MILLI, ..Network::kind() };
                knobs.disk = Disk::kind();
                knobs.clients =
                    Clients { count: 8, think_max: 20 * MILLI, keys: 1, ..knobs.clients };
                knobs.bounds = Bounds::roomy();
                knobs.faults = Faults { leader_transfer: Some(300 * MILLI), ..Faults::default() };
            }
            // Voters lose what is in their memory between the requests of two candidates of one
            // term.
            Bug::VoteNotSynced => {
                (knobs.voters, knobs.slow_clock) = (3, 0);
                knobs.disk = Disk { sync_max: 500 * MILLI, ..Disk::kind() };
                knobs.network = Network { delay_max: 120 * MILLI, ..Network::kind() };
                knobs.faults = Faults { crash: Some(400 * MILLI), ..Faults::default() };
            }
            // Boards lose power while they write batches of many sectors.
            Bug::TornBatchAccepted | Bug::BatchesShareBlock => {
                (knobs.voters, knobs.slow_clock) = (3, 0);
                knobs.disk = Disk { sync_min: 20 * MILLI, sync_max: 200 * MILLI, ..Disk::kind() };
                knobs.network = Network::kind();
                knobs.clients = Clients {
                    count: 6,
                    think_max: 20 * MILLI,
                    value_bytes: 9_000,
                    ..knobs.clients
                };
                knobs.bounds = Bounds::roomy();
                knobs.faults = Faults { crash: Some(400 * MILLI), ..Faults::default() };
            }
            // Leaders are cut off with entries that no other board has, and lose power after these
            // entries were replaced.
            Bug::TruncatedSuffixKept => {
                (knobs.voters, knobs.network.greets) = (3, false);
                knobs.faults = Faults {
                    partition: Some(SECOND),
                    crash: Some(400 * MILLI),
                    brownout: Some(4 * SECOND),
                    ..Faults::default()
                };
            }
            // Boards fall so far behind that they need a transfer of the store, which comes in
            // small pieces while much is compacted.
            Bug::CompactPastTransfer => {
                (knobs.voters, knobs.slow_clock) = (3, 0);
                knobs.network = Network { delay_max: 50 * MILLI, ..Network::kind() };
                knobs.disk = Disk { flush_every: 50 * MILLI, flush_max: 5 * MILLI, ..Disk::kind() };
                knobs.clients = Clients {
                    count: 6,
                    think_max: 20 * MILLI,
                    keys: 6,
                    value_bytes: 2_000,
                    compactions: 60,
                    ..knobs.clients
                };
                knobs.bounds = Bounds { tail_bytes: 500, piece_bytes: 200, ..Bounds::roomy() };
                knobs.faults = Faults {
                    partition: Some(SECOND),
                    crash: Some(2 * SECOND),
                    ..Faults::default()
                };
            }
            // One voter is lost for good, and a learner could replace it.
            Bug::DemoteReachableVoter => {
                (knobs.voters, knobs.slow_clock, knobs.stormy) = (3, 0, 40 * SECOND);
                knobs.network = Network::kind();
                knobs.disk = Disk::kind();
                knobs.faults = Faults { lost_disk: Some(4 * SECOND), ..Faults::default() };
                let replace_after = BLIND_MAX + SECOND;
                knobs.switch_on_autopilot(Autopilot {
                    voters_max: 3,
                    learners: 1,
                    replace_after,
                    behind_nat: 0,
                });
            }
            // Others are elected while a board has lost what it had acknowledged, and one of them
            // is behind.
            Bug::RollbackIgnored => {
                (knobs.voters, knobs.slow_clock, knobs.lmdb) = (3, 0, false);
                knobs.network = Network { delay_max: MILLI, ..Network::kind() };
                knobs.disk = Disk::kind();
                knobs.story = Some(Story::OldVoter);
                knobs.clients = Clients { count: 6, think_max: 20 * MILLI, ..knobs.clients };
                knobs.bounds = Bounds::roomy();
                knobs.faults = Faults::default();
            }
            // A leader and one of its followers are cut off from the majority, with entries that
            // the next leader replaces.
            Bug::RelayUncommitted => {
                (knobs.voters, knobs.learners, knobs.slow_clock) = (5, 4, 0);
                (knobs.network, knobs.disk, knobs.bounds) =
                    (Network::kind(), Disk::kind(), Bounds::roomy());
                knobs.clients =
                    Clients { count: 6, think_max: 20 * MILLI, value_bytes: 0, ..knobs.clients };
                knobs.faults = Faults { partition: Some(4 * SECOND), ..Faults::default() };
            }
            // Leaders are cut off with long logs, their storage is copied when they return, and
            // heartbeats are always in flight.
            Bug::CommitUnmatched => {
                (knobs.voters, knobs.slow_clock, knobs.lmdb, knobs.ambush) = (3, 0, false, 1000);
                knobs.network = Network { delay_max: 120 * MILLI, ..Network::kind() };
                knobs.disk = Disk::kind();
                knobs.clients = Clients {
                    count: 6,
                    think_max: 20 * MILLI,
                    patience: 300 * MILLI,
                    ..knobs.clients
                };
                knobs.bounds = Bounds { append_bytes: 300, window_bytes: 1_000, ..Bounds::roomy() };
                knobs.clients.value_bytes = 0;
                knobs.faults = Faults {
                    partition: Some(3 * SECOND),
                    old_storage: Some(20 * SECOND),
                    ..Faults::default()
                };
            }
            _ => {}
        }
        if bug != Bug::DemoteReachableVoter {
            knobs.autopilot = None;
        }
        knobs
    }

    /// The settings of a run in which nothing happens but that cards fill up and become empty.
    pub fn of_full_cards(voters: u64) -> Knobs {
        let mut knobs = Knobs::calm(voters, 50, 60 * SECOND);
        knobs.faults.full_cards = Some(8 * SECOND);
        // A board that lacks room for long needs a transfer.
        (knobs.clients.value_bytes, knobs.bounds.tail_bytes) = (2_000, 64_000);
        knobs
    }

    /// The settings of a run without faults, for measurements. `operations` is the number per
    /// simulated second, from all clients together.
    pub fn calm(voters: u64, operations: u64, duration: Micros) -> Knobs {
        let clients = 4;
        Knobs {
            voters,
            learners: 0,
            released: None,
            lmdb: false,
            stormy: duration,
            slow_clock: 0,
            network: Network { delay_min: 200, delay_max: 2 * MILLI, ..Network::kind() },
            disk: Disk::kind(),
            faults: Faults::default(),
            ambush: 0,
            story: None,
            clients: Clients {
                count: clients,
                // A call itself takes about 10 ms of the time between two calls.
                think_max: 2 * (SECOND * clients / operations).saturating_sub(10 * MILLI),
                patience: 2 * SECOND,
                keys: 16,
                value_bytes: 0,
                watchers: 1,
                compactions: 2,
            },
            bounds: Bounds::roomy(),
            timing: Timing::USUAL,
            autopilot: None,
            tiny_flushes: None,
        }
    }
}

impl Autopilot {
    fn draw(rng: &mut fastrand::Rng) -> Autopilot {
        Autopilot {
            voters_max: [1, 3, 3, 4, 5, 5, 7][rng.usize(..7)],
            learners: rng.u64(..4),
            // Longer than a leader can have a wrong view of which boards are available.
            replace_after: [10, 12, 15][rng.usize(..3)] * SECOND,
            behind_nat: 0,
        }
    }
}

/// How frequent faults are: a factor for the mean time between two faults of a kind.
struct Weather(Micros);

impl Weather {
    fn draw(rng: &mut fastrand::Rng) -> Weather {
        Weather([1, 2, 4, 12][rng.usize(..4)])
    }

    /// Each kind of fault is absent in half of the runs.
    fn rate(&self, rng: &mut fastrand::Rng, often: Micros) -> Option<Micros> {
        rng.bool().then_some(often * self.0)
    }
}

impl Network {
    fn draw(rng: &mut fastrand::Rng) -> Network {
        Network {
            lost: [0, 10, 50, 150][rng.usize(..4)],
            doubled: [0, 10, 100, 400][rng.usize(..4)],
            delay_min: 100,
            delay_max: [MILLI, 10 * MILLI, 50 * MILLI, 120 * MILLI][rng.usize(..4)],
            straggling: [0, 0, 10, 100][rng.usize(..4)],
            told_of_peers: [0, 500, 950][rng.usize(..3)],
            greets: true,
        }
    }

    /// A good network. A cluster must work well with it.
    pub fn kind() -> Network {
        Network {
            lost: 0,
            doubled: 0,
            delay_min: 100,
            delay_max: 5 * MILLI,
            straggling: 0,
            told_of_peers: 0,
            greets: true,
        }
    }
}

impl Disk {
    fn draw(rng: &mut fastrand::Rng) -> Disk {
        Disk {
            sync_min: 200,
            sync_max: [2 * MILLI, 20 * MILLI, 200 * MILLI, SECOND][rng.usize(..4)],
            apply_max: [100, 2 * MILLI, 50 * MILLI][rng.usize(..3)],
            flush_every: [50 * MILLI, 300 * MILLI, 2 * SECOND][rng.usize(..3)],
            flush_max: [5 * MILLI, 100 * MILLI, SECOND][rng.usize(..3)],
            report_max: [0, MILLI, 100 * MILLI][rng.usize(..3)],
            slow_max: [SECOND, 5 * SECOND][rng.usize(..2)],
        }
    }
}

impl Disk {
    /// A disk like an SD card. A cluster must work well with it.
    pub fn kind() -> Disk {
        Disk {
            sync_min: MILLI,
            sync_max: 5 * MILLI,
            apply_max: 200,
            flush_every: SECOND,
            flush_max: 50 * MILLI,
            report_max: 100,
            slow_max: SECOND,
        }
    }
}

impl Faults {
    fn draw(rng: &mut fastrand::Rng, voters: u64) -> Faults {
        let weather = Weather::draw(rng);
        Faults::with_rates(voters, |often| weather.rate(rng, often))
    }

    /// Enables about a quarter of all kinds, and at least one that changes the leader.
    fn swarm(rng: &mut fastrand::Rng, voters: u64) -> Faults {
        let mut faults = Faults::with_rates(voters, |often| {
            (rng.u32(..5) == 0).then(|| often / [1, 2, 4][rng.usize(..3)])
        });
        let kind = match rng.u32(..6) {
            0 => &mut faults.crash,
            1 => &mut faults.pause,
            2 => &mut faults.leader_transfer,
            // Partitions make logs diverge most often.
            _ => &mut faults.partition,
        };
        kind.get_or_insert(4 * SECOND);
        if voters > 2 && rng.bool() {
            // No membership changes, for the same reason as in `Knobs::draw`.
            (faults.old_storage, faults.membership) =
                (Some([SECOND, 10 * SECOND][rng.usize(..2)]), None);
        }
        faults
    }

    /// `rate` gets a short mean time between two faults of each kind, and returns the mean time to
    /// use.
    fn with_rates(voters: u64, mut rate: impl FnMut(Micros) -> Option<Micros>) -> Faults {
        Faults {
            full_cards: None,
            partition: rate(1_500 * MILLI).filter(|_| voters > 1),
            crash: rate(600 * MILLI),
            pause: rate(2 * SECOND),
            slow_disk: rate(4 * SECOND),
            full_disk: rate(6 * SECOND),
            failing_sync: rate(6 * SECOND),
            full_store: rate(6 * SECOND),
            lost_disk: rate(6 * SECOND).filter(|_| voters > 2),
            membership: rate(2 * SECOND),
            leader_transfer: rate(3 * SECOND).filter(|_| voters > 1),
            brownout: rate(8 * SECOND).filter(|_| voters > 2),
            reset: rate(SECOND).filter(|_| voters > 1),
            retime: rate(5 * SECOND),
            old_storage: None,
        }
    }
}

impl Clients {
    fn draw(rng: &mut fastrand::Rng) -> Clients {
        Clients {
            count: rng.u64(2..7),
            think_max: [20 * MILLI, 100 * MILLI, 400 * MILLI][rng.usize(..3)],
            patience: [300 * MILLI, 2 * SECOND][rng.usize(..2)],
            keys: rng.u64(1..7),
            value_bytes: [0, 0, 2_000, 9_000][rng.usize(..4)],
            watchers: rng.u64(1..4),
            compactions: [2, 20, 60][rng.usize(..3)],
        }
    }
}

impl Bounds {
    fn draw(rng: &mut fastrand::Rng) -> Bounds {
        Bounds {
            append_bytes: [1, 300, 2_000, 64_000][rng.usize(..4)],
            window_bytes: [1, 1_000, 8_000, 256_000][rng.usize(..4)],
            uncommitted_bytes: [2_000, 64_000][rng.usize(..2)],
            tail_bytes: [500, 3_000, 50_000][rng.usize(..3)],
            unapplied_bytes: [2_000, 64_000][rng.usize(..2)],
            piece_bytes: [200, 1_000, 16_000][rng.usize(..3)],
            pending_bytes: [4_000, 64_000][rng.usize(..2)],
            segment_bytes: [64 << 10, 128 << 10][rng.usize(..2)],
        }
    }

    fn roomy() -> Bounds {
        Bounds {
            append_bytes: 64_000,
            window_bytes: 256_000,
            uncommitted_bytes: 1 << 20,
            tail_bytes: 256_000,
            unapplied_bytes: 1 << 20,
            piece_bytes: 64_000,
            pending_bytes: 1 << 20,
            segment_bytes: 256 << 10,
        }
    }
}
