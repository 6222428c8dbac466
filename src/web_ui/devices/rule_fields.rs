//! Converts between the text of a rule or a limit and the fields of the web UI's rule editor, so
//! that the web UI neither parses nor writes that text.
//!
//! A threshold, a schedule or a hold wire has fields only so that the web UI can describe it.

use serde::{Deserialize, Serialize};
use solder_device_logic::{
    Automation, AutomationError, ConditionTimer, DeviceName, Form, Gesture, IfUnknown, KeyPart,
    Limit, Overview, RuleCondition, RuleOptions, Test, Trigger, Wire, parse_level,
};

use super::condition_fields::{ConditionFields, FieldError, duration_field, parse_duration};

/// The action of a button that sets no particular level.
const TOGGLE: &str = "toggle";

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct RuleFields {
    #[serde(flatten)]
    form: FormFields,
    /// What precedes the first `while`: the input of a wire, or the windows of a schedule.
    #[serde(default)]
    base: Vec<ConditionFields>,
    conditions: Vec<ConditionFields>,
    #[serde(default)]
    is_paused: bool,
}

/// The options of each form.
#[derive(Deserialize, Serialize)]
#[serde(tag = "form", rename_all = "lowercase", rename_all_fields = "camelCase")]
enum FormFields {
    Rule { name: String, level: String, if_unknown: String },
    Limit,
    Threshold { min_on: String, min_off: String, if_unknown: String },
    Schedule,
    Wire { debounce: String, if_unknown: String },
    Button { action: String, gesture: String, debounce: String },
}

impl RuleFields {
    /// Parses the value of an output's key.
    pub(super) fn parse(part: &KeyPart, value: &str) -> Result<RuleFields, AutomationError> {
        if *part == KeyPart::Limit {
            return Ok(RuleFields {
                form: FormFields::Limit,
                base: Vec::new(),
                conditions: ConditionFields::from_conditions(&Limit::parse(value)?.conditions),
                is_paused: false,
            });
        }

        let automation = Automation::parse(part, value)?;
        Ok(RuleFields {
            form: FormFields::new(part, &automation.form),
            base: ConditionFields::from_conditions(base_condition(part, &automation).as_slice()),
            conditions: ConditionFields::from_conditions(&automation.conditions),
            is_paused: automation.is_paused,
        })
    }

    /// Returns `None` unless this is a named rule.
    pub(super) fn name(&self) -> Option<&str> {
        if let FormFields::Rule { name, .. } = &self.form { Some(name) } else { None }
    }

    /// Returns the value for the key. Only the single fields have been checked.
    pub(super) fn to_text(&self, overview: &Overview) -> Result<String, FieldError> {
        let base: Vec<RuleCondition> =
            self.base.iter().map(|it| it.to_condition(overview)).collect::<Result<_, _>>()?;
        let conditions = self.to_conditions(overview)?;

        let form = match &self.form {
            FormFields::Limit => return Ok(Limit { conditions }.to_string()),
            FormFields::Rule { level, if_unknown, .. } => Form::Named(RuleOptions {
                level: parse_level(level)?,
                if_unknown: IfUnknown::parse(if_unknown)?,
            }),
            FormFields::Threshold { .. } | FormFields::Schedule => {
                return Err(FieldError::NotEditable);
            }
            FormFields::Wire { debounce, if_unknown } => Form::Wire(Wire {
                debounce: parse_duration(debounce)?,
                if_unknown: parse_optional_if_unknown(if_unknown)?,
                ..base_wire(&base)?
            }),
            FormFields::Button { action, gesture, debounce } => Form::Wire(Wire {
                trigger: parse_button_action(action)?,
                gesture: Gesture::parse(gesture)?,
                debounce: parse_duration(debounce)?,
                ..base_wire(&base)?
            }),
        };
        Ok(Automation { form, conditions, is_paused: self.is_paused }.to_string())
    }

    fn to_conditions(&self, overview: &Overview) -> Result<Vec<RuleCondition>, FieldError> {
        let mut conditions = Vec::new();
        for (position, fields) in (1..).zip(&self.conditions) {
            let locate = |error| FieldError::InCondition { position, error: Box::new(error) };
            let condition = fields.to_condition(overview).map_err(locate)?;

            // The parser checks that the fields fit together, such as the direction of `until`.
            RuleCondition::parse(&condition.to_string()).map_err(|error| locate(error.into()))?;
            if !conditions.contains(&condition) {
                conditions.push(condition);
            }
        }
        Ok(conditions)
    }
}

impl FormFields {
    fn new(part: &KeyPart, form: &Form) -> FormFields {
        match form {
            Form::Named(options) => FormFields::Rule {
                name: part.rule_name().unwrap_or_default().to_owned(),
                level: options.level.to_string(),
                if_unknown: options.if_unknown.to_string(),
            },
            Form::Threshold(threshold) => FormFields::Threshold {
                min_on: duration_field(threshold.min_on),
                min_off: duration_field(threshold.min_off),
                if_unknown: threshold.if_unknown.to_string(),
            },
            Form::Schedule(_) => FormFields::Schedule,
            Form::Wire(wire) => FormFields::from_wire(wire),
        }
    }

    fn from_wire(wire: &Wire) -> FormFields {
        let debounce = duration_field(wire.debounce);
        let action = match wire.trigger {
            Trigger::Toggle => TOGGLE.to_owned(),
            Trigger::Set(level) => level.to_string(),
            Trigger::Follow | Trigger::Hold(_) => {
                let if_unknown = wire.if_unknown.map(|it| it.to_string()).unwrap_or_default();
                return FormFields::Wire { debounce, if_unknown };
            }
        };

        let gesture = match wire.gesture {
            Gesture::Press => "press",
            Gesture::Change => "change",
            Gesture::Short => "short press",
            Gesture::Long => "long press",
            Gesture::Double => "double press",
        };
        FormFields::Button { action, gesture: gesture.to_owned(), debounce }
    }
}

/// See [`RuleFields::base`].
fn base_condition(part: &KeyPart, automation: &Automation) -> Option<RuleCondition> {
    match &automation.form {
        Form::Named(_) => None,
        // `to_rule` leaves out buttons, and does not tell `hold 0s` from `follow`.
        Form::Wire(wire) => Some(wire_condition(part.input()?, wire)),
        Form::Threshold(_) | Form::Schedule(_) => {
            automation.to_rule(part)?.conditions.into_iter().next()
        }
    }
}

fn wire_condition(input: &DeviceName, wire: &Wire) -> RuleCondition {
    let timer = match wire.trigger {
        Trigger::Hold(time) => Some(ConditionTimer::Within(time)),
        Trigger::Follow | Trigger::Toggle | Trigger::Set(_) => None,
    };
    RuleCondition { test: Test::Level { device: input.clone(), is_on: !wire.inverts }, timer }
}

fn base_wire(base: &[RuleCondition]) -> Result<Wire, FieldError> {
    let [RuleCondition { test: Test::Level { is_on, .. }, timer: None }] = base else {
        return Err(FieldError::NotEditable);
    };
    Ok(Wire { inverts: !is_on, ..Wire::default() })
}

/// An empty field selects the wire's default.
fn parse_optional_if_unknown(text: &str) -> Result<Option<IfUnknown>, AutomationError> {
    if text.is_empty() { Ok(None) } else { IfUnknown::parse(text).map(Some) }
}

fn parse_button_action(text: &str) -> Result<Trigger, FieldError> {
    if text.eq_ignore_ascii_case(TOGGLE) {
        return Ok(Trigger::Toggle);
    }
    Ok(Trigger::Set(parse_level(text)?))
}
