//! The model of one condition, such as `b0/float on for 2s`, `b1/cellar below b0/target` or
//! `12:00:10 to 12:00:40`.
//!
//! In the `priorities` tests, a *rule* switches an output on while its conditions are true, and a
//! *limit* keeps it off unless they are. The `View` holds the readings that the board has received.
//! A condition is a *test*, whose result `for` or `within` may delay.
//!
//! A condition on an unknown device is neither true nor false. That is separate from the model's
//! own uncertainty, which a [`Fact`] expresses as `Maybe`.

use super::coverage::{EXPIRED_READING, Feature, STORED_SET_POINT, UNCONFIRMED_SET_POINT};
use super::logic::{Fact, Maybe, No, Yes};
use super::settings::{Comparison, Condition, GAP, INPUTS, PROBE, SET_POINT, Source, Test, Timer};
use super::timers::{OffDelay, OnDelay};
use super::view::{Reading, View};

#[derive(Debug)]
pub(crate) struct ConditionState {
    condition: Condition,
    is_of_rule: bool,
    /// Whether it belongs to a raised alarm, for which a `for` counts as elapsed.
    pub(crate) is_raised: Fact,
    /// It is true only because of that.
    pub(crate) has_skipped_delay: bool,
    /// The reading of the tested device, or of the clock.
    reading: Reading,
    /// The reading of the device in the bounds. Fixed bounds count from zero.
    reference: Reading,
    /// Whether the board has both values.
    pub(crate) is_known: Fact,
    /// The test's result for the last known values. This is also the memory of a hysteresis.
    pub(crate) last_test: Fact,
    timer: Option<TimerState>,
    /// The result after the timer. It counts only while the condition is known.
    result: Fact,
    /// The last update may have changed the result.
    pub(crate) has_changed: bool,
}

#[derive(Debug)]
enum TimerState {
    For(OnDelay),
    Within(OffDelay),
}

impl ConditionState {
    /// A timer may continue from before an edit, but never from before a restart.
    pub(crate) fn new(condition: Condition, last_test: Fact, view: &View) -> ConditionState {
        let was_true = if view.now == view.started_at { No } else { Maybe };
        let timer = condition.timer.map(|timer| match timer {
            Timer::For(time) => TimerState::For(OnDelay::new(time, view.started_at)),
            Timer::Within(time) => TimerState::Within(OffDelay::new(time, was_true)),
        });

        ConditionState {
            condition,
            is_of_rule: false,
            is_raised: No,
            has_skipped_delay: false,
            reading: Reading::Unread,
            reference: Reading::Number(0),
            is_known: No,
            last_test,
            timer,
            result: last_test,
            has_changed: false,
        }
    }

    /// A rule may inherit its hysteresis from before an edit or a restart.
    pub(crate) fn of_rule(condition: Condition, view: &View) -> ConditionState {
        ConditionState { is_of_rule: true, ..ConditionState::new(condition, Maybe, view) }
    }

    pub(crate) fn has_delay(&self) -> bool {
        matches!(self.timer, Some(TimerState::For(_)))
    }

    pub(crate) fn update(&mut self, view: &View) {
        self.read_devices(view);
        let is_known = self.reading.is_known().and(self.reference.is_known());
        if is_known != No {
            self.last_test = self.test();
        }

        let is_test_true = is_known.and(self.last_test);
        let blip = view.blip.filter(|&source| self.condition.subject() == Some(source));
        // The report of a remote blip may be too old to count for `within`.
        let has_local_blip = blip.is_some_and(|source| source.board == view.board_id);
        let result = match &mut self.timer {
            Some(TimerState::For(delay)) => {
                let has_lasted = delay.update(view.now, is_test_true.and(blip.is_none()));
                let result = has_lasted.or(self.is_raised.and(self.last_test));
                self.has_skipped_delay = has_lasted == No && is_known.and(result) == Yes;
                result
            }
            Some(TimerState::Within(delay)) => {
                delay.update(view.now, is_test_true.or(has_local_blip))
            }
            None => self.last_test,
        };

        self.has_changed = is_known != self.is_known || result != self.result;
        self.is_known = is_known;
        self.result = result;
    }

    fn read_devices(&mut self, view: &View) {
        self.reading = match self.condition.subject() {
            // The model leaves open whether an uncertain level counts towards a time.
            Some(_) if self.timer.is_some() && self.is_uncertain(view) => Reading::Ambiguous,
            // An uncertain input shows a press that has ended, and may be too old to act on.
            Some(source) if INPUTS.contains(&source.name) && self.is_uncertain(view) => {
                Reading::Ambiguous
            }
            Some(source) => self.read(source, view),
            None => view.clock,
        };
        if let Some(source) = self.condition.reference() {
            self.reference = self.read(source, view);
        }
    }

    fn read(&self, source: Source, view: &View) -> Reading {
        if self.is_of_rule { view.reading_in_rule(source) } else { view.reading(source) }
    }

    fn test(&self) -> Fact {
        match (self.condition.test, self.reading, self.reference) {
            (Test::Level(_, expected), Reading::Level(is_on), _) => (is_on == expected).into(),
            (Test::Window { start_s, end_s }, Reading::Number(now_s), _) => {
                (start_s..end_s).contains(&now_s).into()
            }
            (Test::Value(subject, comparison), Reading::Number(value), Reading::Number(base)) => {
                compare(subject, comparison, value - base).map_or(self.last_test, Fact::from)
            }
            _ => Maybe,
        }
    }

    pub(crate) fn is_true(&self) -> Fact {
        self.is_known.and(self.result)
    }

    pub(crate) fn is_false(&self) -> Fact {
        self.is_known.and(!self.result)
    }

    /// Unlike a rule, a limit does not accept an uncertain level.
    pub(crate) fn satisfies_limit(&self, view: &View) -> Fact {
        if self.is_known == Yes && self.is_uncertain(view) { No } else { self.is_true() }
    }

    /// A board marks an output's level as uncertain after its driver has failed.
    fn is_uncertain(&self, view: &View) -> bool {
        self.condition.subject().is_some_and(|source| {
            view.uncertain.contains(&source) && view.reading(source).is_known() == Yes
        })
    }

    /// Returns whether the board may still be waiting for a first value.
    pub(crate) fn is_unread(&self) -> bool {
        self.reading.is_unread() || self.reference.is_unread()
    }

    /// Returns the features on which the current result depends.
    pub(crate) fn features(&self, view: &View) -> Vec<Feature> {
        if self.is_known != Yes {
            let is_expired =
                |source: Source| source.name == PROBE && view.reading(source) == Reading::Unknown;
            return Vec::from_iter(
                self.condition.sources().any(is_expired).then_some(Feature::UnknownReading),
            );
        }

        let mut features = Vec::from_iter(self.comparison_feature());
        features.extend(match (self.condition.timer, self.last_test, self.result) {
            (Some(Timer::For(_)), Yes, No) => Some(Feature::ForCounting),
            (Some(Timer::For(_)), Yes, Yes) => Some(Feature::ForElapsed),
            (Some(Timer::Within(_)), No, Yes) => Some(Feature::WithinCounting),
            (Some(Timer::Within(_)), No, No) => Some(Feature::WithinElapsed),
            _ => None,
        });
        for source in self.condition.sources() {
            features.extend(match (source.name, source.board == view.board_id) {
                (SET_POINT, true) => Some(Feature::LocalSetPoint),
                (SET_POINT, false) => Some(Feature::RemoteSetPoint),
                (PROBE, true) => Some(Feature::LocalReading),
                (PROBE, false) => Some(Feature::RemoteReading),
                _ => None,
            });
        }
        features
    }

    /// Returns the names of the counts for a silent board on which the current result depends.
    pub(crate) fn fault_cases(&self, view: &View) -> impl Iterator<Item = &'static str> {
        self.condition.sources().filter_map(move |source| {
            let is_used = view.is_remote_set_point(source) && self.is_known == Yes;
            match (view.readings.get(&source)?, view.reading(source)) {
                (Reading::Number(_), Reading::Unknown) => Some(EXPIRED_READING),
                (_, Reading::Ambiguous) if is_used => Some(UNCONFIRMED_SET_POINT),
                (_, Reading::Unknown) if is_used => Some(STORED_SET_POINT),
                _ => None,
            }
        })
    }

    fn comparison_feature(&self) -> Option<Feature> {
        let (Test::Value(subject, comparison), Reading::Number(value), Reading::Number(base)) =
            (self.condition.test, self.reading, self.reference)
        else {
            return None;
        };
        comparison.reference?;

        let result = compare(subject, comparison, value - base);
        if result.is_none() && self.last_test == Yes {
            return Some(if comparison.until.is_some() {
                Feature::UntilDevice
            } else {
                Feature::Gap
            });
        }
        let without_offset = compare(subject, comparison, value - base + comparison.start);
        (result != without_offset).then_some(Feature::Offset)
    }
}

/// Returns `None` if the value is between the two bounds, where the last result continues.
fn compare(subject: Source, comparison: Comparison, value: i64) -> Option<bool> {
    let Comparison { is_below, reference, start, until } = comparison;
    let hysteresis = match (until, reference) {
        (Some(until), _) => (until - start).abs(),
        (None, Some(other)) if other.is_virtual_number() || subject.is_virtual_number() => GAP,
        (None, _) => 0,
    };

    let distance_to_start = if is_below { value - start } else { start - value };
    if (0..hysteresis).contains(&distance_to_start) { None } else { Some(distance_to_start < 0) }
}
