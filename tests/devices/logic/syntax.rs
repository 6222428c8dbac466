//! The text form of automations: the values of an output's `wire/...` and `schedule` keys.
//!
//! A *wire* makes an output react to another device. Its value is an action such as `follow` or
//! `toggle`, or a threshold: `below 20 until 21` switches on below 20, and off again at 21. A
//! *schedule* is a list of daily windows, separated by semicolons. The expected error messages are
//! in `syntax.golden`.

use solder_device_logic::{Automation, DeviceName, KeyPart};
use test_support::golden;

fn wire_key() -> KeyPart {
    KeyPart::Wire(DeviceName::new("hall", "temp"))
}

/// Asserts that `text` is printed as `canonical`, and that `canonical` is printed unchanged.
#[track_caller]
fn assert_canonical_form(key: &KeyPart, text: &str, canonical: &str) {
    assert_eq!(Automation::parse(key, text).unwrap().to_string(), canonical);
    assert_eq!(Automation::parse(key, canonical).unwrap().to_string(), canonical);
}

/// The wording is checked because it tells the user what to write instead.
#[track_caller]
fn assert_rejected(key: &KeyPart, text: &str) {
    let error = Automation::parse(key, text).expect_err(text);
    golden::assert_message(&format!("{text:?}"), &error.to_string());
}

#[test]
fn accepts_common_spellings_of_wires() {
    for (text, canonical) in [
        // A byte order mark, a decimal comma and a Windows line ending.
        ("\u{feff}Below 20,5 until 21\r\n", "below 20.5 until 21"),
        // A Unicode minus sign, and a duration without a unit.
        (
            "above −15 until -18 if-unknown ON min-off 300",
            "above -15 until -18 min-off 5m if-unknown on",
        ),
        (
            "paused above 2 until 1 while Küche 1/Left door LOW",
            "paused above 2 until 1 while Küche 1/Left door off",
        ),
        ("paused toggle on Long_Press", "paused toggle on long-press"),
        ("follow while a/b on", "follow while a/b on"),
    ] {
        assert_canonical_form(&wire_key(), text, canonical);
    }
}

#[test]
fn accepts_common_spellings_of_schedules() {
    for (text, canonical) in [
        ("6:30PM to 7am", "18:30 to 07:00"),
        ("12am to 12.15 on Saturday, sun", "00:00 to 12:15 on sat-sun"),
        ("Sunset - 30 min to 24:00 on fri-mon,wed", "sunset-30m to 24:00 on mon,wed,fri-sun"),
        (
            "6 to 06:00:30 on daily;sunrise+1h to 9 on weekdays",
            "06:00 to 06:00:30; sunrise+1h to 09:00 on mon-fri",
        ),
    ] {
        assert_canonical_form(&KeyPart::Schedule, text, canonical);
    }
}

#[test]
fn rejects_invalid_wires() {
    for text in [
        "below 20",
        "below 20 until 20",
        // With `above`, the second value must be the lower one.
        "above 28 until 30",
        "below",
        "below NaN until inf",
        "below 68F until 70F",
        // The comma could be a decimal comma or a thousands separator.
        "below 1,000 until 2000",
        "below 1 until 2 while window",
        // Only `toggle` and `set` wires may name an event with `on`.
        "hold 5s on long-press",
    ] {
        assert_rejected(&wire_key(), text);
    }
}

#[test]
fn rejects_invalid_schedules() {
    // A schedule may have at most 24 windows.
    let too_many_windows = ["1 to 2"; 25].join(";");
    for text in [
        "",
        "25:00 to 26:00",
        "18:5 to 19:00",
        "1800 to 1900",
        // An offset may be at most six hours.
        "sunset+7h to 03:00",
        "08:00 to 08:00",
        "sunset to sunset-1h",
        // `on` takes days of the week, and `t` does not identify a day.
        "1 to 2 on t",
        &too_many_windows,
    ] {
        assert_rejected(&KeyPart::Schedule, text);
    }
}
