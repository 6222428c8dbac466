//! Conditions as people type them.

use super::{device, house};
use crate::{AutomationError, KeyPart, Limit, Normalizer, Phrase, PhraseError};

/// Returns the stored form, without the name of the board and the first `while`.
pub(super) fn read(text: &str) -> Result<String, PhraseError> {
    let overview = house();
    let full_name =
        |name: &str| format!("house/{}", name.to_lowercase().trim_start_matches("house/"));

    let phrase = Phrase::parse(text, &|name| overview.devices.contains_key(&full_name(name)))?;
    if let Some(window) = phrase.ambiguity() {
        return Err(window.clone().into());
    }
    let find_device = |name: &str| {
        assert!(!name.contains(['<', '>', '=']), "{text:?} is reported as the device {name:?}");
        if !overview.devices.contains_key(&full_name(name)) {
            return Err(AutomationError::InvalidCondition { excerpt: name.to_owned() }.into());
        }
        Ok(device(&full_name(name)))
    };
    let conditions = phrase.resolve(&overview, find_device, |error| error)?;

    let limit = Limit { conditions };
    assert_eq!(Limit::parse(&limit.to_string()).as_ref(), Ok(&limit));
    Ok(limit.to_string().replace("house/", "").replacen("while ", "", 1))
}

#[track_caller]
fn assert_explained(cases: &[(&str, &str)]) {
    for (text, expected) in cases {
        let message = read(text).expect_err(text).to_string();
        assert!(message.contains(expected), "{text}: {message}");
    }
}

#[test]
fn accepts_phrases_with_one_meaning() {
    for (text, expected) in [
        ("door is open", "door on"),
        ("house/Door IS Closed for 5m", "door off for 5m"),
        ("temp is below 20", "temp below 20"),
        ("temp < 20", "temp below 20"),
        ("house/temp>-5 until -6 within 1m", "temp above -5 until -6 within 1m"),
        ("temp > 1", "temp above 1"),
        ("temp<target", "temp below target"),
        ("temp below 20°C until 21,5 °C", "temp below 20 until 21.5"),
        ("temp below 20C", "temp below 20"),
        ("temp below 20 degrees", "temp below 20"),
        ("temp below 20 ° c for 1m", "temp below 20 for 1m"),
        ("damp above 60%", "damp above 60"),
        ("flow above 2 m3/h", "flow above 2"),
        ("roof > temp + 5°C until temp - 2 C", "roof above temp + 5 until temp - 2"),
        ("house/roof above temp + 1", "roof above temp + 1"),
        (
            "door open AND temp below 20 and 1 to 2",
            "door on while temp below 20 while 01:00 to 02:00",
        ),
        ("temp below 20°C and door is open", "temp below 20 while door on"),
        ("temp above 5 and below 30", "temp above 5 while temp below 30"),
        ("1 to 2 on sat and sun and door on", "01:00 to 02:00 on sat-sun while door on"),
        ("is is on and and on", "is on while and on"),
        ("and on and is off", "and on while is off"),
        ("salt and pepper is on and door on", "salt and pepper on while door on"),
        ("what is on", "what is on"),
        ("if door is open", "door on"),
        ("Only when temp < 20 and if door open", "temp below 20 while door on"),
        ("temp < 20 until > 21", "temp below 20 until 21"),
        ("temp > 30 until <= 28 for 1m", "temp above 30 until 28 for 1m"),
        ("house/temp is below 20 until temp is above 21°C", "temp below 20 until 21"),
        ("temp above 30 until it falls to 28", "temp above 30 until 28"),
        ("20 > temp", "temp below 20"),
        ("18 < temp < 22", "temp above 18 while temp below 22"),
        ("22>temp>-5 and door open", "temp below 22 while temp above -5 while door on"),
        ("18 < temp < 22 for 5m", "temp above 18 for 5m while temp below 22 for 5m"),
        ("what is is on", "what is on"),
        ("after sunset", "sunset to sunrise"),
        ("Before Sunrise", "sunset to sunrise"),
        ("after sunrise+1h", "sunrise+1h to sunset"),
        ("before sunset - 30 min", "sunrise to sunset-30m"),
        (
            "only after sunset on sat and sun and door on",
            "sunset to sunrise on sat-sun while door on",
        ),
        ("door is open and after sunset", "door on while sunset to sunrise"),
        ("after sunset and door is open", "sunset to sunrise while door on"),
        ("after sunset and before 23:00 and door on", "sunset to 23:00 while door on"),
        ("after sunset until 11pm", "sunset to 23:00"),
        ("before 06:00 but after 22:00 on mon", "22:00 to 06:00 on mon"),
    ] {
        assert_eq!(read(text).as_deref(), Ok(expected), "{text}");
    }
}

#[test]
fn names_the_cause_of_an_invalid_phrase() {
    assert_explained(&[
        ("temp <= 20", "write 'temp below 20'"),
        ("18 <= temp <= 22", "write 'temp above 18 and temp below 22'"),
        ("temp < 20 until < 21", "`until` takes"),
        ("temp < 20 until roof > 21", "`until` takes"),
        ("6:30am for 5 min on mon", "write its end instead"),
        ("until > 21", "`until` takes"),
        ("18 < temp > 22", "not a condition"),
        ("18 < temp < 22 within 5m", "not a condition"),
        ("door on and temp>=1 for 5m", "write 'temp above 1 for 5m'"),
        ("temp = 20", "'temp above 20' or 'temp below 20'"),
        ("door open or temp below 20", "its own rule"),
        ("temp below 20 or door open", "its own rule"),
        ("after 10pm", "'22:00 to 24:00'"),
        ("if before 6:30 on mon", "'00:00 to 06:30 on mon'"),
        ("after sunset and before 11", "Write 'sunset to 11pm'"),
        ("after sunset and door on and before 23:00", "needs a start and an end"),
        ("before midnight", "not a condition"),
        ("door is not open", "write 'door off'"),
        ("not house/temp above 20", "write 'house/temp below 20'"),
        ("door != open", "write 'door off'"),
        ("temp between 5 and 30", "write 'temp above 5 and temp below 30'"),
        ("between 6pm and 11pm", "write '6pm to 11pm'"),
        ("temp below 68°F", "measures in °C, not in °F"),
        ("damp below 20°", "measures in %"),
        ("raw below 20°C", "no known unit"),
        ("door on and", "not a condition"),
        ("", "not a condition"),
        (&["door on"; 9].join(" and "), "at most 8"),
    ]);
}

#[test]
fn rejects_a_time_that_could_be_am_or_pm() {
    for (text, likely) in [
        ("6:30 to 7pm", "6:30pm to 7pm"),
        ("6pm to 11", "6pm to 11pm"),
        ("From 6-11PM on weekends", "6pm to 11pm on sat-sun"),
        ("10pm to 6", "10pm to 6am"),
        ("10pm to 12:00", "10pm to 12:00am"),
        ("9 to 5pm", "9am to 5pm"),
        ("6am to 6", "6am to 6pm"),
        ("9 to 5", "9am to 5pm"),
        ("10:00 to 6:30", "10:00am to 6:30pm"),
        ("noon to 3", "noon to 3pm"),
        ("6 to midnight", "6pm to midnight"),
        ("sunset to 11", "sunset to 11pm"),
        ("10 to sunrise", "10pm to sunrise"),
        ("3 to sunset", "3pm to sunset"),
    ] {
        assert_explained(&[(text, &format!("Write '{likely}'"))]);
        assert!(read(likely).is_ok(), "{likely}");
    }

    for text in [
        "18:30 to 7pm",
        "06:30 to 7pm",
        "6pm to 23:00",
        "6pm to 0:30",
        "sunset to 11pm",
        "sunset to 11:00",
        "sunset to 2",
        "6 to sunrise",
        "9 to noon",
        "midnight to 6",
        "6 to 8",
        "22 to 6",
        "18:00 to 7:00",
        "6:30 to 19:00",
        "10:00 to 06:00",
        "12:00 to 11:00",
    ] {
        assert!(read(text).is_ok(), "{text}");
    }
}

#[test]
fn rewrites_only_values_that_a_board_would_not_understand() {
    let overview = house();
    let rule = KeyPart::Rule("r".into());
    let normalize = |part, value, allows_missing| {
        Normalizer::new(&overview, allows_missing).normalize(part, value)
    };

    for (part, value, expected) in [
        (&rule, "paused 40% while house/Door is open", Some("paused 40% while house/door on")),
        (&rule, "while house/temp < 20°C", Some("on while house/temp below 20")),
        (
            &KeyPart::Limit,
            "house/door is on; 1 to 2;",
            Some("while house/door on while 01:00 to 02:00"),
        ),
        (
            &KeyPart::Schedule,
            "1 to 2 while house/door is on",
            Some("01:00 to 02:00 while house/door on"),
        ),
        (&rule, "ON while house/what is on while 6 to 7pm", None),
        (&rule, "on while shed/salt and pepper on", None),
        (&rule, "on while shed/what is on", None),
        (&KeyPart::Limit, "shed/door open; 6 to 7pm", None),
    ] {
        assert_eq!(normalize(part, value, true), Ok(expected.map(str::to_owned)), "{value}");
    }

    for value in
        ["while house/door is on and 6 to 7pm", "while door on", "on while house/door not on"]
    {
        assert!(normalize(&rule, value, false).is_err(), "{value}");
    }
}

#[test]
fn advises_a_limit_with_alternatives_to_use_a_virtual_switch() {
    let overview = house();
    let value = "while house/door on or house/temp below 20";
    let error = |part| Normalizer::new(&overview, false).normalize(&part, value).unwrap_err();

    assert_eq!(error(KeyPart::Limit), PhraseError::OrOutsideRule);
    assert_eq!(error(KeyPart::Rule("r".into())), PhraseError::Or);
}
