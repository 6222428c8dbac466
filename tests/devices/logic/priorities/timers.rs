//! The model of `for`, `within` and the time of a `hold` wire.
//!
//! The input of a timer is a [`Fact`], which can be `Maybe`. So each timer keeps two deadlines, and
//! its result is `Maybe` between them.

use std::time::Duration;

use super::logic::{Fact, Maybe, No, Yes};

/// Becomes true once its input has been true for `time`.
#[derive(Debug)]
pub(crate) struct OnDelay {
    time: Duration,
    surely_true_since: Option<Duration>,
    maybe_true_since: Option<Duration>,
}

impl OnDelay {
    /// The board may have watched the input since `started_at`, but not before.
    pub(crate) fn new(time: Duration, started_at: Duration) -> OnDelay {
        OnDelay { time, surely_true_since: None, maybe_true_since: Some(started_at) }
    }

    pub(crate) fn update(&mut self, now: Duration, input: Fact) -> Fact {
        let has_lasted = |since: &mut Option<Duration>, is_true: bool| {
            *since = if is_true { since.or(Some(now)) } else { None };
            Fact::from(since.is_some_and(|since| now >= since + self.time))
        };

        let surely = has_lasted(&mut self.surely_true_since, input == Yes);
        let maybe = has_lasted(&mut self.maybe_true_since, input != No);
        surely.same_or_maybe(maybe)
    }
}

/// Is true while its input is, and for `time` afterwards.
#[derive(Debug)]
pub(crate) struct OffDelay {
    time: Duration,
    last_input: Fact,
    surely_true_until: Duration,
    maybe_true_until: Duration,
}

impl OffDelay {
    /// `last_input` is whether the input has been true until now.
    pub(crate) fn new(time: Duration, last_input: Fact) -> OffDelay {
        let never = Duration::ZERO;
        OffDelay { time, last_input, surely_true_until: never, maybe_true_until: never }
    }

    pub(crate) fn update(&mut self, now: Duration, input: Fact) -> Fact {
        // The input of the previous update has lasted until now.
        if self.last_input == Yes {
            self.surely_true_until = now + self.time;
        }
        if self.last_input != No {
            self.maybe_true_until = now + self.time;
        }
        self.last_input = input;

        let surely = Fact::from(now < self.surely_true_until);
        let maybe = Fact::from(now < self.maybe_true_until);
        input.or(surely.same_or_maybe(maybe))
    }

    /// Forgets the earlier inputs.
    pub(crate) fn cancel_if(&mut self, is_cancelled: Fact) {
        self.last_input = self.last_input.and(!is_cancelled);
        if is_cancelled >= Maybe {
            self.surely_true_until = Duration::ZERO;
        }
        if is_cancelled == Yes {
            self.maybe_true_until = Duration::ZERO;
        }
    }
}
