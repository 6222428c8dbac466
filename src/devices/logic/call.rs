//! How a command reaches another board at most once, and in time.
//!
//! ```text
//!   the client's board                        the output's board
//!   1. What time is it?                -->
//!                                      <--    ClockReading
//!   2. Call: command, reading, ages    -->    starts the command, unless it is late or overtaken
//!   3. The same call, once a second    -->    `CallLog` knows it, so nothing starts
//!                                      <--    the result
//! ```
//!
//! The boards share no clock, and a call can be delayed for any time. So a call states its times
//! relative to a reading of the recipient's clock. That reading was taken before the sender
//! received it, so a command never seems younger than it is.
//!
//! If the first step fails, the command has certainly not been sent. After the second step, the
//! sender waits at least until the call has expired. So a command whose outcome it reports as
//! unknown cannot start afterwards.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use solder_base::types::Revision;

/// How long a sender waits for the result of a call, and so how long a board remembers the call.
/// It covers a program's execution and the sync of a file.
pub const CALL_TIMEOUT: Duration = Duration::from_secs(100);

/// The maximum number of calls that a board remembers. As many commands can be running.
const CALLS_MAX: usize = 1024;

/// A time on the clock of one process, in microseconds. Each process starts its clock at a random
/// value, so that it does not mistake the times of another process for its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize)]
pub struct ClockTime(pub u64);

/// The clock of a process at one moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub struct ClockReading {
    start: ClockTime,
    now: ClockTime,
}

impl ClockReading {
    /// `random` must stay the same for as long as the process runs.
    pub fn new(random: u64, uptime: Duration) -> ClockReading {
        let start = random / 2;
        let now = start + uptime.as_micros() as u64;
        ClockReading { start: ClockTime(start), now: ClockTime(now) }
    }

    pub fn now(self) -> ClockTime {
        self.now
    }

    /// Returns how long before this reading the clock showed `time`, or `None` if it never did.
    pub fn age_of(self, time: ClockTime) -> Option<Duration> {
        let is_own = (self.start..=self.now).contains(&time);
        is_own.then(|| Duration::from_micros(self.now.0 - time.0))
    }
}

/// Identifies a call, and orders it by its time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize)]
pub struct CallId {
    /// The reading of the recipient's clock. The call's durations count from here.
    pub sent_at: ClockTime,
    pub random: u64,
}

/// A command for a device of the recipient.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub struct Call {
    pub id: CallId,
    pub device: String,
    /// The text of a [`StoredCommand`](crate::StoredCommand).
    pub command: String,
    /// The name of the client, as in [`Report::by`](crate::Report::by).
    pub client: String,
    /// The time since the sender has received the command.
    pub age: Duration,
    pub ticket_age: Option<Duration>,
    /// The command must not start after this time.
    pub time_left: Duration,
    /// The command must not start before the recipient has acted on the keys of this revision. They
    /// may include an earlier command or a limit.
    pub follows: Option<Revision>,
}

/// The recent calls that a board has received. `T` holds the result of a call.
pub struct CallLog<T> {
    calls: BTreeMap<CallId, T>,
    /// The newest call that has been removed from `calls`.
    forgotten: Option<CallId>,
}

/// What a board knows about a call that arrives.
#[derive(Debug, PartialEq, Eq)]
pub enum Arrival<T> {
    /// The call is new, and was sent at most this long ago. Its result belongs in `T`.
    First(Duration, T),
    Repeated(T),
    /// The board may have executed the call, before a restart or too long ago.
    Unknown,
}

impl<T> Default for CallLog<T> {
    fn default() -> CallLog<T> {
        CallLog { calls: BTreeMap::new(), forgotten: None }
    }
}

impl<T: Clone + Default> CallLog<T> {
    /// Records a call. Returns [`Arrival::First`] at most once for each ID.
    pub fn receive(&mut self, clock: ClockReading, id: CallId) -> Arrival<T> {
        self.forget_old_calls(clock);

        if let Some(result) = self.calls.get(&id) {
            return Arrival::Repeated(result.clone());
        }
        match clock.age_of(id.sent_at) {
            Some(age) if Some(id) > self.forgotten => {
                Arrival::First(age, self.calls.entry(id).or_default().clone())
            }
            _ => Arrival::Unknown,
        }
    }

    fn forget_old_calls(&mut self, clock: ClockReading) {
        while let Some((&oldest, _)) = self.calls.first_key_value()
            && (self.calls.len() > CALLS_MAX || clock.age_of(oldest.sent_at) > Some(CALL_TIMEOUT))
        {
            self.calls.remove(&oldest);
            self.forgotten = Some(oldest);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn clock(uptime_s: u32) -> ClockReading {
        ClockReading::new(u64::MAX, uptime_s * SECOND)
    }

    fn id(sent_at_s: u32, random: u64) -> CallId {
        CallId { sent_at: clock(sent_at_s).now(), random }
    }

    #[test]
    fn a_clock_knows_only_its_own_past() {
        assert_eq!(clock(5).age_of(clock(2).now()), Some(3 * SECOND));
        assert_eq!(clock(5).age_of(clock(6).now()), None);
        assert_eq!(ClockReading::new(7, 5 * SECOND).age_of(clock(2).now()), None);
    }

    #[test]
    fn a_call_is_new_only_once() {
        let mut log = CallLog::default();

        assert_eq!(log.receive(clock(3), id(1, 0)), Arrival::First(2 * SECOND, ()));
        assert_eq!(log.receive(clock(4), id(1, 0)), Arrival::Repeated(()));
        assert_eq!(log.receive(clock(200), id(1, 0)), Arrival::Unknown);

        let restarted = ClockReading::new(7, 5 * SECOND);
        assert_eq!(CallLog::<()>::default().receive(restarted, id(1, 0)), Arrival::Unknown);
    }

    #[test]
    fn a_flood_does_not_make_a_call_new_again() {
        let mut log = CallLog::<()>::default();
        for random in 0..3 * CALLS_MAX as u64 {
            assert_eq!(log.receive(clock(1), id(1, random)), Arrival::First(Duration::ZERO, ()));
        }

        assert_eq!(log.receive(clock(1), id(1, 0)), Arrival::Unknown);
        assert_eq!(log.calls.len(), CALLS_MAX);
    }
}
