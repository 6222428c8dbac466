//! Tracks a simulated board's own *virtual numbers*, the devices whose value clients set, and the
//! stored value of the other board's set point.
//!
//! The *set point* keeps its value across restarts. The *probe* has a `max-age`, so it is unknown
//! after that time and after a restart.

use std::time::Duration;

use solder_device_logic::controller::NumberSpec;
use solder_device_logic::{KeyRow, Number, NumberRange, Outcome};

use super::Observer;
use crate::priorities::settings::{COLD, GAP, MILD, PROBE, SET_POINT, WARM, other_board};
use crate::priorities::view::Reading;
use crate::sim::BoardId;
use crate::sim::board::SimBoard;
use crate::sim::process::Exit;
use crate::time::secs;

/// Commands for outputs have lower IDs.
pub(crate) const FIRST_NUMBER_COMMAND_ID: u64 = 1 << 32;
const INITIAL_SET_POINT: u8 = MILD;
pub(super) const PROBE_MAX_AGE: Duration = secs(9);

#[derive(Default)]
pub(super) struct Numbers {
    command_count: u64,
    last_set_point: Option<SetPointCommand>,
    probe_expires_at: Option<Duration>,
}

/// What a board has received of the keys that hold the other board's set point.
pub(super) struct StoredSetPoint {
    list_key: String,
    saved_key: String,
    report_key: String,
    is_listed: bool,
    saved: Option<i64>,
    has_report: bool,
    /// The board has read no snapshot since its start or since an alarm.
    is_in_doubt: bool,
}

impl StoredSetPoint {
    pub(super) fn new(board_id: BoardId) -> StoredSetPoint {
        let list_key = format!("devices/b{}", other_board(board_id));
        StoredSetPoint {
            saved_key: format!("{list_key}/{SET_POINT}/saved"),
            report_key: format!("{list_key}/{SET_POINT}/info"),
            list_key,
            is_listed: false,
            saved: None,
            has_report: false,
            is_in_doubt: true,
        }
    }

    pub(super) fn needs(&self, row: &KeyRow) -> bool {
        [&self.list_key, &self.saved_key].iter().any(|key| row.key[..] == *key.as_bytes())
    }

    fn apply(&mut self, row: &KeyRow) {
        if row.key[..] == *self.list_key.as_bytes() {
            self.is_listed = !row.tombstone;
        } else if row.key[..] == *self.report_key.as_bytes() {
            self.has_report = !row.tombstone;
        } else if row.key[..] == *self.saved_key.as_bytes() {
            let saved: serde_json::Value = serde_json::from_slice(&row.value).unwrap();
            self.saved = saved["value"].as_f64().map(|value| value as i64);
        }
    }

    /// The value that rules use if no report gives them one.
    fn reading(&self) -> Reading {
        if self.is_in_doubt {
            Reading::Ambiguous
        } else if self.has_report || !self.is_listed {
            Reading::Unknown
        } else {
            Reading::Number(self.saved.unwrap_or(INITIAL_SET_POINT.into()))
        }
    }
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
        if self.view.now >= self.probe_expires_at() {
            self.set_local_reading(PROBE, Reading::Unknown);
        }
    }

    /// When the last value of this board's own probe reaches its `max-age`.
    pub(crate) fn probe_expires_at(&self) -> Duration {
        self.numbers.probe_expires_at.unwrap_or_default()
    }

    /// Replaces what the board knows of the other board's set point with a snapshot.
    pub(super) fn load_stored_set_point(&mut self, snapshot: &[KeyRow]) {
        self.stored_set_point = StoredSetPoint::new(self.view.board_id);
        self.stored_set_point.is_in_doubt = self.has_alarm;
        self.update_stored_set_point(snapshot);
    }

    pub(super) fn doubt_stored_set_point(&mut self) {
        self.stored_set_point.is_in_doubt = true;
        self.update_stored_set_point(&[]);
    }

    pub(super) fn update_stored_set_point(&mut self, rows: &[KeyRow]) {
        for row in rows {
            self.stored_set_point.apply(row);
        }
        self.view.stored_set_point =
            if self.has_alarm { Reading::Unknown } else { self.stored_set_point.reading() };
    }

    pub(super) fn restart_numbers(&mut self, board: &SimBoard) {
        if let Some(command) = &mut self.numbers.last_set_point {
            command.has_lost_power |= board.last_exit == Some(Exit::PowerCut);
        }
        self.set_local_reading(PROBE, Reading::Unknown);
        self.set_local_reading(SET_POINT, Reading::Ambiguous);
        self.restore_set_point();
        self.doubt_stored_set_point();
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
