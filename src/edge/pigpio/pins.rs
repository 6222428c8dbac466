//! Routes pigpio calls to this board's agent, or to another board through the keys of its devices.
//!
//! The *agent* is the task that drives a board's devices. A *free line* is a GPIO line that no
//! device in the board's config uses. It is addressed as a device named `GPIO<number>`. To *claim*
//! it is to send it a command that makes it an input or output.
//!
//! For another board, a command is a write to the device's `set` key. That board publishes a
//! *report* with the device's state and the revision of the last command that it has processed.
//! Reads are served from a cache of those reports.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use async_io::Timer;
use futures_lite::future::or;
use smol::channel::{Receiver, Sender, bounded};
use solder_base::signal::within;
use solder_base::types::{Error, KeyRange, LeaseId, Revision, TxnRequest};
use solder_control::device::txn::put;
use solder_control::device::{
    Action, BoardList, DEVICES, DeviceName, KeyPart, Level, Report, StoredCommand, parse_level,
};
use solder_core::store::RevRecord;
use solder_node::member::{Cluster, into_events};

use crate::devices::{AgentHandle, Bias, LevelMask, PinCall, PinError};

/// The commands that give a free line its direction.
const MAKE_INPUT: StoredCommand = StoredCommand::Input(Bias::AsIs);
const MAKE_OUTPUT: StoredCommand = StoredCommand::Action(Action::Level(Level::OFF));

/// The capacity of the queue of changes for the notifier. If the queue is full, the oldest change
/// is dropped.
const CHANGES_MAX: usize = 64;

/// The frequency in hertz that pigpio reports for lines without PWM.
const DEFAULT_FREQUENCY_HZ: u32 = 800;

/// How long another board may take to turn a free line into a device.
const CLAIM_TIMEOUT: Duration = Duration::from_secs(3);

/// The delay before an output becomes an input. Within this time, a client can cancel the change by
/// requesting an output again.
const INPUT_DELAY: Duration = Duration::from_secs(2);

/// The lines that one pigpio listener serves.
pub enum PinBackend {
    Local(AgentHandle),
    Remote(Rc<RemoteBoard>),
}

impl PinBackend {
    pub(super) async fn call(&self, call: PinCall) -> Result<u32, PinError> {
        match self {
            PinBackend::Local(handle) => handle.pin_call(call).await,
            PinBackend::Remote(board) => board.call(call).await,
        }
    }

    pub(super) async fn subscribe(&self) -> Receiver<LevelMask> {
        match self {
            PinBackend::Local(handle) => handle.subscribe_levels(CHANGES_MAX).await,
            PinBackend::Remote(board) => board.changes.1.clone(),
        }
    }
}

/// A proxy for the lines of another board. It caches that board's reports, and sends commands
/// through the cluster.
pub struct RemoteBoard {
    cluster: Cluster,
    board: String,
    /// The cached state of each line, by line number.
    lines: RefCell<BTreeMap<u32, RemoteLine>>,
    /// Lines that the board does not have, or does not allow clients to use.
    unavailable: RefCell<BTreeSet<u32>>,
    /// Calls wait on this channel for the next report. Each report closes the channel and replaces
    /// it.
    next_change: RefCell<(Sender<()>, Receiver<()>)>,
    /// Carries the levels of all lines to the notifier, which sends them to pigpio clients.
    changes: (Sender<LevelMask>, Receiver<LevelMask>),
    /// Free lines that are outputs, and that clients have asked to become inputs.
    pending_inputs: RefCell<BTreeSet<u32>>,
    /// The lines of `pending_inputs`, queued in the order of the calls.
    input_queue: (Sender<u32>, Receiver<u32>),
}

/// The cached state of one line of the other board.
#[derive(Clone)]
struct RemoteLine {
    name: String,
    is_output: bool,
    is_on: bool,
    /// The revision of the newest command that the board has processed.
    revision: Revision,
    /// This state comes from a write on this server, and the board has not reported it yet.
    is_unconfirmed: bool,
}

impl RemoteLine {
    /// Tells whether the line is missing from the board's config, so that clients may choose its
    /// direction.
    fn is_free(&self, line: u32) -> bool {
        self.name == format!("GPIO{line}")
    }
}

impl RemoteBoard {
    pub fn new(cluster: Cluster, board: &str) -> Rc<RemoteBoard> {
        Rc::new(RemoteBoard {
            cluster,
            board: board.to_owned(),
            lines: RefCell::default(),
            unavailable: RefCell::default(),
            next_change: RefCell::new(bounded(1)),
            changes: bounded(CHANGES_MAX),
            pending_inputs: RefCell::default(),
            input_queue: bounded(CHANGES_MAX),
        })
    }

    async fn call(&self, call: PinCall) -> Result<u32, PinError> {
        let cached = |line: u32| self.lines.borrow().get(&line).cloned();
        match call {
            // Calls that only change something return 0. Only a free line can change its direction
            // or pull.
            PinCall::LevelMask => Ok(self.levels()),
            PinCall::IsOutput(line) => {
                let is_output = cached(line).is_some_and(|cached| cached.is_output);
                Ok((is_output && !self.pending_inputs.borrow().contains(&line)).into())
            }
            PinCall::Read(line) => {
                if cached(line).is_none() {
                    self.claim(line, MAKE_INPUT).await?;
                }
                cached(line).map(|cached| cached.is_on.into()).ok_or(PinError::NoSuchLine)
            }
            PinCall::Write(line, level) => {
                let name = match cached(line) {
                    Some(cached) => cached.name,
                    None => self.device_on_line(line).await.ok_or(PinError::NoSuchLine)?,
                };
                let command = StoredCommand::Action(Action::Level(level));
                let revision = self.send_command(&name, command).await?;
                let is_on = level.is_on();
                // Cache the state that the board is about to report.
                let written =
                    RemoteLine { name, is_output: true, is_on, revision, is_unconfirmed: true };
                self.lines.borrow_mut().insert(line, written);
                self.pending_inputs.borrow_mut().remove(&line);
                self.notify_levels();
                Ok(0)
            }
            PinCall::MakeInput(line) => match cached(line) {
                Some(cached) if cached.is_output && cached.is_free(line) => {
                    self.pending_inputs.borrow_mut().insert(line);
                    // If the queue is full, the line stays an output until the next such call.
                    let _ = self.input_queue.0.try_send(line);
                    Ok(0)
                }
                // 1 tells the caller that the config keeps the line an output.
                Some(cached) => Ok(cached.is_output.into()),
                None => self.claim(line, MAKE_INPUT).await,
            },
            PinCall::MakeOutput(line) => {
                self.pending_inputs.borrow_mut().remove(&line);
                match cached(line) {
                    Some(cached) if cached.is_output || !cached.is_free(line) => Ok(0),
                    _ => self.claim(line, MAKE_OUTPUT).await,
                }
            }
            PinCall::Pull(line, bias) => match cached(line) {
                Some(cached) if !cached.is_output && cached.is_free(line) => {
                    self.pull(line, bias).await
                }
                Some(_) => Ok(0),
                None => Err(PinError::NoSuchLine),
            },
            // The other board's config determines the debounce time.
            PinCall::Filter(line, _) => cached(line).map(|_| 0).ok_or(PinError::NoSuchLine),
            // The keys of a device do not describe its pulses, so only 0 % and 100 % are supported.
            PinCall::SetDutyCycle(line, level) if level == Level::OFF || level == Level::ON => {
                Box::pin(self.call(PinCall::Write(line, level))).await
            }
            PinCall::SetDutyCycle(..) | PinCall::SetServo(..) | PinCall::SetFrequency(..) => {
                Err(PinError::NotPermitted)
            }
            PinCall::DutyCycle(_) | PinCall::Servo(_) => Err(PinError::NoPulses),
            PinCall::Frequency(_) => Ok(DEFAULT_FREQUENCY_HZ),
        }
    }

    /// Returns the device that uses the line according to the board's list, or else the name of the
    /// free line. Returns `None` if the board has published no list.
    async fn device_on_line(&self, line: u32) -> Option<String> {
        let key = KeyRange::single(BoardList::key(&self.board));
        let (rows, _) = self.cluster.read_local(key).await.ok()?;
        let (list, free) = (BoardList::parse(&rows.first()?.value)?, format!("GPIO{line}"));
        let devices = list.devices.unwrap_or_default();
        let owner = devices.into_iter().find(|(_, device)| device.line == free);
        Some(owner.map_or(free, |(name, _)| name))
    }

    /// Asks the board to make a free line an input or output. Waits for the result, because clients
    /// usually read the line next.
    async fn claim(&self, line: u32, command: StoredCommand) -> Result<u32, PinError> {
        self.unavailable.borrow_mut().remove(&line);
        let revision = match self.device_on_line(line).await {
            Some(name) if name == format!("GPIO{line}") => {
                self.send_command(&name, command).await?
            }
            // The line may belong to a configured device that has not been reported yet. The board
            // would reject a command for it.
            _ => Revision(0),
        };
        // With revision 0, no command was sent, and any report of the line ends the wait.
        let is_done =
            || self.lines.borrow().get(&line).is_some_and(|cached| cached.revision >= revision);
        let confirmed = async {
            while !is_done() && !self.unavailable.borrow().contains(&line) {
                let changed = self.next_change.borrow().1.clone();
                let _ = changed.recv().await;
            }
        };
        within(CLAIM_TIMEOUT, confirmed).await;
        if self.lines.borrow().contains_key(&line) { Ok(0) } else { Err(PinError::NoSuchLine) }
    }

    /// Sets a pull resistor, but ignores requests to remove it. gpiozero removes a line's pull
    /// before it sets a new one, and the floating input would look pressed in between.
    async fn pull(&self, line: u32, bias: Bias) -> Result<u32, PinError> {
        match bias {
            Bias::PullUp | Bias::PullDown => self.claim(line, StoredCommand::Input(bias)).await,
            Bias::None | Bias::AsIs => Ok(0),
        }
    }

    /// Returns the command's revision.
    async fn send_command(&self, name: &str, command: StoredCommand) -> Result<Revision, PinError> {
        let device = DeviceName::new(&self.board, name);
        let value = command.to_string();
        let success = vec![put(device.key(&KeyPart::Set), value.as_str(), LeaseId::NONE)];

        match self.cluster.txn(TxnRequest { success, ..TxnRequest::default() }).await {
            Ok(committed) => Ok(committed.revision),
            Err(error) => {
                log::warn!("cannot switch {device}: {error}");
                Err(PinError::NotPermitted)
            }
        }
    }

    fn levels(&self) -> LevelMask {
        let cached = self.lines.borrow();
        let on = cached.iter().filter(|(line, cached)| cached.is_on && **line < LevelMask::BITS);
        on.fold(0, |levels, (line, _)| levels | 1 << line)
    }

    fn notify_levels(&self) {
        // The notifier listens for as long as `self` exists. If the queue is full, the oldest
        // change is dropped.
        let _ = self.changes.0.force_send(self.levels());
    }

    /// Turns outputs into inputs after a delay, if clients still want that. gpiozero first makes
    /// every line an input, even a line that drives a lamp that is on.
    async fn apply_pending_inputs(&self) {
        while let Ok(line) = self.input_queue.1.recv().await {
            Timer::after(INPUT_DELAY).await;
            if self.pending_inputs.borrow().contains(&line) {
                // The error is already logged, and the client sees that the line is still an
                // output.
                let _ = self.claim(line, MAKE_INPUT).await;
                self.pending_inputs.borrow_mut().remove(&line);
            }
        }
    }

    /// Keeps the cache of the board's devices up to date. It continues while that board is offline.
    pub async fn follow(self: Rc<Self>) {
        let watching = async {
            loop {
                if let Err(error) = self.watch().await {
                    log::debug!("cannot watch the devices of {}: {error}", self.board);
                }
                Timer::after(Duration::from_secs(1)).await;
            }
        };
        or(watching, self.apply_pending_inputs()).await;
    }

    async fn watch(&self) -> Result<(), Error> {
        let range = KeyRange::prefix(format!("{DEVICES}{}/", self.board).as_bytes());
        let (rows, mut stream) = self.cluster.follow(range).await?;
        rows.iter().for_each(|row| self.apply_record(row));
        self.notify_levels();
        while let Some(events) = into_events(stream.next().await?.payload) {
            events.iter().for_each(|event| self.apply_record(&event.record));
            self.notify_levels();
        }
        Ok(())
    }

    /// Applies a changed device key to the cache, and wakes the calls that wait for a report.
    fn apply_record(&self, record: &RevRecord) {
        let Some((device, KeyPart::Info)) = DeviceName::from_key(&record.key) else { return };
        // An offline board keeps its last known levels.
        let Some(info) = Report::parse(&record.value) else { return };
        let number = |line: &str| line.strip_prefix("GPIO").and_then(|line| line.parse().ok());
        if let (Some(line), Ok(state)) = (number(&info.device.line), parse_level(&info.state)) {
            let cached = RemoteLine {
                name: device.name,
                is_output: info.device.is_output(),
                is_on: state.is_on(),
                revision: Revision(i64::try_from(info.set).unwrap_or_default()),
                is_unconfirmed: false,
            };
            let mut lines = self.lines.borrow_mut();
            // Ignore a report that is older than the newest write, because it would briefly undo
            // that write.
            let is_newer =
                |known: &RemoteLine| known.is_unconfirmed && known.revision > cached.revision;
            if !lines.get(&line).is_some_and(is_newer) {
                lines.insert(line, cached);
            }
        } else if let Some(line) = number(&device.name).filter(|_| info.device.line.is_empty()) {
            // A report for a free line's name that has no line means that the board could not
            // provide it.
            self.unavailable.borrow_mut().insert(line);
        }
        // Dropping the old sender closes its channel, which wakes the waiting calls.
        self.next_change.replace(bounded(1));
    }
}
