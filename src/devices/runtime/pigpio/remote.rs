//! Executes pigpio calls on another board.
//!
//! A free line is addressed as a device named `GPIO<number>`. To *claim* it is to send it a command
//! that makes it an input or output.
//!
//! Commands go through the gateway. Reads ask the [`View`], which knows whether a level is current.
//! Notifications and modes come from a cache of the other board's device reports.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::{Duration, Instant};

use async_io::Timer;
use futures_lite::future::or;
use smol::channel::{Receiver, Sender, bounded};
use solder_base::logging::RateLimit;
use solder_base::signal::{Signal, within};
use solder_base::types::{Error, KeyRange, Revision};
use solder_device_logic::{
    Action, BoardList, DEVICES, DeviceName, DeviceRegistry, DeviceState, Health, KeyPart, Level,
    ListedLine, Report, parse_level,
};
use solder_member::into_events;
use solder_mvcc::store::{RecordRef, RevRecord};

use super::double_inversion_warning;
use super::notifier::CHANGES_MAX;
use super::numbers::{LineNumbers, find_line};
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
    numbers: RefCell<LineNumbers>,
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
    /// The line is missing from the board's config, so clients may choose its direction.
    is_free: bool,
    is_output: bool,
    is_on: bool,
    is_inverted_output: bool,
    /// The revision of the report that this state comes from.
    revision: Revision,
}

/// What a line of the other board is at this moment.
enum LineUse {
    Device(DeviceName, Box<DeviceState>),
    Unclaimed(ListedLine),
}

/// Returns `None` if the level is unknown or out of date.
fn current_level(state: &DeviceState) -> Option<Level> {
    state.level().filter(|_| state.health == Health::Healthy)
}

impl RemoteBoard {
    pub fn new(view: View, board: &str) -> Rc<RemoteBoard> {
        let (change_sender, changes) = bounded(CHANGES_MAX);
        Rc::new(RemoteBoard {
            view,
            board: board.to_owned(),
            numbers: RefCell::default(),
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

    /// See `PinBackend::follow_outages`.
    pub(super) async fn follow_outages(&self, report: impl Fn(bool)) {
        let mut subscription = self.view.subscribe();
        loop {
            report(subscription.registry().is_none_or(|registry| !registry.is_online(&self.board)));
            subscription.changed().await;
        }
    }

    /// Executes a call. Calls that only change something return 0.
    pub(super) async fn call(&self, call: PinCall, waited: Duration) -> Result<u32, PinError> {
        match call {
            PinCall::LevelMask => Ok(self.read_all().await),
            PinCall::IsOutput(line) => Ok(self.is_output(line).into()),
            PinCall::Read(line) => self.read(line).await,
            PinCall::Write(line, level) => self.write(line, level, waited).await,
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
                self.write(line, level, waited).await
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
        let mut line_use = self.look_up(line).await?;
        if let LineUse::Unclaimed(listed) = &line_use
            && listed.is_plain_input()
        {
            self.claim(line, MAKE_INPUT).await?;
            line_use = self.look_up(line).await?;
        }

        let LineUse::Device(_, state) = line_use else { return Err(PinError::NotPermitted) };
        let level = current_level(&state).ok_or(PinError::NotPermitted)?;
        Ok(level.is_on().into())
    }

    /// Returns the lines that are known to be on. Clients would take an error code for levels.
    async fn read_all(&self) -> LevelMask {
        let Ok(registry) = self.read_registry().await else { return 0 };

        let mut levels = 0;
        for (line, _, state) in self.numbered_devices(&registry) {
            if line < LevelMask::BITS && current_level(&state).is_some_and(Level::is_on) {
                levels |= 1 << line;
            }
        }
        levels
    }

    async fn write(&self, line: u32, level: Level, waited: Duration) -> Result<u32, PinError> {
        self.pending_inputs.borrow_mut().remove(&line);

        let name = match self.look_up(line).await? {
            LineUse::Device(device, _) => device.name,
            LineUse::Unclaimed(listed) => listed.name,
        };
        let request = self.request(&name, Command::Action(Action::Level(level)));
        self.execute(&request.after_waiting(waited)).await.map_err(|_| PinError::NotPermitted)?;
        Ok(0)
    }

    /// Makes a free line an input. Returns 1 if the board's config keeps the line an output.
    async fn make_input(&self, line: u32) -> Result<u32, PinError> {
        match self.cached(line) {
            Some(cached) if cached.is_output && cached.is_free => {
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
            Some(cached) if cached.is_output || !cached.is_free => Ok(0),
            _ => self.claim(line, MAKE_OUTPUT).await,
        }
    }

    /// Sets the pull resistor of a free input. Other lines stay as they are.
    async fn set_pull(&self, line: u32, bias: Bias) -> Result<u32, PinError> {
        let cached = self.cached(line).ok_or(PinError::NoSuchLine)?;
        if cached.is_output || !cached.is_free {
            return Ok(0);
        }

        match bias {
            Bias::PullUp | Bias::PullDown => self.claim(line, Command::Input(bias)).await,
            // gpiozero removes a line's pull before it sets a new one, and the floating input would
            // look pressed in between.
            Bias::None | Bias::AsIs => Ok(0),
        }
    }

    async fn read_registry(&self) -> Result<DeviceRegistry, PinError> {
        self.view.read_boards([self.board.as_str()]).await.map_err(|_| PinError::NotPermitted)
    }

    fn listed_lines<'a>(&self, registry: &'a DeviceRegistry) -> &'a [ListedLine] {
        registry.list(&self.board).map(|list| &*list.lines).unwrap_or_default()
    }

    /// Returns the board's devices whose lines have a number.
    fn numbered_devices(
        &self,
        registry: &DeviceRegistry,
    ) -> impl Iterator<Item = (u32, DeviceName, DeviceState)> {
        let numbers = LineNumbers::new(self.listed_lines(registry));
        let devices = registry.devices().filter(|(device, _)| device.board == self.board);
        devices.filter_map(move |(device, state)| Some((numbers.get(&state.line)?, device, state)))
    }

    async fn look_up(&self, line: u32) -> Result<LineUse, PinError> {
        let registry = self.read_registry().await?;
        for (number, device, state) in self.numbered_devices(&registry) {
            if number == line {
                return Ok(LineUse::Device(device, Box::new(state)));
            }
        }

        let listed = find_line(self.listed_lines(&registry), line).ok_or(PinError::NoSuchLine)?;
        Ok(LineUse::Unclaimed(listed.clone()))
    }

    /// Asks the board to make a free line an input or output.
    async fn claim(&self, line: u32, command: Command) -> Result<u32, PinError> {
        let name = match self.look_up(line).await? {
            LineUse::Unclaimed(listed) => listed.name,
            LineUse::Device(device, state) if device.name == state.line => device.name,
            // A configured device keeps its direction. Its report may not be in the cache yet.
            LineUse::Device(device, _) => {
                self.read_report(&device).await;
                return self.cached(line).map(|_| 0).ok_or(PinError::NoSuchLine);
            }
        };

        let request = self.request(&name, command);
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

        // The other board may have received its own report before this board has.
        let cluster = self.view.cluster();
        within(cluster.call_timeouts().quorum, cluster.read_barrier()).await;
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
                let name = self.cached(line).map(|cached| cached.name).unwrap_or_default();
                // After an error, the client sees that the line is still an output.
                let request = CommandRequest { given_at, ..self.request(&name, MAKE_INPUT) };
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
        // The board's list sorts before the keys of its devices.
        let devices = KeyRange::prefix(format!("{DEVICES}{}/", self.board).as_bytes());
        let range = KeyRange { key: BoardList::key(&self.board), ..devices };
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

    /// Applies a changed key to the cache.
    fn apply_record(&self, record: &RevRecord) {
        if BoardList::board_from_key(&record.key) == Some(&self.board)
            && let Some(list) = BoardList::parse(&record.value)
        {
            self.numbers.replace(LineNumbers::new(&list.lines));
        }

        let Some((device, KeyPart::Info)) = DeviceName::from_key(&record.key) else { return };
        if device.board != self.board {
            return;
        }
        // The cache keeps the last known level, so that an outage is not reported as an edge.
        let Some(report) = Report::parse(&record.value) else { return };
        let Some(line) = self.numbers.borrow().get(&report.device.line) else { return };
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

        let reported = RemoteLine {
            is_free: device.name == report.device.line,
            name: device.name,
            is_output,
            is_on: level.is_on(),
            is_inverted_output,
            revision,
        };
        self.lines.borrow_mut().insert(line, reported);
    }
}
