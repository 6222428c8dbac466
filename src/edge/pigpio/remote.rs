//! Executes pigpio calls on another board, through the keys of that board's devices.
//!
//! A *free line* is a GPIO line that no device in the board's config uses. It is addressed as a
//! device named `GPIO<number>`. To *claim* it is to send it a command that makes it an input or
//! output.
//!
//! A command is a write to the device's `set` key. The other board publishes a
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
    Action, BoardList, DEVICES, DeviceName, KeyPart, Level, Priority, Report, StoredCommand,
    parse_level,
};
use solder_core::store::RevRecord;
use solder_node::member::{Cluster, into_events};

use super::notifier::CHANGES_MAX;
use crate::devices::{Bias, LevelMask, PinCall, PinError};

/// The commands that give a free line its direction.
const MAKE_INPUT: StoredCommand = StoredCommand::Input(Bias::AsIs);
const MAKE_OUTPUT: StoredCommand = StoredCommand::Action(Action::Level(Level::OFF));

/// The frequency in hertz that pigpio reports for lines without PWM.
const DEFAULT_FREQUENCY_HZ: u32 = 800;

/// How long another board may take to turn a free line into a device.
const CLAIM_TIMEOUT: Duration = Duration::from_secs(3);

/// The delay before an output becomes an input. Within this time, a client can cancel the change by
/// requesting an output again.
const INPUT_DELAY: Duration = Duration::from_secs(2);

/// The pause before a watch that has ended is started again.
const WATCH_RETRY_DELAY: Duration = Duration::from_secs(1);

/// Both ends of a channel.
struct Channel<T> {
    sender: Sender<T>,
    receiver: Receiver<T>,
}

impl<T> Channel<T> {
    fn new(capacity: usize) -> Channel<T> {
        let (sender, receiver) = bounded(capacity);
        Channel { sender, receiver }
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
    next_change: RefCell<Channel<()>>,
    /// Carries the levels of all lines to the notifier, which sends them to pigpio clients.
    changes: Channel<LevelMask>,
    /// Free lines that are outputs, and that clients have asked to become inputs.
    pending_inputs: RefCell<BTreeSet<u32>>,
    /// The lines of `pending_inputs`, queued in the order of the calls.
    input_queue: Channel<u32>,
}

/// The cached state of one line of the other board.
#[derive(Clone)]
struct RemoteLine {
    name: String,
    is_output: bool,
    is_on: bool,
    /// A limit keeps the output off, so the board would reject any other level.
    is_limited: bool,
    /// The revision of the newest command that the board has processed.
    revision: Revision,
    /// This state comes from a write on this server, and the board has not reported it yet.
    is_unconfirmed: bool,
}

impl RemoteLine {
    /// Returns true if the line is missing from the board's config, so that clients may choose its
    /// direction.
    fn is_free(&self, line: u32) -> bool {
        self.name == line_name(line)
    }
}

fn line_name(line: u32) -> String {
    format!("GPIO{line}")
}

fn parse_line_name(name: &str) -> Option<u32> {
    name.strip_prefix("GPIO")?.parse().ok()
}

impl RemoteBoard {
    pub fn new(cluster: Cluster, board: &str) -> Rc<RemoteBoard> {
        Rc::new(RemoteBoard {
            cluster,
            board: board.to_owned(),
            lines: RefCell::default(),
            unavailable: RefCell::default(),
            next_change: RefCell::new(Channel::new(1)),
            changes: Channel::new(CHANGES_MAX),
            pending_inputs: RefCell::default(),
            input_queue: Channel::new(CHANGES_MAX),
        })
    }

    /// Returns a channel that receives the levels of all lines whenever they may have changed.
    pub(super) fn subscribe(&self) -> Receiver<LevelMask> {
        self.changes.receiver.clone()
    }

    /// Executes a call. Calls that only change something return 0.
    pub(super) async fn call(&self, call: PinCall) -> Result<u32, PinError> {
        match call {
            PinCall::LevelMask => Ok(self.levels()),
            PinCall::IsOutput(line) => Ok(self.is_output(line).into()),
            PinCall::Read(line) => self.read(line).await,
            PinCall::Write(line, level) => self.write(line, level).await,
            PinCall::MakeInput(line) => self.make_input(line).await,
            PinCall::MakeOutput(line) => self.make_output(line).await,
            PinCall::Pull(line, bias) => self.set_pull(line, bias).await,
            // The other board's config determines the debounce time.
            PinCall::Filter(line, _) => match self.cached(line) {
                Some(_) => Ok(0),
                None => Err(PinError::NoSuchLine),
            },
            // The keys of a device do not describe its pulses, so only 0 % and 100 % are supported.
            PinCall::SetDutyCycle(line, level) if level == Level::OFF || level == Level::ON => {
                self.write(line, level).await
            }
            PinCall::SetDutyCycle(..) | PinCall::SetServo(..) | PinCall::SetFrequency(..) => {
                Err(PinError::NotPermitted)
            }
            PinCall::DutyCycle(_) | PinCall::Servo(_) => Err(PinError::NoPulses),
            PinCall::Frequency(_) => Ok(DEFAULT_FREQUENCY_HZ),
        }
    }

    fn cached(&self, line: u32) -> Option<RemoteLine> {
        self.lines.borrow().get(&line).cloned()
    }

    /// Returns true if the line is an output that is not about to become an input.
    fn is_output(&self, line: u32) -> bool {
        let is_output = self.cached(line).is_some_and(|cached| cached.is_output);
        is_output && !self.pending_inputs.borrow().contains(&line)
    }

    async fn read(&self, line: u32) -> Result<u32, PinError> {
        if self.cached(line).is_none() {
            self.claim(line, MAKE_INPUT).await?;
        }

        let cached = self.cached(line).ok_or(PinError::NoSuchLine)?;
        Ok(cached.is_on.into())
    }

    async fn write(&self, line: u32, level: Level) -> Result<u32, PinError> {
        let is_limited = self.cached(line).is_some_and(|cached| cached.is_limited);
        if is_limited && level.is_on() {
            return Err(PinError::NotPermitted);
        }

        let name = match self.cached(line) {
            Some(cached) => cached.name,
            None => self.device_on_line(line).await.ok_or(PinError::NoSuchLine)?,
        };
        let command = StoredCommand::Action(Action::Level(level));
        let revision = self.send_command(&name, command).await?;

        // Cache the state that the board is about to report.
        let is_on = level.is_on();
        let written =
            RemoteLine { name, is_output: true, is_on, is_limited, revision, is_unconfirmed: true };
        self.lines.borrow_mut().insert(line, written);
        self.pending_inputs.borrow_mut().remove(&line);

        self.notify_levels();
        Ok(0)
    }

    /// Makes a free line an input. Returns 1 if the board's config keeps the line an output.
    async fn make_input(&self, line: u32) -> Result<u32, PinError> {
        match self.cached(line) {
            Some(cached) if cached.is_output && cached.is_free(line) => {
                self.pending_inputs.borrow_mut().insert(line);
                // If the queue is full, the line stays an output until the next such call.
                let _ = self.input_queue.sender.try_send(line);
                Ok(0)
            }
            Some(cached) => Ok(cached.is_output.into()),
            None => self.claim(line, MAKE_INPUT).await,
        }
    }

    /// Makes a free line an output. A configured line keeps its direction.
    async fn make_output(&self, line: u32) -> Result<u32, PinError> {
        self.pending_inputs.borrow_mut().remove(&line);

        match self.cached(line) {
            Some(cached) if cached.is_output || !cached.is_free(line) => Ok(0),
            _ => self.claim(line, MAKE_OUTPUT).await,
        }
    }

    /// Sets the pull resistor of a free input. Other lines stay as they are.
    async fn set_pull(&self, line: u32, bias: Bias) -> Result<u32, PinError> {
        let cached = self.cached(line).ok_or(PinError::NoSuchLine)?;
        if cached.is_output || !cached.is_free(line) {
            return Ok(0);
        }

        match bias {
            Bias::PullUp | Bias::PullDown => self.claim(line, StoredCommand::Input(bias)).await,
            // gpiozero removes a line's pull before it sets a new one, and the floating input would
            // look pressed in between.
            Bias::None | Bias::AsIs => Ok(0),
        }
    }

    /// Returns the device that uses the line according to the board's list, or else the name of the
    /// free line. Returns `None` if the board has published no list.
    async fn device_on_line(&self, line: u32) -> Option<String> {
        let key = KeyRange::single(BoardList::key(&self.board));
        let (rows, _) = self.cluster.read_local(key).await.ok()?;
        let list = BoardList::parse(&rows.first()?.value)?;

        let line = line_name(line);
        for (name, device) in list.devices.unwrap_or_default() {
            if device.line == line {
                return Some(name);
            }
        }
        Some(line)
    }

    /// Asks the board to make a free line an input or output. Waits for the result, because clients
    /// usually read the line next.
    async fn claim(&self, line: u32, command: StoredCommand) -> Result<u32, PinError> {
        self.unavailable.borrow_mut().remove(&line);

        let revision = match self.device_on_line(line).await {
            Some(name) if name == line_name(line) => self.send_command(&name, command).await?,
            // The line may belong to a configured device that has not been reported yet. The board
            // would reject a command for it.
            _ => Revision(0),
        };

        // With revision 0, no command was sent, and any report of the line ends the wait.
        within(CLAIM_TIMEOUT, self.wait_for_report(line, revision)).await;

        if self.lines.borrow().contains_key(&line) { Ok(0) } else { Err(PinError::NoSuchLine) }
    }

    /// Waits until the board has processed the command at `revision`, or has rejected the line.
    async fn wait_for_report(&self, line: u32, revision: Revision) {
        loop {
            let is_processed =
                self.lines.borrow().get(&line).is_some_and(|cached| cached.revision >= revision);
            if is_processed || self.unavailable.borrow().contains(&line) {
                return;
            }

            let changed = self.next_change.borrow().receiver.clone();
            let _ = changed.recv().await;
        }
    }

    /// Writes a command to a device's `set` key, and returns the revision of that write.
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
        let mut levels = 0;
        for (&line, cached) in self.lines.borrow().iter() {
            if cached.is_on && line < LevelMask::BITS {
                levels |= 1 << line;
            }
        }
        levels
    }

    fn notify_levels(&self) {
        // The notifier listens for as long as `self` exists. If the queue is full, the oldest
        // change is dropped.
        let _ = self.changes.sender.force_send(self.levels());
    }

    /// Turns outputs into inputs after a delay, if clients still want that. gpiozero first makes
    /// every line an input, even a line that drives a lamp that is on.
    async fn apply_pending_inputs(&self) {
        while let Ok(line) = self.input_queue.receiver.recv().await {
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
                Timer::after(WATCH_RETRY_DELAY).await;
            }
        };

        or(watching, self.apply_pending_inputs()).await;
    }

    async fn watch(&self) -> Result<(), Error> {
        let range = KeyRange::prefix(format!("{DEVICES}{}/", self.board).as_bytes());
        let (rows, mut stream) = self.cluster.follow(range).await?;
        for row in &rows {
            self.apply_record(row);
        }
        self.notify_levels();

        while let Some(events) = into_events(stream.next().await?.payload) {
            for event in events.iter() {
                self.apply_record(&event.record);
            }
            self.notify_levels();
        }
        Ok(())
    }

    /// Applies a changed device key to the cache, and wakes the calls that wait for a report.
    fn apply_record(&self, record: &RevRecord) {
        let Some((device, KeyPart::Info)) = DeviceName::from_key(&record.key) else { return };
        // An offline board keeps its last known levels.
        let Some(report) = Report::parse(&record.value) else { return };

        if let Some(line) = parse_line_name(&report.device.line)
            && let Ok(level) = parse_level(&report.state)
        {
            let limit = report.control.as_ref().and_then(|control| control.row(Priority::Limit));
            let reported = RemoteLine {
                name: device.name,
                is_output: report.device.is_output(),
                is_on: level.is_on(),
                is_limited: limit.is_some_and(|limit| !limit.level.is_empty()),
                revision: Revision(i64::try_from(report.set).unwrap_or_default()),
                is_unconfirmed: false,
            };
            self.cache_report(line, reported);
        } else if report.device.line.is_empty()
            && let Some(line) = parse_line_name(&device.name)
        {
            // The device is named after a free line, but the board could not provide that line.
            self.unavailable.borrow_mut().insert(line);
        }

        // Dropping the old sender closes its channel, which wakes the waiting calls.
        self.next_change.replace(Channel::new(1));
    }

    /// Caches a line's reported state. Ignores a report that is older than the newest write,
    /// because it would briefly undo that write.
    fn cache_report(&self, line: u32, reported: RemoteLine) {
        let mut lines = self.lines.borrow_mut();
        let is_stale = lines
            .get(&line)
            .is_some_and(|cached| cached.is_unconfirmed && cached.revision > reported.revision);

        if !is_stale {
            lines.insert(line, reported);
        }
    }
}
