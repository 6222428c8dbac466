//! Runs each recipe of `docs/use/automations.md` through a simulated day.
//!
//! The config and the commands come from the manual. The file with the recipe's anchor in `days/`
//! lists what happens during the day, and which levels the owner expects. [`day`] describes the
//! format. The test compares all outputs with those levels once a second.
//!
//! Write a day from what the owner would want, and do not copy it from a run.

mod board;
mod commands;
mod day;
mod expectation;

use std::collections::BTreeMap;

use test_support::recipe::Recipe;

use self::board::RecipeBoard;
use self::day::{Event, read_day};
use self::expectation::Expectation;
use crate::time::secs;

const DAY_S: u64 = 86_400;

#[test]
fn every_recipe_does_what_its_owner_expects_all_day() {
    let mut failures = Vec::new();
    for recipe in Recipe::all() {
        failures.extend(run_day(&recipe, &recipe.anchor));
    }
    assert!(failures.is_empty(), "{failures:#?}");
}

#[test]
fn command_ends_if_a_window_has_changed_during_an_outage() {
    for anchor in ["dusk-lamp", "holiday-mode"] {
        let failures = run_day(&Recipe::read(anchor), &format!("{anchor}.outage"));
        assert!(failures.is_empty(), "{failures:#?}");
    }
}

#[test]
fn every_day_has_a_command_a_timer_a_pause_a_restart_and_a_failure() {
    for recipe in Recipe::all() {
        let steps = read_day(&recipe.anchor);
        let require = |what: &str, is_match: fn(&Event) -> bool| {
            let is_found = steps.iter().any(|step| is_match(&step.event));
            assert!(is_found, "the day of {} lacks {what}", recipe.anchor);
        };

        require("a manual command", |event| {
            event.command().is_some_and(|line| line.ends_with(" on") || line.ends_with(" off"))
        });
        require("a timer", |event| event.command().is_some_and(|line| line.contains("--for")));
        require("a pause", |event| event.command().is_some_and(|line| line.contains("--pause")));
        require("a restart", |event| matches!(event, Event::Start));
        require("a failure", |event| matches!(event, Event::DeviceFails(_) | Event::ClockFails));
    }
}

/// Returns a message for each difference from what the owner expects.
fn run_day(recipe: &Recipe, day: &str) -> Vec<String> {
    let mut board = RecipeBoard::new(recipe);
    let mut steps = read_day(day).into_iter().peekable();
    let mut outputs: BTreeMap<String, Expectation> =
        board.outputs().map(|name| (name.clone(), Expectation::default())).collect();

    for now in (0..DAY_S).map(secs) {
        board.run_until(now);
        while let Some(step) = steps.next_if(|step| step.time == now) {
            board.apply(&step.event);
            for (name, is_on) in &step.levels {
                let output = outputs.get_mut(name).expect("the recipe has this output");
                output.change_to(now, *is_on, step.allowed_delay);
            }
        }

        for (name, output) in &mut outputs {
            output.compare(now, board.observe(name));
        }
    }
    assert!(steps.next().is_none(), "the steps of {day} are out of order");

    let mut failures = Vec::new();
    for (name, output) in outputs {
        failures.extend(output.failures().iter().map(|failure| format!("{day}: {name} {failure}")));
    }
    failures
}
