//! Writes one command to a device's keys, and waits for its board to respond. `stored` says which
//! commands go this way.
//!
//! For example, the client `phone` switches on `hall/lamp`:
//!
//! 1. This server writes `on` to the device's key `set`, and `phone` to `asked`.
//! 2. The board `hall` claims the command by rewriting `set`, and acknowledges it in `reason`.
//! 3. The board publishes the result in `info`, which this server watches.
//!
//! If the board does not respond, this server withdraws the command by restoring the previous value
//! of `set`. `Delivery` lists the variations for presses, offline boards and a full store.

use std::future::pending;
use std::time::{Duration, Instant};

use futures_lite::future::or;
use solder_base::signal::{returning, sleep_until, within};
use solder_base::types::txn::{if_unchanged, put};
use solder_base::types::{Error, KeyRange, LeaseId, ReservePurpose, Revision, TxnRequest};
use solder_device_logic::remote::{Confirmation, NextStep, RemoteCommand, Withdrawal};
use solder_device_logic::{
    Command, DeviceRegistry, KeyPart, Level, Outcome, Report, StoredCommand,
};
use solder_event_loop::WatchStream;
use solder_member::into_events;

use super::withdraw::{withdraw_command, withdraw_press, withdraw_unconfirmed};
use super::{CommandRequest, CommandResult, Gateway, IfOffline, Ticket};
use crate::{CommandError, CommandReply, OfflineError, Rejection, ReplyState, Uncertainty};

/// If its server dies, a command expires after this time.
const LEASE_TTL: Duration = Duration::from_secs(20);

/// Each command that is given on the device's own board in the meantime can cost one retry.
const LATE_RETRIES_MAX: usize = 3;

/// A command that is about to be written to the keys of another board's device.
#[derive(Clone, Copy)]
pub(super) struct OutgoingCommand<'a> {
    pub(super) request: &'a CommandRequest,
    pub(super) payload: Payload,
    pub(super) delivery: Delivery,
    /// The write fails with `Rejection::Busy` unless `set` still has this revision.
    pub(super) follows: Option<Revision>,
    /// The write fails with `Rejection::Overtaken` if the device has had a command since.
    pub(super) ticket: Option<Ticket>,
    /// The command must be in the store by this time. `None`: it may arrive late.
    pub(super) expires_at: Option<Instant>,
}

/// The key that a command is written to, and its value.
#[derive(Clone, Copy)]
pub(super) enum Payload {
    Set(StoredCommand),
    Press(Level),
}

/// How a command is written to the keys.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Delivery {
    /// On a lease. The board claims the command and responds to it.
    Claimed,
    /// On a lease, but not claimed. This is for presses.
    Leased,
    /// Without a lease, and withdrawn if the board does not respond.
    Unleased,
    /// Without a lease, and left for the board if it does not respond.
    Queued,
    /// A command for the safe level while the store is full: without a lease, and never withdrawn.
    Reserved(ReservePurpose),
}

impl Delivery {
    /// Chooses the delivery for a board that is online. A line must stay an input, so that command
    /// gets no lease.
    pub(super) fn choose(request: &CommandRequest) -> Delivery {
        match (request.command, request.if_offline) {
            (Command::Input(_), IfOffline::Fail) => Delivery::Unleased,
            (Command::Input(_), IfOffline::Wait) => Delivery::Queued,
            _ => Delivery::Claimed,
        }
    }
}

impl<'a> OutgoingCommand<'a> {
    pub(super) fn new(
        registry: &DeviceRegistry,
        request: &'a CommandRequest,
        payload: Payload,
        delivery: Delivery,
    ) -> Self {
        let CommandRequest { device, command, .. } = request;
        let follows = (*command == Command::Toggle).then(|| registry.command_revision(device));
        let expires_at = request.deadline(registry);
        let ticket = request.ticket.filter(|_| matches!(payload, Payload::Set(_)));
        OutgoingCommand { request, payload, delivery, follows, ticket, expires_at }
    }

    /// A claimed command gets an outcome. The result of any other is inferred from the reported
    /// state.
    fn confirmation(&self) -> Confirmation {
        if self.delivery == Delivery::Claimed {
            Confirmation::Outcome
        } else {
            Confirmation::KnownState
        }
    }

    /// Returns the transaction that writes the command.
    fn txn(&self, lease: LeaseId) -> TxnRequest {
        let CommandRequest { device, sender, .. } = self.request;
        let put_part = |part, value: &str| put(device.key(&part), value, lease);
        let success = match self.payload {
            Payload::Set(command) => {
                vec![
                    put_part(KeyPart::Asked, &sender.name),
                    put_part(KeyPart::Set, &command.to_string()),
                ]
            }
            Payload::Press(level) => vec![put_part(KeyPart::Press, &level.to_string())],
        };

        let mut txn = match self.follows {
            Some(revision) => if_unchanged(device.key(&KeyPart::Set), revision, success),
            None => TxnRequest { success, ..TxnRequest::default() },
        };
        if let Some(ticket) = self.ticket {
            txn.compare.extend(ticket.conditions(device));
        }
        txn
    }
}

impl Gateway<'_> {
    /// Writes a command and waits for its result.
    pub(super) async fn send(&self, outgoing: OutgoingCommand<'_>) -> CommandResult {
        let mut result = self.try_send(&outgoing).await;
        // `Late` means that the board has dropped the command as possibly too old, for example
        // just after an outage. It has not executed the command, so another attempt is safe unless
        // the command has expired.
        for _ in 0..LATE_RETRIES_MAX {
            if !matches!(result, Ok((Outcome::Late, _))) {
                break;
            }
            result = self.try_send(&outgoing).await;
        }

        let (outcome, reply) = result?;
        reply.with_outcome(outcome)
    }

    /// Makes one attempt: writes the command, and then does what `RemoteCommand` decides. Returns
    /// the outcome of the command with the reply for a success.
    async fn try_send(
        &self,
        outgoing: &OutgoingCommand<'_>,
    ) -> Result<(Outcome, CommandReply), CommandError> {
        let OutgoingCommand { request, payload, delivery, .. } = *outgoing;
        let device = &request.device;
        let board = device.board.clone();
        let revision = self.write_command(outgoing).await?;

        let timeouts = self.cluster().call_timeouts();
        let (mut command, mut step) = match delivery {
            Delivery::Reserved(_) => RemoteCommand::safe(revision, timeouts),
            Delivery::Claimed if matches!(request.command, Command::Number(_)) => {
                RemoteCommand::number(revision, timeouts)
            }
            _ => RemoteCommand::new(revision, outgoing.confirmation(), timeouts),
        };
        let report_key = KeyRange::single(device.key(&KeyPart::Info));
        let mut reports = self.cluster().watch_after(report_key, revision).ok();

        loop {
            step = match step {
                NextStep::Wait(timeout) => {
                    let outcome = within(timeout, next_outcome(&command, &mut reports)).await;
                    if let Some(outcome) = outcome {
                        return Ok(outcome);
                    }
                    command.timed_out()
                }
                NextStep::Withdraw => {
                    let withdrawal = match payload {
                        Payload::Set(command) if delivery == Delivery::Queued => {
                            return Ok((Outcome::Done, CommandReply::waiting(command, board)));
                        }
                        Payload::Set(_) => withdraw_command(self.cluster(), device, revision).await,
                        Payload::Press(_) => withdraw_press(self.cluster(), device, revision).await,
                    };
                    command.withdrawn(withdrawal.unwrap_or(Withdrawal::Failed))
                }
                NextStep::ReportWithdrawn => {
                    // If this board's revisions were wrong, the withdrawal has succeeded only here.
                    // A repair since then has ended the watch.
                    if reports.is_some() && self.cluster().confirm_results().await.is_ok() {
                        let waited_s = timeouts.claim.as_secs();
                        return Err(OfflineError::Withdrawn { board, waited_s }.into());
                    }
                    NextStep::ReportUnconfirmed
                }
                NextStep::ReportUnconfirmed => return Err(Uncertainty::NoResponse { board }.into()),
            }
        }
    }

    /// Writes a command to the device's keys, and returns its revision.
    pub(super) async fn write_command(
        &self,
        outgoing: &OutgoingCommand<'_>,
    ) -> Result<Revision, CommandError> {
        let lease = match outgoing.delivery {
            Delivery::Claimed | Delivery::Leased => {
                self.cluster().ensure_lease(None, LEASE_TTL).await?
            }
            Delivery::Unleased | Delivery::Queued | Delivery::Reserved(_) => LeaseId::NONE,
        };

        outgoing.request.check_still_wanted(outgoing.expires_at)?;

        let txn = outgoing.txn(lease);
        let write = async {
            match outgoing.delivery {
                Delivery::Reserved(purpose) => self.cluster().txn_with_reserve(txn, purpose).await,
                _ => self.cluster().txn(txn).await,
            }
        };
        let expired = returning(sleep_until(outgoing.expires_at), Err(Error::Timeout));

        match or(write, expired).await {
            Ok(committed) if committed.succeeded => Ok(committed.revision),
            Ok(_) if outgoing.ticket.is_some() => Err(Rejection::Overtaken.into()),
            Ok(_) => Err(Rejection::Busy.into()),
            Err(
                error @ (Error::Timeout | Error::LeaderChanged | Error::NoLeader | Error::NotReady),
            ) => {
                if let Payload::Set(command) = outgoing.payload
                    && outgoing.delivery == Delivery::Claimed
                    && outgoing.expires_at.is_some()
                {
                    let device = &outgoing.request.device;
                    withdraw_unconfirmed(self.cluster(), device, &command.to_string(), lease).await;
                }
                Err(Uncertainty::UnconfirmedWrite(error).into())
            }
            Err(error) => Err(error.into()),
        }
    }
}

/// Waits for the report with the outcome of a command. It waits forever if the watch has failed, so
/// the command times out.
async fn next_outcome(
    command: &RemoteCommand,
    reports: &mut Option<WatchStream>,
) -> (Outcome, CommandReply) {
    while let Some(watch) = reports {
        let Ok(message) = watch.next().await else { break };
        let Some(events) = into_events(message.payload) else { break };

        for event in &events {
            if let Some(report) = Report::parse(&event.record.value)
                && let Some(outcome) = command.outcome_in(&report)
            {
                let state = ReplyState::Reported(report.state);
                let reply = CommandReply { state, is_replicated: true, control: report.control };
                return (outcome, reply);
            }
        }
    }

    *reports = None;
    pending().await
}
