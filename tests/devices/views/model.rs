//! What must be true of the devices, by what was commanded and answered.
//!
//! The steps of a run depend on the seed and on the names here, never on levels or times.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// Outputs are at these lines. A cable joins each with an input at the line that is `CABLE` higher.
pub(crate) const OUTPUTS: [u32; 4] = [2, 3, 4, 5];
pub(crate) const CABLE: u32 = 10;
pub(crate) const BUTTONS: [u32; 2] = [20, 21];

/// A command without an answer may be carried out for this long: its lease ends after 20 s.
const LATE: Duration = Duration::from_secs(25);

/// A wire acts once the board of its output has heard of it.
pub(crate) const WIRED: Duration = Duration::from_secs(1);

pub(crate) const BOARDS: usize = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Output {
        line: u32,
        is_active_low: bool,
    },
    /// The other end of an output's cable.
    End {
        line: u32,
    },
    Button {
        line: u32,
    },
    Dimmer,
    Sensor,
}

impl Kind {
    pub(crate) fn line(self) -> Option<u32> {
        match self {
            Kind::Output { line, .. } | Kind::End { line } | Kind::Button { line } => Some(line),
            Kind::Dimmer | Kind::Sensor => None,
        }
    }

    pub(crate) fn is_switched(self) -> bool {
        matches!(self, Kind::Output { .. } | Kind::Dimmer)
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Device {
    pub(crate) kind: Kind,
    /// What it may have now. `failed`: a sensor without a number.
    pub(crate) states: BTreeSet<String>,
    /// Other states that it may still get, and until when.
    late: BTreeMap<String, Instant>,
    /// What it had before a change that the cluster may not know yet. It has this again if
    /// something happens to a board meanwhile.
    before: BTreeSet<String>,
}

impl Device {
    pub(crate) fn new(kind: Kind, state: &str) -> Device {
        Device {
            kind,
            states: BTreeSet::from([state.to_owned()]),
            late: BTreeMap::new(),
            before: BTreeSet::new(),
        }
    }

    /// It has this now.
    pub(crate) fn is(&mut self, state: &str) {
        self.states = BTreeSet::from([state.to_owned()]);
    }

    /// It has this now or later, or never.
    pub(crate) fn may_be(&mut self, state: &str) {
        self.late.insert(state.to_owned(), Instant::now() + LATE);
    }

    pub(crate) fn possible(&self) -> BTreeSet<String> {
        let now = Instant::now();
        let late = self.late.iter().filter(|(_, until)| **until > now).map(|(state, _)| state);
        late.chain(&self.states).cloned().collect()
    }

    /// It gets this, unless something happens to a board before the cluster knows it.
    pub(crate) fn becomes(&mut self, states: BTreeSet<String>) {
        self.may_forget(self.states.clone());
        self.states = states;
    }

    /// The cluster may not know yet that it has no longer these states.
    pub(crate) fn may_forget(&mut self, before: BTreeSet<String>) {
        self.before.extend(before);
    }

    /// Its state is known everywhere.
    pub(crate) fn is_settled(&self) -> bool {
        self.before.is_empty()
    }

    /// All views agree on its state.
    pub(crate) fn settle(&mut self, state: &str) {
        self.is(state);
        self.before.clear();
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Process {
    Runs,
    Killed,
    /// By SIGSTOP.
    Stopped,
}

#[derive(Clone, Debug)]
pub(crate) struct Board {
    pub(crate) process: Process,
    pub(crate) devices: BTreeMap<String, Device>,
}

#[derive(Clone, Debug)]
pub(crate) struct Wire {
    pub(crate) does: &'static str,
    known: Instant,
}

#[derive(Clone, Debug)]
pub(crate) struct Model {
    pub(crate) boards: Vec<Board>,
    /// By output and input, as `m0/lamp`.
    pub(crate) wires: BTreeMap<(String, String), Wire>,
    /// Lamps that were removed from the settings: board, name and line.
    removed: Vec<(usize, String, u32)>,
    /// All views agreed, and nothing has happened to a board or the broker since. So every command
    /// must succeed.
    pub(crate) is_calm: bool,
    named: usize,
}

pub(crate) fn full(board: usize, name: &str) -> String {
    format!("m{board}/{name}")
}

pub(crate) fn other(state: &str) -> &'static str {
    if state == "off" { "on" } else { "off" }
}

impl Model {
    pub(crate) fn of_three_boards() -> Model {
        let mut model = Model {
            boards: Vec::new(),
            wires: BTreeMap::new(),
            removed: Vec::new(),
            is_calm: false,
            named: 0,
        };
        for board in 0..BOARDS {
            let mut devices = BTreeMap::from([
                ("dimmer".to_owned(), Device::new(Kind::Dimmer, "off")),
                ("warm".to_owned(), Device::new(Kind::Sensor, "20")),
            ]);
            for line in BUTTONS {
                devices.insert(format!("button{line}"), Device::new(Kind::Button { line }, "off"));
            }
            for line in OUTPUTS {
                let end = Device::new(Kind::End { line: line + CABLE }, "off");
                devices.insert(format!("end{line}"), end);
            }
            model.boards.push(Board { process: Process::Runs, devices });
            model.add_output(board, OUTPUTS[0], false);
            model.add_output(board, OUTPUTS[1], true);
        }
        model
    }

    /// Adds a lamp that was never there before.
    pub(crate) fn add_output(&mut self, board: usize, line: u32, is_active_low: bool) -> String {
        self.named += 1;
        let name = format!("lamp{}", self.named);
        let device = Device::new(Kind::Output { line, is_active_low }, "off");
        self.boards[board].devices.insert(name.clone(), device);
        name
    }

    pub(crate) fn remove_output(&mut self, board: usize, name: &str) {
        let device = self.boards[board].devices.remove(name).expect("it is there");
        let line = device.kind.line().expect("an output has one");
        self.removed.push((board, name.to_owned(), line));
    }

    /// Adds the lamp that was removed last from this line. Its wires are still there.
    pub(crate) fn add_again(&mut self, board: usize, line: u32) -> Option<String> {
        let is_meant = |(of, _, at): &(usize, String, u32)| (*of, *at) == (board, line);
        let place = self.removed.iter().rposition(is_meant)?;
        let name = self.removed.remove(place).1;
        let mut device = Device::new(Kind::Output { line, is_active_low: false }, "off");
        // The board may not have forgotten its last command yet.
        device.may_be("on");
        self.boards[board].devices.insert(name.clone(), device);
        Some(name)
    }

    pub(crate) fn new_name(&mut self) -> String {
        self.named += 1;
        format!("lamp{}", self.named)
    }

    pub(crate) fn device(&mut self, board: usize, name: &str) -> &mut Device {
        self.boards[board].devices.get_mut(name).expect("the model has it")
    }

    /// Devices of a board that a predicate chooses, in their order.
    pub(crate) fn names(&self, board: usize, is_meant: impl Fn(Kind) -> bool) -> Vec<String> {
        let devices = self.boards[board].devices.iter().filter(|(_, device)| is_meant(device.kind));
        devices.map(|(name, _)| name.clone()).collect()
    }

    pub(crate) fn output_at(&self, board: usize, at: u32) -> Option<(&String, &Device)> {
        let is_there =
            |device: &Device| matches!(device.kind, Kind::Output { line, .. } if line == at);
        self.boards[board].devices.iter().find(|(_, device)| is_there(device))
    }

    pub(crate) fn running(&self) -> Vec<usize> {
        (0..BOARDS).filter(|board| self.boards[*board].process == Process::Runs).collect()
    }

    pub(crate) fn has_majority(&self) -> bool {
        2 * self.running().len() > BOARDS
    }

    pub(crate) fn split(name: &str) -> (usize, &str) {
        let (board, device) = name.split_once('/').expect("board/name");
        (board[1..].parse().expect("m0, m1 or m2"), device)
    }

    /// A button was pressed and released. `is_sure`: its board has answered that.
    pub(crate) fn pressed(&mut self, input: &str, is_sure: bool) {
        let is_calm = self.is_calm && is_sure;
        for ((output, from), wire) in self.wires.clone() {
            let (board, name) = Model::split(&output);
            let Some(device) = self.boards[board].devices.get_mut(name).filter(|_| from == input)
            else {
                continue;
            };
            let is_sure = is_calm && wire.known < Instant::now();
            let before = device.states.clone();
            match wire.does {
                "toggle" if is_sure => {
                    device.becomes(before.iter().map(|state| other(state).to_owned()).collect());
                }
                // A report may have both changes.
                "follow" if is_sure => {
                    device.becomes(before.into_iter().chain(["off".to_owned()]).collect());
                    // Its board may have seen the press and miss the release.
                    device.may_forget(["on".to_owned()].into());
                }
                _ => ["on", "off"].into_iter().for_each(|state| device.may_be(state)),
            }
        }
    }

    /// Something happens to a board or the broker: what is under way may be lost.
    pub(crate) fn disturb(&mut self) {
        self.is_calm = false;
        for device in self.boards.iter_mut().flat_map(|board| board.devices.values_mut()) {
            std::mem::take(&mut device.before).iter().for_each(|state| device.may_be(state));
        }
    }

    pub(crate) fn wire(&mut self, output: String, input: String, does: &'static str) {
        self.wires.insert((output, input), Wire { does, known: Instant::now() + WIRED });
    }

    /// The device has another name in the settings.
    pub(crate) fn rename(&mut self, board: usize, old: &str, new: &str) {
        let devices = &mut self.boards[board].devices;
        let device = devices.remove(old).expect("it is there");
        devices.insert(new.to_owned(), device);
        let (old, new) = (full(board, old), full(board, new));
        let wires = std::mem::take(&mut self.wires).into_iter();
        self.wires = wires
            .map(|((output, input), wire)| {
                ((if output == old { new.clone() } else { output }, input), wire)
            })
            .collect();
    }
}
