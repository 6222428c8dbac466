//! Sends a device command, so that it takes effect at most once, and never after a later command.
//!
//! 1. Ask a board for a *ticket*, which records the present moment. That has no effect, so it fails
//!    over like any read, and finds a board that responds.
//! 2. Send the command with the ticket. The boards reject it as *overtaken* if the device has had
//!    another command since. The client returns to step 1 if the commands have merely overlapped,
//!    or if its command is "off".
//! 3. Wait for the result, for as long as both boards are within reach.
//!
//! A command is sent again only if it is known to have had no effect. That applies even to "on",
//! which triggers a momentary output.

use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_io::Timer;
use futures_lite::future::or;
use serde::Deserialize;
use solder_client_base::input::percent_encode;
use solder_client_base::types;

use super::{Device, is_offline};
use crate::client::retry::RetryPolicy;
use crate::client::{Client, ClientError, Endpoint, Error, ErrorClass, Fault};

/// The header in which a command carries its ticket.
pub const TICKET_HEADER: &str = "Solder-Ticket";

/// The header with the milliseconds for which a client has already waited for a ticket.
pub const WAITED_HEADER: &str = "Solder-Waited";

/// The longest wait while both boards respond. A device can be a slow external program.
const EXECUTION_TIMEOUT: Duration = Duration::from_secs(90);

/// How often a command that takes long checks that the boards respond.
const PROBE_INTERVAL: Duration = Duration::from_secs(2);

/// An attempt that takes longer was delayed. The command that has overtaken it may be a response to
/// that delay, such as a stop button.
const ATTEMPT_MAX: Duration = Duration::from_secs(1);

/// The longest pause before an overtaken command is sent again for the first time.
const OVERTAKEN_DELAY: Duration = Duration::from_millis(20);
const OVERTAKEN_DELAY_MAX: Duration = Duration::from_secs(1);

/// After this many attempts, "off" goes without a ticket, so that a flood of other commands cannot
/// keep an output on.
const OFF_TICKETS_MAX: u32 = 10;

#[derive(Deserialize)]
struct TicketResponse {
    ticket: String,
}

impl Device {
    /// Sends a command or withdraws it, and returns the body of the response. It tries each board
    /// at most once. `extra_time` extends the timeout.
    pub(crate) async fn send(
        &self,
        method: &str,
        parameters: &[(&str, &str)],
        extra_time: Duration,
    ) -> Result<String, Fault> {
        let mut path = self.path();
        for (index, (name, value)) in parameters.iter().enumerate() {
            let separator = if index == 0 { '?' } else { '&' };
            path += &format!("{separator}{name}={}", percent_encode(value, b""));
        }
        let command = parameters.iter().find(|(name, _)| *name == "command");
        let is_off = command.is_some_and(|(_, text)| text.starts_with("off"));

        let started = Instant::now();
        let mut boards_left = self.client.pool().all().len();
        let mut overtaken_count = 0;
        loop {
            let attempt_started = Instant::now();
            let needs_ticket = command.is_some() && !(is_off && overtaken_count >= OFF_TICKETS_MAX);
            let mut ticket = if needs_ticket { self.ticket(Duration::ZERO).await? } else { None };

            // The delay may have been at another board, or before a TLS handshake. The ticket's
            // issuer then does not know of it.
            if ticket.is_some() && !is_off && attempt_started.elapsed() > ATTEMPT_MAX {
                ticket = self.ticket(attempt_started.elapsed()).await?;
            }
            let endpoint = self.client.current_endpoint();

            let sending = self.send_once(method, &path, ticket, extra_time);
            let fault = match or(sending, self.lose_contact(&endpoint)).await {
                Ok(body) => return Ok(body),
                Err(fault) => fault,
            };

            match fault.class {
                _ if started.elapsed() >= self.client.timeout => return Err(fault),
                ErrorClass::Overtaken if is_off || attempt_started.elapsed() <= ATTEMPT_MAX => {
                    overtaken_count += 1;
                    let delay = overtaken_delay(if is_off { 1 } else { overtaken_count });
                    // A later attempt would probably be cut short.
                    if started.elapsed() + delay >= self.client.timeout / 10 * 9 {
                        return Err(fault);
                    }
                    Timer::after(delay).await;
                }
                ErrorClass::Unavailable if boards_left > 1 => {
                    boards_left -= 1;
                    self.client.pool().leave(&endpoint);
                }
                _ => return Err(fault),
            }
        }
    }

    /// Gets a ticket for a command that has `waited` so far. Returns `None` if the request is
    /// rejected. The board will then also reject the command.
    async fn ticket(&self, waited: Duration) -> Result<Option<String>, Fault> {
        let timeout = self.client.options().command_timeout;
        let path = "/devices?ticket";
        let waited_ms = waited.as_millis().to_string();
        let headers = [(WAITED_HEADER, waited_ms.as_str())];

        match self
            .client
            .fetch_text("POST", path, &headers, timeout, RetryPolicy::IfTransient)
            .await
        {
            Ok(body) => Ok(serde_json::from_str(&body).ok().map(|it: TicketResponse| it.ticket)),
            Err(fault) => match fault.class {
                ErrorClass::Rejected => Ok(None),
                // Whatever has become of this request, the command was not sent.
                ErrorClass::Unconfirmed => Err(not_sent(&self.client, &fault.error).into()),
                _ => Err(fault),
            },
        }
    }

    async fn send_once(
        &self,
        method: &str,
        path: &str,
        ticket: Option<String>,
        extra_time: Duration,
    ) -> Result<String, Fault> {
        let headers = Vec::from_iter(ticket.as_deref().map(|ticket| (TICKET_HEADER, ticket)));
        let timeout = EXECUTION_TIMEOUT.saturating_add(extra_time);

        // `lose_contact` takes the place of the call's deadline.
        let client = self.client.with_mode(|mode| mode.deadline = None);
        client.fetch_text(method, path, &headers, timeout, RetryPolicy::Never).await
    }

    /// Fails when the board at `endpoint` no longer responds. After the client's timeout, it also
    /// fails if the device is offline. Until then, that board usually reports a definite result.
    async fn lose_contact(&self, endpoint: &Arc<Endpoint>) -> Result<String, Fault> {
        let started = Instant::now();
        let board = self.client.at(endpoint).with_mode(|mode| mode.deadline = None);

        loop {
            Timer::after(PROBE_INTERVAL.min(self.client.timeout / 4)).await;
            match board.request_text("GET", &self.path()).await {
                Ok(body) if is_offline(&body) && started.elapsed() >= self.client.timeout => break,
                Ok(_) | Err(ClientError::Refused { .. }) => {}
                Err(_) => break,
            }
        }
        Err(ClientError::DeadlineExceeded.into())
    }
}

/// Returns a random pause that grows with the attempts, so that a crowd of commands thins out.
fn overtaken_delay(attempts: u32) -> Duration {
    let longest = OVERTAKEN_DELAY.saturating_mul(attempts.saturating_pow(2));
    let random = RandomState::new().hash_one(attempts) as u32;
    longest.min(OVERTAKEN_DELAY_MAX).mul_f64(f64::from(random) / f64::from(u32::MAX))
}

/// Returns an error that shows by its variant that nothing was applied.
fn not_sent(client: &Client, cause: &ClientError) -> ClientError {
    let reason = match cause {
        ClientError::DeadlineExceeded => "no response in time".to_owned(),
        ClientError::Broken { what, .. } => what.clone(),
        cause => cause.to_string(),
    };
    let pool = client.pool();
    let endpoints: Vec<String> = pool.all().iter().map(ToString::to_string).collect();
    ClientError::Unreachable(vec![(endpoints.join(", "), reason)])
}

/// Tells the reasons apart for which a command fails.
pub(super) fn command_error(client: &Client, Fault { error, class }: Fault) -> Error {
    let is_denied = Error::from(error.clone()).is_denied();
    let code = match error {
        ClientError::Refused { code, .. } => code,
        _ => ClientError::UNKNOWN,
    };

    let message = error.to_string();
    match (class, code) {
        (ErrorClass::BoardOffline, _) => Error::BoardOffline(message),
        (ErrorClass::BlockedByLimit, _) => Error::BlockedByLimit(message),
        (ErrorClass::Overtaken, _) => Error::Request(ClientError::Refused {
            code: ClientError::UNAVAILABLE,
            message: format!("{}: {message}", types::Error::TooManyRequests),
        }),
        (ErrorClass::Unconfirmed, ClientError::DEADLINE_EXCEEDED) => Error::OutcomeUnknown(message),
        (ErrorClass::Unconfirmed, _) => {
            Error::OutcomeUnknown(format!("the command was not confirmed: {message}"))
        }
        // For example, the read before the command has timed out.
        _ if ErrorClass::of(&error) == ErrorClass::Unconfirmed => not_sent(client, &error).into(),
        (_, ClientError::NOT_FOUND) => Error::NoSuchDevice(message),
        (_, ClientError::INVALID_ARGUMENT | ClientError::FAILED_PRECONDITION) if !is_denied => {
            Error::CommandFailed(message)
        }
        _ => error.into(),
    }
}
