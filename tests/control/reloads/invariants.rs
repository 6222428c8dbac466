//! The invariants of reloads:
//!
//! 1. No step of a reload drives, opens or reads an unchanged device.
//! 2. No definition is dropped while its output may be on.
//! 3. A command that a reload has ended does not resume.
//! 4. A counter loses no pulse.
//! 5. An output keeps its limit and its wire when it is redefined, renamed or added again.
//! 6. A name that no longer exists has no report.

use std::collections::BTreeSet;
use std::time::Duration;

use solder_control::device::Level;
use solder_control::device::controller::{Controller, Effect, SavedOutputs};

use crate::world::World;

impl World {
    /// Like `call`, but only the `touchable` devices may have effects.
    pub(super) fn reload_step(
        &mut self,
        at: usize,
        touchable: BTreeSet<String>,
        step: impl FnOnce(&mut Controller, Duration),
    ) {
        self.reloads(at).touchable = Some(touchable);
        self.call(at, step);
        self.reloads(at).touchable = None;
    }

    /// Called before an effect is executed.
    pub(crate) fn check_reload_effect(&mut self, at: usize, effect: &Effect) {
        if self.boards[at].reloads.is_none() {
            return;
        }

        match effect {
            Effect::Drive(name, level) => {
                self.check_switching_on(at, name, *level);
                if !self.may_have_waited(at, name, *level) {
                    self.check_touchable(at, name);
                }
            }
            Effect::OpenInput(name) => self.check_touchable(at, name),
            // The freezer's read may have been waiting for the cellar's.
            Effect::Measure(name) if name != "freezer" => self.check_touchable(at, name),
            Effect::Save { all, .. } => self.check_count(at, all),
            _ => {}
        }
    }

    /// Tells whether an output may have been waiting for a device that the reload has changed: for
    /// its interlock, or for its input to stop bouncing.
    fn may_have_waited(&self, at: usize, name: &str, level: Level) -> bool {
        let output = &self.boards[at].outputs[name];
        (output.rules.interlock.is_some() && level.is_on())
            || output.link.is_some_and(|link| !link.wire.debounce.is_zero())
    }

    fn check_touchable(&mut self, at: usize, name: &str) {
        if self.reloads(at).touchable.as_ref().is_some_and(|names| !names.contains(name)) {
            self.violate(format!("b{at}/{name} is touched by a reload that does not change it"));
        }
    }

    fn check_switching_on(&mut self, at: usize, name: &str, level: Level) {
        let is_fan = name == self.reloads(at).names.fan();
        if is_fan && level.is_on() && self.boards[at].inputs["motion"].is_on {
            self.violate(format!("b{at}/{name} is switched on against its limit"));
        }

        let board = &self.boards[at];
        if let Some(id) = self.command_of(level)
            && let Some(confirmed_at) = self.commands[id].confirmed_at
            && let Some(&retired_at) = board.outputs[name].retirements.last()
            && board.process.as_ref().is_some_and(|process| process.started < confirmed_at)
            && confirmed_at < retired_at
        {
            self.violate(format!("command {id} resumes after a reload"));
        }
    }

    fn check_count(&mut self, at: usize, saved: &SavedOutputs) {
        let reloads = self.reloads(at);
        let name = reloads.names.counter();
        let count = saved[name].count;
        let expected = std::mem::replace(&mut reloads.count, count);
        if count < expected {
            self.violate(format!("b{at}/{name} has lost pulses: {count} instead of {expected}"));
        }
    }

    /// Called before the old definitions are dropped.
    pub(super) fn check_retired(&mut self, at: usize, retired: &BTreeSet<String>) {
        for name in retired {
            let Some(output) = self.boards[at].outputs.get(name.as_str()) else { continue };
            let is_running = output.last_call.is_some_and(|(_, is_running)| is_running);
            let was_sent_on = output.is_program && output.on_since <= self.now;

            if is_running || (output.level.is_on() && (output.has_worked || was_sent_on)) {
                self.violate(format!("b{at}/{name} loses its definition while it may be on"));
            }
        }
    }

    pub(super) fn check_fans_at_rest(&mut self) {
        for at in 0..self.boards.len() {
            let names = self.reloads(at).names;
            for name in [names.fan(), names.other().fan()] {
                let board = &self.boards[at];
                let has_report = !self.store.text(&format!("devices/b{at}/{name}/info")).is_empty();

                match board.outputs.get(name) {
                    Some(fan) if fan.level.is_on() != board.inputs["float"].is_on => {
                        self.violate(format!("b{at}/{name} does not follow its wire"));
                    }
                    None if has_report => self.violate(format!("b{at}/{name} still has a report")),
                    _ => {}
                }
            }
        }
    }
}
