//! Tracks a simulated board's own *virtual numbers*, the devices whose value clients set.
//!
//! The *set point* keeps its value across restarts. The *probe* has a `max-age`, so it is unknown
//! after that time and after a restart.

use std::time::Duration;

use solder_device_logic::controller::NumberSpec;
use solder_device_logic::{Number, NumberRange, Outcome};

use super::Observer;
use crate::priorities::settings::{COLD, GAP, MILD, PROBE, SET_POINT, WARM};
use crate::priorities::view::Reading;
use crate::sim::board::SimBoard;
use crate::sim::process::Exit;
use crate::time::secs;

/// Commands for outputs have lower IDs.
pub(crate) const FIRST_NUMBER_COMMAND_ID: u64 = 1 << 32;
const INITIAL_SET_POINT: u8 = MILD;
const PROBE_MAX_AGE: Duration = secs(9);

#[derive(Default)]
pub(super) struct Numbers {
    command_count: u64,
    last_set_point: Option<SetPointCommand>,
    probe_expires_at: Option<Duration>,
}

struct SetPointCommand {
    id: u64,
    value: u8,
    is_done: bool,
    /// The power has failed since the command, so the cluster may have the only copy of the value.
    has_lost_power: bool,
}

/// Returns the virtual numbers as the controller's config lists them.
pub(crate) fn number_specs() -> [(&'static str, NumberSpec); 2] {
    let spec = |initial, max_age_ms| {
        let range = NumberRange {
            min: Number(COLD.into()),
            max: Number(WARM.into()),
            step: Number(1.0),
            gap: Number(GAP as f64),
            max_age_ms,
        };
        NumberSpec { range, unit: String::new(), initial }
    };
    [
        (SET_POINT, spec(Some(Number(INITIAL_SET_POINT.into())), None)),
        (PROBE, spec(None, Some(PROBE_MAX_AGE.as_millis() as u64))),
    ]
}

impl Observer {
    /// Returns the ID for the command.
    pub(crate) fn set_number(&mut self, now: Duration, name: &'static str, value: u8) -> u64 {
        let id = FIRST_NUMBER_COMMAND_ID + self.numbers.command_count;
        self.numbers.command_count += 1;

        if name == PROBE {
            self.numbers.probe_expires_at = Some(now + PROBE_MAX_AGE);
        } else {
            self.numbers.last_set_point =
                Some(SetPointCommand { id, value, is_done: false, has_lost_power: false });
        }
        self.set_local_reading(name, Reading::Number(value.into()));
        id
    }

    pub(crate) fn number_command_finished(&mut self, id: u64, outcome: &Outcome) {
        if let Some(command) = &mut self.numbers.last_set_point
            && command.id == id
        {
            command.is_done = *outcome == Outcome::Done;
        }
    }

    pub(crate) fn expire_probe(&mut self) {
        if self.numbers.probe_expires_at.take_if(|time| self.view.now >= *time).is_some() {
            self.set_local_reading(PROBE, Reading::Unknown);
        }
    }

    pub(super) fn restart_numbers(&mut self, board: &SimBoard) {
        if let Some(command) = &mut self.numbers.last_set_point {
            command.has_lost_power |= board.last_exit == Some(Exit::PowerCut);
        }
        self.set_local_reading(PROBE, Reading::Unknown);
        self.set_local_reading(SET_POINT, Reading::Ambiguous);
        self.restore_set_point();
    }

    /// Only a command that is done must survive a restart.
    pub(super) fn restore_set_point(&mut self) {
        let value = match &self.numbers.last_set_point {
            None => INITIAL_SET_POINT,
            Some(command) if command.has_lost_power && !self.view.has_snapshot => return,
            Some(command) if command.is_done => command.value,
            Some(_) => return,
        };
        self.set_local_reading(SET_POINT, Reading::Number(value.into()));
    }
}
