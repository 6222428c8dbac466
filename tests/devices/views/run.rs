//! One run: random steps, and at quiet moments the judge.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::time::{Duration, Instant};
use std::{env, thread};

use fastrand::Rng;
use rustix::process::Signal;
use serde_json::Value;

use super::boards::{Answer, Boards, answer};
use super::broker::Broker;
use super::home_assistant;
use super::judge::judge;
use super::model::{BOARDS, BUTTONS, Kind, Model, OUTPUTS, Process, WIRED, full, other};
use super::view::{Page, View, expected};

/// By then the wires of a device with a new name have moved.
const MOVED: Duration = Duration::from_secs(5);

/// How long the views may take to agree: boards are elected, connected and heard again.
const SETTLED: Duration = Duration::from_secs(40);

/// The same if a board is away, which shows when its lease has ended.
const AWAY: Duration = Duration::from_secs(100);

/// Presses are this far apart, so that each is reported by itself.
const PRESS_EVERY: Duration = Duration::from_millis(1200);

/// So many steps may pass without a look at the views.
const UNSEEN_MAX: u32 = 5;

pub(crate) struct Run {
    seed: u64,
    rng: Rng,
    model: Model,
    boards: Boards,
    broker: Broker,
    /// The board that publishes at the broker.
    publisher: usize,
    pages: Vec<Page>,
    pressed: Option<Instant>,
    /// Its settings have changed since all views agreed.
    configured: Option<usize>,
    begun: Instant,
    story: String,
}

type Judged = Result<(), String>;

impl Run {
    pub(crate) fn new(seed: u64) -> Run {
        let mut rng = Rng::with_seed(seed);
        let (model, mut boards, broker) =
            (Model::of_three_boards(), Boards::start(), Broker::start());
        let publisher = rng.usize(0..BOARDS);
        for (at, board) in model.boards.iter().enumerate() {
            boards.configure(at, board, (at == publisher).then_some(broker.address));
            boards.cluster.stop(at);
            boards.cluster.spawn(at);
        }
        let pages = (0..BOARDS).map(|at| Page::open(&boards, at)).collect();
        let story = format!("seed {seed}; m{publisher} publishes at {}\n", broker.address);
        let (pressed, configured, begun) = (None, None, Instant::now());
        Run {
            seed,
            rng,
            model,
            boards,
            broker,
            publisher,
            pages,
            pressed,
            configured,
            begun,
            story,
        }
    }

    /// The error tells what has happened, and what each view said.
    pub(crate) fn go(mut self, steps: usize) -> Judged {
        let result = self.steps(steps);
        result.map_err(|why| {
            let logs =
                (0..BOARDS).map(|at| format!("\nm{at}: {}", self.boards.cluster.log_tail(at)));
            format!("{}\n{why}{}", self.story, logs.collect::<String>())
        })
    }

    fn steps(&mut self, steps: usize) -> Judged {
        self.settle()?;
        let mut unseen = 0;
        for _ in 0..steps {
            unseen += 1;
            self.step()?;
            if unseen >= UNSEEN_MAX || self.rng.u32(0..4) == 0 {
                // A look at a board that is away takes a minute.
                if self.rng.u32(0..4) > 0 {
                    self.revive();
                }
                self.settle()?;
                unseen = 0;
            }
        }
        self.revive();
        self.settle()
    }

    fn tell(&mut self, text: &str) {
        let line = format!("{:7.2} s  {text}", self.begun.elapsed().as_secs_f64());
        if env::var_os("TRACE").is_some() {
            println!("{} {line}", self.seed);
        }
        writeln!(self.story, "{line}").expect("memory");
    }

    fn step(&mut self) -> Judged {
        match self.rng.u32(0..100) {
            0..50 => self.command(),
            50..64 => self.press(),
            64..74 => self.rewire(),
            74..80 => self.change_settings(),
            80..85 => self.measure(),
            85..90 => self.break_board(),
            90..95 => self.break_under_command(),
            _ => self.change_broker(),
        }
    }

    /// Any board that runs.
    fn somewhere(&mut self) -> usize {
        let running = self.model.running();
        running[self.rng.usize(0..running.len())]
    }

    fn one_of(&mut self, names: &[String]) -> Option<String> {
        (!names.is_empty()).then(|| names[self.rng.usize(0..names.len())].clone())
    }

    /// Switches an output in one of all ways.
    fn command(&mut self) -> Judged {
        let (at, board) = (self.somewhere(), self.rng.usize(0..BOARDS));
        let names = self.model.names(board, Kind::is_switched);
        let Some(name) = self.one_of(&names) else { return Ok(()) };
        let is_on = self.rng.bool();
        let way = self.rng.u32(0..7);
        let kind = self.model.device(board, &name).kind;
        let level = match kind {
            Kind::Dimmer if self.rng.bool() => "40%",
            _ if is_on => "on",
            _ => "off",
        };
        let device = full(board, &name);
        match (way, kind.line()) {
            (0, Some(_)) => self.toggle(at, board, &name),
            (1, _) => {
                let answer = self.boards.put(at, &format!("/devices/{device}"), level);
                let state = match &answer {
                    Answer::Done(text) => {
                        serde_json::from_str(text).unwrap_or(Value::Null)["state"].clone()
                    }
                    _ => Value::Null,
                };
                let is_right = state == level || !matches!(answer, Answer::Done(_));
                self.commanded(
                    board,
                    &name,
                    level,
                    &format!("PUT /devices/{device} {level} at m{at}"),
                    answer,
                    is_right,
                )
            }
            (2, _) => {
                let answer = self.boards.put(at, &format!("/kv/devices/{device}/set"), level);
                self.commanded(
                    board,
                    &name,
                    level,
                    &format!("the key devices/{device}/set at m{at}: {level}"),
                    answer,
                    true,
                )
            }
            (3, _) => self.publish(board, &name, level),
            (4, Some(line)) if self.model.boards[board].process == Process::Runs || at != board => {
                let before = self.model.device(board, &name).states.clone();
                let written =
                    self.boards.pigpio(at, board).and_then(|mut pigpio| pigpio.write(line, is_on));
                let answer = match written {
                    Ok(0) => Answer::Done("0".to_owned()),
                    Ok(error) => Answer::Unknown(format!("error {error}")),
                    Err(error) => Answer::Unknown(error.to_string()),
                };
                self.commanded(
                    board,
                    &name,
                    level,
                    &format!("pigpio's protocol at m{at} writes {level} to {device}"),
                    answer,
                    true,
                )?;
                // The cluster learns of it after two seconds.
                self.model.device(board, &name).may_forget(before);
                Ok(())
            }
            (5, _) => {
                let answer =
                    self.boards.command(at, &["gpio", "set", &device, level, "--when-back"]);
                self.commanded(
                    board,
                    &name,
                    level,
                    &format!("gpio set {device} {level} --when-back at m{at}"),
                    answer,
                    true,
                )
            }
            _ => {
                let answer = self.boards.command(at, &["gpio", "set", &device, level]);
                let is_right = match &answer {
                    Answer::Done(text) => text.starts_with(&format!("{device} is {level}")),
                    _ => true,
                };
                self.commanded(
                    board,
                    &name,
                    level,
                    &format!("gpio set {device} {level} at m{at}"),
                    answer,
                    is_right,
                )
            }
        }
    }

    /// Notes what a command has led to. `is_right`: its answer fits it.
    fn commanded(
        &mut self,
        board: usize,
        name: &str,
        level: &str,
        what: &str,
        answer: Answer,
        is_right: bool,
    ) -> Judged {
        self.tell(&format!("{what}: {answer:?}"));
        let is_calm = self.model.is_calm;
        let device = self.model.device(board, name);
        match answer {
            Answer::Done(_) if is_right => device.is(level),
            Answer::Done(_) => return Err("this is the answer to another command".to_owned()),
            _ if is_calm => return Err("this failed although all boards were there".to_owned()),
            Answer::Refused(_) => {}
            Answer::Unknown(_) => device.may_be(level),
        }
        Ok(())
    }

    fn toggle(&mut self, at: usize, board: usize, name: &str) -> Judged {
        let device = full(board, name);
        let answer = self.boards.command(at, &["gpio", "set", &device, "toggle"]);
        let level = match &answer {
            Answer::Done(text) if text.starts_with(&format!("{device} is on")) => "on",
            Answer::Done(text) if text.starts_with(&format!("{device} is off")) => "off",
            Answer::Done(_) => "",
            _ => {
                self.model.device(board, name).may_be("off");
                "on"
            }
        };
        let before = self.model.device(board, name).clone();
        let is_right =
            !level.is_empty() && (!before.is_settled() || before.possible().contains(other(level)));
        self.commanded(
            board,
            name,
            level,
            &format!("gpio set {device} toggle at m{at}"),
            answer,
            is_right,
        )
    }

    /// Nothing answers to a message, so it must have an effect only if all is well.
    fn publish(&mut self, board: usize, name: &str, level: &str) -> Judged {
        let topic = format!("solder/{}/set", full(board, name));
        let sent = self.broker.publish(&topic, level, false);
        self.tell(&format!("the topic {topic}: {level}: {sent:?}"));
        let is_calm = self.model.is_calm;
        let device = self.model.device(board, name);
        if is_calm {
            device.becomes(BTreeSet::from([level.to_owned()]))
        } else {
            device.may_be(level)
        }
        Ok(())
    }

    fn press(&mut self) -> Judged {
        let (at, board) = (self.somewhere(), self.rng.usize(0..BOARDS));
        let button = full(board, &format!("button{}", BUTTONS[self.rng.usize(0..BUTTONS.len())]));
        if let Some(pressed) = self.pressed {
            thread::sleep(PRESS_EVERY.saturating_sub(pressed.elapsed()));
        }
        let answer = self.boards.command(at, &["gpio", "press", &button]);
        self.pressed = Some(Instant::now());
        self.tell(&format!("gpio press {button} at m{at}: {answer:?}"));
        let is_done = matches!(answer, Answer::Done(_));
        if self.model.is_calm && !is_done {
            return Err("this failed although all boards were there".to_owned());
        }
        self.model.pressed(&button, is_done);
        Ok(())
    }

    fn rewire(&mut self) -> Judged {
        if !self.model.has_majority() {
            return Ok(());
        }
        let at = self.somewhere();
        let known: Vec<(String, String)> = self.model.wires.keys().cloned().collect();
        let is_removed = !known.is_empty() && self.rng.u32(0..3) == 0;
        let (output, input, does) = if is_removed {
            let (output, input) = known[self.rng.usize(0..known.len())].clone();
            (output, input, "--remove")
        } else {
            let (of, from) = (self.rng.usize(0..BOARDS), self.rng.usize(0..BOARDS));
            let outputs = self.model.names(of, |kind| matches!(kind, Kind::Output { .. }));
            let button =
                full(from, &format!("button{}", BUTTONS[self.rng.usize(0..BUTTONS.len())]));
            let does = if self.rng.bool() { "--toggle" } else { "" };
            let Some(output) = self.one_of(&outputs) else { return Ok(()) };
            (full(of, &output), button, does)
        };
        let mut words = vec!["gpio", "wire", &input, &output];
        words.extend(Some(does).filter(|does| !does.is_empty()));
        // Nothing else writes it, so it is repeated until it is known to be there.
        let deadline = Instant::now() + SETTLED;
        let mut absent_since = None;
        loop {
            let answer = self.boards.command(at, &words);
            self.tell(&format!("{} at m{at}: {answer:?}", words.join(" ")));
            match answer {
                Answer::Done(_) => break,
                Answer::Unknown(text) | Answer::Refused(text) if text.contains("is not wired") => {
                    // A board that calls its output otherwise moves the wire soon after its start.
                    let since = *absent_since.get_or_insert_with(Instant::now);
                    if self.model.is_calm || since.elapsed() > MOVED {
                        break;
                    }
                    thread::sleep(Duration::from_millis(200));
                }
                _ if self.model.is_calm => {
                    return Err("this failed although all boards were there".to_owned());
                }
                _ if Instant::now() > deadline => return Err("this fails all the time".to_owned()),
                _ => thread::sleep(Duration::from_millis(200)),
            }
        }
        if does != "--remove" && self.pressed.is_some_and(|pressed| pressed.elapsed() < WIRED) {
            // The release may be reported after the wire is there.
            let (board, name) = Model::split(&output);
            if let Some(device) = self.model.boards[board].devices.get_mut(name) {
                ["on", "off"].into_iter().for_each(|state| device.may_be(state));
            }
        }
        if does.is_empty() {
            // A new follow wire takes the level of its button immediately.
            let (board, name) = Model::split(&output);
            self.model.boards[board]
                .devices
                .get_mut(name)
                .into_iter()
                .for_each(|device| device.may_be("off"));
        }
        match does {
            "--remove" => drop(self.model.wires.remove(&(output, input))),
            "" => self.model.wire(output, input, "follow"),
            _ => self.model.wire(output, input, "toggle"),
        }
        Ok(())
    }

    /// Adds, removes or renames a lamp in the settings of a board, and starts that anew.
    fn change_settings(&mut self) -> Judged {
        let board = self.somewhere();
        let names = self.model.names(board, |kind| matches!(kind, Kind::Output { .. }));
        let free: Vec<u32> = OUTPUTS
            .into_iter()
            .filter(|line| self.model.output_at(board, *line).is_none())
            .collect();
        let (choice, is_active_low) = (self.rng.u32(0..3), self.rng.bool());
        self.model.disturb();
        let what = match (choice, self.one_of(&names)) {
            (0, Some(name)) => {
                self.model.remove_output(board, &name);
                format!("removes {name}")
            }
            (1, Some(name)) => {
                let new = self.model.new_name();
                self.model.rename(board, &name, &new);
                format!("calls {name} {new}")
            }
            _ if free.is_empty() => return Ok(()),
            _ => {
                let line = free[self.rng.usize(0..free.len())];
                let again = if self.rng.bool() { self.model.add_again(board, line) } else { None };
                let name =
                    again.unwrap_or_else(|| self.model.add_output(board, line, is_active_low));
                format!("adds {name} at GPIO{line}")
            }
        };
        self.tell(&format!("the settings of m{board}: {what}; it starts anew"));
        self.configure(board);
        self.boards.cluster.stop(board);
        self.boards.cluster.spawn(board);
        self.configured = Some(board);
        Ok(())
    }

    /// If a board is lost before it has told of its new settings, the others go on showing what it
    /// had before.
    fn let_tell(&mut self, board: usize) -> Judged {
        if self.configured == Some(board) { self.settle() } else { Ok(()) }
    }

    fn configure(&mut self, board: usize) {
        let broker = (board == self.publisher).then_some(self.broker.address);
        self.boards.configure(board, &self.model.boards[board], broker);
    }

    /// Breaks or mends a sensor.
    fn measure(&mut self) -> Judged {
        let board = self.rng.usize(0..BOARDS);
        let (text, state) = match self.rng.u32(0..3) {
            0 => ("no answer".to_owned(), "failed".to_owned()),
            _ => {
                let number = self.rng.u32(10..30).to_string();
                (number.clone(), number)
            }
        };
        self.tell(&format!("the sensor of m{board} has {text:?}"));
        self.boards.measure(board, &text);
        self.model.device(board, "warm").is(&state);
        Ok(())
    }

    /// Kills or stops a board, or brings back those that are away. One always runs.
    fn break_board(&mut self) -> Judged {
        let (board, is_killed, is_over) = (self.somewhere(), self.rng.bool(), self.rng.bool());
        self.let_tell(board)?;
        match self.model.running().len() {
            BOARDS => self.lose(board, is_killed),
            2 if !is_over => self.lose(board, is_killed),
            _ => self.revive(),
        }
        Ok(())
    }

    fn lose(&mut self, board: usize, is_killed: bool) {
        self.model.disturb();
        if is_killed {
            self.boards.cluster.kill(board);
            self.tell(&format!("m{board} is killed"));
            self.model.boards[board].process = Process::Killed;
        } else {
            self.boards.cluster.signal(board, Signal::STOP);
            self.tell(&format!("m{board} is stopped"));
            self.model.boards[board].process = Process::Stopped;
        }
    }

    /// Loses a board while it obeys a command from another one.
    fn break_under_command(&mut self) -> Judged {
        let (board, is_killed, is_on) =
            (self.rng.usize(0..BOARDS), self.rng.bool(), self.rng.bool());
        let (at, delay) = ((board + self.rng.usize(1..BOARDS)) % BOARDS, self.rng.u64(0..150));
        let names = self.model.names(board, Kind::is_switched);
        let Some(name) = self.one_of(&names) else { return Ok(()) };
        self.revive();
        self.let_tell(board)?;
        let (device, level) = (full(board, &name), if is_on { "on" } else { "off" });
        let command = self.boards.begin(at, &["gpio", "set", &device, level]);
        thread::sleep(Duration::from_millis(delay));
        self.lose(board, is_killed);
        self.commanded(
            board,
            &name,
            level,
            &format!("meanwhile gpio set {device} {level} at m{at}"),
            answer(command),
            true,
        )
    }

    fn revive(&mut self) {
        for board in 0..BOARDS {
            match self.model.boards[board].process {
                Process::Runs => continue,
                Process::Killed => self.boards.cluster.spawn(board),
                Process::Stopped => self.boards.cluster.signal(board, Signal::CONT),
            }
            self.tell(&format!("m{board} is back"));
            self.model.boards[board].process = Process::Runs;
        }
    }

    /// Starts the broker anew, or lets another board publish, sometimes after the first one has
    /// died.
    fn change_broker(&mut self) -> Judged {
        let (next, choice) = (self.somewhere(), self.rng.u32(0..3));
        self.model.disturb();
        let before = self.publisher;
        if choice == 0 || next == before {
            self.tell("the broker starts anew");
            self.broker.restart();
            return Ok(());
        }
        self.publisher = next;
        self.tell(&format!("m{next} publishes in place of m{before}"));
        for board in [before, next] {
            self.configure(board);
            if self.model.boards[board].process == Process::Runs {
                self.model.disturb();
                if choice == 1 {
                    self.boards.cluster.kill(board)
                } else {
                    self.boards.cluster.stop(board)
                }
                self.boards.cluster.spawn(board);
            }
        }
        Ok(())
    }

    /// Lets the broker tell something else than all others. The error: the judge has not found
    /// that.
    pub(crate) fn notices_a_wrong_message(mut self) -> Judged {
        self.settle()?;
        self.broker.publish("solder/m0/dimmer", "on", true).map_err(|error| error.to_string())?;
        let account =
            judge(&expected(&self.model), &self.views()).expect_err("the broker is wrong");
        if account.starts_with("m0/dimmer must be off\n") && account.contains(": the broker\n") {
            Ok(())
        } else {
            Err(account)
        }
    }

    /// Waits until all views agree with each other and with the model.
    fn settle(&mut self) -> Judged {
        let is_whole = self.model.running().len() == BOARDS;
        let (begun, time) = (Instant::now(), if is_whole { SETTLED } else { AWAY });
        let expected = expected(&self.model);
        let truth = loop {
            let views = self.views();
            let judged = judge(&expected, &views).and_then(|_| {
                let all = [views, self.boards.slow_views(&self.model)].concat();
                judge(&expected, &all)
            });
            match judged {
                Ok(truth) => break truth,
                Err(account) if begun.elapsed() > time => {
                    self.tell(&format!("the views do not agree within {time:?}"));
                    return Err(account);
                }
                Err(_) => thread::sleep(Duration::from_millis(100)),
            }
        };
        self.tell(&format!("all views agree after {:.1} s", begun.elapsed().as_secs_f64()));
        self.learn(&truth);
        self.configured = None;
        self.model.is_calm = is_whole;
        Ok(())
    }

    fn views(&self) -> Vec<View> {
        let mut views = self.boards.views(&self.model, &self.pages);
        views.push(match self.model.boards[self.publisher].process {
            Process::Runs => self.broker.view(&self.model),
            _ => self.broker.without_publisher(),
        });
        // Without the publisher it shows everything as unavailable.
        let is_published = self.model.boards[self.publisher].process == Process::Runs;
        if is_published && home_assistant::script().is_some() {
            views.push(home_assistant::view(&self.model));
        }
        views
    }

    /// What was possible before is settled.
    fn learn(&mut self, truth: &BTreeMap<String, String>) {
        for (at, board) in self
            .model
            .boards
            .iter_mut()
            .enumerate()
            .filter(|(_, board)| board.process == Process::Runs)
        {
            for (name, device) in &mut board.devices {
                if let Some(state) = truth.get(&full(at, name)) {
                    device.settle(state);
                }
            }
        }
    }
}
