//! Serves one pigpio connection: executes its commands, and sends its notification reports.
//!
//! A request has a command number and two parameters. `p1` is usually the line number, and `p2` the
//! value. The response holds a result, which is negative for an error. After `OpenNotifications`,
//! the same connection also carries reports of level changes.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::TcpStream;
use std::time::Duration;

use async_io::{Async, Timer};
use futures_lite::future::{or, yield_now};
use futures_lite::{AsyncReadExt as _, AsyncWriteExt as _};
use rustix::net::sockopt;
use smol::channel::Receiver;
use solder_control::device::Level;

use super::notifier::{CLIENT_SETTLE_TIME, Notifier};
use super::pins::PinBackend;
use super::protocol::{Notification, Opcode, PigpioRequest, REQUEST_BYTES, USER_LINES, errors};
use crate::devices::{Bias, LevelMask, PinCall, PinError};

/// The version and hardware revision to report. 79 is pigpio's newest version, and the revision is
/// a Raspberry Pi 4.
const VERSION: i32 = 79;
const HARDWARE_REVISION: i32 = 0x00c0_3111;

/// The idle time after which TCP keep-alive probes start.
const KEEP_ALIVE_IDLE: Duration = Duration::from_secs(60);

/// The default PWM range, which is the duty cycle value that means fully on.
const DEFAULT_RANGE: u32 = 255;
const SERVO_PULSE_RANGE_US: (u32, u32) = (500, 2500);
const WATCHDOG_MS_MAX: u32 = 60_000;
const FILTER_US_MAX: u32 = 300_000;

/// A command's return value, or a pigpio error code.
type CommandResult = Result<i32, i32>;

/// What all connections of a listener share.
pub(super) struct PigpioServer {
    pins: PinBackend,
    notifier: Notifier,
    /// The PWM ranges that clients have set, by line. All other lines use `DEFAULT_RANGE`.
    ranges: RefCell<BTreeMap<u32, u32>>,
    /// A connection's first write to a line cannot switch it off, because some programs write zeros
    /// when they start.
    ignores_first_off: bool,
}

/// The state of one connection.
#[derive(Default)]
struct Session {
    /// The notification handles that the client has opened.
    handles: BTreeSet<u32>,
    reports: Option<Receiver<(u16, Notification)>>,
    /// The lines that the client has written.
    written: BTreeSet<u32>,
    /// Configured outputs that the client has tried to make inputs, as it does when it closes a
    /// line. They are reported as inputs, so that the client can reuse them like lines that are not
    /// in the board's config.
    closed: BTreeSet<u32>,
    /// The levels that the client last read.
    levels: Option<LevelMask>,
}

enum SessionEvent {
    Read(usize),
    Report(u16, Notification),
}

impl PigpioServer {
    pub(super) fn new(pins: PinBackend, ignores_first_off: bool) -> PigpioServer {
        PigpioServer {
            pins,
            notifier: Notifier::new(),
            ranges: RefCell::default(),
            ignores_first_off,
        }
    }

    pub(super) async fn run_notifier(&self) {
        self.notifier.run(self.pins.subscribe().await).await;
    }

    pub(super) async fn serve(&self, stream: Async<TcpStream>) -> io::Result<()> {
        stream.get_ref().set_nodelay(true)?;
        // Without keep-alive, a client that vanished would occupy a connection slot forever.
        sockopt::set_socket_keepalive(&stream, true)?;
        sockopt::set_tcp_keepidle(&stream, KEEP_ALIVE_IDLE)?;
        sockopt::set_tcp_keepintvl(&stream, KEEP_ALIVE_IDLE / 6)?;
        // Probes are not sent while notifications are unacknowledged.
        sockopt::set_tcp_user_timeout(&stream, 2 * KEEP_ALIVE_IDLE.as_millis() as u32)?;
        let mut session = Session::default();
        let result = self.serve_requests(stream, &mut session).await;
        for handle in session.handles {
            self.notifier.close(handle);
        }
        result
    }

    async fn serve_requests(
        &self,
        mut stream: Async<TcpStream>,
        session: &mut Session,
    ) -> io::Result<()> {
        let (mut head, mut filled) = ([0; REQUEST_BYTES], 0);
        loop {
            let event = {
                // This is cancel-safe: unread bytes stay in the socket.
                let read = async { stream.read(&mut head[filled..]).await.map(SessionEvent::Read) };
                let report = async {
                    if let Some(reports) = &session.reports
                        && let Ok((sequence, report)) = reports.recv().await
                    {
                        return Ok(SessionEvent::Report(sequence, report));
                    }
                    std::future::pending().await
                };
                or(read, report).await?
            };
            match event {
                SessionEvent::Read(0) => return Ok(()),
                SessionEvent::Read(bytes) => filled += bytes,
                SessionEvent::Report(sequence, report) => {
                    stream.write_all(&report.encode(sequence)).await?
                }
            }
            if filled < REQUEST_BYTES {
                continue;
            }
            filled = 0;
            let Some(call) = PigpioRequest::parse(&head) else {
                return Err(io::Error::new(io::ErrorKind::InvalidData, "invalid pigpio request"));
            };
            let mut extension = vec![0; call.extension_bytes as usize];
            stream.read_exact(&mut extension).await?;
            let unwatched = self.notifier.unwatched_changes();
            let result =
                self.execute(&call, &extension, session).await.unwrap_or_else(|error| error);
            // Report the call's changes before responding, because the caller may watch the same
            // line next.
            self.notifier.flush();
            yield_now().await;
            // If the call changed a line that a client does not watch yet, give the client time to
            // read that report. Otherwise it could start watching first, and mistake the change for
            // an edge.
            let may_watch_next = matches!(
                call.opcode(),
                Some(Opcode::SetMode | Opcode::SetPull | Opcode::Read | Opcode::SetGlitchFilter)
            );
            if may_watch_next && self.notifier.unwatched_changes() != unwatched {
                Timer::after(CLIENT_SETTLE_TIME).await;
            }
            stream.write_all(&call.response(result)).await?;
        }
    }

    /// Executes a request.
    async fn execute(
        &self,
        call: &PigpioRequest,
        extension: &[u8],
        session: &mut Session,
    ) -> CommandResult {
        let PigpioRequest { p1, p2, .. } = *call;
        let opcode = call.opcode().ok_or(errors::UNKNOWN_COMMAND)?;
        opcode.check_line(p1)?;

        match opcode {
            Opcode::SetMode => self.set_mode(p1, p2, session).await,
            Opcode::GetMode if session.closed.contains(&p1) => Ok(0),
            Opcode::GetMode => self.call_pin(PinCall::IsOutput(p1)).await,
            Opcode::SetPull => {
                let bias = [Bias::None, Bias::PullDown, Bias::PullUp];
                let bias = bias.get(p2 as usize).ok_or(errors::BAD_PUD)?;
                self.call_pin(PinCall::Pull(p1, *bias)).await
            }
            Opcode::Read => self.call_pin(PinCall::Read(p1)).await,
            Opcode::Write if p2 > 1 => Err(errors::BAD_LEVEL),
            Opcode::Write => self.write(p1, (p2 == 1).into(), session).await,
            Opcode::SetDutyCycle => self.set_duty(p1, p2, session).await,
            Opcode::SetRange if !(25..=40_000).contains(&p2) => Err(errors::BAD_DUTYRANGE),
            Opcode::SetRange => {
                self.ranges.borrow_mut().insert(p1, p2);
                Ok(p2 as i32)
            }
            Opcode::SetFrequency => self.call_pin(PinCall::SetFrequency(p1, p2)).await,
            Opcode::SetServo => self.set_servo(p1, p2, session).await,
            Opcode::SetWatchdog if p2 > WATCHDOG_MS_MAX => Err(errors::BAD_WDOG_TIMEOUT),
            Opcode::SetWatchdog => {
                self.notifier.set_watchdog(p1, Duration::from_millis(p2.into()));
                Ok(0)
            }
            Opcode::ReadBank1 => {
                let levels = self.call_pin(PinCall::LevelMask).await?;
                session.levels = Some(levels as LevelMask);
                Ok(levels)
            }
            // Lines from 32 upwards are internal to the board.
            Opcode::ReadBank2 => Ok(0),
            Opcode::ClearBank1 => self.write_bank(p1, Level::OFF, session).await,
            Opcode::SetBank1 => self.write_bank(p1, Level::ON, session).await,
            Opcode::ClearBank2 | Opcode::SetBank2 => Err(errors::NOT_PERMITTED),
            Opcode::GetTick => Ok(self.notifier.tick() as i32),
            Opcode::GetHardwareRevision => Ok(HARDWARE_REVISION),
            Opcode::BeginNotifications => {
                self.flush_edges().await;
                handle_result(self.notifier.watch(p1, p2))
            }
            Opcode::PauseNotifications => handle_result(self.notifier.watch(p1, 0)),
            Opcode::CloseNotifications => {
                session.handles.remove(&p1);
                handle_result(self.notifier.close(p1))
            }
            Opcode::GetRange => Ok(self.range(p1) as i32),
            Opcode::GetFrequency => self.call_pin(PinCall::Frequency(p1)).await,
            Opcode::GetRealRange => Ok(DEFAULT_RANGE as i32),
            Opcode::GetVersion => Ok(VERSION),
            Opcode::Trigger => self.trigger(call, extension, session).await,
            Opcode::GetDutyCycle => {
                let millionths = self.call_pin(PinCall::DutyCycle(p1)).await? as u32;
                let fraction = u64::from(millionths) * u64::from(self.range(p1));
                let full_scale = u64::from(Level::ON.as_millionths());
                Ok(((fraction + full_scale / 2) / full_scale) as i32)
            }
            Opcode::GetServo => match self.call_pin(PinCall::Servo(p1)).await {
                Err(errors::NOT_PWM_GPIO) => Err(errors::NOT_SERVO_GPIO),
                pulse => pulse,
            },
            Opcode::SetGlitchFilter | Opcode::SetNoiseFilter if p2 > FILTER_US_MAX => {
                Err(errors::BAD_FILTER)
            }
            Opcode::SetGlitchFilter => self.call_pin(PinCall::Filter(p1, p2)).await,
            Opcode::SetNoiseFilter => Err(errors::UNKNOWN_COMMAND),
            Opcode::OpenNotifications => {
                self.flush_edges().await;
                let (handle, reports) =
                    self.notifier.open(session.levels).ok_or(errors::NO_HANDLE)?;
                session.handles.insert(handle);
                session.reports = Some(reports);
                Ok(handle as i32)
            }
        }
    }

    /// Reports pending edges now, so that a client does not receive edges from before its current
    /// request.
    async fn flush_edges(&self) {
        // Reading the levels makes the device task process pending edges. If that fails, there are
        // none to report.
        let _ = self.call_pin(PinCall::LevelMask).await;
        self.notifier.flush();
    }

    /// Sets a line's mode: 0 is input, 1 is output, and 2 to 7 are the pin's alternative functions.
    async fn set_mode(&self, line: u32, mode: u32, session: &mut Session) -> CommandResult {
        match mode {
            0 => {
                let stays_output = self.call_pin(PinCall::MakeInput(line)).await? == 1;
                if stays_output {
                    session.closed.insert(line);
                }
                Ok(0)
            }
            1 => {
                session.closed.remove(&line);
                self.call_pin(PinCall::MakeOutput(line)).await
            }
            // The kernel decides which lines have other uses.
            2..=7 => Err(errors::NOT_PERMITTED),
            _ => Err(errors::BAD_MODE),
        }
    }

    fn range(&self, line: u32) -> u32 {
        self.ranges.borrow().get(&line).copied().unwrap_or(DEFAULT_RANGE)
    }

    async fn call_pin(&self, call: PinCall) -> CommandResult {
        match self.pins.call(call).await {
            Ok(value) => Ok(value as i32),
            Err(PinError::NoSuchLine) => Err(errors::BAD_GPIO),
            Err(PinError::NotPermitted) => Err(errors::NOT_PERMITTED),
            Err(PinError::NoPulses) => Err(errors::NOT_PWM_GPIO),
        }
    }

    async fn write(&self, line: u32, level: Level, session: &mut Session) -> CommandResult {
        self.switch(line, level.is_on(), PinCall::Write(line, level), session).await
    }

    /// Executes a call that switches an output. `is_on` says whether the output would be on
    /// afterwards.
    async fn switch(
        &self,
        line: u32,
        is_on: bool,
        call: PinCall,
        session: &mut Session,
    ) -> CommandResult {
        session.closed.remove(&line);
        let is_first = session.written.insert(line);
        if self.ignores_first_off && is_first && !is_on {
            log::debug!("--pigpio-first-write keep: leaving GPIO{line} unchanged");
            return self.call_pin(PinCall::MakeOutput(line)).await;
        }
        self.call_pin(call).await
    }

    async fn write_bank(&self, lines: u32, level: Level, session: &mut Session) -> CommandResult {
        for line in (0..USER_LINES).filter(|line| lines >> line & 1 == 1) {
            self.write(line, level, session).await?;
        }
        Ok(0)
    }

    async fn set_duty(&self, line: u32, duty: u32, session: &mut Session) -> CommandResult {
        let range = self.range(line);
        if duty > range {
            return Err(errors::BAD_DUTYCYCLE);
        }
        let fraction = u64::from(duty) * u64::from(Level::ON.as_millionths()) / u64::from(range);
        let fraction = Level::from_millionths(fraction as u32);
        self.switch(line, fraction.is_on(), PinCall::SetDutyCycle(line, fraction), session).await
    }

    async fn set_servo(
        &self,
        line: u32,
        microseconds: u32,
        session: &mut Session,
    ) -> CommandResult {
        let (shortest, longest) = SERVO_PULSE_RANGE_US;
        if microseconds != 0 && !(shortest..=longest).contains(&microseconds) {
            return Err(errors::BAD_PULSEWIDTH);
        }
        let pulse = Duration::from_micros(microseconds.into());
        self.switch(line, microseconds != 0, PinCall::SetServo(line, pulse), session).await
    }

    /// Sends a trigger pulse of up to 100 microseconds.
    async fn trigger(
        &self,
        call: &PigpioRequest,
        extension: &[u8],
        session: &mut Session,
    ) -> CommandResult {
        let PigpioRequest { p1: line, p2: microseconds, .. } = *call;
        let Ok(level) = <[u8; 4]>::try_from(extension) else { return Err(errors::BAD_LEVEL) };
        let level: Level = (u32::from_le_bytes(level) == 1).into();
        self.write(line, level, session).await?;
        Timer::after(Duration::from_micros(microseconds.min(100).into())).await;
        self.write(line, (!level.is_on()).into(), session).await
    }
}

/// Returns the result of a command that names a notification handle.
fn handle_result(exists: bool) -> CommandResult {
    if exists { Ok(0) } else { Err(errors::BAD_HANDLE) }
}
