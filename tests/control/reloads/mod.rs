//! The simulation of `world`, with reloads among its faults.
//!
//! A reload redefines random devices. It may also add or remove the fan, and rename the fan and the
//! counter. It is invalid, cancelled or applied, and the process may die at any step. All
//! invariants of the simulation hold, and `invariants` adds those of reloads.

mod invariants;
mod renames;
mod scenarios;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use solder_base::types::{Bug, Bugs, LeaseId, TxnRequest};
use solder_control::device::controller::{CounterSpec, Reconfiguration, Retirement, Role};
use solder_control::device::txn::put;
use solder_control::device::{OutputRules, Trigger, Wire};
use test_support::random;

use self::renames::Names;
use super::board::{End, Output};
use super::world::{Counts, Link, STORM, World, ms, s};
use super::{assert_bug_is_found, run_seeds};

const SEEDS: Range<u64> = 0..200;

/// The state of one board in a run with reloads.
#[derive(Default)]
pub(super) struct Reloads {
    pub(super) names: Names,
    /// The `Board::run` of the process that is reloading.
    reloading_run: Option<u64>,
    /// While the controller executes a step of a reload, the devices that this step may touch.
    touchable: Option<BTreeSet<String>>,
    /// The lowest count that this process may save next.
    count: u64,
}

/// How a new config differs from the running config.
struct Edit {
    /// The devices that are redefined, renamed or removed.
    retired: BTreeSet<String>,
    names: Names,
    has_fan: bool,
}

pub(super) fn counter() -> Role {
    Role::Counter(CounterSpec { unit: String::new(), scale: 1.0, offset: 0.0, interval: s(10) })
}

/// The fan follows its board's float. Its limit keeps it off during motion.
fn fan(at: usize) -> Output {
    let wire = Wire { trigger: Trigger::Follow, ..Wire::default() };
    let link = Some(Link { from: at, input: "float", wire });
    Output { link, ..Output::new(OutputRules::default(), false) }
}

fn run(seed: u64, bugs: Bugs) -> Result<Counts, String> {
    World::new(seed, bugs).simulate(|world| {
        world.draw_boards();
        world.plan_reloads();
        world.run_storm_and_calm();

        world.check_fans_at_rest();
        world.probe();
        world.probe_full_store();
    })
}

impl World {
    fn plan_reloads(&mut self) {
        let mut limits = TxnRequest::default();
        for at in 0..self.boards.len() {
            self.boards[at].reloads = Some(Reloads::default());
            self.boards[at].outputs.insert("fan", fan(at));

            let key = format!("devices/b{at}/fan/limit");
            let limit = format!("b{at}/motion off");
            limits.success.push(put(key.as_str().into(), limit.as_str(), LeaseId::NONE));

            self.repeat_until(STORM, s(5), move |world| world.start_reload(at));
            self.repeat_until(STORM, s(2), move |world| world.pulse_counter(at));
        }
        self.store.txn(&limits).expect("no lease");
    }

    fn reloads(&mut self, at: usize) -> &mut Reloads {
        self.boards[at].reloads.as_mut().expect("this run has reloads")
    }

    fn pulse_counter(&mut self, at: usize) {
        let name = self.reloads(at).names.counter();
        self.reloads(at).count += 1;
        self.call(at, |controller, now| controller.input_changed(now, name, false, 2));
    }

    fn is_serving(&self, at: usize) -> bool {
        self.boards[at].process.as_ref().is_some_and(|process| process.restart_after.is_none())
    }

    fn start_reload(&mut self, at: usize) {
        let run = Some(self.boards[at].run);
        if !self.is_serving(at) || self.reloads(at).reloading_run == run {
            return;
        }

        // The server rejects an invalid file before the controller learns of it.
        if self.rng.u8(..8) == 0 {
            self.count("invalid reloads");
            self.reload_step(at, BTreeSet::new(), |_, _| ());
            return;
        }

        let edit = self.draw_edit(at);
        self.trace(|| format!("b{at} retires {:?}", edit.retired));
        self.reloads(at).reloading_run = run;
        for (name, output) in &mut self.boards[at].outputs {
            if edit.retired.contains(*name) {
                output.retirements.push(self.now);
            }
        }
        self.reload_step(at, edit.retired.clone(), |controller, now| {
            controller.retire(now, &edit.retired);
        });

        if self.rng.u8(..12) == 0 {
            let delay = self.up_to(ms(100));
            self.later(at, delay, move |world| world.kill_during_reload(at));
        }
        self.await_retirement(at, edit);
    }

    fn draw_edit(&mut self, at: usize) -> Edit {
        let old_names = self.reloads(at).names;
        let board = &self.boards[at];
        let had_fan = board.outputs.contains_key(old_names.fan());

        let others = ["float", "motion", "button", "cellar", old_names.counter()];
        let devices = board.outputs.keys().copied().chain(others);
        let retired = devices.filter(|_| self.rng.u8(..4) == 0).map(str::to_owned).collect();
        let mut edit = Edit { retired, names: old_names, has_fan: self.rng.u8(..4) > 0 };

        if had_fan && !edit.has_fan {
            edit.retired.insert(old_names.fan().to_owned());
        } else if had_fan && self.rng.u8(..3) == 0 {
            edit.names = old_names.other();
            edit.retired.extend(edit.names.renames().into_keys());
        }
        edit
    }

    fn await_retirement(&mut self, at: usize, edit: Edit) {
        let delay = self.up_to(ms(200));
        self.later(at, delay, move |world| {
            // A stop wins over a reload.
            if !world.is_serving(at) {
                return;
            }

            match world.controller(at).retirement() {
                Retirement::Pending => world.await_retirement(at, edit),
                Retirement::Failed(_) => world.cancel_reload(at, edit, "failed reloads"),
                Retirement::Done if world.rng.u8(..6) == 0 => {
                    world.cancel_reload(at, edit, "cancelled reloads");
                }
                Retirement::Done => world.apply_reload(at, edit),
            }
        });
    }

    fn cancel_reload(&mut self, at: usize, edit: Edit, kind: &'static str) {
        self.trace(|| format!("b{at} cancels its reload"));
        self.count(kind);
        self.reloads(at).reloading_run = None;
        self.reload_step(at, edit.retired, |controller, now| controller.cancel_retirement(now));
    }

    fn apply_reload(&mut self, at: usize, edit: Edit) {
        self.check_retired(at, &edit.retired);
        let renamed = self.commit_config(at, &edit);
        if self.rng.u8(..12) == 0 {
            return self.kill_during_reload(at);
        }

        self.count(if renamed.is_empty() { "applied reloads" } else { "renaming reloads" });
        if !self.is_connected(at) {
            self.count("reloads while cut off");
        }
        if self.has_alarm() {
            self.count("reloads in a full store");
        }

        let devices = self.boards[at].specs();
        let running = self.controller(at).reports(Duration::ZERO);
        let mut touchable = edit.retired;
        touchable.extend(devices.keys().filter(|name| !running.contains_key(*name)).cloned());

        let rows = self.own_rows(at);
        let new = Reconfiguration { devices, renamed, rows, ..Reconfiguration::default() };
        self.reloads(at).reloading_run = None;
        self.reload_step(at, touchable, |controller, now| controller.reconfigure(now, new));
    }

    /// Changes the config with which the board would start, and returns the renames.
    fn commit_config(&mut self, at: usize, edit: &Edit) -> BTreeMap<String, String> {
        self.trace(|| format!("b{at} commits {:?} names, fan: {}", edit.names, edit.has_fan));
        let old_names = std::mem::replace(&mut self.reloads(at).names, edit.names);

        let outputs = &mut self.boards[at].outputs;
        for (name, output) in outputs.iter_mut() {
            if edit.retired.contains(*name) {
                output.is_program = self.rng.bool();
                output.has_worked = false;
                output.on_since = Duration::MAX / 2;
            }
        }

        let old_fan = outputs.remove(old_names.fan());
        if edit.has_fan {
            outputs.insert(edit.names.fan(), old_fan.unwrap_or_else(|| fan(at)));
        }
        if edit.names == old_names { BTreeMap::new() } else { edit.names.renames() }
    }

    fn kill_during_reload(&mut self, at: usize) {
        self.count("interrupted reloads");
        let end = if self.rng.bool() { End::Crash } else { End::PowerCut };
        self.end_process(at, end, s(1));
    }
}

#[test]
fn seeds() {
    let seeds = random::seed_range(SEEDS);
    let total = run_seeds("devices::reloads::seeds", seeds.clone(), run);
    if seeds != SEEDS {
        return;
    }

    for what in [
        "applied reloads",
        "renaming reloads",
        "invalid reloads",
        "cancelled reloads",
        "interrupted reloads",
        "reloads while cut off",
        "reloads in a full store",
    ] {
        assert!(total.get(what) >= Some(&20), "too few {what}: {total:?}");
    }
}

#[test]
fn bugs_are_found() {
    assert_bug_is_found(Bug::ReloadDrivesAll, "is touched by a reload", run);
    assert_bug_is_found(Bug::RetiredWhileOn, "loses its definition", run);
    assert_bug_is_found(Bug::ReloadLosesCount, "has lost pulses", run);
    assert_bug_is_found(Bug::RemovedReportStays, "still has a report", run);
}
