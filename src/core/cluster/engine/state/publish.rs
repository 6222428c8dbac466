//! Keeps this member's *row* (its record in the member table) and the cluster settings up to date.
//! They are in the store, so each change is a Raft proposal.
//!
//! At each tick, the member compares the stored values with what they should be, and proposes a
//! command for the first difference. A lost proposal needs no special handling, because the
//! difference is found again. The order is:
//!
//! 1. The member's own row: its name, URLs, feature level and the random ID of its data directory
//!    (its *incarnation*).
//! 2. On the leader, the cluster settings: the initial timeouts, the feature level, and the
//!    settings of autopilot, which chooses the voters.
//! 3. On a slow voter, longer timeouts (see `timeouts`).
//!
//! A *feature level* numbers the kinds of log entries that a version understands. The leader raises
//! the cluster's level to the lowest level in the members' rows. During an upgrade, new kinds of
//! entries are therefore used only once all members can apply them. Only the level for large
//! commands waits until it is needed (see `large_commands`).

use std::time::{Duration, Instant};

use solder_base::logging;
use solder_base::types::{ClusterChange, Command, MemberRow, limits};

use super::{EngineState, is_due};
use crate::board::open_error::check_level;
use crate::board::options::Options;
use crate::engine::{EngineEvent, FatalError};

/// The retry delay for a failed proposal.
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// Tracks the proposals that publish this member's row and the cluster settings.
#[derive(Default)]
pub(super) struct PublishState {
    /// When this member last proposed a change of its row or of the cluster's settings.
    proposed_at: Option<Instant>,
    /// The level that this process has adopted.
    level: u32,
    probed: bool,
}

impl EngineState {
    /// Proposes the next update, if any. Further updates normally wait until that one is applied,
    /// or `RETRY_DELAY` has passed.
    pub(super) fn publish_updates(&mut self, now: Instant) {
        let can_propose = self.leader().is_some()
            && !self.is_repairing()
            && !self.replica.node().is_catching_up();
        if !can_propose || !is_due(self.peers.published.proposed_at, RETRY_DELAY, now) {
            return;
        }

        let command = self
            .next_member_update()
            .or_else(|| self.next_cluster_update())
            .or_else(|| self.raise_timeouts())
            .or_else(|| self.probe());

        if let Some(command) = command {
            self.peers.published.proposed_at = Some(now);
            self.propose_internal(&command);
        }
    }

    /// Changes the client URLs and schedules their publication.
    pub(crate) fn publish_client_urls(&mut self, urls: Vec<String>) {
        if self.options.client_urls == urls {
            return;
        }

        log::info!("client URLs of this board, as published to the cluster: {}", urls.join(", "));
        self.options.client_urls = urls;
        self.peers.published.proposed_at = None;
    }

    /// Changes this member's name and schedules its publication.
    pub(crate) fn publish_name(&mut self, name: String) {
        self.member_table.set_own_name(self.id(), name);
        self.peers.published.proposed_at = None;
    }

    /// The command that would bring this member's row up to date, if it is out of date.
    pub(crate) fn next_member_update(&self) -> Option<Command> {
        let member = self.id();
        if !self.membership().contains(member) {
            return None;
        }

        let name = self.member_table.name(member);
        let Options { client_urls, peer_urls, .. } = &self.options;
        let Some(row) = self.own_row().filter(|row| !row.peer_urls.is_empty()) else {
            // The data was written before members had rows.
            return Some(Command::UpdateMember { member, peer_urls: peer_urls.clone() });
        };

        let level = Command::supported_level();
        let incarnation = self.identity.incarnation;
        let is_published = row.name == name
            && row.client_urls == *client_urls
            && row.level == level
            && row.incarnation == incarnation;
        if !is_published {
            let name = name.to_owned();
            let client_urls = client_urls.clone();
            return Some(Command::Publish { member, name, client_urls, level, incarnation });
        }

        self.founder_time_update(row)
    }

    /// Records the founding time as the time this founder became a voter, unless its row already
    /// has a time. The time is shown only with autopilot (`voters_max > 0`). A time of 0 means
    /// unknown.
    fn founder_time_update(&self, row: &MemberRow) -> Option<Command> {
        let me = self.id();
        let founded_s = self.identity.founded_s;
        let is_needed = self.member_table.cluster.voters_max > 0 && row.since_s == 0;
        let is_founder = founded_s > 0 && self.is_voter(me);
        if !is_needed || !is_founder {
            return None;
        }

        let command = Command::Amend { members: vec![me], since_s: Some(founded_s), board: None };
        if self.is_supported_by_all(&command) { Some(command) } else { None }
    }

    /// The leader's next change to the cluster's settings: first the timeouts and the feature
    /// level, and then autopilot's updates.
    fn next_cluster_update(&self) -> Option<Command> {
        if !self.is_leader() {
            return None;
        }

        let timeouts = self.timeouts_to_store();
        let common_level = Command::automatic_level(self.common_level());
        let can_raise_level = common_level > self.member_table.cluster.level;
        let level = if can_raise_level { Some(common_level) } else { None };

        if timeouts.is_some() || level.is_some() {
            return Some(Command::UpdateCluster(ClusterChange { timeouts, level }));
        }
        self.next_autopilot_update()
    }

    /// Each leader proposes `Probe` once. Upgrade tests use it to verify that a new kind of entry
    /// is used as soon as all members support it.
    fn probe(&mut self) -> Option<Command> {
        let is_due = Command::supported_level() >= Command::Probe.level()
            && self.is_leader()
            && !self.peers.published.probed
            && self.is_supported_by_all(&Command::Probe);
        if !is_due {
            return None;
        }

        self.peers.published.probed = true;
        Some(Command::Probe)
    }

    /// The highest feature level that all members have published.
    pub(crate) fn common_level(&self) -> u32 {
        self.member_table.level(self.membership())
    }

    /// Returns whether all members support this command. A cluster without a feature level is
    /// treated as level 1.
    pub(crate) fn is_supported_by_all(&self, command: &Command) -> bool {
        command.level() <= self.member_table.cluster.level.max(1)
    }

    /// Called when rows of the member table may have changed.
    ///
    /// Fails if the cluster uses a feature level that this version does not support. That happens
    /// if this member was downgraded after it published its level.
    pub(crate) fn member_table_changed(&mut self) -> Result<(), FatalError> {
        self.peers.table_dirty = true;
        self.outbox.events.push_back(EngineEvent::MembersChanged);
        logging::set_member_names(self.member_table.names());

        let level = self.member_table.cluster.level;
        check_level(level).map_err(|error| FatalError::permanent(error.to_string()))?;
        self.adopt_level(level);

        // The previous update may have been applied, so the next one need not wait.
        self.peers.published.proposed_at = None;

        if let Some((heartbeat_ms, election_ms)) = self.member_table.cluster.timeouts_ms() {
            self.adopt_timeouts(heartbeat_ms, election_ms);
        }
        Ok(())
    }

    fn adopt_level(&mut self, level: u32) {
        let previous = self.peers.published.level;
        if level <= previous {
            return;
        }
        self.peers.published.level = level;
        log::info!("the cluster now uses feature level {level}, which all members support");

        if previous < Command::LARGE_LEVEL && level >= Command::LARGE_LEVEL {
            // Otherwise all other writes would be rejected while one large command is replicated.
            self.replica.raise_memory_limits(limits::LARGE_COMMAND_BYTES_MAX as u64);
        }
    }
}
