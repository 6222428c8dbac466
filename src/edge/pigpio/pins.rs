//! Routes pigpio calls to this board's agent, or to another board through the keys of its devices.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
    time::Duration,
};

use async_io::Timer;
use futures_lite::future::or;
use smol::channel::{Receiver, Sender, bounded};
use solder_base::{
    signal::within,
    types::{Error, KeyRange, LeaseId, Revision, TxnRequest},
};
use solder_control::device::{BoardList, DEVICES, DeviceName, Level, Part, Report, txn::put};
use solder_core::store::RevRecord;
use solder_node::member::{Cluster, changes_in};

use crate::devices::{Bias, Handle, Levels, PinCall, PinError, level};

/// The capacity of the queue of changes for the notifier. If the queue is full, the oldest change is dropped.
const CHANGES_MAX: usize = 64;

/// The frequency in hertz that pigpio reports for lines without PWM.
const FREQUENCY: u32 = 800;

/// How long another board may take to turn a free line into a device.
const CLAIM: Duration = Duration::from_secs(3);

/// The delay before an output becomes an input. Within this time, a client can cancel the change by requesting an
/// output again.
const TURN: Duration = Duration::from_secs(2);

/// The lines that one pigpio listener serves.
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

/// A proxy for the lines of another board. It caches that board's reports, and sends commands through the cluster.
pub struct Elsewhere {
    cluster: Cluster,
    board: String,
    /// The cached state of each line, by line number.
    known: RefCell<BTreeMap<u32, Known>>,
    /// Lines that the board does not have, or does not allow clients to use.
    refused: RefCell<BTreeSet<u32>>,
    /// Calls wait on this channel for the next report. Each report closes the channel and replaces it.
    next_change: RefCell<(Sender<()>, Receiver<()>)>,
    changes: (Sender<Levels>, Receiver<Levels>),
    /// Free lines that are outputs, and that clients have asked to become inputs.
    wanted_inputs: RefCell<BTreeSet<u32>>,
    /// The lines of `wanted_inputs`, queued in the order of the calls.
    turning: (Sender<u32>, Receiver<u32>),
}

/// The cached state of one line of the other board.
#[derive(Clone)]
struct Known {
    name: String,
    is_output: bool,
    is_on: bool,
    /// The revision of the newest command that the board has processed.
    set: Revision,
    /// This state comes from a write on this server, and the board has not reported it yet.
    is_written: bool,
}

impl Known {
    /// Tells whether the line is missing from the board's config, so that clients may choose its direction.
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
                // Cache the state that the board is about to report.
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
            // The other board's config determines the debounce time.
            PinCall::Filter(line, _) => known(line).map(|_| 0).ok_or(PinError::Missing),
            // The keys of a device do not describe its pulses, so only 0 % and 100 % are supported.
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

    /// Returns the device that uses the line according to the board's list, or else the name of the free line. Returns
    /// `None` if the board has published no list.
    async fn listed(&self, line: u32) -> Option<String> {
        let key = KeyRange::single(BoardList::key(&self.board));
        let (rows, _) = self.cluster.read_here(key).await.ok()?;
        let (list, free) = (BoardList::parse(&rows.first()?.value)?, format!("GPIO{line}"));
        let devices = list.devices.unwrap_or_default();
        let owner = devices.into_iter().find(|(_, device)| device.line == free);
        Some(owner.map_or(free, |(name, _)| name))
    }

    /// Asks the board to make a free line an input or output. Waits for the result, because clients usually read the
    /// line next.
    async fn claim(&self, line: u32, command: &str) -> Result<u32, PinError> {
        self.refused.borrow_mut().remove(&line);
        let set = match self.listed(line).await {
            Some(name) if name == format!("GPIO{line}") => self.set(&name, command).await?,
            // The line may belong to a configured device that has not been reported yet. The board would reject a
            // command for it.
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

    /// Sets a pull resistor, but ignores requests to remove it. gpiozero removes a line's pull before it sets a new
    /// one, and the floating input would look pressed in between.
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
        // The notifier listens for as long as `self` exists. If the queue is full, the oldest change is dropped.
        let _ = self.changes.0.force_send(self.levels());
    }

    /// Turns outputs into inputs after a delay, if clients still want that. gpiozero first makes every line an input,
    /// even a line that drives a lamp that is on.
    async fn turn(&self) {
        while let Ok(line) = self.turning.1.recv().await {
            Timer::after(TURN).await;
            if self.wanted_inputs.borrow().contains(&line) {
                // The error is already logged, and the client sees that the line is still an output.
                let _ = self.claim(line, "input").await;
                self.wanted_inputs.borrow_mut().remove(&line);
            }
        }
    }

    /// Keeps the cache of the board's devices up to date. It continues while that board is offline.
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

    /// Applies a changed device key to the cache, and wakes the calls that wait for a report.
    fn hear(&self, record: &RevRecord) {
        let Some((device, Part::Info)) = DeviceName::of_key(&record.key) else { return };
        // An offline board keeps its last known levels.
        let Some(info) = Report::parse(&record.value) else { return };
        let number = |line: &str| line.strip_prefix("GPIO").and_then(|line| line.parse().ok());
        if let (Some(line), Ok(state)) = (number(&info.device.line), level(&info.state)) {
            let known = Known {
                name: device.name,
                is_output: info.device.direction == "output",
                is_on: state.is_on(),
                set: Revision(i64::try_from(info.set).unwrap_or_default()),
                is_written: false,
            };
            let mut all = self.known.borrow_mut();
            // Ignore a report that is older than the newest write, because it would briefly undo that write.
            if all.get(&line).is_none_or(|newest| !newest.is_written || newest.set <= known.set) {
                all.insert(line, known);
            }
        } else if let Some(line) = number(&device.name).filter(|_| info.device.line.is_empty()) {
            self.refused.borrow_mut().insert(line);
        }
        self.next_change.replace(bounded(1));
    }
}
