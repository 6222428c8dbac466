//! Monitoring: health checks for people and supervisors, Prometheus metrics, and SD card wear.

pub(super) mod health;
pub(super) mod metrics;
mod probe_counters;
mod process;
mod waiting;
mod wear;

pub(super) use self::probe_counters::ProbeCounters;
pub use self::waiting::WaitingHandler;
pub use self::wear::{Options as WearOptions, WriteSample, watch_wear};
pub(super) use self::wear::{Wear, WearMeter};
