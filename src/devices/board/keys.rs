//! What changes of keys mean for the devices of this board: commands, presses, wires, and reports that others have overwritten.

use std::time::Duration;

use super::{Board, Effect, Restored, input_bias, only_switches};
use crate::{
    device::{DEVICES, DeviceName, Kind, Level, Observation, Part, SetKey},
    devices::value,
    store::RevRecord,
};

/// How long a line may take to show what was played on it. One that debounces may not show it at all.
const PLAYED: Duration = Duration::from_millis(50);

/// Where another program keeps writing a device's state, the board writes it again after this pause, which doubles up to the second.
const RESTORE: Duration = Duration::from_secs(1);
const RESTORE_MAX: Duration = Duration::from_secs(3600);

impl Board {
    /// A key of this board's devices has changed.
    pub(in crate::devices) fn hear(&mut self, now: Duration, record: &RevRecord) -> Vec<Effect> {
        let Some((device, part)) = DeviceName::of_key(&record.key) else {
            self.hear_list(now, record);
            return Vec::new();
        };
        let (name, revision) = (&device.name, record.rev.main);
        let text = || String::from_utf8_lossy(&record.value).into_owned();
        match part {
            Part::Reason => drop(self.reasons.insert(name.clone(), (revision, text()))),
            Part::Asked => drop(self.asked.insert(name.clone(), (revision, text()))),
            Part::Set => return self.hear_set(now, name, record, false),
            Part::Press => return self.hear_press(now, name, record, false),
            Part::Wire(from) => self.hear_wire(name, &from, record),
            Part::State | Part::Info => self.hear_report(now, name, record),
            // It is for people.
            Part::Label => {}
        }
        Vec::new()
    }

    /// The list is this board's own: what others write or delete there is written again.
    fn hear_list(&mut self, now: Duration, record: &RevRecord) {
        if record.key[..] != *format!("{DEVICES}{}", self.name).as_bytes() {
            return;
        }
        let value = (!record.tombstone).then(|| record.value.to_vec());
        // This board's own writes arrive here, too.
        if value != self.known_list && (!self.has_begun || self.may_restore(now, "")) {
            self.known_list = value;
        }
    }

    /// The state has been deleted, or written by another program.
    fn hear_report(&mut self, now: Duration, name: &str, record: &RevRecord) {
        let is_own = !record.tombstone && record.lease == self.lease;
        if is_own || self.lease.is_none() || !self.devices.contains_key(name) {
            return;
        }
        if self.may_restore(now, name) {
            self.tell(name);
        }
    }

    /// May the board write again now what another program has changed? Otherwise it does so after a pause: two boards of one name would
    /// write for ever.
    pub(super) fn may_restore(&mut self, now: Duration, name: &str) -> bool {
        let fresh = Restored { next: now, pause: RESTORE, is_due: false };
        let known = self.restored.entry(name.to_owned()).or_insert(fresh);
        if known.next + RESTORE_MAX < now {
            *known = fresh;
        }
        known.is_due = known.next > now;
        if !known.is_due {
            (known.next, known.pause) = (now + known.pause, (2 * known.pause).min(RESTORE_MAX));
        }
        !known.is_due
    }

    /// A command with a time limit is still there.
    pub(in crate::devices) fn confirm(&mut self, now: Duration, record: &RevRecord) -> Vec<Effect> {
        match DeviceName::of_key(&record.key) {
            Some((device, Part::Set)) => self.hear_set(now, &device.name, record, true),
            Some((device, Part::Press)) => self.hear_press(now, &device.name, record, true),
            _ => Vec::new(),
        }
    }

    fn hear_set(&mut self, now: Duration, name: &str, record: &RevRecord, is_confirmed: bool) -> Vec<Effect> {
        let (mut set, mut error) = self.set_key(name, record);
        if set.is_limited && !is_confirmed {
            return vec![Effect::Confirm(record.key.clone(), set.changed)];
        }
        let text = String::from_utf8_lossy(&record.value).into_owned();
        let Some(device) = self.devices.get_mut(name).filter(|device| !device.known.line.is_empty()) else {
            if record.tombstone {
                // The command that was refused is gone, and its error with it.
                if self.devices.contains_key(name) {
                    self.remove(name);
                    self.leftovers.extend([Part::State, Part::Info].map(|part| self.key(name, part)));
                }
                return Vec::new();
            }
            return vec![Effect::Claim(name.to_owned(), set.changed, text)];
        };
        let (is_output, is_new) = (device.is_output(), set.changed > device.set);
        if is_output && device.only_switches && set.level.is_some_and(|level| level != level.is_on().into()) {
            (set.level, error) = (None, Some(only_switches(&text)));
        }
        // A free line that commands have made a device can change its direction, too.
        let wants_input = input_bias(&text).is_some();
        let is_turned = is_new && (wants_input || !is_output && set.level.is_some());
        let turn = is_turned.then(|| Effect::Claim(name.to_owned(), set.changed, text));
        if is_new {
            device.set = set.changed;
            device.is_unacknowledged = !set.is_own && !set.is_limited && !record.tombstone;
            self.tell(name);
            let refused = "it is an input, which a command cannot change".to_owned();
            let error =
                if is_output { error } else { Some(refused).filter(|_| !record.tombstone && !wants_input) };
            // What this board has written itself answers no command.
            if !set.is_own {
                self.refuse_of(name, error);
            }
        }
        let mut effects = Vec::new();
        if is_output {
            let news = self.outputs.see(now, name, set);
            effects = self.follow(news);
            if is_new && !set.is_own && set.level.is_some() {
                effects.extend(self.drive_again(name, &effects));
            }
        }
        effects.extend(turn);
        effects
    }

    /// A command for the level that the rules want already lets the hardware try once more, if that does not have it.
    pub(super) fn drive_again(&self, name: &str, effects: &[Effect]) -> Option<Effect> {
        let goal = self.outputs.level(name)?;
        let is_driven =
            effects.iter().any(|effect| matches!(effect, Effect::Drive(other, _) if other == name));
        let is_missing = !is_driven && self.level(name) != Some(goal);
        is_missing.then(|| Effect::Drive(name.to_owned(), goal))
    }

    /// Only simulated inputs can be pressed.
    fn hear_press(
        &mut self,
        now: Duration,
        name: &str,
        record: &RevRecord,
        is_confirmed: bool,
    ) -> Vec<Effect> {
        if record.tombstone {
            // The client has gone, or its lease has ended.
            let release = self.pressed.take(name).map(|name| Effect::Play(name, Level::OFF));
            return release.into_iter().collect();
        }
        if !record.lease.is_none() && !is_confirmed {
            return vec![Effect::Confirm(record.key.clone(), record.rev.main)];
        }
        let (revision, level) = (record.rev.main, value::level(&String::from_utf8_lossy(&record.value)));
        let pressed = self
            .check_press(name)
            .and_then(|()| level.map_err(|error| format!("`press` is ignored: {error}")));
        let Some(device) = self.devices.get_mut(name) else {
            self.refuse(name, revision, &pressed.err().unwrap_or_default());
            return Vec::new();
        };
        // The command waits until it is reported.
        device.set = device.set.max(revision);
        self.tell(name);
        match pressed {
            Ok(level) => {
                // The report that answers the client has the new level.
                self.quiet.insert(name.to_owned(), now + PLAYED);
                if level.is_on() {
                    self.pressed.insert(name.to_owned())
                } else {
                    self.pressed.remove(name)
                };
                vec![Effect::Play(name.to_owned(), level)]
            }
            Err(error) => {
                self.refuse_of(name, Some(error));
                Vec::new()
            }
        }
    }

    /// Errors: why there is nothing to press.
    pub(in crate::devices) fn check_press(&self, name: &str) -> Result<(), String> {
        match self.devices.get(name).filter(|device| !device.known.line.is_empty()).map(|device| device.kind)
        {
            Some(Kind::Input) => Ok(()),
            Some(Kind::Output) => {
                Err("it is an output, which cannot be pressed: `solder gpio set` switches it".to_owned())
            }
            Some(Kind::Sensor) => Err("it is a sensor, which cannot be pressed".to_owned()),
            None if self.list.lines.iter().any(|line| line.name == name) => Err(format!(
                "it is a free line, and no input yet: `solder gpio set {}/{name} input` makes it one",
                self.name
            )),
            None => Err("this board has no such device or line".to_owned()),
        }
    }

    /// What `set` is, and what is wrong with its value.
    pub(super) fn set_key(&self, name: &str, record: &RevRecord) -> (SetKey, Option<String>) {
        let changed = record.rev.main;
        if record.tombstone {
            return (SetKey { changed, ..SetKey::default() }, None);
        }
        let level = value::level(&String::from_utf8_lossy(&record.value));
        let is_own = self.reasons.get(name).is_some_and(|(revision, _)| *revision == changed);
        let is_limited = !record.lease.is_none() && !is_own;
        let set =
            SetKey { changed, modified: changed, level: level.as_ref().ok().copied(), is_own, is_limited };
        (set, level.err().map(|error| format!("`set` is ignored: {error}")))
    }

    fn hear_wire(&mut self, name: &str, from: &DeviceName, record: &RevRecord) {
        let text = String::from_utf8_lossy(&record.value);
        let wire = if record.tombstone { None } else { Some(value::wire(&text)) };
        let error = match &wire {
            Some(Err(error)) => Some(format!("the wire from {from} is ignored: {error}")),
            Some(Ok(_)) if self.is_output(name) != Some(true) => {
                Some(format!("the wire from {from} is ignored: it is no output of this board"))
            }
            _ => None,
        };
        let is_good = error.is_none();
        if let Some(device) = self.devices.get_mut(name) {
            let input = from.to_string();
            match error {
                Some(error) => drop(device.stopped.insert(input, error)),
                None => drop(device.stopped.remove(&input)),
            }
            self.tell(name);
        }
        self.outputs.wire(name, &from.to_string(), wire.and_then(Result::ok).filter(|_| is_good));
        // What an input of this board does from now on is new.
        let own = self.devices.get(&from.name).filter(|_| from.board == self.name);
        if let Some((level, presses)) = own.and_then(|device| Some((device.level?, device.known.presses))) {
            let seen = Observation { is_on: level.is_on(), presses };
            self.outputs.observe(Duration::ZERO, &from.to_string(), seen, false);
        }
    }
}
