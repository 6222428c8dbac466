//! Checks autopilot, the policy that chooses which members are voters, and which are learners.
//!
//! [`step_checks`] compares each promotion and demotion with the true state of the network, and
//! [`final_checks`] the voters at the end of a run.

mod final_checks;
mod step_checks;

use super::{Micros, SECOND};

/// How outdated the leader's view of a voter can be with the default timeouts: the sum of a delayed
/// message, a pause and the time for which a silent voter counts as responsive.
pub const VIEW_AGE_MAX: Micros = 12 * SECOND;
