//! Reports slow, hung and nearly full disks: in the log, in the status, and in the error for a
//! rejected write.
//!
//! The leader pauses replication to a member with a full disk, and the others continue without it
//! (see `additions::disk` in Raft). The engine raises an alarm only if the cluster needs that
//! member.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use solder_base::input::{SizeStyle, format_elapsed, format_size};
use solder_base::types::{AlarmKind, NodeId};
use solder_client::rpc::{Condition, conditions};
use solder_engine::Engine;
use solder_event_loop::EngineHandle;

use crate::Health;

/// A good SD card syncs in under 20 ms.
const SLOW_SYNC: Duration = Duration::from_millis(250);

/// The disk counts as slow once slow syncs outnumber fast ones by this much. Every SD card pauses
/// occasionally, so a single slow sync is ignored.
const SLOW_SCORE: u32 = 4;

/// Caps the score, so that a few fast syncs clear the condition.
const SLOW_SCORE_MAX: u32 = 2 * SLOW_SCORE;

/// An idle board does not sync, so its last measurement expires.
const SLOW_DISK_TTL: Duration = Duration::from_secs(600);

/// A disk with less free space is full: it has no space for another WAL segment.
const FULL_BELOW_BYTES: u64 = 4 << 20;

/// A disk is nearly full if less than a tenth of it is free, and less than this. A large disk can
/// run for years on its last tenth.
const NEARLY_FULL_BELOW_BYTES: u64 = 256 << 20;

/// The file system that holds this member's data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskUsage {
    pub free_bytes: u64,
    pub size_bytes: u64,
}

impl DiskUsage {
    /// Warns about low free space. Writes fail only once the member has also used up the space that
    /// it has reserved, which takes an idle board forever.
    fn condition(self) -> Option<Condition> {
        // A file system without a limit reports a size of 0, and so is never full.
        if self.free_bytes >= NEARLY_FULL_BELOW_BYTES.min(self.size_bytes / 10) {
            return None;
        }

        let free = format_size(self.free_bytes, SizeStyle::Plain);
        let size = format_size(self.size_bytes, SizeStyle::Plain);
        if self.free_bytes >= FULL_BELOW_BYTES {
            let details = format!("the disk is nearly full ({free} of {size} free)");
            return Some(conditions::DISK_NEARLY_FULL.report(details));
        }

        let details = format!(
            "the disk is full ({free} of {size} free). The board rejects puts once it has used up \
             the space that it has reserved"
        );
        Some(conditions::DISK_FULL.with(details, conditions::DISK_NEARLY_FULL.fix()).into_warning())
    }
}

#[derive(Clone, Copy)]
struct SlowSync {
    ended_at: Instant,
    duration: Duration,
}

#[derive(Default)]
pub(super) struct DiskMonitor {
    /// Rises with each slow sync and falls with each fast one. See `SLOW_SCORE`.
    slow_score: u32,
    last_slow_sync: Option<SlowSync>,
    /// On the leader: the members that are sent no entries because their disks are nearly full.
    paused_members: BTreeSet<NodeId>,
    /// The current warning about a quota has been logged.
    is_quota_logged: bool,
}

impl DiskMonitor {
    pub(super) fn record_sync(&mut self, duration: Duration) {
        if duration < SLOW_SYNC {
            self.slow_score = self.slow_score.saturating_sub(1);
        } else {
            self.slow_score = (self.slow_score + 1).min(SLOW_SCORE_MAX);
            self.last_slow_sync = Some(SlowSync { ended_at: Instant::now(), duration });
        }
    }

    pub(super) fn slow_disk_condition(&self) -> Option<Condition> {
        let sync = self.last_slow_sync?;
        if self.slow_score < SLOW_SCORE || sync.ended_at.elapsed() >= SLOW_DISK_TTL {
            return None;
        }

        let details = format!("the disk is slow (a sync takes {} ms)", sync.duration.as_millis());
        Some(conditions::DISK_SLOW.report(details))
    }

    /// Logs a warning each time that the data gets close to a quota.
    pub(super) fn log_quota(&mut self, engine: &EngineHandle) {
        let condition = engine.read(Engine::quota_condition);
        if let Some(condition) = &condition
            && !self.is_quota_logged
        {
            log::warn!("{condition}");
        }
        self.is_quota_logged = condition.is_some();
    }

    /// Logs when the leader stops or resumes sending entries to a member with a full disk.
    pub(super) fn log_paused_members(&mut self, engine: &EngineHandle) {
        if !engine.status().is_leader {
            self.paused_members.clear();
            return;
        }

        let paused: BTreeSet<NodeId> = engine.read_raft(|raft| {
            raft.membership().members().filter(|id| raft.is_peer_paused(*id)).collect()
        });

        for id in paused.difference(&self.paused_members) {
            log::warn!("{}", paused_condition(engine, *id));
        }
        for id in self.paused_members.difference(&paused) {
            log::info!("resuming replication to {}", engine.status().describe_member(*id));
        }
        self.paused_members = paused;
    }

    pub(super) fn paused_conditions(&self, engine: &EngineHandle) -> Vec<Condition> {
        self.paused_members.iter().map(|id| paused_condition(engine, *id)).collect()
    }
}

fn paused_condition(engine: &EngineHandle, id: NodeId) -> Condition {
    if let Some(condition) = engine.read(|engine| engine.full_map_condition(id)) {
        return condition;
    }

    let member = engine.status().describe_member(id);
    let details =
        format!("the disk of {member} is full, so the cluster continues without that member");
    conditions::DISK_FULL.report(details).about_board(id, engine.status().display_name(id))
}

/// Returns a condition if this board's disk or map is full. The board may then never receive the
/// entries that a request waits for.
pub(super) fn full_condition(engine: &EngineHandle) -> Option<Condition> {
    if engine.status().has_disk_space() {
        return None;
    }
    if let Some(condition) = engine.read(|it| it.full_map_condition(engine.id())) {
        return Some(condition);
    }

    let name = engine.status().name();
    let details =
        format!("the disk of this board ({name}) is full, so it rejects puts and may miss changes");
    let alternative = if engine.status().has_others() { ", or use another member" } else { "" };
    let fix = format!("free some space on this board{alternative}");
    Some(conditions::DISK_FULL.with(details, fix))
}

/// Removes the leader's `disk-full` error about each member that reports a full map. The leader may
/// know only that the member has no space.
pub(super) fn remove_mistaken_full_disks(all: &mut Vec<Condition>) {
    let full_maps = all.iter().filter(|condition| condition.is(conditions::MAP_FULL));
    let members: BTreeSet<String> = full_maps.map(|condition| condition.member.clone()).collect();

    all.retain(|condition| {
        let is_disk_error = condition.is(conditions::DISK_FULL) && condition.makes_stale();
        !(is_disk_error && members.contains(&condition.member))
    });
}

/// Corrects the explanation of a missing leader, which assumes that every reachable voter votes.
pub(super) fn explain_election_with_hung_disks(engine: &EngineHandle, all: &mut [Condition]) {
    let voters: Vec<String> = engine.status().voters().iter().map(NodeId::to_string).collect();
    let is_hung_voter = |condition: &Condition| {
        condition.is(conditions::DISK_HUNG) && voters.contains(&condition.member)
    };
    if !all.iter().any(is_hung_voter) {
        return;
    }

    for condition in all {
        if condition.is(conditions::NO_LEADER) || condition.is(conditions::LEADER_UNREACHABLE) {
            let details = "no leader: a voter with a hung disk cannot vote or lead";
            *condition = conditions::NO_LEADER.with(details, "");
        }
    }
}

impl Health {
    /// Returns a condition while a write to this board's disk is overdue.
    pub fn hung_disk_condition(&self) -> Option<Condition> {
        let age = format_elapsed(self.engine.status().storage.hung_since?.elapsed());
        let name = self.engine.status().name();
        let effect = if self.engine.status().has_others() {
            "store changes or vote"
        } else {
            "store changes"
        };
        let details = format!(
            "the disk of {name} has not finished a write for {age}, so that board cannot {effect}"
        );
        Some(conditions::DISK_HUNG.report(details))
    }

    /// Warns about this board's free space, unless `found` already says that its disk is full.
    pub(super) fn free_space_condition(&self, found: &[Condition]) -> Option<Condition> {
        let id = self.engine.id();
        let warning =
            self.disk_usage()?.condition()?.about_board(id, self.engine.status().display_name(id));

        let is_known =
            |other: &Condition| other.is(conditions::DISK_FULL) && other.member == warning.member;
        if found.iter().any(is_known) { None } else { Some(warning) }
    }

    /// The size and free space of the data directory's file system, or `None` if `statvfs` fails.
    pub fn disk_usage(&self) -> Option<DiskUsage> {
        let stats = rustix::fs::statvfs(&self.engine.options().data_dir).ok()?;
        Some(DiskUsage {
            free_bytes: stats.f_bavail.saturating_mul(stats.f_frsize),
            size_bytes: stats.f_blocks.saturating_mul(stats.f_frsize),
        })
    }

    /// Explains a NOSPACE error: which member's disk is full, or which store has reached its quota.
    /// Returns `None` if there is enough space.
    pub fn explain_no_space(&self) -> Option<String> {
        let mut active = self.engine.read(Engine::alarms);
        active.retain(|(_, kind)| *kind == AlarmKind::NoSpace);
        if active.is_empty() {
            return full_condition(&self.engine).map(|condition| condition.to_string());
        }

        let explanations: Vec<String> = active
            .into_iter()
            .map(|alarm| self.engine.read(|engine| engine.alarm_condition(alarm)).to_string())
            .collect();
        Some(explanations.join("; "))
    }
}
