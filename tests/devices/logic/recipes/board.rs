//! A board with a recipe's config. It is the board `hall` of a [`BoardPair`].

use std::collections::BTreeMap;
use std::fs;
use std::time::Duration;

use solder_config::{Flags, HostInfo, Sections, Settings};
use solder_device_logic::controller::Role;
use solder_device_logic::{EffectError, Level};
use solder_devices::Devices;
use solder_devices::settings::HasDevices as _;
use tempfile::TempDir;
use test_support::recipe::Recipe;

use super::commands;
use super::day::Event;
use super::expectation::Observation;
use crate::board_pair::{BoardPair, DRIVER_ERROR, HALL};
use crate::time::{BERLIN, calendar, unix_s};

/// The day is a Monday. At the manual's location, the sun rises at 08:16 and sets at 16:07.
const MIDNIGHT: &str = "2026-01-05T00:00+01:00";

pub(super) struct RecipeBoard<'a> {
    recipe: &'a Recipe,
    pair: BoardPair,
    is_running: bool,
    /// Whether the alert of each switch with `alert = true` is raised.
    alerts: BTreeMap<String, bool>,
    /// The revision of the store from which `alerts` was last updated.
    alerts_revision: usize,
}

impl RecipeBoard<'_> {
    pub(super) fn new(recipe: &Recipe) -> RecipeBoard<'_> {
        let settings =
            parse_config(&recipe.config).devices().cloned().expect("the recipe has devices");
        let mut pair = BoardPair::new();
        pair.calendar = calendar(BERLIN, "");
        pair.calendar.location = settings.location;
        pair.wall_clock_start_s = Some(unix_s(MIDNIGHT));

        let mut alerts = BTreeMap::new();
        for (name, device) in settings.devices {
            let spec = device.spec();
            if spec.alert {
                alerts.insert(name.clone(), false);
            }
            pair.boards[HALL].devices.insert(name, spec);
        }
        RecipeBoard { recipe, pair, is_running: false, alerts, alerts_revision: 0 }
    }

    pub(super) fn outputs(&self) -> impl Iterator<Item = &String> {
        let devices = self.pair.boards[HALL].devices.iter();
        devices
            .filter(|(_, spec)| matches!(spec.role, Role::Output(_) | Role::Program(_)))
            .map(|(name, _)| name)
    }

    /// Of a switch with `alert = true`, the owner sees only the alert.
    pub(super) fn observe(&self, output: &str) -> Observation {
        if let Some(&is_on) = self.alerts.get(output) {
            return Observation { is_on, on_count: 0 };
        }
        Observation { is_on: self.pair.is_on(output), on_count: self.pair.on_count(output) }
    }

    pub(super) fn run_until(&mut self, time: Duration) {
        self.pair.run_until(time);
        self.update_alerts();
    }

    pub(super) fn apply(&mut self, event: &Event) {
        match event {
            Event::Nothing => {}
            Event::Install => self.install(),
            Event::Command(line) => commands::run(&mut self.pair, &for_hall(self.recipe, line)),
            Event::RejectedCommand(line) => {
                commands::run_rejected(&mut self.pair, &for_hall(self.recipe, line));
            }
            Event::Input(name, level) => self.set_input(name, *level),
            Event::Reading(name, value) => self.pair.set_reading(name, *value),
            Event::DeviceFails(name) => self.break_device(name),
            Event::ClockFails => self.set_clock(None),
            Event::ClockRecovers => self.set_clock(Some(unix_s(MIDNIGHT))),
            Event::Stop => self.end_process(BoardPair::stop),
            Event::Crash => self.end_process(BoardPair::crash),
            Event::PowerCut => self.end_process(BoardPair::cut_power),
            Event::Start => self.start(),
        }
    }

    fn install(&mut self) {
        self.start();
        for line in &self.recipe.commands {
            commands::run(&mut self.pair, &for_hall(self.recipe, line));
        }
    }

    fn start(&mut self) {
        self.pair.start(HALL);
        self.is_running = true;
    }

    fn end_process(&mut self, end: fn(&mut BoardPair, usize)) {
        end(&mut self.pair, HALL);
        self.is_running = false;
    }

    fn set_clock(&mut self, midnight_s: Option<i64>) {
        self.pair.wall_clock_start_s = midnight_s;
        self.pair.run_until_idle();
    }

    fn set_input(&mut self, name: &str, level: Level) {
        let was_broken = self.pair.hardware.broken_inputs.remove(name);
        if self.is_running && !was_broken {
            self.pair.set_input(HALL, name, level);
        } else {
            // The controller reads the level when it opens the line again.
            self.pair.hardware.levels.insert(name.to_owned(), level.is_on());
        }
    }

    fn break_device(&mut self, name: &str) {
        if let Role::Sensor(_) = self.pair.boards[HALL].devices[name].role {
            self.pair.break_sensor(name);
            return;
        }

        self.pair.hardware.broken_inputs.insert(name.to_owned());
        self.pair.with_controller(HALL, |controller, now| {
            controller.line_lost(now, name, EffectError::new(DRIVER_ERROR));
        });
    }

    /// A report that says "on" raises an alert. Only a known "off" clears the alert.
    fn update_alerts(&mut self) {
        let revision = self.pair.store.history.len();
        if !self.is_running || revision == self.alerts_revision {
            return;
        }
        self.alerts_revision = revision;

        for (name, is_raised) in &mut self.alerts {
            let report = self.pair.report(&format!("hall/{name}"));
            match report.shown_state() {
                "on" => *is_raised = true,
                "off" => *is_raised = false,
                _ => {}
            }
        }
    }
}

/// Puts this board's name into a command, as the manual tells its readers to do.
fn for_hall(recipe: &Recipe, line: &str) -> String {
    line.trim_start_matches("solder ").replace(&format!("{}/", recipe.board()), "hall/")
}

fn parse_config(config: &str) -> Settings {
    let dir = TempDir::new().unwrap();
    let path = dir.path().join("solder.toml");
    fs::write(&path, config).unwrap();

    let flags = Flags::from_pairs([
        ("config-file", Some(path.display().to_string())),
        ("gpio", Some("simulated".to_owned())),
    ]);
    let host = HostInfo {
        environment: BTreeMap::new(),
        ..HostInfo::detect(Sections(&[&Devices])).unwrap()
    };
    solder_config::resolve(&flags, &host).unwrap_or_else(|error| panic!("{error}\n{config}"))
}
