//! How other parts of this process use the devices: requests to the agent, which carries out each at once.

use std::{cell::Cell, collections::BTreeMap, rc::Rc, time::Duration};

use smol::channel::{Receiver, Sender, bounded};

use super::agent::Agent;
use crate::{
    device::{Action, Answer, Bias, Level, Report},
    signal::within,
    types::Error,
};

/// Requests that wait. Each client waits for its answer, so these are as many as clients at one moment.
const REQUESTS_MAX: usize = 64;

/// How long a shutdown waits for programs and files. systemd kills the process after 90 s.
const STOP_TIMEOUT: Duration = Duration::from_secs(45);

/// What the agent is to do. It passes the time.
pub(super) type Request = Box<dyn FnOnce(&mut Agent, Duration)>;

/// What gives a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Client {
    /// As `State::by` names it.
    pub name: String,
    /// It runs on this board.
    pub is_here: bool,
}

/// A command for a device of this board, given on this board.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Order {
    Act(Action),
    Toggle,
    /// Presses a simulated input, or ends that.
    Press(bool),
}

/// What a device has after a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Done {
    pub state: String,
    /// The cluster has the new state. Otherwise the board has saved it locally, and syncs it later.
    pub is_shared: bool,
}

impl Done {
    /// Turns the answer of a board into the result for a client.
    pub(super) fn unless(self, answer: Answer) -> Result<Done, Failure> {
        match answer {
            Answer::Done => Ok(self),
            Answer::Unknown(reason) => Err(Failure::unknown(&reason)),
            failed => Err(Failure::Device(failed.error().unwrap_or_default().to_owned())),
        }
    }
}

/// Why a command did not succeed.
#[derive(Clone, Debug, PartialEq, Eq, derive_more::From)]
pub enum Failure {
    /// The device cannot do it. The command will never take effect.
    Device(String),
    /// The board does not respond. The text tells what happened to the command.
    Away(String),
    /// The command may have taken effect, or may still do so.
    Unknown(String),
    #[from]
    Cluster(Error),
}

impl Failure {
    pub(super) fn unknown(reason: &str) -> Failure {
        Failure::Unknown(format!("the outcome is unknown: {reason}. Check the device with `solder gpio get`"))
    }
}

/// What programs do with a line by its number, as `GPIO17` is 17.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PinCall {
    /// 1: the settings keep it an output.
    MakeInput(u32),
    MakeOutput(u32),
    /// 1: it is an output.
    IsOutput(u32),
    Pull(u32, Bias),
    /// Ignores changes that last for less than this many microseconds.
    Filter(u32, u32),
    /// 1: it is on.
    Read(u32),
    Write(u32, Level),
    /// All that are on, as `Levels`.
    Levels,
    /// Pulses that take this share of the period.
    SetShare(u32, Level),
    /// That share in millionths.
    Share(u32),
    /// Pulses of this length for a servo. Zero ends them.
    SetServo(u32, Duration),
    /// Their length in microseconds.
    Servo(u32),
    /// The frequency of `SetShare` in hertz. The answer is the one that the line has now.
    SetFrequency(u32, u32),
    Frequency(u32),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PinError {
    /// The board has no such line.
    Missing,
    /// Another program has the line, or the settings do not allow this, or it has no levels between off and on.
    Refused,
    /// The line has no pulses of this kind.
    NoPulses,
}

/// The levels of the first 32 lines: bit 17 is GPIO17. Lines that are no devices have zeros.
pub type Levels = u32;

/// What the reports of this board have written into the log since its start, and what they may write in a day.
#[derive(Clone, Copy, Debug, Default)]
pub struct Reported {
    pub bytes: u64,
    pub bytes_a_day: u64,
}

/// The receiving end of a `Handle`.
pub struct Requests {
    pub(super) receiver: Receiver<Request>,
    pub(super) reported: Rc<Cell<Reported>>,
}

#[derive(Clone)]
pub struct Handle {
    requests: Sender<Request>,
    reported: Rc<Cell<Reported>>,
}

impl Handle {
    pub fn new(bytes_a_day: u64) -> (Handle, Requests) {
        let (requests, receiver) = bounded(REQUESTS_MAX);
        let reported = Rc::new(Cell::new(Reported { bytes: 0, bytes_a_day }));
        (Handle { requests, reported: reported.clone() }, Requests { receiver, reported })
    }

    /// Executes a command for a device of this board, with or without a quorum. It succeeds once the hardware has the level, and the
    /// command would survive a power cut.
    pub async fn order(&self, name: &str, order: Order, by: &Client) -> Result<Done, Failure> {
        let (name, by) = (name.to_owned(), by.clone());
        let order = move |agent: &mut Agent, now, reply| agent.order(now, &name, order, &by, reply);
        let done = self.begin(1, order).await.recv().await;
        done.unwrap_or_else(|_| Err(Failure::unknown("Solder is shutting down")))
    }

    /// Rejects further commands, and waits until the outputs that need it are at their safe level.
    pub async fn stop(&self) {
        let stopped = async { _ = self.begin(1, |agent, _, stopped| agent.stop(stopped)).await.recv().await };
        if within(STOP_TIMEOUT, stopped).await.is_none() {
            log::error!("stopping, although some outputs have not confirmed their safe level");
        }
    }

    /// The devices as they are at this moment, whether the cluster knows it or not.
    pub async fn reports(&self) -> BTreeMap<String, Report> {
        self.ask(|agent, now| agent.controller.reports(now)).await.unwrap_or_default()
    }

    /// Is told whenever `reports` has something new, but not what.
    pub async fn changes(&self) -> Receiver<()> {
        self.begin(1, |agent, _, follower| agent.follow(follower)).await
    }

    pub async fn pin(&self, call: PinCall) -> Result<u32, PinError> {
        self.ask(move |agent, now| agent.pin(now, call)).await.unwrap_or(Err(PinError::Refused))
    }

    /// Tells of all changes from now on. One that does not keep up misses the oldest.
    pub async fn listen(&self, changes_max: usize) -> Receiver<Levels> {
        let begin = |agent: &mut Agent, _, listener: Sender<Levels>| {
            let _ = listener.try_send(agent.pins.levels);
            agent.pins.listeners.push(listener);
        };
        self.begin(changes_max, begin).await
    }

    pub fn reported(&self) -> Reported {
        self.reported.get()
    }

    /// `None`: the agent has ended.
    async fn ask<T: 'static>(&self, work: impl FnOnce(&mut Agent, Duration) -> T + 'static) -> Option<T> {
        let answer = |agent: &mut Agent, now, reply: Sender<T>| _ = reply.try_send(work(agent, now));
        self.begin(1, answer).await.recv().await.ok()
    }

    /// Gives the agent the other end of a channel, which is closed once the agent has ended.
    async fn begin<T: 'static>(
        &self,
        values_max: usize,
        work: impl FnOnce(&mut Agent, Duration, Sender<T>) + 'static,
    ) -> Receiver<T> {
        let (sender, receiver) = bounded(values_max);
        let _ = self.requests.send(Box::new(|agent, now| work(agent, now, sender))).await;
        receiver
    }
}
