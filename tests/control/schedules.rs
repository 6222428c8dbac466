//! The text forms of automations, and the times at which schedules change.

use solder_control::device::{Automation, Calendar, DeviceName, KeyPart, Rule};

use super::pair::{calendar, unix_s};

pub(super) const BERLIN: &str = "CET-1CEST,M3.5.0,M10.5.0/3";

fn normal(part: &KeyPart, text: &str) -> Result<String, String> {
    Automation::parse(part, text)
        .map(|automation| automation.to_string())
        .map_err(|error| error.to_string())
}

fn state_at(calendar: &Calendar, schedule: &str, now_s: i64) -> (bool, Option<i64>) {
    match Automation::parse(&KeyPart::Schedule, schedule) {
        Ok(Automation { rule: Rule::Schedule(windows), .. }) => calendar.state_at(&windows, now_s),
        other => panic!("{schedule}: {other:?}"),
    }
}

#[test]
fn automations_as_people_write_them() {
    let (wire, schedule) = (&KeyPart::Wire(DeviceName::new("hall", "temp")), &KeyPart::Schedule);
    for (part, text, expected) in [
        (wire, "\u{feff}Below 20,5 until 21\r\n", "below 20.5 until 21"),
        (
            wire,
            "above −15 until -18 if-unknown ON min-off 300",
            "above -15 until -18 min-off 5m if-unknown on",
        ),
        (
            wire,
            "paused above 2 until 1 while Küche 1/Left door LOW",
            "paused above 2 until 1 while Küche 1/Left door off",
        ),
        (wire, "paused toggle on Long_Press", "paused toggle on long-press"),
        (wire, "follow while a/b on", "follow while a/b on"),
        (schedule, "6:30PM to 7am", "18:30 to 07:00"),
        (schedule, "12am to 12.15 on Saturday, sun", "00:00 to 12:15 on sat-sun"),
        (
            schedule,
            "Sunset - 30 min to 24:00 on fri-mon,wed",
            "sunset-30m to 24:00 on mon,wed,fri-sun",
        ),
        (
            schedule,
            "6 to 06:00:30 on daily;sunrise+1h to 9 on weekdays",
            "06:00 to 06:00:30; sunrise+1h to 09:00 on mon-fri",
        ),
    ] {
        assert_eq!(normal(part, text).as_deref(), Ok(expected));
        assert_eq!(normal(part, expected).as_deref(), Ok(expected));
    }
    for (part, text, expected) in [
        (wire, "below 20", "write for example below 20 until 21"),
        (wire, "below 20 until 20", "must be above 20"),
        (wire, "above 28 until 30", "write for example above 28 until 27"),
        (wire, "below", "not valid in a threshold"),
        (wire, "below NaN until inf", "not a number"),
        (wire, "below 68F until 70F", "not a number"),
        (wire, "below 1,000 until 2000", "not a number"),
        (wire, "below 1 until 2 while window", "not a condition"),
        (wire, "hold 5s on long-press", "only a toggle wire"),
        (schedule, "", "not a window"),
        (schedule, "25:00 to 26:00", "not a time of day"),
        (schedule, "18:5 to 19:00", "not a time of day"),
        (schedule, "1800 to 1900", "not a time of day"),
        (schedule, "sunset+7h to 03:00", "at most 6h"),
        (schedule, "08:00 to 08:00", "00:00 to 24:00"),
        (schedule, "sunset to sunset-1h", "is not after"),
        (schedule, "1 to 2 on t", "not days of the week"),
        (schedule, &["1 to 2"; 25].join(";"), "at most 24 windows"),
    ] {
        let error = normal(part, text).expect_err(text);
        assert!(error.contains(expected), "{text}: {error}");
    }
}

#[test]
fn windows_in_local_time() {
    let berlin = calendar(BERLIN, "52.52, 13.40");
    for (schedule, now, is_on, until) in [
        ("18:00 to 23:00", "2026-01-05T17:59:59+01:00", false, "2026-01-05T18:00:00+01:00"),
        ("18:00 to 23:00", "2026-01-05T18:00:00+01:00", true, "2026-01-05T23:00:00+01:00"),
        // Days name the start. 2026-01-09 is a Friday.
        ("22:00 to 06:00 on fri", "2026-01-10T05:00:00+01:00", true, "2026-01-10T06:00:00+01:00"),
        ("22:00 to 06:00 on fri", "2026-01-10T06:00:00+01:00", false, "2026-01-16T22:00:00+01:00"),
        (
            "00:00 to 24:00 on mon-fri",
            "2026-01-05T12:00:00+01:00",
            true,
            "2026-01-10T00:00:00+01:00",
        ),
        ("9 to 11; 6 to 8; 7 to 9", "2026-01-05T06:30:00+01:00", true, "2026-01-05T11:00:00+01:00"),
        ("sunrise to midnight", "2026-01-05T23:00:00+01:00", true, "2026-01-06T00:00:00+01:00"),
        ("sunrise to 02:00", "2026-01-06T01:00:00+01:00", true, "2026-01-06T02:00:00+01:00"),
        // The clocks jump from 02:00 to 03:00.
        ("02:30 to 03:15", "2026-03-29T01:00:00+01:00", false, "2026-03-29T03:00:00+02:00"),
        ("01:00 to 02:30", "2026-03-29T01:00:00+01:00", true, "2026-03-29T03:00:00+02:00"),
        ("02:00 to 02:30", "2026-03-29T01:00:00+01:00", false, "2026-03-30T02:00:00+02:00"),
        // The hour after 02:00 happens twice.
        ("02:00 to 02:30", "2026-10-25T02:10:00+02:00", true, "2026-10-25T02:30:00+02:00"),
        ("02:00 to 02:30", "2026-10-25T02:30:00+02:00", false, "2026-10-26T02:00:00+01:00"),
        ("00:00 to 24:00", "2026-01-05T12:00:00+01:00", true, ""),
    ] {
        let (found, until_s) = state_at(&berlin, schedule, unix_s(now));
        let found_until = until_s.map(|until_s| berlin.format(until_s)).unwrap_or_default();
        assert_eq!((found, &*found_until), (is_on, until), "{schedule} at {now}");
    }
    // In summer, these windows would end before they start.
    for (schedule, month) in [("sunset to 21:00", "2026-08-01"), ("06:00 to sunrise", "2026-08-")] {
        let (is_on, until_s) = state_at(&berlin, schedule, unix_s("2026-06-21T23:00:00+02:00"));
        let until = berlin.format(until_s.expect("it opens again"));
        assert!(!is_on && until.starts_with(month), "{schedule}: {until}");
    }
}

/// The times are from the U.S. Naval Observatory's tables "Rise and Set for the Sun", which are in
/// the public domain.
#[test]
fn sunrise_and_sunset_agree_with_the_naval_observatory() {
    let published = [
        (
            "29, -81",
            "EST5",
            [
                "2019-01-01T12:18Z 2019-01-01T22:38Z",
                "2019-03-20T11:28Z 2019-03-20T23:35Z",
                "2019-06-21T10:26Z 2019-06-22T00:26Z",
            ],
        ),
        (
            "37.767, -122.433",
            "PST8",
            [
                "2012-02-11T07:04-08 2012-02-11T17:44-08",
                "2012-06-21T04:48-08 2012-06-21T19:35-08",
                "2012-11-03T06:38-08 2012-11-03T17:08-08",
            ],
        ),
        (
            "60, 0",
            "UTC0",
            [
                "2019-03-21T06:00Z 2019-03-21T18:16Z",
                "2019-06-21T02:36Z 2019-06-21T21:28Z",
                "2019-12-21T09:02Z 2019-12-21T14:54Z",
            ],
        ),
        // This zone is a day ahead of its longitude, like Kiribati.
        (
            "-60, -150",
            "KIR-14",
            [
                "2019-06-21T19:06Z 2019-06-22T00:58Z",
                "2019-09-21T15:51Z 2019-09-22T03:56Z",
                "2019-12-21T12:32Z 2019-12-22T07:24Z",
            ],
        ),
        (
            "80, 0",
            "UTC0",
            [
                "2019-03-01T09:02Z 2019-03-01T15:25Z",
                "2019-04-05T03:14Z 2019-04-05T21:01Z",
                "2019-10-15T09:03Z 2019-10-15T14:25Z",
            ],
        ),
    ];
    for (location, zone, days) in published {
        for (day, time) in days.iter().flat_map(|day| day.split(' ').map(move |time| (day, time))) {
            let (is_up, change_s) =
                state_at(&calendar(zone, location), "sunrise to sunset", unix_s(time) - 3600);
            let error_s = change_s.expect("a change") - unix_s(time);
            assert!(
                is_up == day.ends_with(time) && error_s.abs() <= 60,
                "{location} at {time}: {error_s} s"
            );
        }
    }
}

/// At 80° north, the Naval Observatory has no sunset from 13 April until 30 August 2019, and no
/// sunrise from 22 October.
#[test]
fn polar_days_and_nights() {
    let north = calendar("UTC0", "80, 0");
    for (schedule, now, is_on, until) in [
        ("sunset to sunrise", "2019-05-01T00:00Z", false, "2019-08-3"),
        ("sunset-30m to 06:00", "2019-05-01T03:00Z", false, "2019-08-3"),
        ("sunrise to sunset", "2019-05-01T00:00Z", true, "2019-08-3"),
        ("sunset to sunrise", "2019-01-01T12:00Z", true, "2019-02-21"),
        ("sunset+30m to sunrise-30m", "2019-01-01T12:00Z", true, "2019-02-21"),
        ("sunrise to 18:00", "2019-01-01T15:00Z", false, "2019-02-21"),
        ("sunset to 23:00", "2019-01-01T11:00Z", false, "2019-01-01T12:00"),
    ] {
        let (found, until_s) = state_at(&north, schedule, unix_s(now));
        let found_until = north.format(until_s.expect("a change"));
        assert!(
            found == is_on && found_until.starts_with(until),
            "{schedule} at {now}: {found} until {found_until}"
        );
    }
}
