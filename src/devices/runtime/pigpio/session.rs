//! Serves one pigpio connection: executes its commands, and sends its notification reports.
//!
//! A request has a command number and two parameters. `p1` is usually the line number, and `p2` the
//! value. The response holds a result, which is negative for an error. After `OpenNotifications`,
//! the same connection also carries reports of level changes.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::TcpStream;
use std::ops::RangeInclusive;
use std::time::Duration;

use async_io::{Async, Timer};
use futures_lite::future::{or, pending, yield_now};
use futures_lite::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use rustix::net::sockopt;
use smol::channel::Receiver;
use solder_base::system::receive_delay;
use solder_device_logic::Level;

use super::notifier::{CLIENT_SETTLE_TIME, Notifier};
use super::pins::PinBackend;
use super::protocol::{
    Notification, Opcode, PigpioRequest, REQUEST_BYTES, USER_LINES, errors, has_line,
};
use crate::{Bias, LevelMask, PinCall, PinError};

/// The version and hardware revision to report. 79 is pigpio's newest version, and the revision is
/// a Raspberry Pi 4.
const VERSION: i32 = 79;
const HARDWARE_REVISION: i32 = 0x00c0_3111;

/// The idle time after which TCP keep-alive probes start.
const KEEP_ALIVE_IDLE: Duration = Duration::from_secs(60);
/// The time between two TCP keep-alive probes.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(10);
/// How long sent data may stay unacknowledged before the connection is closed.
const UNACKNOWLEDGED_TIMEOUT_MS: u32 = 120_000;

/// The default PWM range, which is the duty cycle value that means fully on.
const DEFAULT_RANGE: u32 = 255;

// pigpiod's limits for the parameters of commands.
const VALID_RANGES: RangeInclusive<u32> = 25..=40_000;
const VALID_SERVO_PULSES_US: RangeInclusive<u32> = 500..=2500;
const WATCHDOG_MS_MAX: u32 = 60_000;
const FILTER_US_MAX: u32 = 300_000;
const TRIGGER_US_MAX: u32 = 100;

/// A command's return value, or a pigpio error code.
type CommandResult = Result<i32, i32>;

/// What all connections of a listener share.
pub struct PigpioServer {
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
    /// The reports of the handle that was opened last, each with its sequence number.
    reports: Option<Receiver<(u16, Notification)>>,
    /// The lines that the client has written.
    written: BTreeSet<u32>,
    /// Configured outputs that the client has tried to make inputs, as it does when it closes a
    /// line. They are reported as inputs, so that the client can reuse them like lines that are not
    /// in the board's config.
    closed: BTreeSet<u32>,
    /// The result of the client's last `ReadBank1`. A new handle gets an immediate report if the
    /// levels have changed since.
    levels: Option<LevelMask>,
    /// How long the current request has waited for this server.
    waited: Duration,
}

enum SessionEvent {
    /// This many bytes of a request have arrived. Zero means that the client has disconnected.
    Read(usize),
    /// A report with this sequence number is ready to be sent.
    Report(u16, Notification),
}

impl Session {
    /// Waits until the client sends bytes, which go into `buffer`, or until a report is ready.
    async fn next_event(
        &self,
        stream: &mut (impl AsyncRead + Unpin),
        buffer: &mut [u8],
    ) -> io::Result<SessionEvent> {
        // This is cancel-safe: unread bytes stay in the socket.
        let read = async { stream.read(buffer).await.map(SessionEvent::Read) };
        let report = async {
            if let Some(reports) = &self.reports
                && let Ok((sequence, report)) = reports.recv().await
            {
                return Ok(SessionEvent::Report(sequence, report));
            }
            pending().await
        };

        or(read, report).await
    }
}

impl PigpioServer {
    pub fn new(pins: PinBackend, ignores_first_off: bool) -> PigpioServer {
        PigpioServer {
            pins,
            notifier: Notifier::new(),
            ranges: RefCell::default(),
            ignores_first_off,
        }
    }

    pub(super) async fn run_notifier(&self) {
        let changes = self.pins.subscribe().await;
        let outages = self.pins.follow_outages(|is_offline| self.notifier.set_offline(is_offline));
        or(self.notifier.run(changes), outages).await;
    }

    pub(super) async fn serve(&self, stream: Async<TcpStream>) -> io::Result<()> {
        configure_socket(&stream)?;
        self.serve_stream(&stream, || receive_delay(&stream).waited).await
    }

    /// Serves a connection until it ends, and then closes its notification handles. `waited` returns
    /// how long the last request has waited for this server.
    pub async fn serve_stream(
        &self,
        stream: impl AsyncRead + AsyncWrite + Unpin,
        waited: impl Fn() -> Duration,
    ) -> io::Result<()> {
        let mut session = Session::default();
        let result = self.serve_requests(stream, waited, &mut session).await;

        for handle in session.handles {
            self.notifier.close(handle);
        }
        result
    }

    async fn serve_requests(
        &self,
        mut stream: impl AsyncRead + AsyncWrite + Unpin,
        waited: impl Fn() -> Duration,
        session: &mut Session,
    ) -> io::Result<()> {
        let mut head = [0; REQUEST_BYTES];
        let mut filled = 0;

        loop {
            match session.next_event(&mut stream, &mut head[filled..]).await? {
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
            let Some(request) = PigpioRequest::parse(&head) else {
                return Err(io::Error::new(io::ErrorKind::InvalidData, "invalid pigpio request"));
            };
            let mut extension = vec![0; request.extension_bytes as usize];
            stream.read_exact(&mut extension).await?;
            session.waited = waited();

            let result = self.execute_and_report(&request, &extension, session).await;
            stream.write_all(&request.response(result)).await?;
        }
    }

    /// Executes a request and reports the levels that it changed. Returns the response's result.
    async fn execute_and_report(
        &self,
        request: &PigpioRequest,
        extension: &[u8],
        session: &mut Session,
    ) -> i32 {
        let unwatched_before = self.notifier.unwatched_changes();
        let result = self.execute(request, extension, session).await;

        // Report the changes before responding, because the client may watch the same line next.
        self.notifier.flush();
        yield_now().await;

        // If the request changed a line that a client does not watch yet, give the client time to
        // read that report. Otherwise it could start watching first, and mistake the change for an
        // edge.
        let may_watch_next = matches!(
            request.opcode(),
            Some(Opcode::SetMode | Opcode::SetPull | Opcode::Read | Opcode::SetGlitchFilter)
        );
        if may_watch_next && self.notifier.unwatched_changes() != unwatched_before {
            Timer::after(CLIENT_SETTLE_TIME).await;
        }

        result.unwrap_or_else(|error_code| error_code)
    }

    async fn execute(
        &self,
        request: &PigpioRequest,
        extension: &[u8],
        session: &mut Session,
    ) -> CommandResult {
        let PigpioRequest { p1, p2, .. } = *request;
        let opcode = request.opcode().ok_or(errors::UNKNOWN_COMMAND)?;
        opcode.check_line(p1)?;

        match opcode {
            Opcode::SetMode => self.set_mode(p1, p2, session).await,
            Opcode::GetMode if session.closed.contains(&p1) => Ok(0),
            Opcode::GetMode => self.call_pin(PinCall::IsOutput(p1)).await,
            Opcode::SetPull => self.set_pull(p1, p2).await,
            Opcode::Read => self.call_pin(PinCall::Read(p1)).await,
            Opcode::Write if p2 > 1 => Err(errors::BAD_LEVEL),
            Opcode::Write => self.write(p1, Level::from(p2 == 1), session).await,
            Opcode::Trigger => self.trigger(p1, p2, extension, session).await,

            Opcode::ReadBank1 => self.read_bank(session).await,
            Opcode::ClearBank1 => self.write_bank(p1, Level::OFF, session).await,
            Opcode::SetBank1 => self.write_bank(p1, Level::ON, session).await,
            // Lines from 32 upwards are internal to the board.
            Opcode::ReadBank2 => Ok(0),
            Opcode::ClearBank2 | Opcode::SetBank2 => Err(errors::NOT_PERMITTED),

            Opcode::SetDutyCycle => self.set_duty(p1, p2, session).await,
            Opcode::GetDutyCycle => self.duty(p1).await,
            Opcode::SetRange => self.set_range(p1, p2),
            Opcode::GetRange => Ok(self.range(p1) as i32),
            Opcode::GetRealRange => Ok(DEFAULT_RANGE as i32),
            Opcode::SetFrequency => self.call_pin(PinCall::SetFrequency(p1, p2)).await,
            Opcode::GetFrequency => self.call_pin(PinCall::Frequency(p1)).await,
            Opcode::SetServo => self.set_servo(p1, p2, session).await,
            Opcode::GetServo => self.servo_pulse(p1).await,

            Opcode::OpenNotifications => self.open_notifications(session).await,
            Opcode::BeginNotifications => {
                self.flush_edges().await;
                handle_result(self.notifier.watch(p1, p2))
            }
            Opcode::PauseNotifications => handle_result(self.notifier.watch(p1, 0)),
            Opcode::CloseNotifications => {
                session.handles.remove(&p1);
                handle_result(self.notifier.close(p1))
            }
            Opcode::SetWatchdog => self.set_watchdog(p1, p2),

            Opcode::SetGlitchFilter | Opcode::SetNoiseFilter if p2 > FILTER_US_MAX => {
                Err(errors::BAD_FILTER)
            }
            Opcode::SetGlitchFilter => self.set_glitch_filter(p1, p2).await,
            Opcode::SetNoiseFilter => Err(errors::UNKNOWN_COMMAND),

            Opcode::GetTick => Ok(self.notifier.tick() as i32),
            Opcode::GetHardwareRevision => Ok(HARDWARE_REVISION),
            Opcode::GetVersion => Ok(VERSION),
        }
    }

    /// Opens a notification handle whose reports are sent on this connection.
    async fn open_notifications(&self, session: &mut Session) -> CommandResult {
        self.flush_edges().await;

        let (handle, reports) = self.notifier.open(session.levels).ok_or(errors::NO_HANDLE)?;
        session.handles.insert(handle);
        session.reports = Some(reports);
        Ok(handle as i32)
    }

    /// A free input of this board filters its changes itself. The notifier filters any other line.
    async fn set_glitch_filter(&self, line: u32, microseconds: u32) -> CommandResult {
        let is_applied = self.call_pin(PinCall::Filter(line, microseconds)).await? == 1;
        let steady_time = Duration::from_micros(if is_applied { 0 } else { microseconds.into() });

        self.notifier.flush();
        self.notifier.set_glitch_filter(line, steady_time);
        Ok(0)
    }

    fn set_watchdog(&self, line: u32, timeout_ms: u32) -> CommandResult {
        if timeout_ms > WATCHDOG_MS_MAX {
            return Err(errors::BAD_WDOG_TIMEOUT);
        }

        self.notifier.set_watchdog(line, Duration::from_millis(timeout_ms.into()));
        Ok(0)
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

    async fn set_pull(&self, line: u32, pull: u32) -> CommandResult {
        let bias = match pull {
            0 => Bias::None,
            1 => Bias::PullDown,
            2 => Bias::PullUp,
            _ => return Err(errors::BAD_PUD),
        };

        self.call_pin(PinCall::Pull(line, bias)).await
    }

    fn set_range(&self, line: u32, range: u32) -> CommandResult {
        if !VALID_RANGES.contains(&range) {
            return Err(errors::BAD_DUTYRANGE);
        }

        self.ranges.borrow_mut().insert(line, range);
        Ok(range as i32)
    }

    fn range(&self, line: u32) -> u32 {
        self.ranges.borrow().get(&line).copied().unwrap_or(DEFAULT_RANGE)
    }

    async fn call_pin(&self, call: PinCall) -> CommandResult {
        to_command_result(self.pins.call(call).await)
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

        if is_on && !session.waited.is_zero() {
            return to_command_result(self.pins.call_delayed(line, call, session.waited).await);
        }
        self.call_pin(call).await
    }

    /// Returns the levels of lines 0 to 31 as a bit mask.
    async fn read_bank(&self, session: &mut Session) -> CommandResult {
        let levels = self.call_pin(PinCall::LevelMask).await?;
        session.levels = Some(levels as LevelMask);
        Ok(levels)
    }

    /// Writes `level` to each line in the bit mask `lines`. A line that fails does not keep the
    /// other lines from being switched off.
    async fn write_bank(&self, lines: u32, level: Level, session: &mut Session) -> CommandResult {
        let mut result = Ok(0);
        for line in (0..USER_LINES).filter(|&line| has_line(lines, line)) {
            result = result.and(self.write(line, level, session).await);
            if result.is_err() && level.is_on() {
                break;
            }
        }
        result
    }

    /// Returns a line's duty cycle, scaled to its PWM range and rounded to the nearest step.
    async fn duty(&self, line: u32) -> CommandResult {
        let millionths = self.call_pin(PinCall::DutyCycle(line)).await? as u32;

        let scaled = u64::from(millionths) * u64::from(self.range(line));
        let full_scale = u64::from(Level::ON.as_millionths());
        Ok(((scaled + full_scale / 2) / full_scale) as i32)
    }

    async fn set_duty(&self, line: u32, duty: u32, session: &mut Session) -> CommandResult {
        let range = self.range(line);
        if duty > range {
            return Err(errors::BAD_DUTYCYCLE);
        }

        let millionths = u64::from(duty) * u64::from(Level::ON.as_millionths()) / u64::from(range);
        let level = Level::from_millionths(millionths as u32);
        self.switch(line, level.is_on(), PinCall::SetDutyCycle(line, level), session).await
    }

    async fn servo_pulse(&self, line: u32) -> CommandResult {
        match self.call_pin(PinCall::Servo(line)).await {
            Err(errors::NOT_PWM_GPIO) => Err(errors::NOT_SERVO_GPIO),
            result => result,
        }
    }

    /// Sets the width of a servo's pulses. Zero stops the pulses.
    async fn set_servo(
        &self,
        line: u32,
        microseconds: u32,
        session: &mut Session,
    ) -> CommandResult {
        let is_on = microseconds != 0;
        if is_on && !VALID_SERVO_PULSES_US.contains(&microseconds) {
            return Err(errors::BAD_PULSEWIDTH);
        }

        let pulse = Duration::from_micros(microseconds.into());
        self.switch(line, is_on, PinCall::SetServo(line, pulse), session).await
    }

    /// Sends a single pulse. The extension holds the level of the pulse.
    async fn trigger(
        &self,
        line: u32,
        microseconds: u32,
        extension: &[u8],
        session: &mut Session,
    ) -> CommandResult {
        let Ok(level) = <[u8; 4]>::try_from(extension) else { return Err(errors::BAD_LEVEL) };
        let is_high = u32::from_le_bytes(level) == 1;
        let width = Duration::from_micros(microseconds.min(TRIGGER_US_MAX).into());

        self.write(line, Level::from(is_high), session).await?;
        Timer::after(width).await;
        self.write(line, Level::from(!is_high), session).await
    }
}

fn configure_socket(stream: &Async<TcpStream>) -> io::Result<()> {
    stream.get_ref().set_nodelay(true)?;

    // Without keep-alive, a client that vanished would occupy a connection slot forever.
    sockopt::set_socket_keepalive(stream, true)?;
    sockopt::set_tcp_keepidle(stream, KEEP_ALIVE_IDLE)?;
    sockopt::set_tcp_keepintvl(stream, KEEP_ALIVE_INTERVAL)?;

    // Probes are not sent while notifications are unacknowledged.
    sockopt::set_tcp_user_timeout(stream, UNACKNOWLEDGED_TIMEOUT_MS)?;
    Ok(())
}

fn to_command_result(result: Result<u32, PinError>) -> CommandResult {
    match result {
        Ok(value) => Ok(value as i32),
        Err(PinError::NoSuchLine) => Err(errors::BAD_GPIO),
        Err(PinError::NotPermitted) => Err(errors::NOT_PERMITTED),
        Err(PinError::NoPulses) => Err(errors::NOT_PWM_GPIO),
    }
}

/// Returns the result of a command that names a notification handle.
fn handle_result(exists: bool) -> CommandResult {
    if exists { Ok(0) } else { Err(errors::BAD_HANDLE) }
}
