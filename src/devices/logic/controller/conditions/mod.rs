//! Decides whether the conditions of a rule or a limit hold.
//!
//! [`Readings`] has what conditions read: the values of devices, and the clock. [`ConditionList`]
//! evaluates one list of conditions against it, and keeps their hysteresis and their timers.

mod clock;
mod list;
mod readers;
mod readings;
mod timer;
mod window_plan;

pub(super) use self::clock::UtcClock;
pub use self::clock::WallClock;
pub(super) use self::list::{ConditionList, Owner, Truth};
pub(super) use self::readers::Readers;
pub(super) use self::readings::{PressCounts, Reading, Readings, SetPoint, Value};
