//! One run of the random test. It applies each step to both the real boards and the model, and
//! every few steps waits until all views agree with the model.
//!
//! A run has three boards with simulated devices, and an MQTT broker. A *step* is a random command,
//! button press, config change or fault. The *model* tracks the states that each device may have. A
//! *view* is what one interface shows, such as `gpio list`, the web UI or the broker.

mod commands;
mod faults;
mod wires;

use std::time::{Duration, Instant};
use std::{env, thread};

use fastrand::Rng;

use super::cluster::DeviceCluster;
use super::compare::{AllowedStates, compare};
use super::model::{BOARDS, DeviceId, DeviceKind, Model};
use super::mosquitto::Mosquitto;
use super::view::{States, View};
use super::web_ui::WebUiClient;
use super::{home_assistant, interfaces};

/// How long the views may take to agree. That can include an election and reconnections.
const AGREEMENT_TIMEOUT: Duration = Duration::from_secs(40);

/// A board keeps the states of its devices in keys with a lease of 60 s. Other boards show it as
/// offline only after that lease has expired. This is those 60 s plus `AGREEMENT_TIMEOUT`.
const AGREEMENT_TIMEOUT_WITH_OFFLINE_BOARD: Duration = Duration::from_secs(100);

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The views are checked after at most this many steps.
const UNCHECKED_STEPS_MAX: u32 = 5;

const FAILED_WITHOUT_FAULT: &str = "the last step failed, although there was no fault";

/// An error describes how the boards have misbehaved.
type StepResult = Result<(), String>;

pub(super) struct Run {
    seed: u64,
    rng: Rng,
    model: Model,
    boards: DeviceCluster,
    pub(super) broker: Mosquitto,
    /// The board that publishes to the broker.
    publisher: usize,
    /// One for each board.
    web_uis: Vec<WebUiClient>,
    /// When a button was last pressed. The steps in `wires` use it to keep presses apart, and to
    /// tell whether a press may still affect a new wire.
    last_press: Option<Instant>,
    /// The last board whose config has changed since all views agreed. The steps in `faults` wait
    /// for agreement before they kill or pause that board.
    reconfigured_board: Option<usize>,
    /// The origin of the timestamps in `history`.
    start_time: Instant,
    /// One line for each event, for the failure message.
    history: String,
}

impl Run {
    pub(super) fn start(seed: u64) -> Run {
        let mut rng = Rng::with_seed(seed);
        let publisher = rng.usize(0..BOARDS);
        let mut run = Run {
            seed,
            rng,
            model: Model::new(),
            boards: DeviceCluster::start(),
            broker: Mosquitto::start(),
            publisher,
            web_uis: Vec::new(),
            last_press: None,
            reconfigured_board: None,
            start_time: Instant::now(),
            history: String::new(),
        };

        for board in 0..BOARDS {
            run.write_config(board);
            run.restart(board);
            run.web_uis.push(WebUiClient::open(run.boards.cluster.address(board)));
        }
        run.log(&format!("m{publisher} publishes to {}", run.broker.address));
        run
    }

    /// Performs the steps. An error includes the history of the run and the boards' logs.
    pub(super) fn execute(mut self, steps: usize) -> StepResult {
        self.run_steps(steps).map_err(|error| {
            let logs = self.boards.cluster.log_tails();
            format!("STEPS={steps}\n{}\n{error}\n{logs}", self.history)
        })
    }

    fn run_steps(&mut self, steps: usize) -> StepResult {
        self.wait_until_views_agree()?;

        let mut unchecked_steps = 0;
        for _ in 0..steps {
            self.random_step()?;
            unchecked_steps += 1;

            if unchecked_steps >= UNCHECKED_STEPS_MAX || self.one_in(4) {
                // A check with an offline board takes a minute, so it is rare.
                let leaves_boards_offline = self.one_in(4);
                if !leaves_boards_offline {
                    self.recover_all_boards();
                }
                self.wait_until_views_agree()?;
                unchecked_steps = 0;
            }
        }

        self.recover_all_boards();
        self.wait_until_views_agree()
    }

    fn random_step(&mut self) -> StepResult {
        // The width of each range is the step's probability in percent.
        match self.rng.u32(0..100) {
            0..50 => self.switch_output()?,
            50..64 => self.press_button()?,
            64..74 => self.change_wire()?,
            74..80 => self.change_config(),
            80..85 => self.change_sensor(),
            85..90 => self.fail_or_recover_board()?,
            90..95 => self.fail_board_during_command()?,
            _ => self.restart_broker_or_change_publisher(),
        }
        Ok(())
    }
}

/// Checking the views.
impl Run {
    pub(super) fn wait_until_views_agree(&mut self) -> StepResult {
        let timeout = match self.model.running_boards().len() {
            BOARDS => AGREEMENT_TIMEOUT,
            _ => AGREEMENT_TIMEOUT_WITH_OFFLINE_BOARD,
        };
        self.model.record_unknown_inputs();
        // The model allows the result of an unanswered command only for a limited time. Ask it
        // once, so that a state that is allowed now stays allowed while the views catch up.
        let allowed = self.model.allowed_states();

        // `wait::until_ok` would panic, but a failure must return with the run's history.
        let start = Instant::now();
        let agreed = loop {
            match self.compare_views_with(&allowed) {
                Ok(agreed) => break agreed,
                Err(differences) if start.elapsed() > timeout => {
                    self.log(&format!("the views do not agree within {timeout:?}"));
                    return Err(differences);
                }
                Err(_) => thread::sleep(POLL_INTERVAL),
            }
        };

        self.log(&format!("all views agree after {:.1?}", start.elapsed()));
        self.model.record_agreement(&agreed);
        self.reconfigured_board = None;
        Ok(())
    }

    /// Compares the views with the model once.
    pub(super) fn compare_views(&self) -> Result<States, String> {
        self.compare_views_with(&self.model.allowed_states())
    }

    fn compare_views_with(&self, allowed: &AllowedStates) -> Result<States, String> {
        let mut views = interfaces::fast_views(&self.boards, &self.model, &self.web_uis);
        views.extend(self.mqtt_views());
        compare(allowed, &views)?;

        // The slow views are worth reading only once the others agree.
        views.extend(interfaces::slow_views(&self.boards, &self.model));
        compare(allowed, &views)
    }

    fn mqtt_views(&self) -> Vec<View> {
        // Without a publisher, the states at the broker are out of date. The broker must then only
        // show that the publisher is offline.
        if !self.model.is_running(self.publisher) {
            return vec![self.broker.view_without_publisher()];
        }
        let mut views = vec![self.broker.view()];
        if home_assistant::is_enabled() {
            views.push(home_assistant::view(&self.model));
        }
        views
    }
}

/// Helpers for the steps.
impl Run {
    fn log(&mut self, event: &str) {
        let line = format!("{:7.2} s  {event}\n", self.start_time.elapsed().as_secs_f64());
        if env::var_os("TRACE").is_some() {
            print!("{} {line}", self.seed);
        }
        self.history += &line;
    }

    fn one_in(&mut self, chances: u32) -> bool {
        self.rng.u32(0..chances) == 0
    }

    fn pick<T: Clone>(&mut self, items: &[T]) -> T {
        items[self.rng.usize(0..items.len())].clone()
    }

    fn pick_board(&mut self) -> usize {
        self.rng.usize(0..BOARDS)
    }

    fn pick_running_board(&mut self) -> usize {
        self.pick(&self.model.running_boards())
    }

    /// Returns `None` if the board has no matching device.
    fn pick_device(&mut self, board: usize, matches: fn(DeviceKind) -> bool) -> Option<DeviceId> {
        let devices = self.model.devices(board, matches);
        if devices.is_empty() { None } else { Some(self.pick(&devices)) }
    }

    /// Writes the config for a board's next start, with the devices in the model.
    fn write_config(&mut self, board: usize) {
        let broker = (board == self.publisher).then_some(self.broker.address);
        self.boards.configure(board, &self.model.boards[board], broker);
    }

    /// Stops a board cleanly and starts it. The next step does not wait until the board is ready.
    fn restart(&mut self, board: usize) {
        self.boards.cluster.stop(board);
        self.boards.cluster.spawn(board);
    }
}
