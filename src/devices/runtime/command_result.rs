//! The result of a device command, such as `on` or `toggle`, as its client receives it.
//!
//! The errors tell the client whether the command may have taken effect, and so whether it is safe
//! to send it again.

use solder_base::types::Error;
use solder_device_logic::{Control, DeviceName, Failure, Outcome, StoredCommand};

/// The result of a successful command.
pub struct CommandReply {
    pub state: ReplyState,
    /// The cluster has the new state. Otherwise the board has saved it locally, and syncs it later.
    pub is_replicated: bool,
    /// What decides the output's level now, and until when, if its board reports that.
    pub control: Option<Control>,
}

/// The state of a device after a successful command.
#[derive(Clone, Debug, PartialEq, Eq, derive_more::Display)]
pub enum ReplyState {
    /// The state that the device's board has reported, such as `on` or `40%`.
    Reported(String),
    /// The command is stored, and waits for an offline board.
    #[display("{command} once {board} is back")]
    Waiting { command: StoredCommand, board: String },
}

impl CommandReply {
    /// Returns the reply for a command that is stored until its board is back.
    pub(super) fn waiting(command: StoredCommand, board: String) -> CommandReply {
        let state = ReplyState::Waiting { command, board };
        CommandReply { state, is_replicated: true, control: None }
    }

    /// Returns `self` if the board reports success, and otherwise the error for the client.
    pub(super) fn with_outcome(self, outcome: Outcome) -> Result<CommandReply, CommandError> {
        match outcome {
            Outcome::Done => Ok(self),
            Outcome::Failed(failure) => Err(Rejection::Device(failure).into()),
            Outcome::Unknown(failure) => Err(Uncertainty::Device(failure).into()),
            Outcome::Late => Err(Rejection::Late.into()),
        }
    }
}

/// Why a command did not succeed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CommandError {
    #[error(transparent)]
    Rejected(#[from] Rejection),
    #[error(transparent)]
    Offline(#[from] OfflineError),
    #[error("the outcome is unknown: {0}. Check the device with `solder gpio get`")]
    Unknown(#[from] Uncertainty),
    #[error(transparent)]
    Cluster(#[from] Error),
}

/// Why a command was rejected. The command will never take effect.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Rejection {
    #[error(transparent)]
    Device(#[from] Failure),
    #[error("the command arrived late, so it was dropped")]
    Late,
    #[error("a later command or a restart came first, so this command was dropped")]
    Overtaken,
    #[error(
        "the device's board is cut off from the cluster, and `when-cut-off` allows only wires to \
         switch the device"
    )]
    WiresOnly,
    #[error("other commands are still waiting. Try again later")]
    Busy,
    #[error("this cluster has no board {board}")]
    NoSuchBoard { board: String },
    #[error("a pulse cannot wait for an offline board. Remove --when-back")]
    PulseCannotWait,
    #[error("a number with `max-age` cannot wait for an offline board. Remove --when-back")]
    ReadingCannotWait,
    #[error("the device's state is unknown. Switch it on or off instead")]
    ToggleOfUnknownState,
}

/// The device's board does not respond. The command will never take effect.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OfflineError {
    #[error("{board} is offline, so the command was not sent")]
    NotSent { board: String },
    #[error(
        "{} is offline, so the command was not sent. An earlier command still waits for that \
         board. To withdraw it, run `solder gpio cancel {device}`",
        device.board
    )]
    EarlierCommandWaits { device: DeviceName },
    #[error("{board} did not respond within {waited_s} s, so the command was withdrawn")]
    Withdrawn { board: String, waited_s: u64 },
}

/// Why the outcome of a command is unknown. The command may have taken effect, or may still do so.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Uncertainty {
    #[error(transparent)]
    Device(Failure),
    #[error("{board} did not confirm the command")]
    NoResponse { board: String },
    #[error("the cluster did not confirm the command ({0})")]
    UnconfirmedWrite(Error),
    #[error("the input was pressed, but its release was not confirmed")]
    UnconfirmedRelease,
}
