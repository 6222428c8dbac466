//! Sends the commands that cannot be calls through the device's keys:
//!
//! - A command that waits for an offline board.
//! - Any command for a board that takes no calls.
//! - `input`, because a board reads a free line's direction from `set` after a restart.
//! - A press of another board's simulated input, which its lease ends if this board dies.
//!
//! `solder_device_logic::remote` explains the protocol between the two boards. A
//! [reserve](solder_device_logic::reserves) lets a command put an output at its safe level even if
//! the store is full.

use std::time::{Duration, Instant};

use async_io::Timer;
use solder_base::types::{Backoff, Error};
use solder_device_logic::{Command, DeviceRegistry, Level, StoredCommand, UNKNOWN};

use super::delivery::{Delivery, OutgoingCommand, Payload};
use super::{CommandRequest, CommandResult, Gateway, IfOffline, Ticket, admission};
use crate::{CommandError, CommandReply, Rejection, ReplyState, Uncertainty};

/// The pauses of a toggle that waits until the board has taken an earlier command.
const TOGGLE_RETRY: Backoff = Backoff::new(Duration::from_millis(10), Duration::from_millis(200));

impl Gateway<'_> {
    /// Sends a command through the store. The key `set` holds only one command. Most commands
    /// replace a command that still waits there, but a toggle depends on it, and so waits its turn.
    pub(super) async fn send_in_turn(&self, request: &CommandRequest) -> CommandResult {
        let mut backoff = TOGGLE_RETRY;
        loop {
            let registry = self.read_current(&request.device).await?;
            let mut result = self.send_within_quota(&registry, request).await;
            if matches!(result, Err(CommandError::Cluster(Error::NoSpace))) {
                result = self.send_from_reserve(&registry, request).await;
            }

            let is_busy = matches!(result, Err(CommandError::Rejected(Rejection::Busy)));
            if !is_busy || Instant::now() >= request.expires_at() {
                return result;
            }
            Timer::after(backoff.next_pause()).await;
        }
    }

    /// Sends a command without using a reserve. With `IfOffline::Wait`, a command for a board that
    /// is offline or does not respond is left in `set`.
    async fn send_within_quota(
        &self,
        registry: &DeviceRegistry,
        request: &CommandRequest,
    ) -> CommandResult {
        self.admit(registry, request)?;

        let device = &request.device;
        let stored = match request.command {
            Command::Press(duration) => return self.send_press(registry, request, duration).await,
            Command::Action(action) => StoredCommand::Action(action),
            Command::Toggle => admission::stored_toggle(registry, request)?,
            Command::Input(bias) => StoredCommand::Input(bias),
            Command::Number(value) => StoredCommand::Number(value),
        };

        let mut ticket = request.ticket;
        if !admission::is_offline(registry, device) {
            let delivery = Delivery::choose(request);
            let outgoing = OutgoingCommand::new(registry, request, Payload::Set(stored), delivery);
            match self.send(outgoing).await {
                // The withdrawal has changed `set`, so the ticket is no longer good.
                Err(CommandError::Offline(_)) if request.if_offline == IfOffline::Wait => {
                    ticket = None;
                }
                result => return result,
            }
        }

        self.queue(registry, request, stored, ticket).await
    }

    /// Leaves a command in `set` until its board is back.
    pub(super) async fn queue(
        &self,
        registry: &DeviceRegistry,
        request: &CommandRequest,
        stored: StoredCommand,
        ticket: Option<Ticket>,
    ) -> CommandResult {
        // A board drops a toggle of unknown age, so a toggle waits as a level.
        let device = &request.device;
        let stored = match stored {
            StoredCommand::Toggle => {
                StoredCommand::Action(admission::toggle_action(registry, device)?)
            }
            stored => stored,
        };
        let queued =
            OutgoingCommand::new(registry, request, Payload::Set(stored), Delivery::Queued);
        self.write_command(&OutgoingCommand { follows: None, ticket, ..queued }).await?;
        Ok(CommandReply::waiting(stored, device.board.clone()))
    }

    /// Sends a command although the store is full. Fails unless it is for the safe level.
    async fn send_from_reserve(
        &self,
        registry: &DeviceRegistry,
        request: &CommandRequest,
    ) -> CommandResult {
        let (action, purpose) = admission::safe_action(registry, &request.device, request.command)
            .ok_or(Error::NoSpace)?;
        let payload = Payload::Set(StoredCommand::Action(action));
        let outgoing =
            OutgoingCommand::new(registry, request, payload, Delivery::Reserved(purpose));
        let mut reply = self.send(outgoing).await?;

        // A full store grants no leases. A board that has no lease for its reports confirms the
        // command, but does not publish the output's state.
        if let ReplyState::Reported(state) = &mut reply.state
            && state == UNKNOWN
        {
            *state = action.level().to_string();
        }
        Ok(reply)
    }

    /// Presses a simulated input of another board, and releases it after `duration`.
    async fn send_press(
        &self,
        registry: &DeviceRegistry,
        request: &CommandRequest,
        duration: Duration,
    ) -> CommandResult {
        let press =
            OutgoingCommand::new(registry, request, Payload::Press(Level::ON), Delivery::Leased);
        self.send(press).await?;
        Timer::after(duration).await;

        // The press has taken effect. Report any failure of the release as an unknown outcome,
        // because a client would repeat the whole press after an error of the cluster.
        let release =
            OutgoingCommand { payload: Payload::Press(Level::OFF), expires_at: None, ..press };
        self.send(release).await.map_err(|_| Uncertainty::UnconfirmedRelease.into())
    }
}
