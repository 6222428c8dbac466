//! How long Solder waits for a silent board. Devices, services and the status share these times.

use std::time::Duration;

use solder_base::types::scaled_timeout;

/// The leader calls a member unreachable after this many election timeouts without a response.
const ELECTIONS_TO_NOTICE: u32 = 2;

/// The shortest grace period covers a Wi-Fi gap of a few seconds, and TCP's retransmission.
const GRACE_MIN: Duration = Duration::from_secs(6);
const GRACE_MAX: Duration = Duration::from_secs(15);
const ELECTIONS_PER_GRACE: u32 = 3;

const CHECK_INTERVAL_MIN: Duration = Duration::from_secs(1);

/// These times follow the election timeout, which is longer for slow boards and networks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LivenessTimes {
    /// How often to check whatever an output depends on. The default is 1 s.
    pub check_interval: Duration,
    /// How long Raft needs to notice a silent board. The default is 2 s.
    pub detection: Duration,
    /// How long a board's devices and services outlast its absence. The default is 6 s.
    pub grace: Duration,
}

impl LivenessTimes {
    pub fn new(election: Duration) -> LivenessTimes {
        LivenessTimes {
            check_interval: election.max(CHECK_INTERVAL_MIN),
            detection: ELECTIONS_TO_NOTICE * election,
            grace: (ELECTIONS_PER_GRACE * election).max(GRACE_MIN).min(scaled_timeout(GRACE_MAX)),
        }
    }

    /// The age at which data is no longer current.
    pub fn overdue_after(self) -> Duration {
        self.detection + self.grace
    }
}
