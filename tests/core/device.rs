//! The outputs of a board: each rule by itself, and random runs in which every change of a level must have its cause.
//!
//! `SEED=n cargo test --test core device::random` repeats one run, and `SEEDS=a..b` makes several.

use crate::support::seeds;

use std::{
    collections::{BTreeMap, VecDeque},
    ops::Range,
    time::Duration,
};

use solder::{
    device::{
        Cause, Failsafe, Interlock, Kept, Level, News, Observation, Outputs, Rules, SetKey, Share, Trigger,
        Wire,
    },
    types::Revision,
};

const OFF: Level = Level::OFF;
const ON: Level = Level::ON;

fn s(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

fn ms(milliseconds: u64) -> Duration {
    Duration::from_millis(milliseconds)
}

/// `set`, written by a client.
fn set(revision: i64, level: Level) -> SetKey {
    SetKey {
        changed: Revision(revision),
        modified: Revision(revision),
        level: Some(level),
        ..SetKey::default()
    }
}

/// The same, written by this board.
fn own(revision: i64, level: Level) -> SetKey {
    SetKey { is_own: true, ..set(revision, level) }
}

fn changed(output: &str, level: Level, cause: Cause) -> News {
    News::Changed { output: output.into(), level, cause }
}

fn share(output: &str, level: Level, only_if: i64) -> (String, Share) {
    (output.into(), Share { level, only_if: Revision(only_if) })
}

/// A board with one output, which has the majority since time 0.
fn lamp(rules: Rules) -> Outputs {
    let mut outputs = Outputs::new(s(0));
    outputs.add(s(0), "lamp", rules, SetKey::default(), None);
    outputs.majority(s(0), true);
    outputs
}

#[test]
fn a_revision_is_carried_out_once() {
    let mut outputs = lamp(Rules::default());
    let by = |revision| Cause::Command(Revision(revision));
    assert_eq!(outputs.see(s(1), "lamp", set(5, ON)), [changed("lamp", ON, by(5))]);
    assert_eq!(outputs.share(|_| true), [], "`set` says it already");
    outputs.command(s(2), "lamp", OFF);
    assert_eq!(outputs.see(s(3), "lamp", set(5, ON)), [], "seen before");
    assert_eq!(outputs.share(|_| true), [share("lamp", OFF, 5)]);
    assert_eq!(outputs.see(s(4), "lamp", own(6, OFF)), []);
    assert_eq!(outputs.share(|_| true), []);
    assert_eq!(outputs.see(s(5), "lamp", set(7, ON)), [changed("lamp", ON, by(7))]);
    let deleted = SetKey { changed: Revision(8), ..SetKey::default() };
    assert_eq!(outputs.see(s(6), "lamp", deleted), [], "without a command the level stays");
    outputs.command(s(7), "lamp", OFF);
    assert_eq!(outputs.share(|_| true), [share("lamp", OFF, 0)], "only if there is still no key");
}

#[test]
fn without_the_majority_the_newer_command_of_the_cluster_counts() {
    let mut outputs = lamp(Rules::default());
    outputs.see(s(1), "lamp", set(5, OFF));
    outputs.majority(s(2), false);
    assert_eq!(outputs.command(s(3), "lamp", ON), [changed("lamp", ON, Cause::Local)]);
    let kept = Kept { seen: Revision(5), level: ON };
    assert_eq!(outputs.kept(), [("lamp", kept)]);

    let restarted = |set| {
        let mut outputs = Outputs::new(s(0));
        let level = outputs.add(s(0), "lamp", Rules::default(), set, Some(kept));
        (level, outputs.share(|_| true))
    };
    assert_eq!(restarted(set(5, OFF)), (ON, vec![share("lamp", ON, 5)]));
    assert_eq!(restarted(set(6, OFF)), (OFF, vec![]), "a newer command replaces it");

    outputs.majority(s(9), true);
    let overruled = News::Overruled { output: "lamp".into(), level: ON };
    let by = Cause::Command(Revision(6));
    assert_eq!(outputs.see(s(9), "lamp", set(6, OFF)), [overruled, changed("lamp", OFF, by)]);
    assert_eq!(outputs.share(|_| true), []);
}

/// The answer to a write may be lost, and the write still take effect.
#[test]
fn a_write_of_unknown_outcome_switches_nothing_back() {
    let mut outputs = lamp(Rules::default());
    outputs.see(s(1), "lamp", set(5, OFF));
    outputs.command(s(2), "lamp", ON);
    assert_eq!(outputs.share(|_| true), [share("lamp", ON, 5)]);
    outputs.command(s(3), "lamp", OFF);
    assert_eq!(outputs.share(|_| true), [share("lamp", OFF, 5)], "`set` may say 'on' by now");
    assert_eq!(outputs.see(s(4), "lamp", own(6, ON)), [], "that was this board's own command");
    assert_eq!(outputs.share(|_| true), [share("lamp", OFF, 6)]);
    assert_eq!(outputs.see(s(5), "lamp", own(7, OFF)), []);
    assert_eq!(outputs.share(|_| true), []);
}

/// A board that carries out a command, and is cut off before it can say so, undoes it once it learns that the client gave up.
#[test]
fn a_withdrawn_command_is_undone() {
    let limited = |revision, level| SetKey { is_limited: true, ..set(revision, level) };
    let deleted = |revision| SetKey { changed: Revision(revision), ..SetKey::default() };
    let by = |revision| Cause::Command(Revision(revision));
    let mut outputs = lamp(Rules::default());
    assert_eq!(outputs.see(s(1), "lamp", limited(5, ON)), [changed("lamp", ON, by(5))]);
    assert_eq!(outputs.see(s(9), "lamp", deleted(6)), [changed("lamp", OFF, by(6))]);
    assert_eq!(outputs.share(|_| true), [share("lamp", OFF, 0)]);
    // The cluster knows that it was carried out.
    outputs.see(s(10), "lamp", limited(7, ON));
    assert_eq!(outputs.share(|_| true), [share("lamp", ON, 7)]);
    outputs.see(s(10), "lamp", own(8, ON));
    assert_eq!(outputs.see(s(11), "lamp", deleted(9)), []);
    // Something else has decided meanwhile.
    outputs.see(s(12), "lamp", limited(10, OFF));
    outputs.command(s(13), "lamp", ON);
    assert_eq!(outputs.see(s(14), "lamp", deleted(11)), []);
    assert_eq!(outputs.level("lamp"), Some(ON));
}

/// The store of a board that was killed may lack what the board has just written.
#[test]
fn a_start_goes_on_from_what_the_board_wrote_before_it() {
    let start = |rules| {
        let mut outputs = Outputs::new(s(0));
        outputs.add(s(0), "lamp", rules, set(5, OFF), None);
        outputs.majority(s(0), true);
        outputs
    };
    let mut outputs = start(Rules::default());
    let by = Cause::Command(Revision(6));
    assert_eq!(outputs.see(s(1), "lamp", own(6, ON)), [changed("lamp", ON, by)]);
    assert_eq!(outputs.share(|_| true), []);
    // What was commanded since the start is newer.
    let mut outputs = start(Rules::default());
    outputs.command(s(1), "lamp", ON);
    outputs.command(s(1), "lamp", OFF);
    assert_eq!(outputs.see(s(2), "lamp", own(6, ON)), []);
    assert_eq!(outputs.share(|_| true), [share("lamp", OFF, 6)]);
}

#[test]
fn the_failsafe_comes_in_time_and_ends_once_the_majority_has_been_back_for_as_long() {
    let rules = || Rules { failsafe: Some(Failsafe { level: OFF, after: s(30) }), ..Rules::default() };
    let mut outputs = lamp(rules());
    outputs.see(s(1), "lamp", set(5, ON));
    assert_eq!(outputs.next(), None, "nothing wakes a board that has its majority");
    outputs.majority(s(10), false);
    assert_eq!(outputs.next(), Some(s(40)));
    assert_eq!(outputs.tick(ms(39_999)), []);
    assert_eq!(outputs.tick(s(40)), [changed("lamp", OFF, Cause::Failsafe)]);
    outputs.majority(s(50), true);
    outputs.majority(s(70), false);
    assert_eq!(outputs.tick(s(200)), [], "it was not back for long enough");
    outputs.majority(s(300), true);
    assert_eq!(outputs.next(), Some(s(330)));
    assert_eq!(outputs.tick(s(330)), [changed("lamp", ON, Cause::Return)]);
    assert_eq!(outputs.share(|_| true), [], "the failsafe is no command");

    // A command on the board ends it, and it comes again after as long.
    outputs.majority(s(400), false);
    outputs.tick(s(430));
    assert_eq!(outputs.command(s(435), "lamp", ON), [changed("lamp", ON, Cause::Local)]);
    assert_eq!(outputs.next(), Some(s(465)));
}

#[test]
fn after_the_longest_time_on_an_output_goes_off_and_set_says_so() {
    let mut outputs = lamp(Rules { on_max: Some(s(60)), ..Rules::default() });
    outputs.see(s(1), "lamp", set(5, ON));
    outputs.see(s(50), "lamp", set(6, ON));
    assert_eq!(outputs.next(), Some(s(61)), "a second 'on' does not make it longer");
    assert_eq!(outputs.tick(s(61)), [changed("lamp", OFF, Cause::TimeLimit)]);
    assert_eq!(outputs.share(|_| true), [share("lamp", OFF, 6)]);
    assert_eq!(outputs.next(), None);
}

#[test]
fn a_start_is_one_change_at_most() {
    let start = |rules, set, kept| {
        let mut outputs = Outputs::new(s(0));
        let level = outputs.add(s(0), "lamp", rules, set, kept);
        (level, outputs.share(|_| true))
    };
    let initial = Rules { is_restored: false, ..Rules::default() };
    let limited = Rules { on_max: Some(s(60)), ..Rules::default() };
    let interlocked =
        Rules { interlock: Some(Interlock { group: "motor".into(), pause: s(1) }), ..Rules::default() };
    assert_eq!(start(Rules::default(), set(5, ON), None), (ON, vec![]));
    assert_eq!(start(Rules { initial: ON, ..Rules::default() }, SetKey::default(), None), (ON, vec![]));
    for rules in [initial, limited, interlocked] {
        assert_eq!(start(rules, set(5, ON), None), (OFF, vec![share("lamp", OFF, 5)]));
    }
}

#[test]
fn of_an_interlock_one_output_is_on() {
    let rules =
        Rules { interlock: Some(Interlock { group: "motor".into(), pause: s(2) }), ..Rules::default() };
    let mut outputs = Outputs::new(s(0));
    for name in ["down", "up"] {
        outputs.add(s(0), name, rules.clone(), SetKey::default(), None);
    }
    outputs.majority(s(0), true);
    assert_eq!(outputs.see(s(5), "up", set(5, ON)), [changed("up", ON, Cause::Command(Revision(5)))]);
    assert_eq!(outputs.see(s(9), "down", set(6, ON)), [changed("up", OFF, Cause::Interlock("down".into()))]);
    assert_eq!(outputs.share(|_| true), [share("up", OFF, 5)]);
    assert_eq!(outputs.next(), Some(s(11)));
    assert_eq!(outputs.tick(s(11)), [changed("down", ON, Cause::EndOfPause)]);
    // "up" has not come on yet when "down" is wanted again, so there is nothing to wait for.
    assert_eq!(outputs.see(s(12), "up", set(8, ON)), [changed("down", OFF, Cause::Interlock("up".into()))]);
    assert_eq!(outputs.see(s(13), "down", set(9, ON)), [changed("down", ON, Cause::Command(Revision(9)))]);
    assert_eq!((outputs.level("up"), outputs.next()), (Some(OFF), None));
}

#[test]
fn rules_that_contradict_each_other() {
    let failsafe = Some(Failsafe { level: ON, after: s(1) });
    let interlock = Some(Interlock { group: "motor".into(), pause: s(1) });
    for (rules, is_good) in [
        (Rules { failsafe, ..Rules::default() }, true),
        (Rules { failsafe, on_max: Some(s(1)), ..Rules::default() }, false),
        (Rules { failsafe, interlock: interlock.clone(), ..Rules::default() }, false),
        (Rules { initial: ON, interlock: interlock.clone(), ..Rules::default() }, false),
        (Rules { on_max: Some(s(1)), interlock, ..Rules::default() }, true),
    ] {
        assert_eq!(rules.check().is_ok(), is_good, "{rules:?}");
    }
}

fn input(is_on: bool, presses: u64) -> Observation {
    Observation { is_on, presses }
}

/// What a lamp does that is wired to a button, as `+` and `-` at seconds.
fn wired(wire: Wire, seen: &[(u64, bool, u64)]) -> String {
    let mut outputs = lamp(Rules::default());
    outputs.wire("lamp", "hall/button", Some(wire));
    outputs.observe(s(0), "hall/button", input(false, 0), true);
    let mut changes = Vec::new();
    let mut note = |at: Duration, news: Vec<News>| {
        changes.extend(news.iter().map(|news| match news {
            News::Changed { level, .. } => {
                format!("{}{}", if level.is_on() { '+' } else { '-' }, at.as_secs())
            }
            other => format!("{other:?}"),
        }));
    };
    for &(at, is_on, presses) in seen {
        while let Some(next) = outputs.next().filter(|next| *next < s(at)) {
            note(next, outputs.tick(next));
        }
        note(s(at), outputs.observe(s(at), "hall/button", input(is_on, presses), true));
    }
    while let Some(next) = outputs.next() {
        note(next, outputs.tick(next));
    }
    changes.join(" ")
}

#[test]
fn what_wires_do() {
    let follow = Wire::default();
    let toggle = Wire { trigger: Trigger::Toggle, ..follow };
    let hold = Wire { trigger: Trigger::Hold(s(30)), ..follow };
    let press = [(10, true, 1), (12, false, 1), (20, true, 2), (21, false, 2)];
    assert_eq!(wired(follow, &press), "+10 -12 +20 -21");
    assert_eq!(wired(Wire { inverts: true, ..follow }, &press), "+12 -20 +21", "it is off already");
    assert_eq!(wired(toggle, &press), "+10 -20");
    assert_eq!(wired(Wire { inverts: true, ..toggle }, &press), "+12 -21");
    assert_eq!(wired(hold, &press), "+10 -51");
    // Several presses between two reports.
    assert_eq!(wired(toggle, &[(10, false, 2), (20, false, 5)]), "+20");
    assert_eq!(wired(hold, &[(10, false, 1)]), "+10 -40");
    // A contact that bounces.
    let bounce = [(10, true, 1), (11, false, 1), (12, true, 2), (20, false, 2)];
    assert_eq!(wired(Wire { debounce: s(5), ..toggle }, &bounce), "+10");
    assert_eq!(wired(Wire { debounce: s(5), ..follow }, &bounce), "+10 -20");
    assert_eq!(wired(Wire { debounce: s(5), ..follow }, &bounce[..2]), "+10 -15");
}

#[test]
fn a_wire_ignores_history() {
    let mut outputs = lamp(Rules::default());
    outputs.wire("lamp", "button", Some(Wire { trigger: Trigger::Toggle, ..Wire::default() }));
    assert_eq!(outputs.inputs().collect::<Vec<_>>(), ["button"]);
    for (seen, is_live, acts) in [
        (input(false, 7), true, false),
        (input(false, 8), false, false),
        (input(true, 9), true, true),
        // Its board has started anew.
        (input(true, 1), true, false),
        (input(false, 2), true, true),
    ] {
        assert_eq!(outputs.observe(s(5), "button", seen, is_live).len(), usize::from(acts), "{seen:?}");
    }
    outputs.wire("lamp", "button", None);
    assert_eq!(outputs.observe(s(6), "button", input(true, 3), true), []);
}

#[test]
fn a_command_during_a_cut_counts_also_if_it_changes_nothing() {
    let mut outputs = lamp(Rules::default());
    outputs.majority(s(1), true);
    outputs.see(s(1), "lamp", set(5, ON));
    // With the majority, the cluster has the same command already.
    outputs.command(s(2), "lamp", ON);
    assert_eq!(outputs.share(|_| true), []);
    outputs.majority(s(3), false);
    outputs.command(s(4), "lamp", ON);
    assert_eq!(outputs.clone().share(|_| true), [share("lamp", ON, 5)]);
    outputs.majority(s(9), true);
    let overruled = News::Overruled { output: "lamp".into(), level: ON };
    let by = Cause::Command(Revision(6));
    assert_eq!(outputs.see(s(9), "lamp", set(6, OFF)), [overruled, changed("lamp", OFF, by)]);
}

/// A lamp that shines on the light sensor that switches it.
#[test]
fn a_loop_ends() {
    let mut outputs = lamp(Rules::default());
    outputs.wire("lamp", "sensor", Some(Wire { inverts: true, ..Wire::default() }));
    outputs.observe(s(0), "sensor", input(true, 1), true);
    let (mut is_light, mut presses, mut changes) = (true, 1, 0);
    let stopped = (0..100).find_map(|step| {
        is_light = !is_light;
        presses += u64::from(is_light);
        let news = outputs.observe(ms(step), "sensor", input(is_light, presses), true);
        changes += usize::from(matches!(news[..], [News::Changed { .. }]));
        news.into_iter().find(|news| matches!(news, News::Stopped { .. }))
    });
    assert_eq!(stopped, Some(News::Stopped { output: "lamp".into(), input: "sensor".into() }));
    assert_eq!(changes, 5);
    // Set again, it works again.
    outputs.wire("lamp", "sensor", Some(Wire::default()));
    outputs.command(s(9), "lamp", OFF);
    outputs.observe(s(9), "sensor", input(false, 1), true);
    assert_eq!(outputs.observe(s(10), "sensor", input(true, 2), true).len(), 1);
}

#[test]
fn random() {
    const USUAL: Range<u64> = 0..1000;
    let (seeds, mut seen) = (seeds::asked_for(USUAL), Seen::default());
    for seed in seeds.clone() {
        let run = std::panic::catch_unwind(|| {
            let mut world = World::new(seed);
            (0..400).for_each(|_| world.step());
            world.come_to_rest();
            world.seen
        });
        let run = run.unwrap_or_else(|cause| {
            eprintln!("repeat it with: SEED={seed} cargo test --test core device::random");
            std::panic::resume_unwind(cause)
        });
        seen.add(&run);
    }
    // A few seeds, as on an emulated board, need not try everything.
    if seeds != USUAL {
        return;
    }
    let counts = [
        seen.commands,
        seen.overruled,
        seen.failsafes,
        seen.returns,
        seen.limits,
        seen.wires,
        seen.restarts,
        seen.lost,
    ];
    assert!(counts.iter().all(|count| *count > 20), "{seen:?}: that tries little");
}

/// How often each kind of thing has happened.
#[derive(Clone, Copy, Debug, Default)]
struct Seen {
    commands: usize,
    overruled: usize,
    failsafes: usize,
    returns: usize,
    limits: usize,
    wires: usize,
    restarts: usize,
    /// Writes whose outcome the board did not learn.
    lost: usize,
}

impl Seen {
    fn add(&mut self, other: &Seen) {
        self.commands += other.commands;
        self.overruled += other.overruled;
        self.failsafes += other.failsafes;
        self.returns += other.returns;
        self.limits += other.limits;
        self.wires += other.wires;
        self.restarts += other.restarts;
        self.lost += other.lost;
    }
}

const FAILSAFE: Duration = Duration::from_secs(20);
const ON_MAX: Duration = Duration::from_secs(40);

fn rules(name: &str) -> Rules {
    let interlock = || Some(Interlock { group: "motor".into(), pause: s(1) });
    match name {
        "heater" => Rules { failsafe: Some(Failsafe { level: OFF, after: FAILSAFE }), ..Rules::default() },
        "fan" => Rules { failsafe: Some(Failsafe { level: ON, after: FAILSAFE }), ..Rules::default() },
        "pump" => Rules { on_max: Some(ON_MAX), ..Rules::default() },
        "up" | "down" => Rules { interlock: interlock(), ..Rules::default() },
        _ => Rules::default(),
    }
}

const NAMES: [&str; 6] = ["down", "fan", "heater", "lamp", "pump", "up"];

/// A write of the board that has not reached the cluster yet.
struct Flying {
    name: String,
    share: Share,
    start: usize,
}

/// What is true of one output, whatever the board believes.
#[derive(Clone, Default)]
struct Truth {
    set: SetKey,
    /// The same in the board's own store.
    stored: SetKey,
    level: Level,
    /// The newest command of a client that was carried out.
    done: Revision,
    /// What is wanted last, by a client or on the board.
    wanted: Level,
    on_since: Duration,
    commanded: Duration,
}

impl Truth {
    fn tell(&mut self, set: SetKey) {
        let is_new = std::mem::replace(&mut self.stored, set) != set;
        if let Some(level) = set.level.filter(|_| is_new && !set.is_own) {
            self.wanted = level;
        }
    }
}

/// One board, its cluster, and clients of both.
struct World {
    rng: Rng,
    now: Duration,
    outputs: Outputs,
    truths: BTreeMap<&'static str, Truth>,
    revision: i64,
    /// Changes of `set` that the board has not been told of.
    untold: VecDeque<(&'static str, SetKey)>,
    flying: Vec<Flying>,
    /// How often the board has started, and after which start it wrote each revision.
    starts: usize,
    written: BTreeMap<Revision, usize>,
    is_connected: bool,
    since: Duration,
    /// The file that survives restarts.
    kept: Vec<(String, Kept)>,
    button: Observation,
    seen: Seen,
}

struct Rng(u64);

impl Rng {
    /// A number below `end` (xorshift).
    fn below(&mut self, end: u64) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        self.0 % end
    }

    fn level(&mut self) -> Level {
        (self.below(2) == 1).into()
    }

    fn name(&mut self) -> &'static str {
        NAMES[self.below(NAMES.len() as u64) as usize]
    }
}

impl World {
    fn new(seed: u64) -> World {
        let mut world = World {
            rng: Rng(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1),
            now: s(0),
            outputs: Outputs::new(s(0)),
            truths: NAMES.iter().map(|name| (*name, Truth::default())).collect(),
            revision: 1,
            untold: VecDeque::new(),
            flying: Vec::new(),
            starts: 0,
            written: BTreeMap::new(),
            is_connected: false,
            since: s(0),
            kept: Vec::new(),
            button: input(false, 0),
            seen: Seen::default(),
        };
        world.start();
        world
    }

    /// The board loses its power. What its store has got just before, it has not been told of.
    fn start(&mut self) {
        self.outputs = Outputs::new(self.now);
        (self.is_connected, self.since) = (false, self.now);
        self.starts += 1;
        let stored = self.rng.below(1 + self.untold.len() as u64) as usize;
        for (name, set) in self.untold.drain(..stored) {
            self.truths.get_mut(name).expect("all are there").tell(set);
        }
        for name in NAMES {
            let kept = self.kept.iter().find(|(other, _)| other == name).map(|(_, kept)| *kept);
            let truth = self.truths.get_mut(name).expect("all are there");
            let level = self.outputs.add(self.now, name, rules(name), truth.stored, kept);
            match rules(name) {
                Rules { on_max: None, interlock: None, .. } => {
                    assert_eq!(level, truth.wanted, "{name}: the start forgets a command");
                }
                _ => assert_eq!(level, OFF, "{name}"),
            }
            (truth.level, truth.wanted, truth.on_since, truth.commanded) = (level, level, self.now, self.now);
        }
        self.outputs.wire("lamp", "button", Some(Wire { trigger: Trigger::Toggle, ..Wire::default() }));
        self.outputs.wire("pump", "button", Some(Wire { trigger: Trigger::Hold(s(3)), ..Wire::default() }));
    }

    fn step(&mut self) {
        self.now += ms(1 + self.rng.below(3000));
        while let Some(next) = self.outputs.next().filter(|next| *next <= self.now) {
            let news = self.outputs.tick(next);
            self.judge(next, &news, None);
        }
        match self.rng.below(20) {
            0..=4 => {
                let (name, level) = (self.rng.name(), self.rng.level());
                self.write(name, level, false);
            }
            5..=7 => {
                let (name, level) = (self.rng.name(), self.rng.level());
                if !self.is_connected {
                    let news = self.outputs.command(self.now, name, level);
                    let truth = self.truths.get_mut(name).expect("all are there");
                    (truth.commanded, truth.wanted) = (self.now, level);
                    self.judge(self.now, &news, Some(Cause::Local));
                }
            }
            8 => {
                (self.is_connected, self.since) = (!self.is_connected, self.now);
                self.outputs.majority(self.now, self.is_connected);
            }
            9 => {
                self.start();
                self.seen.restarts += 1;
            }
            10..=12 => {
                self.button.is_on = !self.button.is_on;
                self.button.presses += u64::from(self.button.is_on);
                let news = self.outputs.observe(self.now, "button", self.button, true);
                self.judge(self.now, &news, Some(Cause::Wire("button".into())));
            }
            13..=15 => self.land(),
            _ if self.is_connected => self.deliver(),
            _ => {}
        }
        if self.is_connected && self.rng.below(2) == 0 {
            self.send();
        }
        self.kept = self.outputs.kept().into_iter().map(|(name, kept)| (name.to_owned(), kept)).collect();
    }

    /// `set` changes in the cluster.
    fn write(&mut self, name: &str, level: Level, is_own: bool) {
        self.revision += 1;
        let name = NAMES.into_iter().find(|known| *known == name).expect("a known name");
        let set = if is_own { own(self.revision, level) } else { set(self.revision, level) };
        self.truths.get_mut(name).expect("all are there").set = set;
        self.untold.push_back((name, set));
    }

    fn send(&mut self) {
        let shares = self.outputs.share(|_| true).into_iter();
        let start = self.starts;
        self.flying.extend(shares.map(|(name, share)| Flying { name, share, start }));
    }

    /// One of the board's writes reaches the cluster, or is lost.
    fn land(&mut self) {
        if self.flying.is_empty() {
            return;
        }
        let place = self.rng.below(self.flying.len() as u64) as usize;
        let Flying { name, share, start } = self.flying.swap_remove(place);
        let truth = &self.truths[name.as_str()];
        if self.rng.below(3) == 0 {
            self.seen.lost += 1;
        } else if truth.set.modified == share.only_if {
            assert_eq!(
                truth.stored, truth.set,
                "{name}: this board overwrites a command that it has not seen"
            );
            self.write(&name, share.level, true);
            self.written.insert(Revision(self.revision), start);
        }
    }

    /// The board is told of the next change of `set`, or again of one that it knows.
    fn deliver(&mut self) {
        let (name, set) = match self.untold.pop_front() {
            Some(next) => next,
            None => {
                let name = self.rng.name();
                (name, self.truths[name].stored)
            }
        };
        let truth = self.truths.get_mut(name).expect("all are there");
        let is_new = set != truth.stored;
        let is_of_before = self.written.get(&set.changed).is_some_and(|start| *start < self.starts);
        truth.tell(set);
        let news = self.outputs.see(self.now, name, set);
        let is_command = is_new && (!set.is_own || is_of_before);
        assert!(is_command || news.is_empty(), "{name} follows {set:?} again: {news:?}");
        if is_new && !set.is_own || !news.is_empty() {
            truth.commanded = self.now;
        }
        self.judge(self.now, &news, Some(Cause::Command(set.changed)));
    }

    /// Each change must have a cause that is true. `given`: what has just happened to the board.
    fn judge(&mut self, now: Duration, news: &[News], given: Option<Cause>) {
        for one in news {
            let (output, level, cause) = match one {
                News::Changed { output, level, cause } => (output, *level, cause),
                News::Overruled { .. } => {
                    self.seen.overruled += 1;
                    continue;
                }
                News::Stopped { .. } => continue,
            };
            let truth = self.truths.get_mut(output.as_str()).expect("all are there");
            assert_ne!(truth.level, level, "{output} did not change: {cause:?}");
            let waited = now - self.since;
            match cause {
                Cause::Command(revision) => {
                    assert!(*revision > truth.done, "{output}: revision {revision} is carried out twice");
                    assert_eq!(given.as_ref(), Some(cause), "{output}");
                    truth.done = *revision;
                    self.seen.commands += 1;
                }
                Cause::Local => assert_eq!(given, Some(Cause::Local), "{output}"),
                Cause::Wire(_) => {
                    let is_timer = output == "pump" && !level.is_on() && given.is_none();
                    assert!(is_timer || given.as_ref() == Some(cause), "{output}");
                    self.seen.wires += 1;
                }
                Cause::TimeLimit => {
                    assert!(
                        !level.is_on() && now - truth.on_since == ON_MAX,
                        "{output} was not on for so long"
                    );
                    self.seen.limits += 1;
                }
                Cause::Interlock(other) => {
                    assert!(!level.is_on() && ["up", "down"].contains(&other.as_str()), "{output}");
                }
                Cause::EndOfPause => assert!(level.is_on() && given.is_none(), "{output}"),
                Cause::Failsafe => {
                    let is_due = now - self.since.max(truth.commanded) == FAILSAFE;
                    assert!(!self.is_connected && is_due, "{output}: the failsafe comes at another time");
                    self.seen.failsafes += 1;
                }
                Cause::Return => {
                    assert!(self.is_connected && waited == FAILSAFE, "{output} returns after {waited:?}");
                    self.seen.returns += 1;
                }
            }
            truth.level = level;
            if !matches!(cause, Cause::Failsafe | Cause::Return) {
                truth.wanted = level;
            }
            if level.is_on() {
                truth.on_since = now;
            }
        }
        for name in NAMES {
            assert_eq!(
                self.outputs.level(name),
                Some(self.truths[name].level),
                "{name} has changed in silence"
            );
        }
        assert!(!self.truths["up"].level.is_on() || !self.truths["down"].level.is_on(), "both are on");
    }

    /// With a lasting connection and no more commands, `set` and the outputs agree, and nothing moves any more.
    fn come_to_rest(&mut self) {
        if !self.is_connected {
            (self.is_connected, self.since) = (true, self.now);
            self.outputs.majority(self.now, true);
        }
        for round in 0..200 {
            self.now += s(1);
            while let Some(next) = self.outputs.next().filter(|next| *next <= self.now) {
                let news = self.outputs.tick(next);
                assert!(news.is_empty() || round < 100, "still moving: {news:?}");
                self.judge(next, &news, None);
            }
            while !self.untold.is_empty() {
                self.deliver();
            }
            self.send();
            while !self.flying.is_empty() {
                self.land();
            }
        }
        for (name, truth) in &self.truths {
            assert!(truth.set.level.is_none_or(|level| level == truth.level), "{name}: {:?}", truth.set);
        }
    }
}
