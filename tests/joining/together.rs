//! Tests boards that form a cluster with one URL, in any order and under faults.

use std::thread;
use std::time::{Duration, Instant};

use test_support::cluster::name;
use test_support::fault::Network;
use test_support::random::rounds;
use test_support::skip::print_uncaptured;

use super::invited::first_board;
use super::judge::{Book, is_one_cluster, voters_of};
use super::seeds;
use super::site::Site;

/// A put that succeeds is answered within this time. A board that waits for others does not answer
/// in time.
const HASTE: Duration = Duration::from_millis(150);

/// The largest number of voters that a cluster has by default.
pub(crate) const VOTERS_MAX: usize = 5;

/// A cluster that boards join while faults happen.
struct Beginning {
    site: Site,
    rng: fastrand::Rng,
    url: String,
    size: usize,
    /// The boards that have not been switched on yet, with the time at which each will be.
    due: Vec<(Instant, usize)>,
    /// The boards that have been switched on, including those that have been killed since.
    begun: Vec<usize>,
    book: Book,
    /// The number of attempted writes. A write without an answer may still take effect later, so no
    /// key is written twice.
    tried: usize,
}

#[derive(Clone, Copy, Debug)]
enum Trouble {
    Kill,
    Restart,
    Cut,
    CutOneWay,
    Unplug,
    Mend,
    KillService,
    RestartService,
}

const TROUBLES: [Trouble; 8] = [
    Trouble::Kill,
    Trouble::Restart,
    Trouble::Cut,
    Trouble::CutOneWay,
    Trouble::Unplug,
    Trouble::Mend,
    Trouble::KillService,
    Trouble::RestartService,
];

impl Beginning {
    /// All boards start with one discovery URL. `None` if this machine has no network namespaces.
    fn together(boards: usize, size: usize, seed: u64) -> Option<Beginning> {
        let mut rng = fastrand::Rng::with_seed(seed);
        let mut site = built(boards, &mut rng)?;
        site.start_service();
        let url = site.new_token(size);
        let order = site.all();
        Some(Beginning::new(site, rng, url, size, order))
    }

    /// The first board has run alone before, and has an invitation for the others.
    fn invited(boards: usize, seed: u64) -> Option<Beginning> {
        let mut rng = fastrand::Rng::with_seed(seed);
        let mut site = built(boards, &mut rng)?;
        site.start_service();
        let mut book = Book::new();
        let url = first_board(&mut site, &[], &mut book);
        let others = site.all_but(0);
        Some(Beginning { begun: vec![0], book, ..Beginning::new(site, rng, url, 1, others) })
    }

    fn new(
        site: Site,
        mut rng: fastrand::Rng,
        url: String,
        size: usize,
        mut order: Vec<usize>,
    ) -> Beginning {
        rng.shuffle(&mut order);
        let pause = Duration::from_millis([0, 100, 1000][rng.usize(..3)]);
        let mut at = Instant::now();
        let mut due: Vec<(Instant, usize)> = Vec::new();
        for place in order {
            due.push((at, place));
            at += pause.mul_f64(rng.f64() * 2.0);
        }
        Beginning { site, rng, url, size, due, begun: Vec::new(), book: Book::new(), tried: 0 }
    }

    fn run(mut self, is_troubled: bool) {
        let began = Instant::now();
        let last = self.due.iter().map(|(at, _)| *at).max().unwrap_or(began);
        let until =
            if is_troubled { last + Duration::from_millis(self.rng.u64(..4000)) } else { last };
        while !self.due.is_empty() || Instant::now() < until {
            self.switch_on();
            if is_troubled {
                let trouble = TROUBLES[self.rng.usize(..TROUBLES.len())];
                self.inflict(trouble);
            }
            self.write();
            self.assert_nobody_ended();
            thread::sleep(Duration::from_millis(self.rng.u64(..300)));
        }
        self.heal();
        let all = self.site.all();
        is_one_cluster(&self.site, &all, voters_of(all.len(), VOTERS_MAX), &self.book);
        print_uncaptured(&format!(
            "{} boards with a token of {}, {}: one cluster after {:?}, {} writes meanwhile",
            all.len(),
            self.size,
            if is_troubled { "through faults" } else { "undisturbed" },
            began.elapsed(),
            self.book.len()
        ));
    }

    fn switch_on(&mut self) {
        let now = Instant::now();
        let (due, later) = self.due.drain(..).partition(|(at, _)| *at <= now);
        self.due = later;
        let due: Vec<(Instant, usize)> = due;
        for (_, place) in due {
            self.site.serve(place, &["--discovery", &self.url]);
            self.begun.push(place);
        }
    }

    fn any(&mut self) -> usize {
        self.rng.usize(..self.site.boards.len())
    }

    /// A random board, or the service.
    fn anybody(&mut self) -> usize {
        self.rng.usize(..=self.site.boards.len())
    }

    fn inflict(&mut self, trouble: Trouble) {
        match trouble {
            Trouble::Kill => {
                let place = self.any();
                self.site.boards[place].kill();
            }
            Trouble::Restart => {
                let down = self
                    .begun
                    .iter()
                    .copied()
                    .filter(|place| !self.site.boards[*place].is_running());
                if let Some(place) = self.rng.choice(down.collect::<Vec<_>>()) {
                    self.site.boards[place].spawn();
                }
            }
            Trouble::Cut | Trouble::CutOneWay => {
                let (from, to) = (self.anybody(), self.anybody());
                if from != to {
                    self.site.net().cut(from, to);
                    if matches!(trouble, Trouble::Cut) {
                        self.site.net().cut(to, from);
                    }
                }
            }
            Trouble::Unplug => {
                let place = self.anybody();
                self.site.net().unplug(place);
            }
            Trouble::Mend => self.site.net().heal_all(),
            Trouble::KillService => self.site.kill_service(),
            Trouble::RestartService if !self.site.service_runs() => self.site.start_service(),
            Trouble::RestartService => {}
        }
    }

    /// Writes a key on a random board. If the board accepts it, the cluster must have as many
    /// members as the token is for.
    fn write(&mut self) {
        let place = self.any();
        if !self.site.boards[place].is_running() {
            return;
        }
        self.tried += 1;
        let (key, value) = (format!("book/{:06}", self.tried), self.rng.u64(..).to_string());
        let put =
            self.site.client(place, HASTE, |client| client.put(key.as_bytes(), value.as_bytes()));
        if put.is_ok() {
            let members = self.site.members_in_time(place);
            assert!(
                members.len() >= self.size,
                "{} has taken a write with {} members of {}: {members:?}\n{}",
                name(place),
                members.len(),
                self.size,
                self.site.log_tails()
            );
            self.book.insert(key, value);
        }
    }

    fn assert_nobody_ended(&mut self) {
        for place in self.begun.clone() {
            let ended = if self.site.boards[place].is_running() {
                self.site.boards[place].exit_status()
            } else {
                None
            };
            assert!(
                ended.is_none(),
                "{} ended by itself: {ended:?}\n{}",
                name(place),
                self.site.log_tails()
            );
        }
    }

    fn heal(&mut self) {
        self.site.net().heal_all();
        if !self.site.service_runs() {
            self.site.start_service();
        }
        for board in self.site.boards.iter_mut().filter(|board| !board.is_running()) {
            board.spawn();
        }
    }
}

fn built(boards: usize, rng: &mut fastrand::Rng) -> Option<Site> {
    let site = Site::build(boards)?;
    if rng.bool() {
        (0..=boards).for_each(|place| site.net().add_default_route(place));
    }
    Some(site)
}

fn sometimes_smaller(boards: usize, rng: &mut fastrand::Rng) -> usize {
    if rng.u8(..3) == 0 { rng.usize(1..=boards) } else { boards }
}

/// Runs the tests for all these sizes at the same time, because they wait most of the time.
fn by_chance(test: &str, sizes: &[usize]) {
    if !Network::is_available() {
        return;
    }
    for seed in seeds(test, rounds(1, 3)) {
        thread::scope(|scope| {
            for boards in sizes {
                scope.spawn(move || begin_together(*boards, seed));
            }
        });
    }
}

fn begin_together(boards: usize, seed: u64) {
    let mut rng = fastrand::Rng::with_seed(seed ^ (boards as u64) << 32);
    let size = sometimes_smaller(boards, &mut rng);
    let is_troubled = rng.u8(..4) > 0;
    if let Some(beginning) = Beginning::together(boards, size, rng.u64(..)) {
        beginning.run(is_troubled);
    }
}

#[test]
fn few_boards_form_a_cluster_under_faults() {
    by_chance("few_boards_form_a_cluster_under_faults", &[1, 2, 3, 4]);
}

#[test]
fn many_boards_form_a_cluster_under_faults() {
    by_chance("many_boards_form_a_cluster_under_faults", &[5, 6, 9]);
}

#[test]
fn invited_boards_join_under_faults() {
    if !Network::is_available() {
        return;
    }
    for seed in seeds("invited_boards_join_under_faults", 1) {
        thread::scope(|scope| {
            for boards in [2, 3, 5] {
                scope.spawn(move || {
                    if let Some(beginning) =
                        Beginning::invited(boards, seed ^ (boards as u64) << 32)
                    {
                        beginning.run(true);
                    }
                });
            }
        });
    }
}
