//! The model of the cluster's health, which `/page/overview`, `solder status`, the web UI, the
//! metrics and the alerts share. It does no I/O: `overview` fills it in. See [`ClusterStatus`].
//!
//! - `board`, `device` and `service` each define one kind of subject, and derive its state.
//! - `cluster` combines them, and collects their [conditions](solder_client::rpc::Condition).
//! - `causes` finds the problem that explains a condition, and `consequences` lists its effects.
//! - `headline` sums up the status in one line.
//! - `readings` adds the values of sensors to the text of a condition.
//! - `compat` converts what other versions send.
//!
//! Different versions exchange these types as JSON. You can add a field, but the existing names and
//! values must not change.

mod board;
mod causes;
mod cluster;
mod compat;
mod consequences;
mod device;
mod headline;
mod readings;
mod service;
#[cfg(test)]
mod tests;

pub use self::board::{BoardDetails, BoardRole, BoardState, BoardStatus};
pub(crate) use self::board::{BoardReport, UnelectedAlert, board_named};
pub(crate) use self::causes::{Cause, Causes, is_shared};
pub use self::cluster::{ClusterInfo, ClusterStatus, TaskFailure};
pub use self::compat::ReceivedStatus;
pub(crate) use self::compat::to_notes;
#[cfg(test)]
pub(crate) use self::consequences::Impact;
pub(crate) use self::consequences::{Consequence, Problem, describe_consequences};
pub use self::device::{DeviceProblem, DeviceStatus};
pub(crate) use self::headline::Voters;
pub(crate) use self::readings::with_readings;
pub(crate) use self::service::down_singletons;
pub use self::service::{InstanceDetails, InstanceState, InstanceStatus};
