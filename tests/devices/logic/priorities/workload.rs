//! The random workload of the `priorities` tests, which run two boards in the fault simulator
//! (`World`).
//!
//! Each board has a *boiler*, the output that its `Observer` predicts, and the devices that the
//! boiler's settings can read. The settings are automation *rules*, the mode in which they combine,
//! and a *limit*, a condition that must be true for the boiler to be on. During a run, the devices
//! change, clients send commands, and users edit the settings.

use std::time::Duration;

use solder_base::types::TxnOp;
use solder_device_logic::{Action, Interlock, Level, Number, OutputRules};

use super::model::{PARTNER_END_SWITCH, PARTNER_TRIGGER};
use super::observation::Observation;
use super::observer::{Observer, number_specs};
use super::settings::{
    BOILER, COLD, CombineMode, Forms, INPUTS, INTERLOCK_PARTNER, MANUAL_OUTPUT, MILD, PROBE, Rule,
    SENSOR, SET_POINT, Setting, WARM, other_board, random_safety_settings,
};
use crate::sim::board::{SimBoard, SimInput, SimOutput};
use crate::sim::clients::Delivery;
use crate::sim::cluster::NO_RESERVE;
use crate::sim::process::{Exit, SHORT_DOWNTIME};
use crate::sim::{BoardId, World, one_in, pick};
use crate::store::{delete_op, put_op, unconditional};
use crate::time::{millis, secs};

/// Commands, edits and input changes continue for this long, until after the last fault has ended.
const ACTIVE_TIME: Duration = secs(75);

/// A situation that a run seeks out, because random settings and commands rarely reach it.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Focus {
    /// `off for` interrupts a boiler that has no rules.
    TimedOff,
    /// The other output of the boiler's interlock gets many commands.
    Interlock,
}

impl World {
    pub(crate) fn schedule_boiler_workload(&mut self, forms: Forms, focus: Option<Focus>) {
        self.add_boiler_board(forms, focus);
        self.add_boiler_board(forms, focus);
        for board_id in self.board_ids() {
            if focus != Some(Focus::TimedOff) {
                self.put_initial_settings(board_id, forms);
            }
            self.schedule(Duration::ZERO, move |world| world.start_process(board_id));
            self.schedule_activity(board_id, forms);
            if let Some(focus) = focus {
                self.schedule_repeatedly(ACTIVE_TIME, secs(15), move |world| match focus {
                    Focus::TimedOff => world.interrupt_boiler(board_id),
                    Focus::Interlock => world.switch_partner_on(board_id),
                });
            }
        }

        // With half of all kinds of faults in every seed, few commands would get an outcome.
        // Each kind of fault is enabled with a probability of 1 in `rarity`.
        let rarity = pick(&mut self.rng, &[2, 4, 8]);
        self.schedule_faults(rarity);
        if one_in(&mut self.rng, 4) {
            self.schedule_repeatedly(ACTIVE_TIME, secs(20), World::jump_clock);
        }
    }

    fn add_boiler_board(&mut self, forms: Forms, focus: Option<Focus>) {
        // These are the boiler's settings from the config file, such as its longest time on and its
        // interlock. They never change during a run.
        let mut safety = random_safety_settings(forms, &mut self.rng);
        while focus == Some(Focus::Interlock) && safety.interlock.is_none() {
            safety = random_safety_settings(forms, &mut self.rng);
        }

        let mut board = SimBoard::default();
        board.inputs.extend(INPUTS.map(|name| (name, SimInput::default())));
        board.sensor_read_times.insert(SENSOR, Duration::ZERO);
        board.temperature = Some(pick(&mut self.rng, &[COLD, WARM]));
        if forms != Forms::Older {
            board.numbers.extend(number_specs());
        }

        // An external program, which takes time, may switch the boiler instead of a GPIO line.
        let is_program = one_in(&mut self.rng, 4);
        // No rule reads the second boiler, so it can stand in for an alert switch.
        let is_plain = !is_program && safety.longest_on.is_none() && safety.interlock.is_none();
        let is_alert = forms != Forms::Older && self.boards.len() == 1 && is_plain;
        let boiler = SimOutput { is_program, is_alert, ..SimOutput::new(safety.clone()) };
        board.outputs.insert(BOILER, boiler);
        // Only commands switch this output, and the boiler's settings can read it.
        board.outputs.insert(MANUAL_OUTPUT, SimOutput::default());

        let board_id = self.boards.len();
        self.observers.push(Observer::new(board_id, safety.clone()));
        self.boards.push(board);
        if safety.interlock.is_some() {
            self.add_partner(board_id, safety.interlock, forms);
        }
    }

    /// Adds an output that may never be on together with the boiler. Like one direction of a door,
    /// it may have a rule and an end switch.
    fn add_partner(&mut self, board_id: BoardId, interlock: Option<Interlock>, forms: Forms) {
        let rules = OutputRules {
            interlock,
            follows_rules: true,
            is_restored: false,
            ..Default::default()
        };
        self.boards[board_id].outputs.insert(INTERLOCK_PARTNER, SimOutput::new(rules));
        if forms == Forms::Older || one_in(&mut self.rng, 3) {
            return;
        }

        self.observers[board_id].model.partner.is_automated = true;
        let key = format!("devices/b{board_id}/{INTERLOCK_PARTNER}");
        let rule = format!("on while b{board_id}/{PARTNER_TRIGGER} on");
        let limit = format!("while b{board_id}/{PARTNER_END_SWITCH} off");
        self.store.write(vec![
            put_op(&format!("{key}/rule/run"), &rule),
            put_op(&format!("{key}/limit"), &limit),
        ]);
    }

    fn put_initial_settings(&mut self, board_id: BoardId, forms: Forms) {
        let rng = &mut self.rng;
        let mut settings = Vec::new();
        let rule_count = pick(rng, &[0, 1, 1, 2, 2, 2, 3, 4]);
        for _ in 0..rule_count {
            settings.push(Setting::Rule(Rule::random(board_id, forms, rng)));
        }
        if one_in(rng, 3) {
            settings.push(Setting::random_limit(board_id, forms, rng));
        }
        if forms != Forms::Named && !one_in(rng, 3) {
            settings.push(Setting::random_combine(rng));
        }

        // Edits alone rarely pause one of several rules in the mode `all`.
        let is_all = settings.contains(&Setting::Combine(CombineMode::All));
        if forms == Forms::Mixed && is_all && one_in(rng, 3) {
            settings.push(Setting::Paused(Rule::random(board_id, forms, rng)));
        }

        for setting in settings {
            self.put_setting(board_id, setting);
        }
    }

    fn schedule_activity(&mut self, board_id: BoardId, forms: Forms) {
        for input in INPUTS {
            self.schedule_repeatedly(ACTIVE_TIME, secs(12), move |world| {
                world.flip_input(board_id, input);
            });
        }
        self.schedule_repeatedly(ACTIVE_TIME, secs(8), move |world| {
            let (cold, mild, warm) = (Some(COLD), Some(MILD), Some(WARM));
            let failed_read = None;
            let values = [failed_read, cold, cold, cold, mild, mild, warm, warm];
            world.boards[board_id].temperature = pick(&mut world.rng, &values);
        });
        if forms != Forms::Older {
            self.schedule_numbers_and_blips(board_id);
        }

        let command_interval = pick(&mut self.rng, &[secs(5), secs(12), secs(40)]);
        self.schedule_repeatedly(ACTIVE_TIME, command_interval, move |world| {
            world.command_random_output(board_id);
        });
        let edit_interval = pick(&mut self.rng, &[secs(10), secs(30), secs(100)]);
        self.schedule_repeatedly(ACTIVE_TIME, edit_interval, move |world| {
            world.edit_random_setting(board_id, forms);
        });
    }

    fn schedule_numbers_and_blips(&mut self, board_id: BoardId) {
        for (name, interval) in [(SET_POINT, secs(15)), (PROBE, secs(6))] {
            self.schedule_repeatedly(ACTIVE_TIME, interval, move |world| {
                world.set_random_number(board_id, name);
            });
        }
        self.schedule_repeatedly(ACTIVE_TIME, secs(25), move |world| {
            world.blip_random_input(board_id)
        });
    }

    /// Changes an input and changes it back, so quickly that the board only counts the edges.
    fn blip_random_input(&mut self, board_id: BoardId) {
        if self.is_down_or_stopping(board_id) {
            return;
        }

        let name = pick(&mut self.rng, &INPUTS);
        let is_on = self.boards[board_id].inputs[name].is_on;
        self.trace(|| format!("b{board_id}/{name} blips"));
        self.notify_model(board_id, Observation::InputBlipped(name));
        self.with_controller(board_id, |controller, now| {
            let edge_count = 2;
            controller.input_changed(now, name, is_on, edge_count);
        });
    }

    fn set_random_number(&mut self, board_id: BoardId, name: &'static str) {
        if self.is_down_or_stopping(board_id) {
            return;
        }

        let value = self.rng.u8(COLD..=WARM);
        self.trace(|| format!("b{board_id}/{name} is set to {value}"));
        let id = self.observers[board_id].set_number(self.now, name, value);
        self.with_controller(board_id, |controller, now| {
            controller.set_number(now, name, Number(value.into()), "a client", id).unwrap();
        });
    }

    fn command_random_output(&mut self, board_id: BoardId) {
        let level = Level::from(self.rng.bool());
        let timed = Action::Timed(level, millis(self.rng.u64(1000..15_000)));
        let plain = Action::Level(level);

        if one_in(&mut self.rng, 4) {
            self.send_command(board_id, board_id, MANUAL_OUTPUT, plain, Delivery::AwaitOutcome);
        } else if self.boards[board_id].outputs.contains_key(INTERLOCK_PARTNER) && self.rng.bool() {
            let actions = [plain, plain, timed, timed, Action::Keep(Level::ON), Action::Auto];
            let action = pick(&mut self.rng, &actions);
            self.send_command(
                board_id,
                board_id,
                INTERLOCK_PARTNER,
                action,
                Delivery::AwaitOutcome,
            );
        } else {
            let rng = &mut self.rng;
            // `Keep` holds the level until the next command, whatever the rules want. `Auto` ends
            // any override, so that the rules decide again.
            let action =
                pick(rng, &[plain, plain, timed, timed, Action::Keep(level), Action::Auto]);
            let client_board = pick(rng, &[board_id, board_id, other_board(board_id)]);
            // A raw put only writes the command's key, so the model never learns its outcome.
            let delivery = if one_in(rng, 20) { Delivery::RawPut } else { Delivery::AwaitOutcome };
            self.send_command(client_board, board_id, BOILER, action, delivery);
        }
    }

    fn switch_partner_on(&mut self, board_id: BoardId) {
        let actions =
            [Action::Level(Level::ON), Action::Keep(Level::ON), Action::Timed(Level::ON, secs(8))];
        let action = pick(&mut self.rng, &actions);
        self.send_command(board_id, board_id, INTERLOCK_PARTNER, action, Delivery::AwaitOutcome);
    }

    /// Switches the boiler on, and soon afterwards off for a while. The process may end meanwhile.
    fn interrupt_boiler(&mut self, board_id: BoardId) {
        let send = move |world: &mut World, action| {
            world.send_command(board_id, board_id, BOILER, action, Delivery::AwaitOutcome);
        };
        send(self, Action::Level(Level::ON));

        let off = Action::Timed(Level::OFF, millis(self.rng.u64(1000..10_000)));
        let delay = self.random_duration(secs(5));
        self.schedule(delay, move |world| send(world, off));

        if one_in(&mut self.rng, 3) {
            let delay = delay + self.random_duration(secs(3));
            let exit = pick(&mut self.rng, &[Exit::Crash, Exit::PowerCut]);
            self.schedule(delay, move |world| world.exit_process(board_id, exit, SHORT_DOWNTIME));
        }
    }

    /// Deletes, pauses or resumes an existing setting, or puts a new setting.
    fn edit_random_setting(&mut self, board_id: BoardId, forms: Forms) {
        // `view.settings` are the settings that the board has received so far. Of eight draws,
        // three delete a setting, and one pauses a rule. A draw that does not fit the chosen
        // setting falls through to a later arm.
        let existing = self.rng.choice(&self.observers[board_id].view.settings).cloned();
        let setting = match (self.rng.u8(..8), existing) {
            (0..=2, Some(setting)) => return self.try_write(delete_op(&setting.key(board_id))),
            (3, Some(Setting::Rule(rule))) => Setting::Paused(rule),
            (_, Some(Setting::Paused(rule))) => Setting::Rule(rule),
            (4, _) => Setting::random_limit(board_id, forms, &mut self.rng),
            (5, _) if forms != Forms::Named => Setting::random_combine(&mut self.rng),
            _ => Setting::Rule(Rule::random(board_id, forms, &mut self.rng)),
        };
        self.put_setting(board_id, setting);

        // After a power cut at this moment, the board's local store may lack the edit.
        if one_in(&mut self.rng, 8) {
            let delay = self.random_duration(millis(60));
            self.schedule(delay, move |world| {
                world.exit_process(board_id, Exit::PowerCut, SHORT_DOWNTIME)
            });
        }
    }

    fn put_setting(&mut self, board_id: BoardId, setting: Setting) {
        let key = setting.key(board_id);
        let value = setting.to_string();
        // The model has no parser, so tell it what this text means. The setting takes effect in the
        // model only when the board receives the key.
        self.observers[board_id].register_setting(&key, &value, setting);
        self.try_write(put_op(&key, &value));
    }

    /// The edit is lost if the store rejects writes.
    fn try_write(&mut self, op: TxnOp) {
        if self.commit(&unconditional(vec![op]), NO_RESERVE).is_ok() {
            self.replicate();
        }
    }

    /// Sets the wall clocks to a new offset in seconds, or makes them untrusted (`None`).
    fn jump_clock(&mut self) {
        self.clock_offset_s = pick(&mut self.rng, &[None, Some(-20), Some(0), Some(20)]);
        self.record_coverage("clock jumps");
        self.trace(|| format!("the offset of the clocks is {:?}", self.clock_offset_s));
        for board_id in self.board_ids() {
            self.notify_model(board_id, Observation::ClockJumped);
            self.poll_controller(board_id);
        }
    }
}
