//! Routes pigpio calls to the board whose GPIO lines a listener serves.

use std::time::{Duration, Instant};

use std::future::pending;
use std::rc::Rc;

use smol::channel::Receiver;

use super::notifier::CHANGES_MAX;
use super::remote::RemoteBoard;
use crate::{AgentHandle, LevelMask, PinCall, PinError, Rejection};

/// The lines that one pigpio listener serves.
pub enum PinBackend {
    /// This board's lines, reached through the agent: the task that drives the board's devices.
    Local(AgentHandle),
    /// Another board's lines, reached through the gateway.
    Remote(Rc<RemoteBoard>),
}

impl PinBackend {
    pub(super) async fn call(&self, call: PinCall) -> Result<u32, PinError> {
        match self {
            PinBackend::Local(handle) => handle.pin_call(call).await,
            PinBackend::Remote(board) => board.call(call, Duration::ZERO).await,
        }
    }

    /// Executes a call that switches a line on, unless the line has had a later command while the
    /// call has `waited` for this server.
    pub(super) async fn call_delayed(
        &self,
        line: u32,
        call: PinCall,
        waited: Duration,
    ) -> Result<u32, PinError> {
        match self {
            PinBackend::Local(handle) => {
                if handle.is_line_overtaken(line, Instant::now() - waited).await {
                    log::warn!("a pigpio command for GPIO{line} failed: {}", Rejection::Overtaken);
                    return Err(PinError::NotPermitted);
                }
                handle.pin_call(call).await
            }
            PinBackend::Remote(board) => board.call(call, waited).await,
        }
    }

    /// Tells `report` whether the board is offline, now and whenever that may have changed. Never
    /// returns.
    pub(super) async fn follow_outages(&self, report: impl Fn(bool)) {
        match self {
            PinBackend::Local(_) => pending().await,
            PinBackend::Remote(board) => board.follow_outages(report).await,
        }
    }

    /// Returns a channel that receives the levels of all lines after each change.
    pub(super) async fn subscribe(&self) -> Receiver<LevelMask> {
        match self {
            PinBackend::Local(handle) => handle.subscribe_levels(CHANGES_MAX).await,
            PinBackend::Remote(board) => board.subscribe(),
        }
    }
}
