//! Damages one block of the database or WAL of a single board with devices.
//!
//! Its frost rule, a local "off" and `status` must work after every damage, and no backup may be
//! wrong. The board may wait for a person only if `solder recover` would lose more than
//! history too. `ROUNDS` sets the number of trials.

use std::collections::BTreeMap;
use std::fmt::Debug;

use fastrand::Rng;
use test_support::{Server, print_uncaptured, random, require, wait};

use super::card::{self, Card};
use super::devices::{COLD, WARM, set_temperature};
use super::fixture::{
    CARD_FAILING, DAMAGED, Keys, REPAIRED, SETTINGS_PREFIX, check_in_service, conditions,
    flush_settings, put_settings, read_local, settings,
};
use super::random_trials::{BoardState, EVENTS_PREFIX, Fault, Plan, Target};
use super::rechecks::RECHECK_FAILED;
use crate::cluster::helpers::requests::elements;
use crate::devices::fixture::{install_recording_relay, recorded_levels, set_config};

const CONFIG: &str = "
    name = 'shed'
    devices.temp = { sensor = '$DIR/temp', interval = '100ms' }
    devices.heater = { command = '$DIR/relay heater', failsafe = 'off', failsafe-after = 'never' }
    devices.lamp = { command = '$DIR/relay lamp' }
";

#[derive(Debug)]
enum Outcome {
    Harmless,
    Repaired,
    /// The WAL has lost its last block, which looks like a power cut during that write.
    LostLastWrite,
    /// Has the first kind of loss that a salvage reports.
    NeedsPerson(String),
}

struct Trial {
    plan: Plan,
    server: Server,
    card: Card,
    events: Keys,
    has_lost_last_write: bool,
}

impl Trial {
    fn start(plan: Plan) -> Trial {
        let mut server = Server::new();
        if plan.target == Target::Database {
            server.set_args(&["--flush-interval=100ms"]);
        }
        install_recording_relay(&server);
        set_temperature(&server, WARM);
        set_config(&mut server, CONFIG);
        server.start();

        server.cli().retry("gpio rule shed/heater control --while 'shed/temp below 20 until 21'");
        server.cli().retry("gpio set shed/lamp on");

        // The first round becomes history.
        let card = Card(server.data_dir());
        put_settings(server.address());
        flush_settings(server.address(), &card);
        put_settings(server.address());
        Trial { plan, server, card, events: Keys::new(), has_lost_last_write: false }
    }

    fn write_events(&mut self) {
        let mut client = self.server.client();
        for number in self.events.len()..self.events.len() + 10 {
            let key = format!("{EVENTS_PREFIX}{number:06}");
            let value = format!("event-{number}");
            client.put(key.as_bytes(), value.as_bytes()).unwrap();
            self.events.insert(key, value);
        }

        if self.plan.target == Target::Database {
            let (last, _) = self.events.last_key_value().unwrap();
            wait::until("a flush", || !card::find(&self.card.database(), last).is_empty());
        }
    }

    fn damage(&mut self, rng: &mut Rng) {
        self.write_events();
        let earlier = self.plan.read_target(&self.card);
        self.write_events();

        match self.plan.state {
            BoardState::Running => {}
            BoardState::Stopped => assert!(self.server.terminate().success()),
            BoardState::Killed => self.server.kill(),
        }
        self.plan.inject(&self.card, &earlier, rng);
    }

    /// Repeats an attempt, and restarts the server as systemd would. Only a crash may end it.
    #[track_caller]
    fn retry<T, E: Debug>(&mut self, attempt: impl Fn(&Server) -> Result<T, E>) -> T {
        wait::until_ok(wait::TIMEOUT, || {
            assert_eq!(self.server.exit_status().and_then(|status| status.code()), None);
            if !self.server.is_running() {
                self.server.spawn();
            }
            attempt(&self.server)
        })
    }

    /// Returns whether the board serves its keys.
    fn observe(&mut self) -> bool {
        self.retry(|server| conditions(server.address(), &[]));
        self.check_backup();

        let is_serving = self.retry(|server| match check_in_service(server.address()) {
            Ok(()) => Ok(true),
            Err(_) if waits_for_person(server) => Ok(false),
            Err(error) => Err(error),
        });
        if is_serving {
            let keys = self.retry(|server| read_local(server.address(), "house/"));
            self.check_keys(keys);
            self.retry(|server| server.client().put(b"tick", b"1"));
        }

        let status = self.server.cli().run("status");
        assert!(status.stdout.contains(if is_serving { "shed" } else { DAMAGED }), "{status:?}");
        self.check_devices();
        is_serving
    }

    fn check_backup(&mut self) {
        let dir = tempfile::tempdir().unwrap();
        let cli = self.server.cli().current_dir(&dir);
        if cli.run("backup backup.db").is_success() {
            let mut export = cli.json("export house/ --backup backup.db");
            self.check_keys(serde_json::from_value(export["keys"].take()).unwrap());
        }
    }

    fn check_keys(&mut self, mut keys: Keys) {
        assert_eq!(keys.split_off(SETTINGS_PREFIX), settings());

        let is_block_lost = self.plan.target == Target::Wal && self.plan.fault != Fault::FlippedBit;
        if keys != self.events && is_block_lost && !self.has_lost_last_write {
            self.has_lost_last_write = true;
            self.events.pop_last();
        }
        assert_eq!(keys, self.events);
    }

    fn check_devices(&mut self) {
        self.server.cli().retry("gpio set shed/lamp off");
        self.wait_for_level("lamp", "off");

        for (degrees, level) in [(COLD, "on"), (WARM, "off")] {
            set_temperature(&self.server, degrees);
            self.wait_for_level("heater", level);
        }
    }

    #[track_caller]
    fn wait_for_level(&mut self, output: &str, expected: &str) {
        self.retry(|server| match recorded_levels(server, output).pop() {
            Some(level) if level == expected => Ok(()),
            level => Err(format!("the {output} is {level:?}")),
        });
    }

    fn first_loss(&mut self) -> String {
        self.server.kill();
        let cli = self.server.cli().current_dir(self.server.dir());
        let data_dir = self.card.0.to_str().unwrap();
        let report = cli.json(["recover", "--dry-run", "--data-dir", data_dir]);

        let loss = elements(&report["losses"]).iter().find(|loss| loss["kind"] != "history");
        let loss = loss.expect("the board waits for a person only if it has lost current data");
        loss["kind"].as_str().unwrap().to_owned()
    }
}

fn waits_for_person(server: &Server) -> bool {
    let damage = conditions(server.address(), &[DAMAGED]).unwrap_or_default().pop();
    damage.is_some_and(|damage| {
        !damage.to_string().contains("keeps checking") || server.log().contains(RECHECK_FAILED)
    })
}

fn run_trial(seed: u64) -> (Target, Outcome) {
    let mut rng = Rng::with_seed(seed);
    let plan = Plan::random(&mut rng);
    let mut trial = Trial::start(plan);
    trial.damage(&mut rng);
    trial.observe();

    // A power cut reveals damage to the WAL, and shows that a repair is durable.
    trial.server.kill();
    let outcome = if !trial.observe() {
        Outcome::NeedsPerson(trial.first_loss())
    } else if trial.has_lost_last_write {
        Outcome::LostLastWrite
    } else if conditions(trial.server.address(), &[REPAIRED, CARD_FAILING]).unwrap().is_empty() {
        Outcome::Harmless
    } else {
        Outcome::Repaired
    };
    println!("SEED={seed} ROUNDS=1: {plan:?}: {outcome:?}");
    (plan.target, outcome)
}

#[test]
#[ignore = "slow"]
fn a_single_board_keeps_its_devices_and_needs_a_person_only_for_lost_data() {
    require::solder();
    let first_seed = random::seed();
    let trials = random::rounds(3, 3);

    let mut counts = BTreeMap::new();
    let mut need_person = 0;
    let count = |(target, outcome): (Target, Outcome)| {
        let label = if let Outcome::NeedsPerson(loss) = outcome {
            need_person += 1;
            format!("NeedsPerson: {loss}")
        } else {
            format!("{outcome:?}")
        };
        *counts.entry(format!("{target:?} {label}")).or_insert(0) += 1;
    };
    random::run_seeds(first_seed..first_seed + trials, |seed| Ok(run_trial(seed)), count);

    print_uncaptured(&format!(
        "random damage to one board: {need_person} of {trials} need a person"
    ));
    for (outcome, count) in counts {
        print_uncaptured(&format!("{count:5} {outcome}"));
    }
}
