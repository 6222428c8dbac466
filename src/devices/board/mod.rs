//! The devices of this board: what their hardware has, and what their rules want. `keys` brings the commands, `reports` tells the cluster.
//!
//! Not here: I/O, clocks. The caller passes the time, carries out the effects and sends the reports.

mod keys;
mod reports;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use super::{
    hardware::Change,
    own_device::{Clock, OwnDevice},
    settings::Bias,
    value,
};
use crate::{
    device::{
        BoardList, Cause, DeviceName, Kept, Kind, Level, News, Observation, Outputs, Part, Rules, SetKey,
    },
    input,
    store::RevRecord,
    types::{Bytes, LeaseId, Revision},
};

/// Names that are no devices, but for which a command came: it is answered with an error. Clients could invent any number.
const REFUSED_MAX: usize = 32;

/// A client may blink with an output, which the cluster need not follow.
const QUIET: Duration = Duration::from_secs(2);

/// A clock that jumps by more than this has been set.
const CLOCK_JUMP_S: u64 = 60;

/// What a client is called that has not given its name.
const CLIENT: &str = "a client";

/// What gives an output its level before the first command.
pub(super) const START: &str = "the start of its board";

/// What the hardware has to do.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Effect {
    Drive(String, Level),
    /// A command for an input, which only simulated ones can carry out.
    Play(String, Level),
    /// A command for a name that is no device yet, or that asks for the other direction, with its revision and text.
    Claim(String, Revision, String),
    /// A command with a time limit has arrived: it counts if its key still has this revision.
    Confirm(Bytes, Revision),
}

#[derive(Default)]
pub(super) struct Board {
    name: String,
    pub(super) outputs: Outputs,
    devices: BTreeMap<String, OwnDevice>,
    /// The revisions in which this board wrote `reason`: `set` is its own if it has the same one.
    reasons: BTreeMap<String, (Revision, String)>,
    /// What gave the newest command on this board for an output.
    ordered: BTreeMap<String, String>,
    /// The clients that wrote `set`, with its revision.
    asked: BTreeMap<String, (Revision, String)>,
    /// Devices with a report that is out of date.
    untold: BTreeSet<String>,
    /// Outputs that are not reported before a time: clients still switch them, or their programs run.
    quiet: BTreeMap<String, Duration>,
    /// Those of them whose programs run.
    pub(super) busy: BTreeSet<String>,
    /// Devices whose state another program has changed. The empty name is the board's list.
    restored: BTreeMap<String, Restored>,
    /// Commands that may have been withdrawn, by their keys: are they still there?
    pub(super) unconfirmed: BTreeMap<Bytes, Revision>,
    /// The lease of the newest report.
    lease: LeaseId,
    clock: Clock,
    /// What `devices/<board>` says beside the devices.
    pub(super) list: BoardList,
    /// `devices/<board>` as the cluster has it. `None`: that is unknown.
    known_list: Option<Vec<u8>>,
    /// Keys of devices that this board no longer has. They go away with the next list.
    pub(super) leftovers: Vec<Bytes>,
    /// Inputs that a client presses by their keys.
    pressed: BTreeSet<String>,
    /// A client waits until the cluster knows the state of an output: the next report is made as soon as possible.
    pub(super) is_awaited: bool,
    /// `reports` has something new for those that follow the devices.
    pub(super) is_changed: bool,
    /// All devices of the settings, and all that commands have made before the start, are there.
    pub(super) has_begun: bool,
}

/// The board has written again what another program had changed.
#[derive(Clone, Copy)]
struct Restored {
    /// It does so again from then on, ...
    next: Duration,
    /// ... and then after this pause.
    pause: Duration,
    /// It has been changed again meanwhile.
    is_due: bool,
}

impl Board {
    /// A board without devices that has reached no majority yet.
    pub(super) fn new(name: &str) -> Board {
        Board { name: name.to_owned(), ..Board::default() }
    }

    fn key(&self, name: &str, part: Part) -> Bytes {
        DeviceName::new(&self.name, name).key(&part)
    }

    /// The board's clock as it is now. If it was set meanwhile, the times in all reports are wrong.
    pub(super) fn set_clock(&mut self, clock: Clock) {
        let is_same = match (self.clock.zero_s, clock.zero_s) {
            (Some(before), Some(now)) => before.abs_diff(now) <= CLOCK_JUMP_S,
            (before, now) => before.is_none() && now.is_none(),
        };
        if !is_same {
            self.clock = clock;
            self.tell_all();
        }
    }

    /// Adds an output, and returns the level with which its hardware is to begin. `set` and `info` are what this board's own store has.
    pub(super) fn add_output(
        &mut self,
        now: Duration,
        (name, line): (&str, &str),
        rules: Rules,
        (set, info): (Option<&RevRecord>, Option<&RevRecord>),
        kept: Option<Kept>,
    ) -> Level {
        let mut key = set.map_or(SetKey::default(), |record| self.set_key(name, record).0);
        if !self.has_begun && set.is_some() && (key.level.is_none() || key.is_limited) {
            // Nothing waits for that command any more: the board goes on with what it had.
            let report = info.and_then(|record| super::facts::report(&record.value));
            key.level = report.and_then(|report| Level::parse(&report.state));
        }
        let level = self.outputs.add(now, name, rules, key, kept);
        let known = if self.has_begun { &self.asked } else { &self.reasons };
        let reason = known.get(name).map(|(_, by)| by.clone()).filter(|_| key.level == Some(level));
        let by = reason.unwrap_or_else(|| START.to_owned());
        self.add(name, OwnDevice { wanted_by: by, ..OwnDevice::new(Kind::Output, line, key.changed) });
        level
    }

    /// What the hardware of an output can show.
    pub(super) fn set_levels(&mut self, name: &str, dims: bool, only_switches: bool) {
        if let Some(device) = self.devices.get_mut(name) {
            (device.known.dims, device.only_switches) = (dims, only_switches);
        }
    }

    /// `is_on`: `None` if the line cannot be read.
    pub(super) fn add_input(
        &mut self,
        now: Duration,
        (name, line): (&str, &str),
        is_on: Option<bool>,
        set: Revision,
    ) {
        let mut device = OwnDevice::new(Kind::Input, line, set);
        (device.level, device.since) = (is_on.map(Level::from), now);
        device.known.presses = u64::from(is_on == Some(true));
        self.add(name, device);
    }

    pub(super) fn add_sensor(&mut self, (name, line): (&str, &str), unit: &str, set: Revision) {
        let mut device = OwnDevice::new(Kind::Sensor, line, set);
        device.known.unit = unit.to_owned();
        self.add(name, device);
    }

    pub(super) fn measured(&mut self, now: Duration, name: &str, value: f64) {
        let Some(device) = self.devices.get_mut(name) else { return };
        // More digits than any sensor has.
        let value = ((value * 1e6).round() / 1e6).to_string();
        if device.value.as_ref() != Some(&value) {
            (device.value, device.since) = (Some(value), now);
            device.known.changes += 1;
            self.tell(name);
        }
    }

    /// There is no device.
    pub(super) fn is_empty(&self) -> bool {
        self.devices.is_empty()
    }

    fn add(&mut self, name: &str, device: OwnDevice) {
        self.devices.insert(name.to_owned(), device);
        self.tell(name);
    }

    fn tell(&mut self, name: &str) {
        self.untold.insert(name.to_owned());
        self.is_changed = true;
    }

    /// Forgets a device, because its line is used in another way from now on.
    pub(super) fn remove(&mut self, name: &str) {
        self.devices.remove(name);
        self.outputs.remove(name);
        self.untold.remove(name);
        self.is_changed = true;
    }

    /// What the hardware has.
    pub(super) fn level(&self, name: &str) -> Option<Level> {
        self.devices.get(name).and_then(|device| device.level)
    }

    /// The hardware cannot be used or read; `None`: it can again.
    pub(super) fn fail(&mut self, name: &str, fault: Option<String>) {
        let Some(device) = self.devices.get_mut(name).filter(|device| device.fault != fault) else { return };
        match fault {
            Some(fault) => {
                log::warn!("device {}/{name}: {fault}", self.name);
                device.lose(fault);
            }
            None => device.fault = None,
        }
        self.tell(name);
    }

    /// A command or a wire is not obeyed; `None`: the newest command is.
    pub(super) fn refuse_of(&mut self, name: &str, refusal: Option<String>) {
        let Some(device) = self.devices.get_mut(name).filter(|device| device.refusal != refusal) else {
            return;
        };
        if let Some(refusal) = &refusal {
            log::warn!("device {}/{name}: {refusal}", self.name);
        }
        device.refusal = refusal;
        self.tell(name);
    }

    /// There is no device for this command.
    pub(super) fn refuse(&mut self, name: &str, command: Revision, error: &str) {
        let refused = self.devices.values().filter(|device| device.known.line.is_empty()).count();
        if !self.devices.contains_key(name) && refused >= REFUSED_MAX {
            return log::debug!("a command for {}/{name}, which is no device, is ignored", self.name);
        }
        let nothing = || OwnDevice::new(Kind::Input, "", command);
        self.devices.entry(name.to_owned()).or_insert_with(nothing).set = command;
        self.refuse_of(name, Some(error.to_owned()));
        self.tell(name);
    }

    /// The hardware has this level now, or could not get it.
    pub(super) fn drove(&mut self, now: Duration, name: &str, level: Level, done: Result<(), String>) {
        let Some(device) = self.devices.get_mut(name) else { return };
        match done {
            Ok(()) => {
                device.fault = None;
                let by = device.wanted_by.clone();
                device.has(now, level, &by);
                self.tell(name);
            }
            Err(fault) => self.fail(name, Some(fault)),
        }
    }

    /// The program of an output has ended. If it failed, the output counts as it was before.
    pub(super) fn ran(&mut self, now: Duration, name: &str, level: Level, error: Option<String>) {
        if error.is_none() {
            self.drove(now, name, level, Ok(()));
        }
        self.refuse_of(name, error);
    }

    pub(super) fn is_output(&self, name: &str) -> Option<bool> {
        self.devices.get(name).filter(|device| !device.known.line.is_empty()).map(OwnDevice::is_output)
    }

    /// The inputs of other boards that are wired to outputs of this one.
    pub(super) fn inputs_elsewhere(&self) -> BTreeSet<DeviceName> {
        let names = self.outputs.inputs().filter_map(DeviceName::exact);
        names.filter(|name| name.board != self.name).collect()
    }

    /// An input of another board has published this. `is_live`: just now.
    pub(super) fn observe(
        &mut self,
        now: Duration,
        input: &DeviceName,
        seen: Observation,
        is_live: bool,
    ) -> Vec<Effect> {
        let news = self.outputs.observe(now, &input.to_string(), seen, is_live);
        self.follow(news)
    }

    /// An input of this board has changed.
    pub(super) fn sense(&mut self, now: Duration, name: &str, change: Change) -> Vec<Effect> {
        let Some(device) = self.devices.get_mut(name) else { return Vec::new() };
        // Changes come in turn: on, off, on.
        let presses = if change.is_on { change.edges.div_ceil(2) } else { change.edges / 2 };
        (device.level, device.since) = (Some(change.is_on.into()), now);
        device.known.presses += u64::from(presses);
        device.known.changes += u64::from(change.edges);
        self.quiet.remove(name);
        let seen = Observation { is_on: change.is_on, presses: device.known.presses };
        self.tell(name);
        let news = self.outputs.observe(now, &DeviceName::new(&self.name, name).to_string(), seen, true);
        self.follow(news)
    }

    /// A program has switched an output of this board directly: the cluster is told once it has been quiet for a while.
    pub(super) fn command(&mut self, now: Duration, name: &str, level: Level) -> Vec<Effect> {
        self.quiet.insert(name.to_owned(), now + QUIET);
        self.order(now, name, level, "a program, by pigpio's protocol")
    }

    /// A command that was given on this board.
    pub(super) fn order(&mut self, now: Duration, name: &str, level: Level, by: &str) -> Vec<Effect> {
        self.refuse_of(name, None);
        self.ordered.insert(name.to_owned(), by.to_owned());
        let news = self.outputs.command(now, name, level);
        let mut effects = self.follow(news);
        effects.extend(self.drive_again(name, &effects));
        effects
    }

    /// Errors: why the output cannot have this level.
    pub(super) fn check_level(&self, name: &str, level: Level) -> Result<(), String> {
        let only_switches_here = self.devices.get(name).is_some_and(|device| device.only_switches);
        if only_switches_here && level != level.is_on().into() {
            Err(only_switches(&level.to_string()))
        } else {
            Ok(())
        }
    }

    /// Why an output does not have the level that it is to have.
    pub(super) fn why_not(&self, name: &str) -> Option<String> {
        let device = self.devices.get(name)?;
        let goal = self.goal_of(name).map(|goal| goal.why).filter(|why| !why.is_empty());
        device.fault.clone().or_else(|| device.refusal.clone()).or(goal)
    }

    /// The hardware cannot be used, or the newest command was refused.
    pub(super) fn has_failed(&self, name: &str) -> bool {
        self.devices.get(name).is_none_or(|device| device.fault.is_some() || device.refusal.is_some())
    }

    pub(super) fn next(&self) -> Option<Duration> {
        let restored = self.restored.values().filter(|known| known.is_due).map(|known| known.next);
        let quiet = self.quiet.values().copied();
        self.outputs.next().into_iter().chain(quiet).chain(restored).min()
    }

    pub(super) fn tick(&mut self, now: Duration) -> Vec<Effect> {
        self.quiet.retain(|_, from| *from > now);
        let due = self.restored.iter().filter(|(_, known)| known.is_due && known.next <= now);
        for name in due.map(|(name, _)| name.clone()).collect::<Vec<_>>() {
            self.may_restore(now, &name);
            if name.is_empty() { self.known_list = None } else { self.tell(&name) }
        }
        let news = self.outputs.tick(now);
        self.follow(news)
    }

    fn follow(&mut self, news: Vec<News>) -> Vec<Effect> {
        let mut effects = Vec::new();
        for news in news {
            match news {
                News::Changed { output, level, cause } => {
                    let text = sentence(&cause);
                    match cause {
                        Cause::Command(_) | Cause::Wire(_) | Cause::Local | Cause::EndOfPause => {
                            log::debug!("device {}/{output} is to be {level}: {text}", self.name);
                        }
                        _ => log::info!("device {}/{output} is to be {level}: {text}", self.name),
                    }
                    let by = self.name_of(&output, &cause);
                    let device = self.devices.get_mut(&output).expect("outputs are devices");
                    (device.known.cause, device.wanted_by) = (text, by);
                    self.tell(&output);
                    effects.push(Effect::Drive(output, level));
                }
                News::Overruled { output, level } => log::info!(
                    "device {}/{output}: the cluster has a newer command than '{level}', which was given here while this board was \
                     cut off",
                    self.name
                ),
                News::Stopped { output, input } => {
                    let error = format!(
                        "the wire from {input} is stopped: it switched more than five times in a row, so there may be a loop. Set the wire \
                         again once that is mended"
                    );
                    log::warn!("device {}/{output}: {error}", self.name);
                    if let Some(device) = self.devices.get_mut(&output) {
                        device.stopped.insert(input, error);
                    }
                    self.tell(&output);
                }
            }
        }
        effects
    }

    /// What has changed an output, by its name.
    fn name_of(&self, output: &str, cause: &Cause) -> String {
        match cause {
            Cause::Command(revision) => {
                let asked = self.asked.get(output).filter(|(at, _)| at == revision);
                asked.map_or(CLIENT, |(_, by)| by).to_owned()
            }
            Cause::Local => self.ordered.get(output).map_or(CLIENT, String::as_str).to_owned(),
            Cause::Wire(input) => format!("wire from {input}"),
            Cause::TimeLimit => "rule longest-on".to_owned(),
            Cause::Interlock(other) => format!("interlock with {other}"),
            Cause::Failsafe => "rule failsafe".to_owned(),
            // The command from before counts again.
            Cause::EndOfPause | Cause::Return => match self.outputs.commanded(output) {
                Some(cause) => self.name_of(output, cause),
                None => START.to_owned(),
            },
        }
    }

    /// What has to survive a restart. Outputs that a program is still switching come later.
    pub(super) fn kept(&self, now: Duration) -> BTreeMap<String, Kept> {
        let kept = self.outputs.kept().into_iter().filter(|(name, _)| self.quiet_from(name) <= now);
        kept.map(|(name, kept)| (name.to_owned(), kept)).collect()
    }
}

fn only_switches(given: &str) -> String {
    format!("it can only be on or off, not {}", value::shown(input::bare(given)))
}

fn sentence(cause: &Cause) -> String {
    match cause {
        Cause::Command(revision) => format!("command of revision {revision}"),
        Cause::Local => "command on the board itself".to_owned(),
        Cause::Wire(input) => format!("wire from {input}"),
        Cause::TimeLimit => "it was on for the longest time that its board allows".to_owned(),
        Cause::Interlock(other) => format!("{other} came on, and only one of them may be on"),
        Cause::EndOfPause => "the pause after the other output of its interlock is over".to_owned(),
        Cause::Failsafe => "failsafe: the board is cut off from the majority".to_owned(),
        Cause::Return => "the majority is back".to_owned(),
    }
}

/// The command that makes an input of a free line is `input`, or for example `input pull-up`.
pub(super) fn input_bias(command: &str) -> Option<Bias> {
    match input::bare(command).to_ascii_lowercase().as_str() {
        "input" => Some(Bias::AsIs),
        "input none" => Some(Bias::None),
        "input pull-up" => Some(Bias::PullUp),
        "input pull-down" => Some(Bias::PullDown),
        _ => None,
    }
}

/// The name of a device as settings give it. Errors: a sentence.
pub fn plain_name(name: &str) -> Result<String, String> {
    let name = input::bare(name);
    if name.is_empty() || name.contains(['/', ',']) || name.chars().any(char::is_control) {
        Err(format!(
            "{name:?} cannot be the name of a device: it must not be empty, or have '/' or ',' in it"
        ))
    } else {
        Ok(name.to_owned())
    }
}
