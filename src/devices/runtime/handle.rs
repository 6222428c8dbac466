//! The interface through which other parts of this process use this board's devices.
//!
//! An `AgentHandle` sends requests to the agent, which executes each request immediately.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::future::pending;
use std::rc::Rc;
use std::time::{Duration, Instant};

use smol::channel::{Receiver, Sender, bounded};
use solder_base::signal::within;
use solder_device_logic::controller::{Changes, Controller, Cursor, Given};
use solder_device_logic::{Action, Bias, Command, Failure, Level, Number, Report};

use super::agent::{DeviceAgent, ReplySender};
use super::command_result::{CommandError, CommandReply, Rejection, Uncertainty};
use super::gateway::CommandSender;

/// The capacity of the request queue. Each client waits for its response, so this counts concurrent
/// clients.
const REQUESTS_MAX: usize = 64;

/// How long a shutdown waits for programs and files. systemd kills the process after 90 s.
const STOP_TIMEOUT: Duration = Duration::from_secs(45);

/// A closure for the agent to run. The agent passes in its current time.
pub(super) type AgentRequest = Box<dyn FnOnce(&mut DeviceAgent, Duration)>;

/// One step of a command, as this board's agent executes it. A press has two steps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LocalCommand {
    Action(Action),
    Toggle,
    /// Presses (`true`) or releases (`false`) a simulated input.
    Press(bool),
    /// A pigpio client's write. It is saved only once the client pauses.
    PinLevel(Level),
    Number(Number),
    /// A number from a client of another board.
    SharedNumber(Number),
}

/// When a command was given, and until when it may start.
#[derive(Clone, Copy)]
pub(super) struct CommandTimes {
    /// The time of its ticket, or else of its arrival at the gateway.
    pub(super) given_at: Instant,
    pub(super) has_ticket: bool,
    /// The latest time at which the client's board may have received it.
    pub(super) received_at: Instant,
    /// This does not apply to the safe level.
    pub(super) expires_at: Instant,
}

impl LocalCommand {
    /// See `Command::makes_safe`. Releasing a simulated input also counts.
    pub(super) fn makes_safe(self, controller: &Controller, name: &str) -> bool {
        let action = match self {
            LocalCommand::Action(action) => action,
            LocalCommand::Toggle => controller.toggle_action(name),
            LocalCommand::Press(is_on) => return !is_on,
            LocalCommand::Number(_) | LocalCommand::SharedNumber(_) => return false,
            LocalCommand::PinLevel(level) => Action::Level(level),
        };
        Command::Action(action).makes_safe(controller.safe_level(name))
    }

    fn action(self) -> Option<Action> {
        if let LocalCommand::Action(action) = self { Some(action) } else { None }
    }
}

/// An operation of a pigpio client on a line. Lines are given by number, so 17 means `GPIO17`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PinCall {
    /// Returns 1 if the config forces the line to remain an output.
    MakeInput(u32),
    MakeOutput(u32),
    /// Returns 1 if the line is an output.
    IsOutput(u32),
    Pull(u32, Bias),
    /// Ignores changes that last for less than the second value, in microseconds. Returns 0 if the
    /// line cannot do that, so that the caller must filter its changes.
    Filter(u32, u32),
    /// Returns 1 if the line is on.
    Read(u32),
    Write(u32, Level),
    /// Returns the lines that are on, as `LevelMask`.
    LevelMask,
    /// Starts PWM with this duty cycle.
    SetDutyCycle(u32, Level),
    /// Returns the duty cycle in millionths.
    DutyCycle(u32),
    /// Starts servo pulses of this width. Zero stops them.
    SetServo(u32, Duration),
    /// Returns the servo pulse width in microseconds.
    Servo(u32),
    /// Sets the PWM frequency in hertz. Returns the frequency that the line has afterwards.
    SetFrequency(u32, u32),
    Frequency(u32),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PinError {
    /// The board has no such line.
    NoSuchLine,
    /// Something else uses the line, its level is unknown, it can only be on or off, or the command
    /// has failed, for example because of a limit or an offline board.
    NotPermitted,
    /// The line is not sending this kind of pulses (PWM or servo).
    NoPulses,
}

/// A bit mask of the first 32 lines: bit 17 is GPIO17. The bit is zero for a line that no device
/// uses, or whose level is unknown.
pub type LevelMask = u32;

/// The bytes that this board's reports (the published states of its devices) have written to the
/// WAL since the start, and their daily budget.
#[derive(Clone, Copy, Debug, Default)]
pub struct ReportStats {
    pub bytes: u64,
    pub bytes_per_day: u64,
}

/// The receiving end of an `AgentHandle`.
pub struct AgentInbox {
    pub(super) receiver: Receiver<AgentRequest>,
    pub(super) report_stats: Rc<Cell<ReportStats>>,
    pub(super) has_started: Rc<Cell<bool>>,
}

impl AgentInbox {
    /// Waits for a request, or forever if all handles have been dropped.
    pub(super) async fn next_request(&self) -> AgentRequest {
        match self.receiver.recv().await {
            Ok(request) => request,
            Err(_) => pending().await,
        }
    }
}

#[derive(Clone)]
pub struct AgentHandle {
    requests: Sender<AgentRequest>,
    /// The agent knows of every command since this time, although it starts later.
    created_at: Instant,
    report_stats: Rc<Cell<ReportStats>>,
    has_started: Rc<Cell<bool>>,
}

impl AgentHandle {
    pub fn new(bytes_per_day: u64) -> (AgentHandle, AgentInbox) {
        let (requests, receiver) = bounded(REQUESTS_MAX);
        let report_stats = Rc::new(Cell::new(ReportStats { bytes: 0, bytes_per_day }));
        let has_started = Rc::new(Cell::new(false));

        let handle = AgentHandle {
            requests,
            created_at: Instant::now(),
            report_stats: report_stats.clone(),
            has_started: has_started.clone(),
        };
        (handle, AgentInbox { receiver, report_stats, has_started })
    }

    /// How long this agent has recorded the order of commands.
    pub(super) fn age(&self) -> Duration {
        self.created_at.elapsed()
    }

    /// Until the agent has read the store, it drives no output and handles no request.
    pub fn has_started(&self) -> bool {
        self.has_started.get()
    }

    /// Executes a command for a device of this board, with or without a quorum. It succeeds once
    /// the hardware has the level, and the command would survive a power cut.
    pub(super) async fn execute(
        &self,
        name: String,
        command: LocalCommand,
        by: CommandSender,
        times: CommandTimes,
    ) -> Result<CommandReply, CommandError> {
        let CommandTimes { given_at, has_ticket, received_at, expires_at } = times;
        let is_recorded = given_at >= self.created_at;

        let start = move |agent: &mut DeviceAgent, now: Duration, reply: ReplySender| {
            // A request waits for as long as the agent takes to start.
            let is_late =
                Instant::now() >= expires_at && !command.makes_safe(&agent.controller, &name);

            let age = given_at.elapsed();
            let given = if has_ticket {
                Given::Ticket(is_recorded.then_some(now.saturating_sub(age)))
            } else {
                Given::WithoutTicket { age }
            };
            let is_overtaken = agent.controller.is_overtaken(now, &name, command.action(), given);

            let started = if is_late {
                Err(Rejection::Late)
            } else if is_overtaken {
                Err(Rejection::Overtaken)
            } else {
                agent.start_command(now, &name, command, &by, &reply)
            };

            match started {
                // A simulated press is a command only for the outputs that are wired to it.
                Ok(()) if matches!(command, LocalCommand::Press(_)) => {}
                Ok(()) => {
                    // In this order, the result is never too early.
                    let age = received_at.elapsed();
                    agent.controller.backdate_command(&name, agent.now().saturating_sub(age));
                }
                Err(rejection) => drop(reply.try_send(Err(rejection.into()))),
            }
        };

        let reply = self.call_with_channel(1, start).await;
        match reply.recv().await {
            Ok(result) => result,
            Err(_) => Err(Uncertainty::Device(Failure::ShuttingDown).into()),
        }
    }

    /// Rejects further commands, and waits until the outputs that need it are at their safe level
    /// (their `failsafe` level, or else off). Gives up after `STOP_TIMEOUT`.
    pub async fn stop(&self) {
        let stopped = async {
            let channel = self.call_with_channel(1, |agent, _, sender| agent.stop(sender)).await;
            // The agent responds by closing the channel.
            let _ = channel.recv().await;
        };

        if within(STOP_TIMEOUT, stopped).await.is_none() {
            log::error!("stopping, although some outputs have not confirmed their safe level");
        }
    }

    /// Returns the current state of this board's devices, including changes that the cluster does
    /// not have yet.
    pub async fn reports(&self) -> BTreeMap<String, Report> {
        self.call(|agent, now| agent.controller.reports(now)).await.unwrap_or_default()
    }

    pub async fn report(&self, name: &str) -> Option<Report> {
        let name = name.to_owned();
        self.call(move |agent, now| agent.controller.report(now, &name)).await?
    }

    /// Returns those of `reports` that may have changed since the last call with this cursor.
    pub(super) async fn changed_reports(&self, cursor: &mut Cursor) -> Changes<Report> {
        let mut next = *cursor;
        let read = move |agent: &mut DeviceAgent, now| {
            (agent.controller.changed_reports(now, &mut next), next)
        };

        let has_stopped = || (Changes::complete(BTreeMap::new()), Cursor::default());
        let (changes, next) = self.call(read).await.unwrap_or_else(has_stopped);
        *cursor = next;
        changes
    }

    /// Returns a channel that signals each change of `reports`. The signal does not say what has
    /// changed.
    pub async fn subscribe(&self) -> Receiver<()> {
        self.call_with_channel(1, |agent, _, subscriber| agent.subscribe(subscriber)).await
    }

    /// Tells whether a pigpio client would undo a later command if it switched this line on.
    pub(super) async fn is_line_overtaken(&self, line: u32, received_at: Instant) -> bool {
        let check = self.call(move |agent, now| {
            let given = Given::WithoutTicket { age: received_at.elapsed() };
            let device = agent.device_on_line(line);
            device.is_some_and(|name| agent.controller.is_overtaken(now, &name, None, given))
        });
        check.await.unwrap_or(false)
    }

    /// Executes a call of a pigpio client. A call that has no result returns 0. A call that sets a
    /// level succeeds once the hardware has that level.
    pub async fn pin_call(&self, call: PinCall) -> Result<u32, PinError> {
        let (reply, outcome) = bounded(1);
        let response = self.call(move |agent, now| agent.pin_call(now, call, &reply)).await;
        let value = response.unwrap_or(Err(PinError::NotPermitted))?;

        // The channel closes without an outcome if the call has started no command.
        match outcome.recv().await {
            Ok(Err(_)) => Err(PinError::NotPermitted),
            Ok(Ok(_)) | Err(_) => Ok(value),
        }
    }

    /// Returns a channel with the current levels and all later changes. A slow receiver loses the
    /// oldest changes.
    pub async fn subscribe_levels(&self, capacity: usize) -> Receiver<LevelMask> {
        let register = |agent: &mut DeviceAgent, _, listener: Sender<LevelMask>| {
            let _ = listener.try_send(agent.pins.mask);
            agent.pins.listeners.push(listener);
        };
        self.call_with_channel(capacity, register).await
    }

    pub fn report_stats(&self) -> ReportStats {
        self.report_stats.get()
    }

    /// Runs `work` on the agent and returns its result, or `None` if the agent has stopped.
    pub(super) async fn call<T: 'static>(
        &self,
        work: impl FnOnce(&mut DeviceAgent, Duration) -> T + 'static,
    ) -> Option<T> {
        let respond = |agent: &mut DeviceAgent, now, reply: Sender<T>| {
            let result = work(agent, now);
            let _ = reply.try_send(result);
        };

        let reply = self.call_with_channel(1, respond).await;
        reply.recv().await.ok()
    }

    /// Creates a channel and runs `work` on the agent with the sender. The channel closes when the
    /// agent stops.
    pub(super) async fn call_with_channel<T: 'static>(
        &self,
        capacity: usize,
        work: impl FnOnce(&mut DeviceAgent, Duration, Sender<T>) + 'static,
    ) -> Receiver<T> {
        let (sender, receiver) = bounded(capacity);
        let _ = self.requests.send(Box::new(|agent, now| work(agent, now, sender))).await;
        receiver
    }
}
