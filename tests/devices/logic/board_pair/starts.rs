//! The manual's table "When an output starts", for every way in which a board can start.
//!
//! Each case prepares the output `hall/pump`, takes a backup, and continues. Then the board starts.
//! An output that should be off must not come on even for a moment, and a second start must give the
//! same result as the first.
//!
//! The hall has the contacts `lid` (off) and `float` (on), the sensor `air` (15 degrees), and the
//! virtual switch `boost`. The shed has the sensor `yard` (15 degrees). It is noon.

use solder_device_logic::controller::Role;
use solder_device_logic::{Blocked, Interlock, Level, OutputRules};

use super::{BoardPair, HALL, INPUT, SHED, failsafe, sensor};
use crate::time::secs;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Event {
    Restart,
    Crash,
    PowerCut,
    /// The board's store has lost the writes since the backup. The cluster has them, but is
    /// unreachable at first.
    LostWrites,
    /// The cluster's store goes back to the backup, in the same data directory.
    Salvage,
    Restore,
    RestoreOnNewCard,
}

const EVENTS: [Event; 7] = [
    Event::Restart,
    Event::Crash,
    Event::PowerCut,
    Event::LostWrites,
    Event::Salvage,
    Event::Restore,
    Event::RestoreOnNewCard,
];

const WARM: &str = "put rule/warm on while hall/air below 18 until 20";
const WARM_REMOTE: &str = "put rule/warm on while shed/yard below 18 until 20";
const WARM_AFTER_DELAY: &str = "put rule/warm on while hall/air below 18 until 20 for 20s";
const PAUSED: &str = "put rule/warm paused on while hall/air below 18 until 20";
const COOL: &str = "put rule/warm on while hall/air below 10 until 12";
const FLOAT: &str = "put rule/drain on while hall/float on";
const LID: &str = "put rule/drain on while hall/lid on";
const NO_FROST: &str = "put limit while hall/air above 4 until 2";
const NO_FROST_REMOTE: &str = "put limit while shed/yard above 4 until 2";
const CLOSED: &str = "put limit while hall/lid off";

/// The output's settings, its steps, and whether it is on after a restart, after a rewind on the
/// same card, and on a new card.
type Case = (&'static str, &'static [&'static str], [u8; 3]);

const CASES: &[Case] = &[
    // 1. It was asked to be off. A new card knows that only from the backup.
    ("", &[WARM, "backup", "put limit while hall/lid on"], [0, 0, 1]),
    ("", &[WARM, "backup", "off keep"], [0, 0, 1]),
    ("", &[WARM, "backup", "off for 1h"], [0, 0, 1]),
    ("", &[WARM, "backup", "off"], [0, 0, 1]),
    ("", &[WARM, "off", "backup"], [0, 0, 0]),
    ("", &[WARM_REMOTE, "off", "backup"], [0, 0, 0]),
    ("", &[WARM_AFTER_DELAY, "off", "backup"], [0, 0, 0]),
    ("", &[FLOAT, "backup", "off"], [0, 0, 1]),
    ("", &["put wire/hall/air below 18 until 20", "backup", "off"], [0, 0, 1]),
    ("longest-on, restore rules", &[FLOAT, "backup", "off"], [0, 0, 1]),
    ("longest-on, rest", &[WARM, "backup", "off"], [0, 0, 1]),
    ("", &[WARM, "backup", PAUSED], [0, 0, 1]),
    ("", &[WARM, "backup", "delete rule/warm"], [0, 0, 1]),
    ("", &[WARM, "backup", COOL], [0, 0, 1]),
    // 2. It is guarded by a safety setting.
    ("failsafe", &["on", "backup"], [1, 0, 0]),
    ("failsafe", &[WARM, "backup"], [1, 1, 1]),
    ("longest-on", &["on", "backup"], [0, 0, 0]),
    ("longest-on", &[FLOAT, "backup"], [0, 0, 0]),
    ("longest-on, initial on", &["backup"], [0, 0, 0]),
    ("longest-on, restore rules", &[FLOAT, "backup"], [1, 1, 1]),
    ("interlock", &["on", "backup"], [0, 0, 0]),
    ("pulse", &[FLOAT, "backup"], [0, 0, 0]),
    // 3. It has rules.
    ("", &[WARM, "backup"], [1, 1, 1]),
    ("", &[WARM_REMOTE, "backup"], [1, 1, 1]),
    ("", &[WARM, "backup", PAUSED, WARM], [1, 1, 1]),
    ("", &["put wire/hall/float follow", "backup"], [1, 1, 1]),
    ("", &[LID, "on", "backup"], [0, 0, 0]),
    ("", &[LID, "on keep", "backup"], [0, 0, 0]),
    ("", &["put wire/hall/lid follow", "on", "backup"], [0, 0, 0]),
    ("initial on, restore initial", &[COOL, "backup"], [0, 0, 0]),
    ("initial on, restore initial", &[WARM, "backup"], [1, 1, 1]),
    ("", &["put rule/boost on while hall/boost on", "boost", "backup"], [1, 1, 0]),
    // 4. It was on without a rule.
    ("", &["on", "backup"], [1, 1, 0]),
    ("", &["on", "backup", "off"], [0, 0, 0]),
    ("", &["on for 1h", "backup"], [0, 0, 0]),
    ("", &[NO_FROST, "on", "backup"], [0, 0, 0]),
    ("initial on", &["off", "backup"], [0, 0, 0]),
    // 5. Any other.
    ("", &["backup"], [0, 0, 0]),
    ("restore initial", &["on", "backup"], [0, 0, 0]),
    ("initial on", &["backup"], [1, 1, 1]),
    ("initial on", &[NO_FROST, "backup"], [1, 1, 1]),
    ("initial on", &[NO_FROST, "off", "backup"], [0, 0, 0]),
    ("initial on, restore initial", &["off", "backup"], [1, 1, 1]),
    ("initial on, restore initial", &[CLOSED, "backup"], [1, 1, 1]),
    ("initial on, restore initial", &[NO_FROST, "backup"], [1, 1, 1]),
    ("initial on, restore initial", &[NO_FROST_REMOTE, "backup"], [1, 1, 1]),
    ("initial on, restore initial", &["put limit while hall/lid on", "backup"], [0, 0, 0]),
];

fn parse_settings(text: &str) -> OutputRules {
    let mut settings = OutputRules::default();
    for setting in text.split_terminator(", ") {
        match setting {
            "failsafe" => settings.failsafe = failsafe(Level::OFF, secs(30)).failsafe,
            "longest-on" => settings.longest_on = Some(secs(86_400)),
            "rest" => settings.rest = Some(secs(10)),
            "interlock" => {
                settings.interlock = Some(Interlock { group: "motor".into(), pause: secs(0) });
            }
            "pulse" => settings.pulse = Some(secs(1)),
            "initial on" => settings.initial = Level::ON,
            "restore initial" => settings.is_restored = false,
            "restore rules" => {
                settings.is_restored = false;
                settings.follows_rules = true;
            }
            _ => panic!("unknown setting {setting:?}"),
        }
    }
    settings
}

/// Returns the boards after these steps, and the revision of the backup.
fn prepare(settings: &str, steps: &[&str]) -> (BoardPair, usize) {
    let mut pair = BoardPair::with_real_timeouts();
    pair.add(HALL, "pump", Role::Output(parse_settings(settings)));
    pair.add(HALL, "lid", INPUT);
    pair.add(HALL, "float", INPUT);
    pair.add(HALL, "air", sensor(secs(10)));
    pair.add_virtual_switch(HALL, "boost");
    pair.add(SHED, "yard", sensor(secs(10)));
    pair.hardware.levels.insert("float".into(), true);
    pair.set_reading("air", 15.0);
    pair.set_reading("yard", 15.0);
    pair.start_both();

    let mut backup = 0;
    for step in steps {
        match step.splitn(3, ' ').collect::<Vec<_>>()[..] {
            ["backup"] => backup = pair.store.history.len(),
            ["boost"] => pair.command(HALL, "boost", "on"),
            ["put", key, value] => pair.put(&format!("hall/pump/{key}"), value),
            ["delete", key] => pair.delete(&format!("hall/pump/{key}")),
            _ => pair.command(HALL, "pump", step),
        }
        pair.wait(secs(30));
    }
    (pair, backup)
}

/// Takes the hall through an event, and lets it run for two minutes.
fn start_after(pair: &mut BoardPair, event: Event, backup: usize) {
    match event {
        Event::Restart => pair.stop(HALL),
        Event::Crash => pair.crash(HALL),
        _ => pair.cut_power(HALL),
    }

    match event {
        Event::Restart | Event::Crash | Event::PowerCut => pair.start(HALL),
        Event::LostWrites => {
            pair.start_offline(HALL, &Vec::from_iter(pair.store.rows_at(backup).into_values()));
            pair.wait(secs(90));
            pair.connect(HALL);
        }
        Event::Salvage | Event::Restore | Event::RestoreOnNewCard => {
            pair.cut_power(SHED);
            pair.store.roll_back(backup);
            for board in &mut pair.boards {
                match event {
                    Event::Salvage => board.record.rewinds += 1,
                    Event::Restore => board.replace_directory(),
                    _ => board.replace_card(),
                }
            }
            pair.start_both();
        }
    }
    pair.wait(secs(120));
}

#[test]
fn every_start_follows_the_table() {
    let mut faults = Vec::new();
    for &(settings, steps, [after_restart, on_same_card, on_new_card]) in CASES {
        for event in EVENTS {
            let should_be_on = 1
                == match event {
                    Event::Salvage | Event::Restore => on_same_card,
                    Event::RestoreOnNewCard => on_new_card,
                    _ => after_restart,
                };

            let (mut pair, backup) = prepare(settings, steps);
            let on_count = pair.on_count("pump");
            for (start, event_of_start) in [("first", event), ("second", Event::PowerCut)] {
                start_after(&mut pair, event_of_start, backup);

                let has_come_on = pair.on_count("pump") > on_count;
                if pair.is_on("pump") != should_be_on || (has_come_on && !should_be_on) {
                    faults.push(format!("{settings:?} {steps:?}, {event:?}, {start} start"));
                }
            }
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

#[test]
fn plain_off_against_a_thermostat_lasts_for_its_hour() {
    let (mut pair, backup) = prepare("", &[WARM, "off"]);
    pair.wait(secs(40 * 60));

    start_after(&mut pair, Event::PowerCut, backup);

    assert!(!pair.is_on_after("pump", secs(16 * 60)));
    assert!(pair.is_on_after("pump", secs(2 * 60)));
}

#[test]
fn plain_off_outlasts_a_sensor_that_is_slow_to_return_but_not_a_real_change() {
    let (mut pair, backup) = prepare("", &[WARM, "off"]);
    pair.break_sensor("air");
    start_after(&mut pair, Event::Restart, backup);

    pair.set_reading("air", 15.0);
    assert!(!pair.is_on_after("pump", secs(60)));

    pair.set_reading("air", 22.0);
    pair.wait(secs(60));
    pair.set_reading("air", 15.0);
    assert!(pair.is_on_after("pump", secs(60)));
}

#[test]
fn revived_rule_is_paused_until_someone_resumes_it() {
    for withdrawal in [PAUSED, "delete rule/warm"] {
        let (mut pair, backup) = prepare("", &[WARM, "backup", withdrawal]);
        pair.set_reading("air", 22.0);
        start_after(&mut pair, Event::Restore, backup);

        pair.set_reading("air", 15.0);
        assert!(!pair.is_on_after("pump", secs(7200)));
        assert!(pair.store.text("devices/hall/pump/rule/warm").starts_with("paused "));
        assert_eq!(pair.kept(HALL, "pump").paused.len(), 1);

        pair.put("hall/pump/rule/warm", "on while hall/air below 18 until 20");
        start_after(&mut pair, Event::PowerCut, backup);
        assert!(pair.is_on("pump"));
    }
}

#[test]
fn hold_has_no_time_limit_and_is_reported() {
    let (mut pair, backup) = prepare("", &[WARM, "backup", COOL]);
    start_after(&mut pair, Event::Restore, backup);
    start_after(&mut pair, Event::Restart, backup);

    assert!(!pair.is_on_after("pump", secs(7200)));
    assert_eq!(pair.level_explanation("hall/pump").blocked, Some(Blocked::Rewind));

    pair.command(HALL, "pump", "auto");
    assert!(pair.is_on("pump"));
}

#[test]
fn switch_from_a_backup_counts_once_it_is_set_again() {
    let (mut pair, backup) =
        prepare("", &["put rule/boost on while hall/boost on", "boost", "backup"]);
    start_after(&mut pair, Event::RestoreOnNewCard, backup);
    assert_eq!(pair.store.text("devices/hall/boost"), "on");
    assert!(pair.kept(HALL, "boost").is_from_backup);

    pair.command(HALL, "boost", "on");
    assert!(pair.is_on_after("pump", secs(1)));
}

#[test]
fn output_that_was_on_and_stays_off_is_reported_until_the_next_command() {
    let cases: [(&str, &[&str]); 4] = [
        ("longest-on", &["on"]),
        ("", &["on for 1h"]),
        ("", &[NO_FROST, "on"]),
        ("", &[LID, "on"]),
    ];
    for (settings, steps) in cases {
        let (mut pair, backup) = prepare(settings, steps);
        for event in [Event::Restart, Event::PowerCut] {
            start_after(&mut pair, event, backup);

            assert!(pair.kept(HALL, "pump").is_cut_short, "{settings:?} {steps:?}, {event:?}");
            let report = serde_json::to_string(&pair.report("hall/pump")).unwrap();
            assert!(report.contains("a restart"), "{report}");
        }

        pair.command(HALL, "pump", "off");
        assert!(!pair.kept(HALL, "pump").is_cut_short);
    }
}

#[test]
fn wire_that_goes_off_without_its_input_goes_off_with_solder() {
    for (wire, stays_on) in
        [("follow if-unknown off", false), ("follow if-unknown hold", true), ("follow", true)]
    {
        for end in [BoardPair::stop, BoardPair::crash] {
            let (mut pair, _) = prepare("", &[&format!("put wire/hall/float {wire}")]);

            end(&mut pair, HALL);
            assert_eq!(pair.is_on("pump"), stays_on, "{wire}");

            pair.start(HALL);
            assert!(pair.is_on("pump"), "{wire}");
        }
    }
}
