//! The model of the cluster's health, which `/page/overview`, `solder status`, the web UI, the
//! metrics and the alerts share. `overview` fills it in. See [`ClusterStatus`].
//!
//! - `board` defines the status of a board, and `part` what an extension adds.
//! - `cluster` combines them, and collects their [conditions](solder_client::rpc::Condition).
//! - `causes` finds the problem that explains a condition, and `consequences` lists its effects.
//! - `failover` decides how many voters may fail.
//! - `headline` sums up the status in one line.
//! - `restart` decides whether a board may be stopped.
//! - `received` parses the status for commands.
//!
//! Different versions exchange these types as JSON. You can add a field, but the existing names and
//! values must not change.

mod board;
mod causes;
mod cluster;
mod consequences;
mod failover;
mod headline;
mod part;
mod received;
mod restart;
#[cfg(test)]
mod tests;

pub use self::board::{
    BoardDetails, BoardRole, BoardState, BoardStatus, board_named, is_board_offline,
};
pub(crate) use self::board::{BoardReport, UnelectedAlert};
pub(crate) use self::causes::is_shared;
pub use self::causes::{Cause, Causes};
pub use self::cluster::{ClusterInfo, ClusterStatus, TaskFailure};
pub use self::consequences::{Consequence, Impact, Problem, describe_consequences};
pub use self::failover::Failover;
pub use self::headline::Headline;
pub use self::part::{AlarmWatch, Explainer, ReadMode, StatusPart};
pub use self::received::ReceivedStatus;
