//! Warns when a board has more devices or rules than its profile has memory and CPU time for.
//!
//! Everything above the capacity still runs. A skipped rule or device could leave an output on.

use solder_client::rpc::Condition;
use solder_client::rpc::conditions::CAPACITY_EXCEEDED;
use solder_member::Cluster;

/// How many devices and rules one board has, or may have. Wires and schedules count as rules.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DeviceCounts {
    pub devices: usize,
    pub rules: usize,
}

pub(super) struct CapacityMonitor {
    capacity: DeviceCounts,
    reported: Option<Condition>,
}

impl CapacityMonitor {
    pub(super) fn new(capacity: DeviceCounts) -> CapacityMonitor {
        CapacityMonitor { capacity, reported: None }
    }

    pub(super) fn update(&mut self, cluster: &Cluster, used: DeviceCounts) {
        let condition = check(used, self.capacity);
        if condition == self.reported {
            return;
        }

        cluster.clear(CAPACITY_EXCEEDED);
        if let Some(condition) = &condition {
            cluster.warn(condition.clone());
        }
        self.reported = condition;
    }
}

/// The text omits the current counts, so that each further rule does not log another warning.
fn check(used: DeviceCounts, capacity: DeviceCounts) -> Option<Condition> {
    let mut limits = Vec::new();
    let mut settings = Vec::new();
    if used.devices > capacity.devices {
        limits.push(format!("{} devices", capacity.devices));
        settings.push("device-capacity");
    }
    if used.rules > capacity.rules {
        limits.push(format!("{} rules", capacity.rules));
        settings.push("rule-capacity");
    }
    if limits.is_empty() {
        return None;
    }

    let limits = limits.join(" and ");
    let settings = settings.join(" and ");
    Some(CAPACITY_EXCEEDED.with(
        format!("the board has more than {limits}, so it may react slowly or run out of memory"),
        format!("Remove some, or raise {settings} if the board has memory to spare"),
    ))
}
