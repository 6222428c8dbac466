//! Executes pigpio calls on another board.
//!
//! A free line is addressed as a device named `GPIO<number>`. To *claim* it is to send it a command
//! that makes it an input or output.
//!
//! Commands go through the gateway. Reads are served from a cache of the other board's device
//! reports.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::{Duration, Instant};

use async_io::Timer;
use futures_lite::future::or;
use smol::channel::{Receiver, Sender, bounded};
use solder_base::logging::RateLimit;
use solder_base::signal::Signal;
use solder_base::types::{Error, KeyRange, Revision};
use solder_cluster::member::into_events;
use solder_device_logic::{Action, DEVICES, DeviceName, KeyPart, Level, Report, parse_level};
use solder_mvcc::store::{RecordRef, RevRecord};

use super::double_inversion_warning;
use super::notifier::CHANGES_MAX;
use crate::{
    Bias, Command, CommandError, CommandRequest, CommandSender, LevelMask, PinCall, PinError,
    Rejection, View,
};

/// The commands that give a free line its direction.
const MAKE_INPUT: Command = Command::Input(Bias::AsIs);
const MAKE_OUTPUT: Command = Command::Action(Action::Level(Level::OFF));

/// The frequency in hertz that pigpio reports for lines without PWM.
const DEFAULT_FREQUENCY_HZ: u32 = 800;

/// The delay before an output becomes an input. Within this time, a client can cancel the change by
/// requesting an output again.
const INPUT_DELAY: Duration = Duration::from_secs(2);

/// The pause before a watch that has ended is started again.
const WATCH_RETRY_DELAY: Duration = Duration::from_secs(1);

/// A proxy for the lines of another board.
pub struct RemoteBoard {
    view: View,
    board: String,
    /// The cached state of each line, by line number.
    lines: RefCell<BTreeMap<u32, RemoteLine>>,
    /// Carries the levels of all lines to the notifier, which sends them to pigpio clients.
    change_sender: Sender<LevelMask>,
    changes: Receiver<LevelMask>,
    /// Free lines that are outputs, each with the time when a client asked to make it an input.
    pending_inputs: RefCell<BTreeMap<u32, Instant>>,
    input_added: Signal,
    log_limit: RefCell<RateLimit<String>>,
}

/// The cached state of one line of the other board.
#[derive(Clone)]
struct RemoteLine {
    name: String,
    is_output: bool,
    is_on: bool,
    is_inverted_output: bool,
    /// The revision of the report that this state comes from.
    revision: Revision,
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
    pub fn new(view: View, board: &str) -> Rc<RemoteBoard> {
        let (change_sender, changes) = bounded(CHANGES_MAX);
        Rc::new(RemoteBoard {
            view,
            board: board.to_owned(),
            lines: RefCell::default(),
            change_sender,
            changes,
            pending_inputs: RefCell::default(),
            input_added: Signal::new(),
            log_limit: RefCell::new(RateLimit::backing_off()),
        })
    }

    /// Returns a channel that receives the levels of all lines whenever they may have changed.
    pub(super) fn subscribe(&self) -> Receiver<LevelMask> {
        self.changes.clone()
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
            // The other board's config determines the debounce time, so the caller must filter.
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
        is_output && !self.pending_inputs.borrow().contains_key(&line)
    }

    async fn read(&self, line: u32) -> Result<u32, PinError> {
        if self.cached(line).is_none() {
            self.claim(line, MAKE_INPUT).await?;
        }

        let cached = self.cached(line).ok_or(PinError::NoSuchLine)?;
        Ok(cached.is_on.into())
    }

    async fn write(&self, line: u32, level: Level) -> Result<u32, PinError> {
        self.pending_inputs.borrow_mut().remove(&line);

        let name = self.device_on_line(line).await?;
        let request = self.request(&name, Command::Action(Action::Level(level)));
        self.execute(&request).await.map_err(|_| PinError::NotPermitted)?;
        Ok(0)
    }

    /// Makes a free line an input. Returns 1 if the board's config keeps the line an output.
    async fn make_input(&self, line: u32) -> Result<u32, PinError> {
        match self.cached(line) {
            Some(cached) if cached.is_output && cached.is_free(line) => {
                let request = self.request(&cached.name, MAKE_INPUT);
                self.view.gateway().check(&request).await.map_err(|_| PinError::NotPermitted)?;

                self.pending_inputs.borrow_mut().entry(line).or_insert_with(Instant::now);
                self.input_added.notify();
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
            Bias::PullUp | Bias::PullDown => self.claim(line, Command::Input(bias)).await,
            // gpiozero removes a line's pull before it sets a new one, and the floating input would
            // look pressed in between.
            Bias::None | Bias::AsIs => Ok(0),
        }
    }

    /// Returns the name of the device that uses the line, or else the name of the free line.
    async fn device_on_line(&self, line: u32) -> Result<String, PinError> {
        let registry = self
            .view
            .read_boards([self.board.as_str()])
            .await
            .map_err(|_| PinError::NotPermitted)?;
        let line = line_name(line);

        for (device, state) in registry.devices() {
            if device.board == self.board && state.line == line {
                return Ok(device.name);
            }
        }

        let list = registry.list(&self.board).ok_or(PinError::NoSuchLine)?;
        let exists = list.lines.iter().any(|listed| listed.name == line);
        if exists { Ok(line) } else { Err(PinError::NoSuchLine) }
    }

    /// Asks the board to make a free line an input or output.
    async fn claim(&self, line: u32, command: Command) -> Result<u32, PinError> {
        let name = self.device_on_line(line).await?;
        let request = self.request(&name, command);

        // A configured device keeps its direction. Its report may not be in the cache yet.
        if name != line_name(line) {
            self.read_report(&request.device).await;
            return self.cached(line).map(|_| 0).ok_or(PinError::NoSuchLine);
        }

        match self.execute(&request).await {
            Ok(()) => Ok(0),
            Err(CommandError::Rejected(Rejection::Device(_))) => Err(PinError::NoSuchLine),
            Err(_) => Err(PinError::NotPermitted),
        }
    }

    fn request(&self, name: &str, command: Command) -> CommandRequest {
        CommandRequest::new(DeviceName::new(&self.board, name), command, CommandSender::pigpio())
    }

    /// Executes a command. The cache then has its result, because clients often read the line next.
    async fn execute(&self, request: &CommandRequest) -> Result<(), CommandError> {
        // Boxed, so that each connection does not hold the memory for a command.
        if let Err(error) = Box::pin(self.view.gateway().execute(request)).await {
            // pigpio's error codes cannot carry the reason.
            if self
                .log_limit
                .borrow_mut()
                .try_acquire_for(error.to_string(), Instant::now())
                .is_some()
            {
                log::warn!("a pigpio command for {} failed: {error}", request.device);
            }
            return Err(error);
        }

        self.read_report(&request.device).await;
        Ok(())
    }

    /// Caches a device's report without waiting for the watch.
    async fn read_report(&self, device: &DeviceName) {
        let key = KeyRange::single(device.key(&KeyPart::Info));
        if let Ok((rows, _)) = self.view.cluster().read_local(key).await
            && let Some(row) = rows.first()
        {
            self.apply_record(row);
            self.notify_levels();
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
        let _ = self.change_sender.force_send(self.levels());
    }

    /// Turns outputs into inputs after a delay, if clients still want that. gpiozero first makes
    /// every line an input, even a line that drives a lamp that is on.
    async fn apply_pending_inputs(&self) {
        loop {
            let oldest = self.pending_inputs.borrow().iter().map(|(&line, &at)| (at, line)).min();
            let Some((given_at, line)) = oldest else {
                self.input_added.notified().await;
                continue;
            };
            Timer::at(given_at + INPUT_DELAY).await;

            let is_still_wanted = self.pending_inputs.borrow().get(&line) == Some(&given_at);
            if is_still_wanted {
                // After an error, the client sees that the line is still an output.
                let request =
                    CommandRequest { given_at, ..self.request(&line_name(line), MAKE_INPUT) };
                let _ = self.execute(&request).await;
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
        let cluster = self.view.cluster();
        let mut apply = |record: RecordRef<'_>| self.apply_record(&record.into());
        let revision = cluster.scan(range.clone(), Revision(0), &mut apply).await?;
        let mut stream = cluster.watch_after(range, revision)?;
        self.notify_levels();

        while let Some(events) = into_events(stream.next().await?.payload) {
            for event in events.iter() {
                self.apply_record(&event.record);
            }
            self.notify_levels();
        }
        Ok(())
    }

    /// Applies a changed device key to the cache.
    fn apply_record(&self, record: &RevRecord) {
        let Some((device, KeyPart::Info)) = DeviceName::from_key(&record.key) else { return };
        // An offline board keeps its last known levels.
        let Some(report) = Report::parse(&record.value) else { return };
        let Some(line) = parse_line_name(&report.device.line) else { return };
        let Ok(level) = parse_level(&report.state) else { return };

        // `read_report` can be ahead of the watch.
        let revision = record.rev.main;
        if self.cached(line).is_some_and(|cached| cached.revision > revision) {
            return;
        }

        let is_output = report.device.is_output();
        let is_inverted_output = is_output && report.device.active_low;
        if is_inverted_output && !self.cached(line).is_some_and(|cached| cached.is_inverted_output)
        {
            log::warn!("{}", double_inversion_warning(&device.to_string()));
        }

        let is_on = level.is_on();
        let reported =
            RemoteLine { name: device.name, is_output, is_on, is_inverted_output, revision };
        self.lines.borrow_mut().insert(line, reported);
    }
}
