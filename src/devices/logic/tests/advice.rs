//! Every spelling that an error recommends must be accepted.

use super::phrases::read;
use crate::{Automation, AutomationError, KeyPart, Limit, PhraseError, describe_stored};

/// Returns the texts between single quotes after the word "write".
fn recommendations(error: &PhraseError) -> Vec<String> {
    let message = error.to_string();
    let advice = message.split_once("rite ").map_or("", |(_, advice)| advice);
    advice.split('\'').skip(1).step_by(2).map(str::to_owned).collect()
}

/// Gives the devices in an example the names of those in the test's house.
fn in_house(example: &str) -> String {
    let names = [
        ("hall/temp", "temp"),
        ("bath/floor", "temp"),
        ("hall/door", "door"),
        ("attic/window", "door"),
    ];
    names.iter().fold(example.to_owned(), |text, (name, own)| text.replace(name, own))
}

/// Combines the ways in which people start, compare and end a condition.
fn typed_conditions() -> Vec<String> {
    let operators =
        ["<", "<=", "=<", "≤", ">", ">=", "=", "==", "!=", "is", "is not", "below", "is above"];
    let mut tests = vec!["temp between 18 and 22".to_owned(), "not door open".to_owned()];
    let mut ends = ["", " for 5m", " and door is open", " until 21", " until door open"]
        .map(str::to_owned)
        .to_vec();

    for operator in operators {
        tests.extend([format!("temp {operator} 20"), format!("20 {operator} temp")]);
        tests.extend(operators.map(|second| format!("18 {operator} temp {second} 22")));
        ends.extend([19, 23].map(|end| format!(" until {operator} {end}")));
        ends.push(format!(" and roof {operator} 30"));
    }

    let mut typed = Vec::new();
    for test in &tests {
        typed.extend(ends.iter().map(|end| format!("{test}{end}")));
        typed.push(format!("if {test}"));
    }
    typed
}

#[test]
fn the_correction_of_every_condition_is_accepted() {
    let mut corrections = 0;
    for typed in typed_conditions() {
        let Err(error) = read(&typed) else { continue };
        for advice in recommendations(&error) {
            let result = read(&in_house(&advice));
            assert!(result.is_ok(), "{typed:?} recommends {advice:?}, which fails: {result:?}");
            corrections += 1;
        }
    }
    assert!(corrections > 1000, "only {corrections} corrections");
}

#[test]
fn every_example_in_an_error_is_accepted() {
    let wire = KeyPart::Wire(super::device("house/door"));
    let rule = KeyPart::Rule("r".into());
    let excerpt = || "x".to_owned();

    for (error, part, before) in [
        (AutomationError::EmptyLimit, &KeyPart::Limit, ""),
        (AutomationError::EmptyRule, &rule, ""),
        (AutomationError::InvalidRule { excerpt: excerpt() }, &rule, ""),
        (AutomationError::ZeroTimer, &rule, "on while "),
        (AutomationError::GestureWithoutToggle, &wire, ""),
        (AutomationError::MissingDuration { option: "hold".into() }, &wire, ""),
        (AutomationError::AmbiguousSide, &wire, ""),
        (AutomationError::InvalidThresholdOption { excerpt: excerpt() }, &wire, ""),
        (AutomationError::MissingHysteresis { is_below: true, start: 20.5 }, &wire, ""),
        (AutomationError::MissingHysteresis { is_below: false, start: -0.2 }, &wire, ""),
        (AutomationError::InvalidWindow { excerpt: excerpt() }, &KeyPart::Schedule, ""),
    ] {
        let message = error.to_string();
        let (_, example) = message.split_once("for example ").expect(&message);
        let value = format!("{before}{}", example.trim_matches('\''));

        let result = match part {
            KeyPart::Limit => Limit::parse(&value).map(drop),
            _ => Automation::parse(part, &value).map(drop),
        };
        assert_eq!(result, Ok(()), "{message}");
    }
}

#[test]
fn describes_stored_rules_as_sentences() {
    let rule = KeyPart::Rule("r".into());
    let wire = KeyPart::Wire(super::device("a/t"));

    for (part, stored, sentence) in [
        (
            &rule,
            "on if-unknown on while a/t above 30 until 28",
            "on while a/t is above 30 (until it falls to 28), and also while that is unknown",
        ),
        (
            &rule,
            "paused 40% while 18:00 to 23:00 while a/door on for 5m while a/pir on within 2m",
            "(paused) at 40% while the time is 18:00 to 23:00 and a/door has been on for 5m and \
             a/pir was on within the last 2m",
        ),
        (
            &wire,
            "below 20 until 21 min-on 5m if-unknown hold",
            "on while a/t is below 20 (until it rises to 21), staying on for at least 5m, and \
             unchanged while that is unknown",
        ),
        (&wire, "follow if-unknown off", "follow, and off while the input is unknown"),
        (&KeyPart::Limit, "while a/b off while a/t below 5", "while a/b is off and a/t is below 5"),
        (&rule, "not a rule", "not a rule"),
    ] {
        assert_eq!(describe_stored(part, stored), sentence);
    }
}
