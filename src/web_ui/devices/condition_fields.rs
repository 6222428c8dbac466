//! A condition as the fields of the web UI's rule editor. Each field holds text, as a user types
//! it.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use solder_base::input::{self, DurationError};
use solder_device_logic::{
    ActionError, AmbiguousWindow, AutomationError, Bound, Comparison, ConditionTimer, Days,
    DeviceName, Overview, PhraseError, Quantity, RuleCondition, Test, TimeOfDay, Window,
};

#[derive(Deserialize, Serialize)]
pub(super) struct ConditionFields {
    #[serde(flatten)]
    test: TestFields,
    #[serde(skip_serializing_if = "Option::is_none")]
    timer: Option<TimerFields>,
}

#[derive(Deserialize, Serialize)]
#[serde(tag = "kind", rename_all = "lowercase", rename_all_fields = "camelCase")]
enum TestFields {
    State { device: String, is_on: bool },
    Value { device: String, is_below: bool, start: BoundFields, end: Option<BoundFields> },
    Time { from: String, to: String, days: String },
}

#[derive(Deserialize, Serialize)]
struct BoundFields {
    /// Empty for a fixed number.
    device: String,
    /// With a device, this is the offset, which may be empty.
    number: String,
}

#[derive(Deserialize, Serialize)]
#[serde(tag = "kind", content = "duration", rename_all = "lowercase")]
enum TimerFields {
    For(String),
    Within(String),
}

/// Why the editor's fields are invalid.
#[derive(Debug, thiserror::Error)]
pub(super) enum FieldError {
    #[error(transparent)]
    Syntax(#[from] AutomationError),
    #[error(transparent)]
    Phrase(#[from] PhraseError),
    #[error(transparent)]
    Duration(#[from] DurationError),
    #[error(transparent)]
    Level(#[from] ActionError),
    #[error("choose a device")]
    NoDevice,
    #[error("a threshold, schedule or hold wire cannot be edited. Replace it with a rule")]
    NotEditable,
    #[error("condition {position}: {error}")]
    InCondition { position: usize, error: Box<FieldError> },
}

impl ConditionFields {
    /// Returns one entry for each condition, and for each window of a schedule.
    pub(super) fn from_conditions(conditions: &[RuleCondition]) -> Vec<ConditionFields> {
        let mut fields = Vec::new();
        for condition in conditions {
            for test in TestFields::from_test(&condition.test) {
                fields
                    .push(ConditionFields { test, timer: condition.timer.map(TimerFields::from) });
            }
        }
        fields
    }

    pub(super) fn to_condition(&self, overview: &Overview) -> Result<RuleCondition, FieldError> {
        let timer = match &self.timer {
            Some(TimerFields::For(time)) => Some(ConditionTimer::For(parse_duration(time)?)),
            Some(TimerFields::Within(time)) => Some(ConditionTimer::Within(parse_duration(time)?)),
            None => None,
        };
        Ok(RuleCondition { test: self.test.to_test(overview)?, timer })
    }
}

impl TestFields {
    fn from_test(test: &Test) -> Vec<TestFields> {
        match test {
            Test::Level { device, is_on } => {
                vec![TestFields::State { device: device.to_string(), is_on: *is_on }]
            }
            Test::Value(comparison) => {
                let Comparison { device, is_below, start, end, unit } = &**comparison;
                let fields = |bound| BoundFields::new(bound, unit.as_deref());
                vec![TestFields::Value {
                    device: device.to_string(),
                    is_below: *is_below,
                    start: fields(start),
                    end: (end != start).then(|| fields(end)),
                }]
            }
            Test::Windows(windows) => windows.iter().map(TestFields::from_window).collect(),
        }
    }

    fn from_window(Window { from, to, days }: &Window) -> TestFields {
        let days = if *days == Days::ALL { String::new() } else { days.to_string() };
        TestFields::Time { from: from.to_string(), to: to.to_string(), days }
    }

    fn to_test(&self, overview: &Overview) -> Result<Test, FieldError> {
        match self {
            TestFields::State { device, is_on } => {
                Ok(Test::Level { device: parse_device(device)?, is_on: *is_on })
            }
            TestFields::Value { device, is_below, start, end } => {
                let device = parse_device(device)?;
                let end = end.as_ref().unwrap_or(start);
                let start = start.to_bound(&device, overview)?;
                let end = end.to_bound(&device, overview)?;
                let comparison = Comparison { device, is_below: *is_below, start, end, unit: None };
                Ok(Test::Value(Box::new(comparison)))
            }
            TestFields::Time { from, to, days } => {
                let days = if days.is_empty() { Days::ALL } else { Days::parse(days)? };
                if let Some(window) = AmbiguousWindow::find(from, to, days) {
                    return Err(PhraseError::from(window).into());
                }

                let window = Window::new(TimeOfDay::parse(from)?, TimeOfDay::parse(to)?, days)?;
                Ok(Test::Windows(vec![window]))
            }
        }
    }
}

impl BoundFields {
    /// `subject` is the device that is compared with the bound.
    fn to_bound(&self, subject: &DeviceName, overview: &Overview) -> Result<Bound, FieldError> {
        let parse_number = |text: &str| -> Result<f64, FieldError> {
            let quantity = Quantity::parse(text)?;
            quantity.check_unit(subject, overview)?;
            if let Some(other) = DeviceName::parse(&self.device).filter(|it| has_unit(it, overview))
            {
                quantity.check_unit(&other, overview)?;
            }
            Ok(quantity.value)
        };
        if self.device.is_empty() {
            return Ok(Bound::fixed(parse_number(&self.number)?));
        }

        // An offset is often written as `+ 5`.
        let offset = self.number.replace("+ ", "+").replace("- ", "-");
        let number = if offset.is_empty() { 0.0 } else { parse_number(&offset)? };
        Ok(Bound { device: Some(parse_device(&self.device)?), number })
    }

    /// The number shows the `unit` of its comparison. If a device has another unit by now, the user
    /// must convert the number before the rule can be saved.
    fn new(bound: &Bound, unit: Option<&str>) -> BoundFields {
        let number = match unit {
            Some(unit) => format!("{} {unit}", bound.number),
            None if bound.device.is_some() && bound.number == 0.0 => String::new(),
            None => bound.number.to_string(),
        };
        let device = bound.device.as_ref().map(DeviceName::to_string).unwrap_or_default();
        BoundFields { device, number }
    }
}

impl From<ConditionTimer> for TimerFields {
    fn from(timer: ConditionTimer) -> TimerFields {
        match timer {
            ConditionTimer::For(time) => TimerFields::For(input::write_duration(time)),
            ConditionTimer::Within(time) => TimerFields::Within(input::write_duration(time)),
        }
    }
}

fn has_unit(device: &DeviceName, overview: &Overview) -> bool {
    overview.devices.get(&device.to_string()).is_some_and(|state| !state.unit.is_empty())
}

fn parse_device(name: &str) -> Result<DeviceName, FieldError> {
    DeviceName::parse(name).ok_or(FieldError::NoDevice)
}

/// An empty field means zero.
pub(super) fn parse_duration(text: &str) -> Result<Duration, DurationError> {
    if text.is_empty() { Ok(Duration::ZERO) } else { input::parse_duration(text, input::SECOND) }
}

/// The inverse of [`parse_duration`].
pub(super) fn duration_field(time: Duration) -> String {
    if time.is_zero() { String::new() } else { input::write_duration(time) }
}
