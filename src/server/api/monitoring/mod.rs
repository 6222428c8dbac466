//! Monitoring: health checks for people and supervisors, Prometheus metrics, and SD card wear.

pub(super) mod health;
pub(super) mod metrics;
mod monitor;
mod process;
mod waiting;
mod wear;
pub(super) mod words;

pub(super) use self::wear::{Meter, Wear};
pub use self::{
    monitor::Monitor,
    waiting::Waiting,
    wear::{Count, Options as WearOptions, watch_wear},
};
