//! Counts the samples in which a feature of conditions has decided the level of an output.
//!
//! A condition *decides* if the model requires a level, and the opposite result of that condition
//! alone would change the result of the rules or the limit.

use super::logic::Fact;

pub(crate) const UNCONFIRMED_SET_POINT: &str = "set point of a silent board";
pub(crate) const STORED_SET_POINT: &str = "set point without a report";
pub(crate) const EXPIRED_READING: &str = "reading that has expired before its report";
pub(crate) const RAISED_ALARM: &str = "alarm that does not wait again";
pub(crate) const RESTORED_ALARM: &str = "alarm that does not wait again after a restart";

/// What decides a rule only during or after a fault, which is rarer than a [`Feature`].
pub(crate) const FAULT_CASES: [&str; 5] =
    [UNCONFIRMED_SET_POINT, STORED_SET_POINT, EXPIRED_READING, RAISED_ALARM, RESTORED_ALARM];

#[derive(Clone, Copy)]
pub(crate) enum Feature {
    ForCounting,
    ForElapsed,
    WithinCounting,
    WithinElapsed,
    /// The comparison would have another result without its offset.
    Offset,
    /// The comparison is true only because of an `until` with a device.
    UntilDevice,
    /// The comparison is true only because of the gap of a virtual number.
    Gap,
    LocalSetPoint,
    RemoteSetPoint,
    LocalReading,
    RemoteReading,
    /// A virtual number with `max-age` has no value.
    UnknownReading,
}

impl Feature {
    pub(crate) const ALL: [Feature; 12] = [
        Feature::ForCounting,
        Feature::ForElapsed,
        Feature::WithinCounting,
        Feature::WithinElapsed,
        Feature::Offset,
        Feature::UntilDevice,
        Feature::Gap,
        Feature::LocalSetPoint,
        Feature::RemoteSetPoint,
        Feature::LocalReading,
        Feature::RemoteReading,
        Feature::UnknownReading,
    ];

    /// Returns the name of the count for conditions of rules.
    pub(crate) fn name_in_rule(self) -> &'static str {
        self.name_in_limit().trim_start_matches("limit: ")
    }

    pub(crate) fn name_in_limit(self) -> &'static str {
        match self {
            Feature::ForCounting => "limit: `for` counting",
            Feature::ForElapsed => "limit: `for` elapsed",
            Feature::WithinCounting => "limit: `within` counting",
            Feature::WithinElapsed => "limit: `within` elapsed",
            Feature::Offset => "limit: offset",
            Feature::UntilDevice => "limit: `until` a device",
            Feature::Gap => "limit: gap",
            Feature::LocalSetPoint => "limit: local set point",
            Feature::RemoteSetPoint => "limit: remote set point",
            Feature::LocalReading => "limit: local reading",
            Feature::RemoteReading => "limit: remote reading",
            Feature::UnknownReading => "limit: unknown reading",
        }
    }
}

/// Returns the terms that decide an "and" (`neutral` is `Yes`) or an "or" (`neutral` is `No`).
pub(crate) fn deciding<T>(terms: &[T], neutral: Fact, value: impl Fn(&T) -> Fact) -> &[T] {
    let is_significant = |term| value(term) != neutral;
    let Some(first) = terms.iter().position(is_significant) else { return terms };

    let is_alone = !terms[first + 1..].iter().any(is_significant);
    if is_alone && value(&terms[first]) == !neutral { &terms[first..=first] } else { &[] }
}
