//! When a schedule such as `sunset to 23:00` is on, and when it changes next: in local time, across
//! daylight saving time (DST) changes, and by the sun. Each period of a schedule is a *window*.
//!
//! `calendar(zone, location)` takes a POSIX TZ string, and "latitude, longitude".

use solder_device_logic::{Automation, Calendar, Form, KeyPart};

use crate::time::{BERLIN, calendar, unix_s};

struct ScheduleState {
    is_on: bool,
    next_change_s: Option<i64>,
}

fn state_at(calendar: &Calendar, schedule: &str, now_s: i64) -> ScheduleState {
    let automation = Automation::parse(&KeyPart::Schedule, schedule).unwrap();
    let Form::Schedule(windows) = automation.form else { panic!("{schedule} is not a schedule") };
    let (is_on, next_change_s) = calendar.state_at(&windows, now_s);
    ScheduleState { is_on, next_change_s }
}

/// Describes a schedule at the time `now`, such as "on until 2026-01-05T23:00:00+01:00".
fn describe(calendar: &Calendar, schedule: &str, now: &str) -> String {
    let state = state_at(calendar, schedule, unix_s(now));
    let level = if state.is_on { "on" } else { "off" };
    match state.next_change_s {
        Some(change_s) => format!("{level} until {}", calendar.format(change_s)),
        None => format!("{level} forever"),
    }
}

fn berlin() -> Calendar {
    calendar(BERLIN, "52.52, 13.40")
}

#[track_caller]
fn assert_in_berlin(schedule: &str, now: &str, expected: &str) {
    assert_eq!(describe(&berlin(), schedule, now), expected);
}

/// For changes that depend on the sun, so that only the beginning of their time is known.
#[track_caller]
fn assert_starts_with(calendar: &Calendar, schedule: &str, now: &str, expected: &str) {
    let actual = describe(calendar, schedule, now);
    assert!(actual.starts_with(expected), "{schedule} at {now} is {actual}");
}

#[test]
fn window_opens_exactly_at_its_start() {
    let schedule = "18:00 to 23:00";
    assert_in_berlin(schedule, "2026-01-05T17:59:59+01:00", "off until 2026-01-05T18:00:00+01:00");
    assert_in_berlin(schedule, "2026-01-05T18:00:00+01:00", "on until 2026-01-05T23:00:00+01:00");
}

#[test]
fn weekday_applies_to_the_start_of_an_overnight_window() {
    // 10 January 2026 is a Saturday.
    let schedule = "22:00 to 06:00 on fri";
    assert_in_berlin(schedule, "2026-01-10T05:00+01:00", "on until 2026-01-10T06:00:00+01:00");
    assert_in_berlin(schedule, "2026-01-10T06:00+01:00", "off until 2026-01-16T22:00:00+01:00");
}

#[test]
fn adjacent_and_overlapping_windows_merge() {
    let monday_noon = "2026-01-05T12:00+01:00";
    assert_in_berlin("00:00 to 24:00", monday_noon, "on forever");
    assert_in_berlin(
        "00:00 to 24:00 on mon-fri",
        monday_noon,
        "on until 2026-01-10T00:00:00+01:00",
    );

    let schedule = "9 to 11; 6 to 8; 7 to 9";
    assert_in_berlin(schedule, "2026-01-05T06:30+01:00", "on until 2026-01-05T11:00:00+01:00");
}

#[test]
fn window_from_sunrise_can_end_on_the_next_day() {
    let schedule = "sunrise to midnight";
    assert_in_berlin(schedule, "2026-01-05T23:00+01:00", "on until 2026-01-06T00:00:00+01:00");

    let schedule = "sunrise to 02:00";
    assert_in_berlin(schedule, "2026-01-06T01:00+01:00", "on until 2026-01-06T02:00:00+01:00");
}

#[test]
fn time_in_the_skipped_dst_hour_counts_as_the_end_of_that_hour() {
    // On this day, the clocks jump from 02:00 to 03:00.
    let now = "2026-03-29T01:00+01:00";
    assert_in_berlin("02:30 to 03:15", now, "off until 2026-03-29T03:00:00+02:00");
    assert_in_berlin("01:00 to 02:30", now, "on until 2026-03-29T03:00:00+02:00");
    assert_in_berlin("02:00 to 02:30", now, "off until 2026-03-30T02:00:00+02:00");
}

#[test]
fn window_in_the_repeated_dst_hour_opens_once() {
    // On this day, the hour after 02:00 happens twice.
    let schedule = "02:00 to 02:30";
    assert_in_berlin(schedule, "2026-10-25T02:10+02:00", "on until 2026-10-25T02:30:00+02:00");
    assert_in_berlin(schedule, "2026-10-25T02:30+02:00", "off until 2026-10-26T02:00:00+01:00");
}

#[test]
fn window_stays_closed_while_it_would_end_before_it_starts() {
    // At midsummer, the sun sets after 21:00 and rises before 06:00.
    let now = "2026-06-21T23:00+02:00";
    assert_starts_with(&berlin(), "sunset to 21:00", now, "off until 2026-08-01");
    assert_starts_with(&berlin(), "06:00 to sunrise", now, "off until 2026-08-");
}

/// Asserts that the sun rises and sets within a minute of these times.
#[track_caller]
fn assert_daylight(calendar: &Calendar, sunrise: &str, sunset: &str) {
    for (time, was_daylight) in [(sunrise, false), (sunset, true)] {
        let hour_before = state_at(calendar, "sunrise to sunset", unix_s(time) - 3600);
        assert_eq!(hour_before.is_on, was_daylight, "an hour before {time}");

        let error_s = hour_before.next_change_s.unwrap() - unix_s(time);
        assert!(error_s.abs() <= 60, "{time} is missed by {error_s} s");
    }
}

/// The times are from the U.S. Naval Observatory's tables "Rise and Set for the Sun", which are in
/// the public domain.
#[test]
fn sunrise_and_sunset_agree_with_the_naval_observatory() {
    let florida = calendar("EST5", "29, -81");
    assert_daylight(&florida, "2019-01-01T12:18Z", "2019-01-01T22:38Z");
    assert_daylight(&florida, "2019-03-20T11:28Z", "2019-03-20T23:35Z");
    assert_daylight(&florida, "2019-06-21T10:26Z", "2019-06-22T00:26Z");

    let san_francisco = calendar("PST8", "37.767, -122.433");
    assert_daylight(&san_francisco, "2012-02-11T07:04-08", "2012-02-11T17:44-08");
    assert_daylight(&san_francisco, "2012-06-21T04:48-08", "2012-06-21T19:35-08");
    assert_daylight(&san_francisco, "2012-11-03T06:38-08", "2012-11-03T17:08-08");

    let north = calendar("UTC0", "60, 0");
    assert_daylight(&north, "2019-03-21T06:00Z", "2019-03-21T18:16Z");
    assert_daylight(&north, "2019-06-21T02:36Z", "2019-06-21T21:28Z");
    assert_daylight(&north, "2019-12-21T09:02Z", "2019-12-21T14:54Z");

    // This time zone is a day ahead of its longitude, like that of Kiribati.
    let south = calendar("KIR-14", "-60, -150");
    assert_daylight(&south, "2019-06-21T19:06Z", "2019-06-22T00:58Z");
    assert_daylight(&south, "2019-09-21T15:51Z", "2019-09-22T03:56Z");
    assert_daylight(&south, "2019-12-21T12:32Z", "2019-12-22T07:24Z");

    let arctic = calendar("UTC0", "80, 0");
    assert_daylight(&arctic, "2019-03-01T09:02Z", "2019-03-01T15:25Z");
    assert_daylight(&arctic, "2019-04-05T03:14Z", "2019-04-05T21:01Z");
    assert_daylight(&arctic, "2019-10-15T09:03Z", "2019-10-15T14:25Z");
}

/// At 80° north, the Naval Observatory lists no sunset from 13 April until 30 August 2019.
#[test]
fn polar_day_lasts_until_the_next_sunset() {
    let arctic = calendar("UTC0", "80, 0");
    // "2019-08-3" is a prefix, which matches both 30 and 31 August.
    for (schedule, now, expected) in [
        ("sunset to sunrise", "2019-05-01T00:00Z", "off until 2019-08-3"),
        ("sunset-30m to 06:00", "2019-05-01T03:00Z", "off until 2019-08-3"),
        ("sunrise to sunset", "2019-05-01T00:00Z", "on until 2019-08-3"),
    ] {
        assert_starts_with(&arctic, schedule, now, expected);
    }
}

/// At 80° north, the first sunrise of 2019 is on 21 February.
#[test]
fn polar_night_lasts_until_the_next_sunrise() {
    let arctic = calendar("UTC0", "80, 0");
    for (schedule, now, expected) in [
        ("sunset to sunrise", "2019-01-01T12:00Z", "on until 2019-02-21"),
        ("sunset+30m to sunrise-30m", "2019-01-01T12:00Z", "on until 2019-02-21"),
        ("sunrise to 18:00", "2019-01-01T15:00Z", "off until 2019-02-21"),
        // For a window that ends at a fixed time, the sun sets at noon.
        ("sunset to 23:00", "2019-01-01T11:00Z", "off until 2019-01-01T12:00"),
    ] {
        assert_starts_with(&arctic, schedule, now, expected);
    }
}
