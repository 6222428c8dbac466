//! The text forms of conditions, rules and limits.

use super::device;
use crate::{
    Automation, AutomationError, DeviceName, KeyPart, Limit, RuleCondition, TimeOfDay, inputs_of,
    rename_in_conditions,
};

fn wire_key() -> KeyPart {
    KeyPart::Wire(device("hall/source"))
}

fn rule(text: &str) -> Result<Automation, AutomationError> {
    Automation::parse(&wire_key(), text)
}

#[test]
fn parses_all_forms_of_conditions() {
    for (text, expected) in [
        ("'hall/window = LOW'", "hall/window off"),
        ("Küche 1/Left door Open", "Küche 1/Left door on"),
        ("\"hall/front door\" closed", "hall/front door off"),
        ("hall/lamp above on", "hall/lamp above on"),
        ("bath/floor  Below 28,5  UNTIL 30", "bath/floor below 28.5 until 30"),
        ("pool/air above 0", "pool/air above 0"),
        ("pool/air above 1 until 1", "pool/air above 1"),
        ("hall/air below roof above 3 until -1", "hall/air below roof above 3 until -1"),
        ("Hall/Door OPEN For 5 minutes", "Hall/Door on for 5m"),
        ("yard/motion on within 1", "yard/motion on within 1s"),
        ("yard/pump for pond on", "yard/pump for pond on"),
        ("yard/pump for pond on within 2m", "yard/pump for pond on within 2m"),
        ("hall/hatch above door open", "hall/hatch above door on"),
        ("a/t above -12 until -16 for 10m", "a/t above -12 until -16 for 10m"),
        ("a/t above b/t+5 until b/t −2,5", "a/t above b/t + 5 until b/t - 2.5"),
        ("a/t below b/t + 1", "a/t below b/t + 1"),
        ("a/t below b/t-2", "a/t below b/t-2"),
        ("a/t below b/floor -1 + 0", "a/t below b/floor -1 + 0"),
        ("From 10pm to 6am", "22:00 to 06:00"),
        ("22:00-06:00 on mon-fri", "22:00 to 06:00 on mon-fri"),
        ("sunset-30m - sunrise-1h", "sunset-30m to sunrise-1h"),
    ] {
        let condition = RuleCondition::parse(text).expect(text);
        assert_eq!(condition.to_string(), expected);
        assert_eq!(RuleCondition::parse(expected), Ok(condition));
    }
}

#[test]
fn explains_invalid_conditions() {
    for (text, expected) in [
        ("", "not a condition"),
        ("window off", "not a condition"),
        ("hall/lamp 40%", "not a condition"),
        ("sunset-20", "not a condition"),
        ("bath/floor below NaN", "not a number"),
        ("bath/floor below 30 until 1", "must be above 30"),
        ("a/t below 20°C", "without a unit"),
        ("a/t above b/t + 2 until b/t + 5", "must be below b/t + 2"),
        ("a/t below b/t + c/t", "not a number or a device"),
        ("a/door on for 0s", "is zero"),
        ("a/door on for 0", "is zero"),
        ("a/door on for 1m within 2m", "either `for` or `within`"),
        ("06:00 to 07:00 for 5m", "a window cannot have"),
        ("25:00 to 03:00", "not a time of day"),
    ] {
        let message = RuleCondition::parse(text).expect_err(text).to_string();
        assert!(message.contains(expected), "{text}: {message}");
    }
}

#[test]
fn upper_and_lower_bounds_are_different_subjects() {
    let same = |left, right| {
        RuleCondition::parse(left).unwrap().same_subject(&RuleCondition::parse(right).unwrap())
    };

    assert!(same("a/b below 5", "a/b below 9"));
    assert!(same("a/b on", "a/b off"));
    assert!(same("1 to 2", "3 to 4"));
    assert!(!same("a/b below 5", "a/b above 2"));
    assert!(!same("a/b on", "a/c on"));
    assert!(!same("a/b on", "1 to 2"));
}

#[test]
fn parses_named_rules_and_explains_invalid_ones() {
    let parse = |text| Automation::parse(&KeyPart::Rule("day".into()), text);
    for (text, expected) in [
        ("\u{feff}While a/b on\r\n", "on while a/b on"),
        ("PAUSED while 1 to 2 while a/b off", "paused on while 01:00 to 02:00 while a/b off"),
        ("40 % if-unknown hold while a/t below 1", "40% if-unknown hold while a/t below 1"),
    ] {
        let rule = parse(text).expect(text);
        assert_eq!(rule.to_string(), expected);
        assert_eq!(parse(expected), Ok(rule));
    }

    for (text, expected) in
        [("on", "needs a condition"), ("a/b on", "not a rule"), ("off while a/b on", "gpio limit")]
    {
        let message = parse(text).expect_err(text).to_string();
        assert!(message.contains(expected), "{text}: {message}");
    }
}

#[test]
fn rules_keep_their_text() {
    for text in [
        "paused below 20 until 21 min-on 5m if-unknown on while attic/window off",
        "below 20 until 21 while attic/lit while dark off",
        "hold 5m while a/b on while a/c below 3 until 4 while sunset to sunrise",
        "set on on long-press while a/b off",
        "set 40% invert",
    ] {
        assert_eq!(rule(text).expect(text).to_string(), text);
    }
}

#[test]
fn conditions_keep_their_released_spelling() {
    for (given, stored) in [
        ("06:00 to 22:00 while a/b off", "a/b off while 06:00 to 22:00"),
        ("a/t below 0 until 1", "a/t below 0 until 1.0"),
    ] {
        let rule = rule(&format!("below 5 until 6 while {given}")).unwrap();
        assert_eq!(rule.to_string(), format!("below 5 until 6 while {stored}"));
    }
}

#[test]
fn repeated_options_keep_their_released_meaning() {
    for (text, meaning) in [
        ("below 20 until 21 until 25", "below 20 until 21"),
        ("below 20 until 21 above 30", "below 20 until 21"),
        ("follow if-unknown off if-unknown on", "follow if-unknown on"),
        ("toggle hold 5s", "hold 5s"),
    ] {
        assert_eq!(rule(text).unwrap().to_string(), meaning);
    }
}

#[test]
fn rejects_invalid_set_wires() {
    for (text, expected) in [("set off if-unknown on", "only on presses"), ("set", "cannot set")] {
        let message = rule(text).expect_err(text).to_string();
        assert!(message.contains(expected), "{text}: {message}");
    }
}

#[test]
fn named_times_do_not_mix_with_digits() {
    for text in ["1midnight", "6:noon"] {
        assert!(TimeOfDay::parse(text).is_err(), "{text}");
    }
}

#[test]
fn parses_limits() {
    let expected = "while a/b off while a/t below 28 until 30";
    for text in
        [expected, "a/b off; a/t below 28 until 30;", "While a/b=0; WHILE a/t below 28 until 30\n"]
    {
        assert_eq!(Limit::parse(text).expect(text).to_string(), expected);
    }

    for text in ["", ";", "while", "a/b off while", "a/b off; nonsense", &"a/b off;".repeat(9)] {
        assert!(Limit::parse(text).is_err(), "{text}");
    }
}

#[test]
fn finds_the_inputs_of_rules_and_limits() {
    assert_eq!(inputs_of(&KeyPart::Limit, "a/t above 2; 1 to 2; a/t below 9"), [device("a/t")]);
    assert_eq!(inputs_of(&wire_key(), "toggle while a/b on"), ["hall/source", "a/b"].map(device));
    assert_eq!(inputs_of(&wire_key(), "nonsense"), [device("hall/source")]);
}

#[test]
fn renames_devices_in_conditions() {
    let rename = |old: &DeviceName| (old.board == "a").then(|| DeviceName::new("new", &old.name));

    for (part, value, expected) in [
        (KeyPart::Limit, "a/t below 5; aa/b on", Some("while new/t below 5 while aa/b on")),
        (wire_key(), "paused toggle while a/b on", Some("paused toggle while new/b on")),
        (KeyPart::Schedule, "1 to 2 while b/a on", None),
        (KeyPart::Label, "a/b on", None),
    ] {
        assert_eq!(rename_in_conditions(&part, value, &rename).as_deref(), expected);
    }
}
