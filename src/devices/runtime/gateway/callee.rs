//! Serves the [calls](solder_device_logic::call) of other boards. Once this board has caught up
//! with its caller, a call takes the path of a command that was given here.

use std::cell::{OnceCell, RefCell};
use std::future::ready;
use std::rc::Rc;
use std::time::{Duration, Instant};

use async_io::Timer;
use serde::{Deserialize, Serialize};
use solder_base::signal::within;
use solder_base::types::{Backoff, Revision};
use solder_device_logic::call::{Arrival, Call, CallLog, ClockReading};
use solder_device_logic::{Control, Failure, InvalidCommand, StoredCommand, token_of_client};

use super::{CommandResult, CommandSender, Gateway};
use crate::handle::{AgentHandle, CommandTimes, LocalCommand};
use crate::{CommandError, Rejection, Uncertainty, View};

/// The request is empty, and the response is a [`ClockReading`].
pub(super) const CLOCK_TOPIC: &str = "clock";

/// The request is a [`Call`], and the response is a [`CallResponse`].
pub(super) const COMMAND_TOPIC: &str = "command";

/// The pauses between the checks whether the agent has caught up. It usually has at the first check.
const CATCH_UP_RETRY: Backoff = Backoff::new(Duration::from_millis(1), Duration::from_millis(50));

#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum CallResponse {
    Done {
        state: String,
        is_replicated: bool,
        control: Option<Control>,
    },
    /// The command will never take effect.
    Failed(Failure),
    /// The command may have taken effect, or may still do so.
    Uncertain(Failure),
    Overtaken,
    /// The command could not start in time, and never will.
    Expired,
    /// The call has arrived before, and has no result yet.
    Running,
    /// See [`Arrival::Unknown`].
    Unknown,
}

impl From<CommandResult> for CallResponse {
    fn from(result: CommandResult) -> CallResponse {
        let reported = |error: &dyn ToString| Failure::Reported(error.to_string());
        match result {
            Ok(reply) => CallResponse::Done {
                state: reply.state.to_string(),
                is_replicated: reply.is_replicated,
                control: reply.control,
            },
            Err(CommandError::Rejected(Rejection::Device(failure))) => Self::Failed(failure),
            Err(CommandError::Rejected(Rejection::Overtaken)) => Self::Overtaken,
            Err(CommandError::Rejected(rejection)) => Self::Failed(reported(&rejection)),
            Err(CommandError::Unknown(Uncertainty::Device(failure))) => Self::Uncertain(failure),
            Err(error) => Self::Uncertain(reported(&error)),
        }
    }
}

/// The clock of this process, and the calls that it has received.
pub(crate) struct Calls {
    random: u64,
    started_at: Instant,
    log: RefCell<CallLog<Rc<OnceCell<CallResponse>>>>,
}

impl Calls {
    pub(crate) fn new() -> Calls {
        Calls { random: fastrand::u64(..), started_at: Instant::now(), log: RefCell::default() }
    }

    pub(super) fn clock(&self) -> ClockReading {
        ClockReading::new(self.random, self.uptime())
    }

    pub(super) fn uptime(&self) -> Duration {
        self.started_at.elapsed()
    }
}

impl View {
    /// Serves the calls of other boards for as long as this view exists.
    pub(crate) fn serve_calls(&self) {
        let topics = self.cluster().board_calls();

        let view = Rc::downgrade(&self.0);
        topics.serve_topic(CLOCK_TOPIC, move |(): ()| {
            ready(view.upgrade().map(|view| view.calls.clock()))
        });

        let view = Rc::downgrade(&self.0);
        topics.serve_topic(COMMAND_TOPIC, move |call: Call| {
            let view = view.upgrade().map(View);
            async move { Some(view?.gateway().receive(&call).await) }
        });
    }
}

impl Gateway<'_> {
    async fn receive(&self, call: &Call) -> CallResponse {
        let calls = &self.view.0.calls;
        let now = Instant::now();
        let arrival = calls.log.borrow_mut().receive(calls.clock(), call.id);

        match arrival {
            Arrival::First(age, result) => {
                let response = self.execute_call(call, now - age, now).await;
                result.get_or_init(|| response).clone()
            }
            Arrival::Repeated(result) => result.get().cloned().unwrap_or(CallResponse::Running),
            Arrival::Unknown => CallResponse::Unknown,
        }
    }

    /// The call was sent between `sent_at` and `arrived_at`.
    async fn execute_call(
        &self,
        call: &Call,
        sent_at: Instant,
        arrived_at: Instant,
    ) -> CallResponse {
        let Some(agent) = self.view.agent() else {
            return CallResponse::Failed(InvalidCommand::NoSuchDevice.into());
        };
        let command = match StoredCommand::parse(&call.command) {
            Ok(StoredCommand::Action(action)) => LocalCommand::Action(action),
            Ok(StoredCommand::Toggle) => LocalCommand::Toggle,
            Ok(StoredCommand::Number(value)) => LocalCommand::SharedNumber(value),
            Ok(StoredCommand::Input(_)) | Err(_) => {
                return CallResponse::Failed(InvalidCommand::UnknownCall.into());
            }
        };

        let time_left = || call.time_left.saturating_sub(sent_at.elapsed());
        let has_caught_up = within(time_left(), self.catch_up(agent, call)).await.is_some();
        if !has_caught_up || time_left().is_zero() {
            return CallResponse::Expired;
        }
        if token_of_client(&call.client).is_some_and(|it| !self.cluster().auth().is_token_valid(it))
        {
            return CallResponse::Failed(Failure::TokenEnded);
        }

        let given_at = sent_at.checked_sub(call.ticket_age.unwrap_or(call.age));
        let Some((given_at, received_at)) = given_at.zip(arrived_at.checked_sub(call.age)) else {
            return CallResponse::Overtaken;
        };
        let has_ticket = call.ticket_age.is_some();
        let expires_at = Instant::now() + time_left();
        let times = CommandTimes { given_at, has_ticket, received_at, expires_at };
        let sender = CommandSender { name: call.client.clone(), is_local: false };
        agent.execute(call.device.clone(), command, sender, times).await.into()
    }

    /// Waits until this board knows what its caller knew. That takes round trips, but no sync.
    async fn catch_up(&self, agent: &AgentHandle, call: &Call) {
        // A token may have been created or revoked a moment ago.
        let cluster = self.cluster();
        if token_of_client(&call.client).is_some() || call.follows > Some(cluster.revision()) {
            within(cluster.call_timeouts().quorum, cluster.read_barrier()).await;
        }

        let Some(revision) = call.follows else { return };
        let mut backoff = CATCH_UP_RETRY;
        while !has_acted_on(agent, call.device.clone(), revision).await {
            Timer::after(backoff.next_pause()).await;
        }
    }
}

/// Tells whether the keys up to this revision have had their effect on a device.
async fn has_acted_on(agent: &AgentHandle, name: String, revision: Revision) -> bool {
    let check = agent.call(move |agent, _| {
        agent.keys.delivered_revision() >= Some(revision)
            && agent.controller.has_acted_on_keys(&name)
    });
    check.await.unwrap_or(false)
}
