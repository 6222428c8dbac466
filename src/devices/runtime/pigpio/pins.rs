//! Routes pigpio calls to the board whose GPIO lines a listener serves.

use std::future::pending;
use std::rc::Rc;

use smol::channel::Receiver;

use super::notifier::CHANGES_MAX;
use super::remote::RemoteBoard;
use crate::{AgentHandle, LevelMask, PinCall, PinError};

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
            PinBackend::Remote(board) => board.call(call).await,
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
