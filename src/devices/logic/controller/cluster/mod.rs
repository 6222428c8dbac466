//! What this board knows of the cluster, and whether that is current.
//!
//! [`KeyCache`] has the keys, and [`ClusterLink`] decides when they must be read again.
//! [`Freshness`] decides how far the values of other boards can be trusted, and [`SetPoints`]
//! has those that do not age.

mod consumers;
mod freshness;
mod keys;
mod link;
mod remote_input;
mod report_check;
mod set_points;

pub(super) use self::consumers::Consumers;
pub(super) use self::freshness::Freshness;
pub(super) use self::keys::{CacheScope, DeviceKeys, KeyCache, reads_devices};
pub use self::keys::{is_relevant, remote_inputs_of};
pub(super) use self::link::ClusterLink;
pub use self::remote_input::GracePeriods;
pub(super) use self::remote_input::RemoteUpdate;
pub use self::report_check::{CheckResult, ConfirmedReports, ReportCheck};
pub(super) use self::set_points::SetPoints;
