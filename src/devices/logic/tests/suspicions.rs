//! Conditions that can never be true. The random tests compare the verdicts with a search that
//! tries every case.

use std::collections::BTreeSet;

use fastrand::Rng;
use jiff::Timestamp;
use jiff::tz::TimeZone;

use super::house;
use crate::{
    Bound, Calendar, ConditionTimer, Limit, Location, Overview, RuleCondition, Suspicion, Test,
    Window,
};

fn conditions(text: &str) -> Vec<RuleCondition> {
    Limit::parse(&text.replace('@', "house/")).expect(text).conditions
}

fn is_never_true(conditions: &[RuleCondition], overview: &Overview) -> bool {
    let suspicion = Suspicion::of_conditions(conditions, overview);
    matches!(suspicion, Some(Suspicion::Contradiction(_) | Suspicion::OutOfRange { .. }))
}

#[test]
fn finds_conditions_that_can_never_be_true() {
    for text in [
        "06:00 to 08:00; 18:00 to 20:00",
        "06:00 to 08:00; 08:00 to 10:00",
        "06:00 to 08:00 on mon-fri; 07:00 to 09:00 on sat,sun",
        "22:00 to 02:00 on mon; 01:00 to 03:00 on mon",
        "00:00 to 16:00; 08:00 to 24:00; 16:00 to 08:00",
        "06:00 to 08:00; sunset to 23:00",
        "06:00 to sunrise; sunset to 23:00",
        "sunrise to sunset; sunset to sunrise",
        "@door on; @door off",
        "@door on within 5m; @door off for 5m",
        "@temp above 30; @temp below 5",
        "@temp above 20; @temp below 20",
        "@temp above 30 until 10; @temp below 5 until 20",
        "@roof above @temp + 0.1; @temp above 0.2; @roof below 0.3",
        "@roof above @temp; @temp above @roof",
        "@target above 4",
        "@target below 2 until 3 within 1m",
        "@temp below @target; @temp above 5",
    ] {
        assert!(is_never_true(&conditions(text), &house()), "{text}");
    }

    for text in [
        "22:00 to 02:00 on sun; 01:00 to 03:00 on mon",
        "06:00 to 08:00; sunset to sunrise",
        "sunset to 23:00; 15:00 to 16:00",
        "@door on within 5m; @door off",
        "@door on within 5m; @door off for 4m",
        "@temp above 30 within 1h; @temp below 5",
        "@temp above 30 until 10; @temp below 20",
        "@temp below @target; @temp above 4.5",
        "@temp below @gone; @temp above @gone + 9",
        "@target above 3.9",
    ] {
        assert_eq!(Suspicion::of_conditions(&conditions(text), &house()), None, "{text}");
    }
}

#[test]
fn suggests_an_offset_for_a_bare_until() {
    for (text, expected) in [
        ("@roof above @temp + 5 until 2", "@roof above @temp + 5 until @temp + 2"),
        ("@roof above @temp until 2 for 1m", "@roof above @temp until @temp - 2 for 1m"),
        ("@temp below @target until 22", "@temp below @target until @target + 1"),
    ] {
        let suspicion = Suspicion::of_conditions(&conditions(text), &house());
        let Some(Suspicion::BareUntil { likely, .. }) = suspicion else { panic!("{text}") };
        assert_eq!([likely], *conditions(expected));
    }
}

#[test]
fn splits_contradictory_conditions_into_alternatives() {
    let alternatives = house().alternatives(&conditions("1 to 2; @door on; 3 to 4; 5 to 6"));

    let expected = ["1 to 2; @door on", "@door on; 5 to 6", "@door on; 3 to 4"].map(conditions);
    assert_eq!(alternatives.unwrap(), expected);
}

fn pick<'a>(rng: &mut Rng, choices: &[&'a str]) -> &'a str {
    choices[rng.usize(..choices.len())]
}

fn random_window(rng: &mut Rng, uses_sun: bool) -> Window {
    let time = |rng: &mut Rng| {
        if uses_sun && rng.bool() {
            let offset = pick(rng, &["", "", "-1h", "+1h", "-6h", "+6h"]);
            format!("{}{offset}", pick(rng, &["sunrise", "sunset"]))
        } else {
            rng.u8(0..=24).to_string()
        }
    };
    loop {
        let days = pick(rng, &["daily", "daily", "mon", "sun", "tue", "mon-fri", "weekends"]);
        if let Ok(window) = Window::parse(&format!("{} to {} on {days}", time(rng), time(rng))) {
            return window;
        }
    }
}

/// Follows a board's own calendar for eight days.
fn are_ever_open(windows: &[Window], calendar: &Calendar, first_day: &str) -> bool {
    let mut now_s = format!("{first_day}T00:00Z").parse::<Timestamp>().unwrap().as_second();
    let end_s = now_s + 8 * 86_400;
    while now_s < end_s {
        let mut states = windows.iter().map(|window| calendar.state_at(&[*window], now_s));
        match states.find(|(is_open, _)| !is_open) {
            Some((_, opens_at_s)) => now_s = opens_at_s.unwrap_or(end_s),
            None => return true,
        }
    }
    false
}

#[test]
fn verdicts_on_windows_match_the_calendar() {
    let overview = house();
    let calendars = [
        ("CET-1CEST,M3.5.0,M10.5.0/3", "52.5, 13.4"),
        ("CET-1CEST,M3.5.0,M10.5.0/3", "69.6, 18.9"),
        ("CST-8", "39.5, 76.0"),
        ("AEST-10", "-27.5, 153.0"),
    ]
    .map(|(zone, location)| Calendar {
        zone: TimeZone::posix(zone).unwrap(),
        location: Location::parse(location).ok(),
    });

    let mut rng = Rng::with_seed(1);
    for _ in 0..600 {
        let uses_sun = rng.bool();
        let windows: Vec<_> =
            (0..rng.u8(2..=3)).map(|_| random_window(&mut rng, uses_sun)).collect();
        let conditions: Vec<RuleCondition> =
            windows.iter().map(|it| Test::Windows(vec![*it]).into()).collect();

        if is_never_true(&conditions, &overview) {
            for calendar in &calendars {
                for first_day in ["2026-03-25", "2026-06-18", "2026-10-21", "2026-12-18"] {
                    assert!(!are_ever_open(&windows, calendar, first_day), "{windows:?}");
                }
            }
        } else if !uses_sun {
            assert!(are_ever_open(&windows, &calendars[0], "2026-01-01"), "{windows:?}");
        }
    }
}

fn random_test(rng: &mut Rng) -> String {
    let timer = pick(rng, &["", "", "", " for 1s", " for 2s", " within 1s", " within 2s"]);
    if rng.u8(..5) == 0 {
        return format!("@door {}{timer}", pick(rng, &["on", "off"]));
    }

    let mut devices = ["@temp", "@roof", "@target"];
    rng.shuffle(&mut devices[..]);
    let [subject, other, _] = devices;
    let (side, direction) = if rng.bool() { ("below", 1) } else { ("above", -1) };
    let gap = direction * rng.i8(-2..=2).max(0);

    if rng.bool() {
        let start = rng.i8(1..=5);
        format!("{subject} {side} {start} until {}{timer}", start + gap)
    } else {
        let start = rng.i8(-1..=1);
        format!("{subject} {side} {other} {start:+} until {other} {:+}{timer}", start + gap)
    }
}

/// Returns whether the values start the test, and whether they keep it true.
fn evaluate(test: &Test, [temp, roof, target]: [f64; 3], is_door_on: bool) -> (bool, bool) {
    let value = |name: &str| match name {
        "temp" => temp,
        "roof" => roof,
        _ => target,
    };
    let Test::Value(comparison) = test else {
        let is_true = matches!(test, Test::Level { is_on, .. } if *is_on == is_door_on);
        return (is_true, is_true);
    };

    let passes = |bound: &Bound, gap: f64| {
        let bound = bound.device.as_ref().map_or(0.0, |it| value(&it.name)) + bound.number;
        let subject = value(&comparison.device.name);
        if comparison.is_below { subject < bound + gap } else { subject > bound - gap }
    };
    let has_gap = comparison.gap_devices().any(|device| device.name == "target");
    (passes(&comparison.start, 0.0), passes(&comparison.end, f64::from(has_gap)))
}

/// Tries every sequence of values, one per second. A test's state is the number of seconds for
/// which it has been true or, if negative, false.
fn are_ever_true(conditions: &[RuleCondition]) -> bool {
    let quarters = |min: i8, max: i8| (4 * min..=4 * max).map(|it| f64::from(it) / 4.0);
    let mut inputs = BTreeSet::new();
    for (temp, roof) in quarters(-2, 8).flat_map(|a| quarters(-2, 8).map(move |b| (a, b))) {
        for (target, door) in quarters(2, 4).flat_map(|target| [(target, true), (target, false)]) {
            let result = |index| {
                conditions
                    .get(index)
                    .map(|it: &RuleCondition| evaluate(&it.test, [temp, roof, target], door))
            };
            inputs.insert([0, 1, 2].map(result));
        }
    }

    let is_true = |(condition, age): (&RuleCondition, &i64)| match condition.timer {
        None => *age > 0,
        Some(ConditionTimer::For(time)) => *age > time.as_secs() as i64,
        Some(ConditionTimer::Within(time)) => *age >= -(time.as_secs() as i64),
    };
    let mut seen = BTreeSet::new();
    let mut unvisited = vec![vec![-3; conditions.len()]];
    while let Some(ages) = unvisited.pop() {
        if conditions.iter().zip(&ages).all(is_true) {
            return true;
        }

        for input in &inputs {
            let advance = |(&age, &(starts, lasts)): (&i64, &(bool, bool))| {
                let is_true = lasts && (starts || age > 0);
                if is_true { (age + 1).clamp(1, 3) } else { (age - 1).clamp(-3, -1) }
            };
            let next: Vec<i64> = ages.iter().zip(input.iter().flatten()).map(advance).collect();
            if seen.insert(next.clone()) {
                unvisited.push(next);
            }
        }
    }
    false
}

#[test]
fn verdicts_on_values_match_a_search_of_all_sequences() {
    let overview = house();
    let mut rng = Rng::with_seed(1);
    let mut rejected = 0;
    for _ in 0..400 {
        let tests: Vec<String> = (0..rng.u8(1..=3)).map(|_| random_test(&mut rng)).collect();
        let conditions = conditions(&tests.join(";"));

        if is_never_true(&conditions, &overview) {
            assert!(!are_ever_true(&conditions), "{tests:?}");
            rejected += 1;
        } else if conditions.iter().all(|condition| condition.timer.is_none()) {
            assert!(are_ever_true(&conditions), "{tests:?}");
        }
    }
    assert!(rejected > 20, "{rejected}");
}
