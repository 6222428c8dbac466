//! The steps of the random device test that switch an output, through each interface that accepts
//! commands.
//!
//! Each step sends one command, and records in the test's model which states the output may have
//! now. `via` is the board that receives the command. It need not be the board that has the output.
//!
//! A failed command fails the test, unless the boards may still be recovering from a fault. The
//! states are checked later, when the run compares all interfaces with the model.

use std::collections::BTreeSet;

use fastrand::Rng;
use serde_json::Value;

use super::{FAILED_WITHOUT_FAULT, Run, StepResult};
use crate::devices::fixture::pigpio::Command;
use crate::devices::views::cluster::Outcome;
use crate::devices::views::model::{DeviceId, DeviceKind, opposite};

const WRONG_RESPONSE: &str = "the last response does not match its command";

enum Interface {
    /// `solder gpio set OUTPUT toggle`.
    CliToggle,
    /// `PUT /devices/OUTPUT`.
    RestApi,
    /// A write to the key `devices/OUTPUT/set`.
    Key,
    Mqtt,
    Pigpio,
    /// `solder gpio set OUTPUT LEVEL --when-back`.
    CliWhenBack,
    /// `solder gpio set OUTPUT LEVEL`.
    Cli,
}

impl Interface {
    fn random(rng: &mut Rng) -> Interface {
        match rng.u32(0..7) {
            0 => Interface::CliToggle,
            1 => Interface::RestApi,
            2 => Interface::Key,
            3 => Interface::Mqtt,
            4 => Interface::Pigpio,
            5 => Interface::CliWhenBack,
            _ => Interface::Cli,
        }
    }
}

impl Run {
    /// Sets a random output to a random level, through a random interface.
    pub(super) fn switch_output(&mut self) -> StepResult {
        let via = self.pick_running_board();
        let owner = self.pick_board();
        let Some(output) = self.pick_device(owner, DeviceKind::is_output) else { return Ok(()) };
        let is_on = self.rng.bool();
        let interface = Interface::random(&mut self.rng);

        let kind = self.model.kind_of(&output);
        let level = match kind {
            DeviceKind::Dimmer if self.rng.bool() => "40%",
            _ if is_on => "on",
            _ => "off",
        };

        // Toggling and pigpio need a GPIO line. The dimmer has none, and gets a plain `gpio set`.
        match (interface, kind.line()) {
            (Interface::CliToggle, Some(_)) => self.toggle(via, &output),
            (Interface::RestApi, _) => self.set_by_rest_api(via, &output, level),
            (Interface::Key, _) => self.set_by_key(via, &output, level),
            (Interface::Mqtt, _) => {
                self.set_by_mqtt(&output, level);
                Ok(())
            }
            (Interface::Pigpio, Some(line)) => self.set_by_pigpio(via, &output, line, level),
            (Interface::CliWhenBack, _) => self.set_when_back(via, &output, level),
            _ => self.set_by_cli(via, &output, level),
        }
    }

    /// Updates the model with the outcome of a command. `Rejected` means that the command can never
    /// take effect, so the model stays as it is. `Unknown` means that it may take effect even
    /// later.
    pub(super) fn record_outcome(
        &mut self,
        output: &DeviceId,
        level: &str,
        outcome: &Outcome,
    ) -> StepResult {
        match outcome {
            Outcome::Applied(_) => self.model.possible_states(output).set_confirmed(level),
            _ if self.model.commands_must_succeed => return Err(FAILED_WITHOUT_FAULT.to_owned()),
            Outcome::Rejected(_) => {}
            Outcome::Unknown(_) => self.model.possible_states(output).allow_late(level),
        }
        Ok(())
    }

    /// Runs a `solder` command, and adds it to the history.
    pub(super) fn run_command(&mut self, via: usize, command: &str) -> Outcome {
        let outcome = self.boards.run_command(via, command);
        self.log(&format!("{command} at m{via}: {outcome:?}"));
        outcome
    }

    fn http_put(&mut self, via: usize, path: &str, body: &str) -> Outcome {
        let outcome = self.boards.http_put(via, path, body);
        self.log(&format!("PUT {path} {body} at m{via}: {outcome:?}"));
        outcome
    }

    fn set_by_cli(&mut self, via: usize, output: &DeviceId, level: &str) -> StepResult {
        let outcome = self.run_command(via, &format!("gpio set {output} {level}"));
        if let Outcome::Applied(stdout) = &outcome
            && !reports_level(stdout, output, level)
        {
            return Err(WRONG_RESPONSE.to_owned());
        }
        self.record_outcome(output, level, &outcome)
    }

    /// With `--when-back`, the cluster keeps a command for an offline board until the board
    /// returns.
    fn set_when_back(&mut self, via: usize, output: &DeviceId, level: &str) -> StepResult {
        let outcome = self.run_command(via, &format!("gpio set {output} {level} --when-back"));
        // Success may only mean that the command is stored. The model can still set the level,
        // because it expects the state "offline" until the board runs again.
        self.record_outcome(output, level, &outcome)
    }

    fn toggle(&mut self, via: usize, lamp: &DeviceId) -> StepResult {
        let outcome = self.run_command(via, &format!("gpio set {lamp} toggle"));
        let states = self.model.possible_states(lamp);
        let Outcome::Applied(stdout) = &outcome else {
            // The failure does not say which level the toggle has chosen, so allow both: "off"
            // here, and "on" in `record_outcome` if the outcome is unknown.
            states.allow_late("off");
            return self.record_outcome(lamp, "on", &outcome);
        };

        // The new level must be the opposite of a level that the lamp could have had. That cannot
        // be checked after an unconfirmed change, such as an MQTT command: the model has the new
        // level already, but the toggle may have been computed from the old level.
        let level = ["on", "off"].into_iter().find(|level| reports_level(stdout, lamp, level));
        let level = level.ok_or(WRONG_RESPONSE)?;
        if !states.has_unconfirmed_change() && !states.allowed_now().contains(opposite(level)) {
            return Err(WRONG_RESPONSE.to_owned());
        }
        self.record_outcome(lamp, level, &outcome)
    }

    fn set_by_rest_api(&mut self, via: usize, output: &DeviceId, level: &str) -> StepResult {
        let outcome = self.http_put(via, &format!("/devices/{output}"), level);
        if let Outcome::Applied(body) = &outcome {
            let response: Value = serde_json::from_str(body).unwrap_or_default();
            if response["state"] != level {
                return Err(WRONG_RESPONSE.to_owned());
            }
        }
        self.record_outcome(output, level, &outcome)
    }

    fn set_by_key(&mut self, via: usize, output: &DeviceId, level: &str) -> StepResult {
        let outcome = self.http_put(via, &format!("/kv/devices/{output}/set"), level);
        self.record_outcome(output, level, &outcome)
    }

    /// An MQTT command has no response, so it is certain to be applied only without faults.
    fn set_by_mqtt(&mut self, output: &DeviceId, level: &str) {
        let topic = format!("solder/{output}/set");
        let result = self.broker.publish(&topic, level);
        self.log(&format!("publish {level} to {topic}: {result:?}"));

        if self.model.commands_must_succeed {
            self.model.possible_states(output).set_unconfirmed(BTreeSet::from([level.to_owned()]));
        } else {
            self.model.possible_states(output).allow_late(level);
        }
    }

    /// pigpio is a network protocol for GPIO lines. Its result is 0 for success.
    fn set_by_pigpio(&mut self, via: usize, lamp: &DeviceId, line: u32, level: &str) -> StepResult {
        let client = self.boards.connect_pigpio(via, lamp.board);
        let value = u32::from(level == "on");
        let outcome =
            match client.and_then(|mut client| client.try_call(Command::Write, line, value)) {
                Ok(0) => Outcome::Applied("0".to_owned()),
                Ok(error) => Outcome::Unknown(format!("error {error}")),
                Err(error) => Outcome::Unknown(error.to_string()),
            };
        self.log(&format!("pigpio at m{via} writes {level} to {lamp}: {outcome:?}"));

        // A pigpio client may blink a line, so the board switches immediately, but reports the
        // level to the cluster only two seconds after the last write. A fault in that time can
        // bring the previous level back, although the write has succeeded.
        let previous_states = self.model.possible_states(lamp).expected.clone();
        self.model.possible_states(lamp).allow_rollback_to(previous_states);
        self.record_outcome(lamp, level, &outcome)
    }
}

fn reports_level(stdout: &str, output: &DeviceId, level: &str) -> bool {
    stdout.starts_with(&format!("{output} is {level}"))
}
