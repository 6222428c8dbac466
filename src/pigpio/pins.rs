//! The lines that a listener serves: those of this board, or another board's devices by their keys.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
    time::Duration,
};

use async_io::Timer;
use futures_lite::future::or;
use smol::channel::{Receiver, Sender, bounded};

use crate::{
    device::{BoardList, DEVICES, DeviceName, Level, Part, Report, txn::put},
    devices::{Bias, Handle, Levels, PinCall, PinError, level},
    member::{Cluster, changes_in},
    signal::within,
    store::RevRecord,
    types::{Error, KeyRange, LeaseId, Revision, TxnRequest},
};

/// Changes that the notifier has not taken yet. It always gets the newest.
const CHANGES_MAX: usize = 64;

/// What pigpio answers for lines without PWM, in hertz.
const FREQUENCY: u32 = 800;

/// How long another board may take to make a device of a free line.
const CLAIM: Duration = Duration::from_secs(3);

/// How long a program has to make an output of a line again.
const TURN: Duration = Duration::from_secs(2);

pub enum Pins {
    Here(Handle),
    There(Rc<Elsewhere>),
}

impl Pins {
    pub(super) async fn call(&self, call: PinCall) -> Result<u32, PinError> {
        match self {
            Pins::Here(handle) => handle.pin(call).await,
            Pins::There(board) => board.call(call).await,
        }
    }

    pub(super) async fn listen(&self) -> Receiver<Levels> {
        match self {
            Pins::Here(handle) => handle.listen(CHANGES_MAX).await,
            Pins::There(board) => board.changes.1.clone(),
        }
    }
}

/// The devices of another board.
pub struct Elsewhere {
    cluster: Cluster,
    board: String,
    /// By the numbers of their lines.
    known: RefCell<BTreeMap<u32, Known>>,
    /// Lines that the board does not let others drive, or does not have.
    refused: RefCell<BTreeSet<u32>>,
    /// It is closed by the next change, for which calls wait, and another one takes its place.
    next_change: RefCell<(Sender<()>, Receiver<()>)>,
    changes: (Sender<Levels>, Receiver<Levels>),
    /// Free lines that are outputs, and that programs want as inputs.
    wanted_inputs: RefCell<BTreeSet<u32>>,
    /// The same lines, in the order of the calls.
    turning: (Sender<u32>, Receiver<u32>),
}

#[derive(Clone)]
struct Known {
    name: String,
    is_output: bool,
    is_on: bool,
    /// The newest command that the board has taken into account.
    set: Revision,
    /// It was written here, and the board has not reported it yet.
    is_written: bool,
}

impl Known {
    /// No device of that board's settings has the line, so programs choose its direction.
    fn is_free(&self, line: u32) -> bool {
        self.name == format!("GPIO{line}")
    }
}

impl Elsewhere {
    pub fn new(cluster: Cluster, board: &str) -> Rc<Elsewhere> {
        Rc::new(Elsewhere {
            cluster,
            board: board.to_owned(),
            known: RefCell::default(),
            refused: RefCell::default(),
            next_change: RefCell::new(bounded(1)),
            changes: bounded(CHANGES_MAX),
            wanted_inputs: RefCell::default(),
            turning: bounded(CHANGES_MAX),
        })
    }

    async fn call(&self, call: PinCall) -> Result<u32, PinError> {
        let known = |line: u32| self.known.borrow().get(&line).cloned();
        match call {
            PinCall::Levels => Ok(self.levels()),
            PinCall::IsOutput(line) => {
                let is_output = known(line).is_some_and(|known| known.is_output);
                Ok((is_output && !self.wanted_inputs.borrow().contains(&line)).into())
            }
            PinCall::Read(line) => {
                if known(line).is_none() {
                    self.claim(line, "input").await?;
                }
                known(line).map(|known| known.is_on.into()).ok_or(PinError::Missing)
            }
            PinCall::Write(line, level) => {
                let name = match known(line) {
                    Some(known) => known.name,
                    None => self.listed(line).await.ok_or(PinError::Missing)?,
                };
                let set = self.set(&name, &level.to_string()).await?;
                // What the board reports soon.
                let written = Known { name, is_output: true, is_on: level.is_on(), set, is_written: true };
                self.known.borrow_mut().insert(line, written);
                self.wanted_inputs.borrow_mut().remove(&line);
                self.tell();
                Ok(0)
            }
            PinCall::MakeInput(line) => match known(line) {
                Some(known) if known.is_output && known.is_free(line) => {
                    self.wanted_inputs.borrow_mut().insert(line);
                    // If the queue is full, the line stays an output until the next such call.
                    let _ = self.turning.0.try_send(line);
                    Ok(0)
                }
                Some(known) => Ok(known.is_output.into()),
                None => self.claim(line, "input").await,
            },
            PinCall::MakeOutput(line) => {
                self.wanted_inputs.borrow_mut().remove(&line);
                match known(line) {
                    Some(known) if known.is_output || !known.is_free(line) => Ok(0),
                    _ => self.claim(line, "off").await,
                }
            }
            PinCall::Pull(line, bias) => match known(line) {
                Some(known) if !known.is_output && known.is_free(line) => self.pull(line, bias).await,
                Some(_) => Ok(0),
                None => Err(PinError::Missing),
            },
            // The settings of that board say it.
            PinCall::Filter(line, _) => known(line).map(|_| 0).ok_or(PinError::Missing),
            // Its pulses are not among the keys of a device.
            PinCall::SetShare(line, level) if level == Level::OFF || level == Level::ON => {
                Box::pin(self.call(PinCall::Write(line, level))).await
            }
            PinCall::SetShare(..) | PinCall::SetServo(..) | PinCall::SetFrequency(..) => {
                Err(PinError::Refused)
            }
            PinCall::Share(_) | PinCall::Servo(_) => Err(PinError::NoPulses),
            PinCall::Frequency(_) => Ok(FREQUENCY),
        }
    }

    /// The device that has the line, by the list of its board, or the name of the free line. `None`: the board has published nothing.
    async fn listed(&self, line: u32) -> Option<String> {
        let key = KeyRange::single(BoardList::key(&self.board));
        let (rows, _) = self.cluster.read_here(key).await.ok()?;
        let (list, free) = (BoardList::parse(&rows.first()?.value)?, format!("GPIO{line}"));
        let devices = list.devices.unwrap_or_default();
        let owner = devices.into_iter().find(|(_, device)| device.line == free);
        Some(owner.map_or(free, |(name, _)| name))
    }

    /// Lets the board make an output or input of a free line, and waits until it has: programs read the line next.
    async fn claim(&self, line: u32, command: &str) -> Result<u32, PinError> {
        self.refused.borrow_mut().remove(&line);
        let set = match self.listed(line).await {
            Some(name) if name == format!("GPIO{line}") => self.set(&name, command).await?,
            // A device of the settings that its board has not reported yet: a command for its line would only be refused.
            _ => Revision(0),
        };
        let is_done = || self.known.borrow().get(&line).is_some_and(|known| known.set >= set);
        let answered = async {
            while !is_done() && !self.refused.borrow().contains(&line) {
                let changed = self.next_change.borrow().1.clone();
                let _ = changed.recv().await;
            }
        };
        within(CLAIM, answered).await;
        if self.known.borrow().contains_key(&line) { Ok(0) } else { Err(PinError::Missing) }
    }

    /// gpiozero ends the pull of each line before it sets one. An input that floats in between would seem pressed, so a pull lasts until
    /// the other one is wanted.
    async fn pull(&self, line: u32, bias: Bias) -> Result<u32, PinError> {
        match bias {
            Bias::PullUp => self.claim(line, "input pull-up").await,
            Bias::PullDown => self.claim(line, "input pull-down").await,
            Bias::None | Bias::AsIs => Ok(0),
        }
    }

    /// Returns the command's revision.
    async fn set(&self, name: &str, value: &str) -> Result<Revision, PinError> {
        let device = DeviceName::new(&self.board, name);
        let success = vec![put(device.key(&Part::Set), value, LeaseId::NONE)];
        match self.cluster.txn(TxnRequest { success, ..TxnRequest::default() }).await {
            Ok(committed) => Ok(committed.revision),
            Err(error) => {
                log::warn!("{device} cannot be switched: {error}");
                Err(PinError::Refused)
            }
        }
    }

    fn levels(&self) -> Levels {
        let known = self.known.borrow();
        let on = known.iter().filter(|(line, known)| known.is_on && **line < Levels::BITS);
        on.fold(0, |levels, (line, _)| levels | 1 << line)
    }

    fn tell(&self) {
        // The notifier listens as long as this exists. If the queue is full, it misses the oldest.
        let _ = self.changes.0.force_send(self.levels());
    }

    /// gpiozero makes an input of each line first, also where it drives a lamp that is on. So an output becomes an input only if
    /// it is still wanted as one after a while.
    async fn turn(&self) {
        while let Ok(line) = self.turning.1.recv().await {
            Timer::after(TURN).await;
            if self.wanted_inputs.borrow().contains(&line) {
                // The log has the error, and the program sees that the line is an output.
                let _ = self.claim(line, "input").await;
                self.wanted_inputs.borrow_mut().remove(&line);
            }
        }
    }

    /// Follows the board's devices, also while that board is away.
    pub async fn follow(self: Rc<Self>) {
        let watching = async {
            loop {
                if let Err(error) = self.watch().await {
                    log::debug!("the devices of {} cannot be followed now: {error}", self.board);
                }
                Timer::after(Duration::from_secs(1)).await;
            }
        };
        or(watching, self.turn()).await;
    }

    async fn watch(&self) -> Result<(), Error> {
        let range = KeyRange::prefix(format!("{DEVICES}{}/", self.board).as_bytes());
        let (rows, mut stream) = self.cluster.follow(range).await?;
        rows.iter().for_each(|row| self.hear(row));
        self.tell();
        while let Some(events) = changes_in(stream.next().await?.what) {
            events.iter().for_each(|event| self.hear(&event.record));
            self.tell();
        }
        Ok(())
    }

    fn hear(&self, record: &RevRecord) {
        let Some((device, Part::Info)) = DeviceName::of_key(&record.key) else { return };
        // A board that is away keeps its last levels.
        let Some(info) = Report::parse(&record.value) else { return };
        let number = |line: &str| line.strip_prefix("GPIO").and_then(|line| line.parse().ok());
        if let (Some(line), Ok(state)) = (number(&info.device.line), level(&info.state)) {
            let is_on = Level::is_on(state);
            let known = Known {
                name: device.name,
                is_output: info.device.direction == "output",
                is_on,
                set: Revision(i64::try_from(info.set).unwrap_or_default()),
                is_written: false,
            };
            let mut all = self.known.borrow_mut();
            // A report that is older than the newest write would undo that for a moment.
            if all.get(&line).is_none_or(|newest| !newest.is_written || newest.set <= known.set) {
                all.insert(line, known);
            }
        } else if let Some(line) = number(&device.name).filter(|_| info.device.line.is_empty()) {
            self.refused.borrow_mut().insert(line);
        }
        self.next_change.replace(bounded(1));
    }
}
