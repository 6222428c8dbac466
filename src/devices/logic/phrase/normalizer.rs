//! Rewrites the phrases in the whole value of a key, as a person writes it in a file for `solder
//! import`.

use std::collections::BTreeMap;

use solder_base::input;

use super::{Phrase, PhraseError, without_while};
use crate::action::excerpt;
use crate::condition::split_at_while;
use crate::suspicion::as_rule;
use crate::{
    AmbiguousWindow, Automation, AutomationError, DeviceName, KeyPart, Limit, Overview,
    RuleCondition, UnitId, replace_units,
};

pub struct Normalizer<'a> {
    overview: &'a Overview,
    /// The names of all devices, by their lowercase form.
    names: BTreeMap<String, &'a str>,
    /// A name need not be that of a device.
    allows_missing: bool,
}

/// A value that a board can parse.
struct Parsed {
    conditions: Vec<RuleCondition>,
    /// How Solder writes it.
    text: String,
}

impl<'a> Normalizer<'a> {
    pub fn new(overview: &'a Overview, allows_missing: bool) -> Normalizer<'a> {
        let names = overview.devices.keys().map(|name| (name.to_lowercase(), name.as_str()));
        Normalizer { overview, names: names.collect(), allows_missing }
    }

    /// Returns the text to store, or `None` if that is `value` itself. The caller still has to check
    /// its syntax.
    pub fn normalize(&self, part: &KeyPart, value: &str) -> Result<Option<String>, PhraseError> {
        let literal = Parsed::new(part, value).ok();
        if literal.as_ref().is_some_and(|literal| self.has_devices(&literal.conditions)) {
            return Ok(None);
        }
        let Some((head, phrase_text)) = split_conditions(part, value) else { return Ok(None) };

        let reworded = self.reword(part, head, phrase_text);
        if let Some(literal) = literal {
            // An export may name a missing device whose name looks like a phrase.
            let may_be_export = self.allows_missing && literal.text == value;
            let keeps_literal = match &reworded {
                Ok((_, parsed)) if parsed.conditions == literal.conditions => true,
                Ok((_, parsed)) => may_be_export && !self.has_devices(&parsed.conditions),
                Err(error) => may_be_export || matches!(error, PhraseError::Syntax(_)),
            };
            if keeps_literal {
                return Ok(None);
            }
        }

        // The new text would hide an ambiguous window.
        let (phrase, parsed) = reworded?;
        match phrase.ambiguity().cloned().or_else(|| AmbiguousWindow::in_value(head)) {
            Some(window) => Err(window.into()),
            None => Ok(Some(parsed.text)),
        }
    }

    /// Drops each unit that the devices have anyway. A comparison without a unit keeps the unit that
    /// it has in the `stored` value, so that an old file cannot change its meaning. Returns the text
    /// to store, or `None` if that is `value` itself.
    pub fn reconcile_units(
        &self,
        part: &KeyPart,
        value: &str,
        stored: Option<&str>,
    ) -> Option<String> {
        let old = stored.and_then(|stored| as_rule(part, stored)).unwrap_or_default().conditions;
        let text = replace_units(part, value, |comparison| {
            let Some(unit) = &comparison.unit else {
                let is_same =
                    |old: &&RuleCondition| old.without_unit().comparison() == Some(comparison);
                return old.iter().find(is_same)?.comparison()?.unit.clone();
            };

            let current = self.overview.common_unit(comparison);
            current.is_none_or(|it| UnitId::of(&it) != UnitId::of(unit)).then(|| unit.clone())
        })?;

        // An export that has added a unit has also changed the spelling of the value.
        let is_same = |stored: &&str| Parsed::new(part, stored).is_ok_and(|it| it.text == text);
        Some(stored.filter(is_same).map_or(text.clone(), str::to_owned))
    }

    fn reword(
        &self,
        part: &KeyPart,
        head: &str,
        phrase_text: &str,
    ) -> Result<(Phrase, Parsed), PhraseError> {
        let is_rule = matches!(part, KeyPart::Rule(_));
        let phrase = Phrase::parse(phrase_text, &|name| self.find(name).is_some())
            .map_err(|error| if is_rule { error } else { error.outside_rule() })?;
        let find_device = |name: &str| {
            // A file does not belong to a board, so a name needs its board.
            let invalid = || AutomationError::InvalidCondition { excerpt: excerpt(phrase_text) };
            let device = DeviceName::parse(self.find(name).unwrap_or(name));
            device.ok_or_else(|| PhraseError::from(invalid()))
        };
        let conditions = phrase.resolve(self.overview, find_device, |error| error)?;

        let parsed = Parsed::new(part, &format!("{head} {}", Limit { conditions }))?;
        Ok((phrase, parsed))
    }

    /// Looks for the exact name, and then in any letter case.
    fn find(&self, name: &str) -> Option<&'a str> {
        match self.overview.devices.get_key_value(name) {
            Some((name, _)) => Some(name),
            None => self.names.get(&name.to_lowercase()).copied(),
        }
    }

    fn has_devices(&self, conditions: &[RuleCondition]) -> bool {
        let mut devices = conditions.iter().flat_map(RuleCondition::devices);
        devices.all(|device| self.overview.devices.contains_key(&device.to_string()))
    }
}

impl Parsed {
    fn new(part: &KeyPart, value: &str) -> Result<Parsed, AutomationError> {
        if *part == KeyPart::Limit {
            let limit = Limit::parse(value)?;
            return Ok(Parsed { text: limit.to_string(), conditions: limit.conditions });
        }
        let automation = Automation::parse(part, value)?;
        Ok(Parsed { text: automation.to_string(), conditions: automation.conditions })
    }
}

/// Splits a value around its first `while`. Returns `None` if it has no conditions.
fn split_conditions<'a>(part: &KeyPart, value: &'a str) -> Option<(&'a str, &'a str)> {
    let text = input::unquote(value);
    let phrase_text = without_while(text);
    match part {
        _ if text.is_empty() => None,
        KeyPart::Limit => Some(("", phrase_text)),
        KeyPart::Rule(_) if phrase_text != text => Some(("", phrase_text)),
        _ => split_at_while(text).filter(|_| part.is_automation()),
    }
}
