//! The faults that the simulator injects. Most of them only set the time at which they end, and the
//! simulated network, disk and drivers misbehave until then.
//!
//! The fault simulator (`World`) runs the real device controller of each board (`b0`, `b1`, ...) in
//! virtual time. Faults start only during the first part of a run, `FAULT_PHASE`.

use std::time::Duration;

use super::process::Exit;
use super::{BoardId, FAULT_PHASE, World, one_in, pick};
use crate::time::{GRACE, secs};

#[derive(Clone, Copy, PartialEq)]
enum Fault {
    PowerCut,
    Crash,
    CleanStop,
    /// One board cannot reach the others.
    Partition,
    /// The whole cluster has no quorum.
    Outage,
    /// Requests to the cluster take up to three seconds.
    SlowCommits,
    /// A NOSPACE alarm: only writes that may use the store's reserve succeed.
    OverQuota,
    /// A board's files and its local store are written seconds late.
    SlowDisk,
    /// A board cannot sync its state files.
    FullDisk,
    /// Three of four calls to a board's output drivers fail.
    BrokenDrivers,
    /// A CORRUPT alarm: nothing is written, so even the keys of expired leases remain.
    Corrupt,
    /// The leader's WAL is full. This has the effect of `Corrupt`, but raises no alarm.
    FullWal,
    /// Reads of the sensor `cellar` do not return until the fault ends.
    HungSensor,
    /// A board's link drops large packets. It hears from the leader, but receives no entries.
    LostEntries,
    /// A disk stalls, so a board's writes are committed only when the fault ends.
    DelayedWrites,
    /// Like `Partition`, and everything that clients send to the board waits until the fault ends.
    /// Unlike those of a stopped process, its timers still run.
    Freeze,
}

/// The faults that a board cannot see by looking for a leader.
const PARTIAL_FAULTS: [Fault; 2] = [Fault::LostEntries, Fault::DelayedWrites];

/// The faults that delay commands, or make a board forget them.
const DELAYING_FAULTS: [Fault; 10] = [
    Fault::PowerCut,
    Fault::Crash,
    Fault::CleanStop,
    Fault::Partition,
    Fault::Outage,
    Fault::SlowCommits,
    Fault::SlowDisk,
    Fault::LostEntries,
    Fault::DelayedWrites,
    Fault::Freeze,
];

const COMMON_FAULTS: [Fault; 13] = [
    Fault::PowerCut,
    Fault::Crash,
    Fault::CleanStop,
    Fault::Partition,
    Fault::Outage,
    Fault::SlowCommits,
    Fault::OverQuota,
    Fault::SlowDisk,
    Fault::FullDisk,
    Fault::BrokenDrivers,
    Fault::Corrupt,
    Fault::FullWal,
    Fault::HungSensor,
];

/// When the faults that affect all boards end.
#[derive(Default)]
pub(crate) struct ClusterFaults {
    pub(crate) outage_until: Duration,
    pub(crate) slow_commits_until: Duration,
    pub(crate) over_quota_until: Duration,
    /// Until then, a store that is over its quota has also used up its reserve for device reports.
    pub(crate) no_report_reserve_until: Duration,
    pub(crate) corrupt_until: Duration,
    pub(crate) full_wal_until: Duration,
    /// When the last fault so far ends, including the faults of single boards. The model of the
    /// `priorities` tests reads this to decide when a delayed command can no longer start.
    pub(crate) last_fault_ends_at: Duration,
}

/// When the faults of one board end.
#[derive(Default)]
pub(crate) struct BoardFaults {
    pub(crate) partition_until: Duration,
    pub(crate) slow_disk_until: Duration,
    pub(crate) full_disk_until: Duration,
    pub(crate) broken_drivers_until: Duration,
    pub(crate) hung_sensor_until: Duration,
    pub(crate) lost_entries_since: Duration,
    pub(crate) lost_entries_until: Duration,
    pub(crate) delayed_writes_until: Duration,
    pub(crate) frozen_until: Duration,
}

impl ClusterFaults {
    /// Records that some fault lasts until `end`.
    pub(crate) fn record_fault_until(&mut self, end: Duration) {
        self.last_fault_ends_at = self.last_fault_ends_at.max(end);
    }

    /// When the last fault so far ends, or the store accepts writes again.
    pub(crate) fn end(&self) -> Duration {
        let writable_at = self.over_quota_until.max(self.corrupt_until).max(self.full_wal_until);
        self.last_fault_ends_at.max(writable_at)
    }
}

impl BoardFaults {
    pub(crate) fn has_had_broken_drivers(&self) -> bool {
        !self.broken_drivers_until.is_zero()
    }
}

impl World {
    /// Enables each kind of fault with a probability of 1 in `rarity`, at a random rate. With all
    /// kinds in every run, the boards would rarely get far enough to show a subtle bug.
    pub(crate) fn schedule_faults(&mut self, rarity: u8) {
        self.schedule_some_of(&COMMON_FAULTS, rarity);
    }

    pub(crate) fn schedule_partial_faults(&mut self, rarity: u8) {
        self.schedule_some_of(&PARTIAL_FAULTS, rarity);
    }

    pub(crate) fn schedule_delaying_faults(&mut self, rarity: u8) {
        self.schedule_some_of(&DELAYING_FAULTS, rarity);
    }

    fn schedule_some_of(&mut self, faults: &[Fault], rarity: u8) {
        for &fault in faults {
            if one_in(&mut self.rng, rarity) {
                let interval = pick(&mut self.rng, &[secs(4), secs(10), secs(25)]);
                self.schedule_repeatedly(FAULT_PHASE, interval, move |world| world.inject(fault));
            }
        }
    }

    fn inject(&mut self, fault: Fault) {
        let board_id = self.random_board();
        // For the three kinds of exit, the duration determines how long the board stays down.
        let duration_max = if self.rng.bool() { secs(3) } else { secs(25) };
        let duration = self.random_duration(duration_max);

        match fault {
            Fault::PowerCut => self.exit_process(board_id, Exit::PowerCut, duration),
            Fault::Crash => self.exit_process(board_id, Exit::Crash, duration / 4),
            Fault::CleanStop => self.request_stop(board_id, duration / 4),
            _ => self.inject_lasting_fault(fault, board_id, duration),
        }
    }

    fn inject_lasting_fault(&mut self, fault: Fault, board_id: BoardId, duration: Duration) {
        if fault == Fault::LostEntries && !self.misses_entries(board_id) {
            self.boards[board_id].faults.lost_entries_since = self.now;
            self.schedule(GRACE.overdue_after, World::notify_cluster_health);
        }

        if fault == Fault::Freeze {
            self.inject_lasting_fault(Fault::Partition, board_id, duration);
        }

        let end = self.now + duration;
        let (name, until) = self.name_and_end_of(fault, board_id);
        *until = end.max(*until);
        self.faults.record_fault_until(end);
        self.record_coverage(name);
        self.trace(|| format!("fault: {name} at b{board_id} for {duration:?}"));

        // Boards notice a lost quorum after an election timeout, and its return immediately.
        let election_timeout = secs(1) + self.random_duration(secs(1));
        self.schedule(election_timeout, World::notify_cluster_health);
        self.schedule(duration, move |world| {
            // The new leader gives every lease its full TTL again.
            if fault == Fault::Outage {
                world.store.renew_all_leases(world.now);
            }
            world.notify_cluster_health();
            world.replicate();
        });
    }

    /// Returns the name under which a fault is counted, and the field that holds its end.
    fn name_and_end_of(
        &mut self,
        fault: Fault,
        board_id: BoardId,
    ) -> (&'static str, &mut Duration) {
        let board = &mut self.boards[board_id].faults;
        let cluster = &mut self.faults;
        match fault {
            Fault::Partition => ("partitions", &mut board.partition_until),
            Fault::Outage => ("outages", &mut cluster.outage_until),
            Fault::SlowCommits => ("slow commits", &mut cluster.slow_commits_until),
            Fault::OverQuota => ("full stores", &mut cluster.over_quota_until),
            Fault::SlowDisk => ("slow disks", &mut board.slow_disk_until),
            Fault::FullDisk => ("full disks", &mut board.full_disk_until),
            Fault::BrokenDrivers => ("broken drivers", &mut board.broken_drivers_until),
            Fault::Corrupt => ("corrupt alarms", &mut cluster.corrupt_until),
            Fault::FullWal => ("full WALs", &mut cluster.full_wal_until),
            Fault::HungSensor => ("hung sensors", &mut board.hung_sensor_until),
            Fault::LostEntries => ("lost entries", &mut board.lost_entries_until),
            Fault::DelayedWrites => ("delayed writes", &mut board.delayed_writes_until),
            Fault::Freeze => ("frozen boards", &mut board.frozen_until),
            Fault::PowerCut | Fault::Crash | Fault::CleanStop => {
                unreachable!("not a lasting fault")
            }
        }
    }
}
