//! Sends a command to another board as a [call](solder_device_logic::call), and waits for its
//! result. `callee` is the other side.

use std::future::pending;
use std::time::{Duration, Instant};

use async_io::Timer;
use futures_lite::future::or;
use solder_base::signal::within;
use solder_base::types::{Backoff, NodeId};
use solder_device_logic::call::{CALL_TIMEOUT, Call, CallId, ClockReading};
use solder_device_logic::{DeviceRegistry, Failure, StoredCommand};
use solder_replica::BoardCallError;

use super::callee::{CLOCK_TOPIC, COMMAND_TOPIC, CallResponse};
use super::{CommandRequest, CommandResult, Gateway};
use crate::{CommandReply, OfflineError, Rejection, ReplyState, Uncertainty};

/// The pauses between the requests for the clock of a board that is starting or reconnecting.
const CLOCK_RETRY: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_millis(400));

/// How often a call without a result is sent again, in case a message was lost.
const REPEAT_INTERVAL: Duration = Duration::from_secs(1);

impl Gateway<'_> {
    /// Returns `None` if the device's board takes no calls. `registry` must be current.
    pub(super) async fn call(
        &self,
        registry: &DeviceRegistry,
        request: &CommandRequest,
        command: StoredCommand,
    ) -> Option<CommandResult> {
        let device = &request.device;
        let member = self.member_of(registry, &device.board)?;
        let timeout = self.cluster().call_timeouts().claim;
        let board = device.board.clone();
        let offline = OfflineError::Withdrawn { board, waited_s: timeout.as_secs() };

        // Only an earlier command can delay the safe level.
        let is_urgent = request.command.makes_safe(registry.safe_level(device))
            && registry.waiting_command(device).is_none();
        let follows = (!is_urgent).then(|| self.cluster().revision());

        let gives_up_at = Instant::now() + timeout;
        let clock = match within(timeout, self.wait_for_clock(member, timeout)).await {
            Some(clock) => clock?,
            None => return Some(Err(offline.into())),
        };

        let expires_at = request.deadline(registry);
        if let Err(rejection) = request.check_still_wanted(expires_at) {
            return Some(Err(rejection.into()));
        }
        let expires_at = expires_at.map_or(gives_up_at, |at| at.min(gives_up_at));
        let issued_at = request.ticket.and_then(|ticket| ticket.issued_at);
        let call = Call {
            id: CallId { sent_at: clock.now(), random: fastrand::u64(..) },
            device: device.name.clone(),
            command: command.to_string(),
            client: request.sender.name.clone(),
            age: request.received_at.elapsed(),
            ticket_age: issued_at.map(|at| at.elapsed()),
            time_left: expires_at.saturating_duration_since(Instant::now()),
            follows,
        };

        Some(match self.wait_for_result(member, &call).await {
            CallResponse::Done { state, is_replicated, control } => {
                Ok(CommandReply { state: ReplyState::Reported(state), is_replicated, control })
            }
            CallResponse::Failed(failure) => Err(Rejection::Device(failure).into()),
            CallResponse::Uncertain(failure) => Err(Uncertainty::Device(failure).into()),
            CallResponse::Overtaken => Err(Rejection::Overtaken.into()),
            CallResponse::Expired if expires_at < gives_up_at => Err(Rejection::Late.into()),
            CallResponse::Expired => Err(offline.into()),
            CallResponse::Running => Err(Uncertainty::Device(Failure::StillWaiting).into()),
            CallResponse::Unknown => {
                Err(Uncertainty::NoResponse { board: device.board.clone() }.into())
            }
        })
    }

    /// A board that has joined again shares its name with the member that it was before. Its list
    /// tells them apart.
    fn member_of(&self, registry: &DeviceRegistry, board: &str) -> Option<NodeId> {
        let is_listed =
            |id: &NodeId| registry.list(board).is_some_and(|list| list.member == id.to_string());
        let members = self.cluster().named_members().into_iter();
        members.filter(|(_, name)| name == board).map(|(id, _)| id).max_by_key(is_listed)
    }

    pub(super) async fn read_clock(
        &self,
        member: NodeId,
        timeout: Duration,
    ) -> Result<ClockReading, BoardCallError> {
        self.cluster().board_calls().call_topic(member, CLOCK_TOPIC, (), timeout).await
    }

    /// Asks until the member responds. Returns `None` if it takes no calls.
    async fn wait_for_clock(&self, member: NodeId, timeout: Duration) -> Option<ClockReading> {
        let mut backoff = CLOCK_RETRY;
        loop {
            // A request is lost if the board restarts, so one request does not get all the time.
            match self.read_clock(member, timeout / 2).await {
                Ok(clock) => return Some(clock),
                Err(BoardCallError::Unsupported) => return None,
                Err(_) => Timer::after(backoff.next_pause()).await,
            };
        }
    }

    /// Sends a call, and repeats it until it has a result. Gives up if the board has been silent for
    /// so long that the call has expired.
    async fn wait_for_result(&self, member: NodeId, call: &Call) -> CallResponse {
        let timeouts = self.cluster().call_timeouts();
        let send =
            |timeout| self.cluster().board_calls().call_topic(member, COMMAND_TOPIC, call, timeout);

        let first = async {
            match send(CALL_TIMEOUT).await {
                Ok(CallResponse::Running) | Err(_) => pending().await,
                Ok(response) => response,
            }
        };
        let repetitions = async {
            let mut heard_at = Instant::now();
            while heard_at.elapsed() < timeouts.claim {
                Timer::after(REPEAT_INTERVAL).await;
                match send(timeouts.board_call).await {
                    Ok(CallResponse::Running) => heard_at = Instant::now(),
                    Ok(response) => return response,
                    Err(_) => {}
                }
            }
            CallResponse::Unknown
        };
        within(CALL_TIMEOUT, or(first, repetitions)).await.unwrap_or(CallResponse::Running)
    }
}
