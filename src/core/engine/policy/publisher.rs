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

use solder_base::types::{ClusterChange, Command, MemberRow};

use super::autopilot::Autopilot;
use super::{is_due, timeouts};
use crate::view::View;

/// The retry delay for a failed proposal.
const RETRY_DELAY: Duration = Duration::from_secs(5);

#[derive(Debug, thiserror::Error)]
#[error(
    "the cluster uses feature level {cluster_level}, but this version of Solder supports only \
     levels up to {supported}. Install the version that the other members run"
)]
pub struct UnsupportedLevel {
    cluster_level: u32,
    supported: u32,
}

/// Fails if the cluster's feature level is too new for this version. The member would otherwise
/// fail on the first entry that it does not support.
pub fn check_level(cluster_level: u32) -> Result<(), UnsupportedLevel> {
    let supported = Command::supported_level();
    if cluster_level <= supported {
        Ok(())
    } else {
        Err(UnsupportedLevel { cluster_level, supported })
    }
}

/// Tracks the proposals that publish this member's row and the cluster settings.
#[derive(Default)]
pub(crate) struct Publisher {
    /// The client URLs to publish. They follow this board's addresses.
    client_urls: Vec<String>,
    /// When this member last proposed a change of its row or of the cluster's settings.
    proposed_at: Option<Instant>,
    /// The level that this process has adopted.
    level: u32,
    probed: bool,
}

impl Publisher {
    pub(super) fn new(view: &View) -> Publisher {
        Publisher { client_urls: view.options.client_urls.clone(), ..Publisher::default() }
    }

    /// The update to propose now, if any. Further updates normally wait until that one is applied,
    /// or `RETRY_DELAY` has passed.
    pub(crate) fn take_proposal(&mut self, view: &View, autopilot: &Autopilot) -> Option<Command> {
        let can_propose =
            view.leader().is_some() && !view.is_repairing() && !view.node().is_catching_up();
        if !can_propose || !is_due(self.proposed_at, RETRY_DELAY, view.now) {
            return None;
        }

        let command = self
            .next_member_update(view)
            .or_else(|| next_cluster_update(view, autopilot))
            .or_else(|| timeouts::raise_timeouts(view))
            .or_else(|| self.probe(view))?;

        self.proposed_at = Some(view.now);
        Some(command)
    }

    /// Looks for differences at the next tick, because the member table or this member's name has
    /// changed. The previous update may have been applied, so the next one need not wait.
    pub(crate) fn schedule_check(&mut self) {
        self.proposed_at = None;
    }

    pub(crate) fn client_urls(&self) -> &[String] {
        &self.client_urls
    }

    /// Sets the client URLs at startup, without logging a change.
    pub(crate) fn init_client_urls(&mut self, urls: Vec<String>) {
        self.client_urls = urls;
    }

    /// Changes the client URLs and schedules their publication.
    pub(crate) fn set_client_urls(&mut self, urls: Vec<String>) {
        if self.client_urls == urls {
            return;
        }

        log::info!("client URLs of this board, as published to the cluster: {}", urls.join(", "));
        self.client_urls = urls;
        self.proposed_at = None;
    }

    /// The command that would bring this member's row up to date, if it is out of date.
    pub(crate) fn next_member_update(&self, view: &View) -> Option<Command> {
        let member = view.id();
        if !view.membership.contains(member) {
            return None;
        }

        let name = view.member_table.name(member);
        let client_urls = &self.client_urls;
        let peer_urls = &view.options.peer_urls;
        let Some(row) = view.own_row().filter(|row| !row.peer_urls.is_empty()) else {
            // The data was written before members had rows.
            return Some(Command::UpdateMember { member, peer_urls: peer_urls.clone() });
        };

        let level = Command::supported_level();
        let incarnation = view.options.ids.incarnation;
        let is_published = row.name == name
            && row.client_urls == *client_urls
            && row.level == level
            && row.incarnation == incarnation;
        if !is_published {
            let name = name.to_owned();
            let client_urls = client_urls.clone();
            return Some(Command::Publish { member, name, client_urls, level, incarnation });
        }

        self.founder_time_update(view, row)
    }

    /// Records the founding time as the time this founder became a voter, unless its row already
    /// has a time. The time is shown only with autopilot (`voters_max > 0`). A time of 0 means
    /// unknown.
    fn founder_time_update(&self, view: &View, row: &MemberRow) -> Option<Command> {
        let me = view.id();
        let founded_s = view.options.founding.founded_s;
        let is_needed = view.member_table.cluster.voters_max > 0 && row.since_s == 0;
        let is_founder = founded_s > 0 && view.is_voter(me);
        if !is_needed || !is_founder {
            return None;
        }

        let command = Command::Amend { members: vec![me], since_s: Some(founded_s), board: None };
        if view.is_supported_by_all(&command) { Some(command) } else { None }
    }

    /// Each leader proposes `Probe` once. Upgrade tests use it to verify that a new kind of entry
    /// is used as soon as all members support it.
    fn probe(&mut self, view: &View) -> Option<Command> {
        let is_due = Command::supported_level() >= Command::Probe.level()
            && view.is_leader()
            && !self.probed
            && view.is_supported_by_all(&Command::Probe);
        if !is_due {
            return None;
        }

        self.probed = true;
        Some(Command::Probe)
    }

    /// Adopts the cluster's feature level. Returns true if large commands are allowed from now on.
    pub(crate) fn adopt_level(&mut self, level: u32) -> bool {
        let previous = self.level;
        if level <= previous {
            return false;
        }
        self.level = level;
        log::info!("the cluster now uses feature level {level}, which all members support");

        previous < Command::LARGE_LEVEL && level >= Command::LARGE_LEVEL
    }
}

/// The leader's next change to the cluster's settings: first the timeouts and the feature
/// level, and then autopilot's updates.
fn next_cluster_update(view: &View, autopilot: &Autopilot) -> Option<Command> {
    if !view.is_leader() {
        return None;
    }

    let timeouts = timeouts::timeouts_to_store(view);
    let common_level = Command::automatic_level(view.common_level());
    let can_raise_level = common_level > view.member_table.cluster.level;
    let level = if can_raise_level { Some(common_level) } else { None };

    if timeouts.is_some() || level.is_some() {
        return Some(Command::UpdateCluster(ClusterChange { timeouts, level }));
    }
    autopilot.next_update(view)
}
