//! Keeps this member's row and the cluster settings up to date. They are kept in the store, so all
//! members agree on them.
//!
//! ```text
//!   this member's name, client URLs, level  --> Publish        whenever the member table differs
//!   the time a founder became a voter       --> Amend          if the table lacks it
//!   leader: the timeouts, if none are set   --> UpdateCluster  the first board's; later boards adopt them
//!   voter: its profile's longer timeouts    --> UpdateCluster  if the cluster's timeouts are automatic
//!   leader: the common feature level        --> UpdateCluster  raised once all members have published it
//!   leader: the founder's settings          --> Autopilot      while it is alone
//!   leader: the end of cluster formation    --> Autopilot      once all founding boards have joined
//! ```
//!
//! A *row* is a member's record in the member table. A *feature level* numbers the kinds of log
//! entries that a version understands. The *incarnation* is a random id of the member's data
//! directory. This file also applies the cluster's stored level and timeouts to this member
//! (`member_table_changed`).

use std::time::{Duration, Instant};

use solder_base::logging;
use solder_base::types::{ClusterChange, Command, MemberRow, Timeouts};
use solder_client::rpc::Condition;
use solder_client::rpc::conditions::TIMEOUTS_BELOW_PROFILE;

use super::{Core, LogProgress, is_due};
use crate::board::open_error::check_level;
use crate::board::options::Options;
use crate::engine::replica_options::replica_options;
use crate::engine::{EngineEvent, FatalError};

/// The retry delay for a failed proposal.
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// The election timeout of a board without a profile.
const ELECTION_DEFAULT_MS: u32 = 1000;

/// Tracks the proposals that publish this member's row and the cluster settings.
#[derive(Default)]
pub(super) struct PublishState {
    /// When this member last proposed a change of its row or of the cluster's settings.
    proposed_at: Option<Instant>,
    /// The level that was last logged.
    level_logged: u32,
    #[cfg(feature = "testing")]
    probed: bool,
}

impl Core {
    /// Proposes the next update, if any. Further updates wait until that one is applied.
    pub(super) fn publish_updates(&mut self, now: Instant) {
        let can_propose = self.leader().is_some() && !self.replica.node().is_catching_up();
        if !can_propose || !is_due(self.peers.published.proposed_at, RETRY_DELAY, now) {
            return;
        }
        let command = self.next_member_update().or_else(|| self.next_cluster_update());
        let command = command.or_else(|| self.raise_timeouts());
        #[cfg(feature = "testing")]
        let command = command.or_else(|| self.probe());
        if let Some(command) = command {
            self.peers.published.proposed_at = Some(now);
            self.propose_internal(&command);
        }
    }

    /// Changes the client URLs and schedules their publication.
    pub(crate) fn publish_client_urls(&mut self, urls: Vec<String>) {
        if self.options.client_urls != urls {
            log::info!(
                "client URLs of this board, as published to the cluster: {}",
                urls.join(", ")
            );
            self.options.client_urls = urls;
            self.peers.published.proposed_at = None;
        }
    }

    /// Changes this member's name and schedules its publication.
    pub(crate) fn publish_name(&mut self, name: String) {
        self.options.name = name;
        self.peers.published.proposed_at = None;
    }

    pub(crate) fn next_member_update(&self) -> Option<Command> {
        let member = self.id();
        if !self.membership().contains(member) {
            return None;
        }
        let Options { name, client_urls, peer_urls, .. } = &self.options;
        let (level, incarnation) = (Command::supported_level(), self.identity.incarnation);
        let Some(row) = self.own_row().filter(|row| !row.peer_urls.is_empty()) else {
            // The data was written before members had rows.
            return Some(Command::UpdateMember { member, peer_urls: peer_urls.clone() });
        };
        let published = (&row.name, &row.client_urls, row.level, row.incarnation);
        if published != (name, client_urls, level, incarnation) {
            let (name, client_urls) = (name.clone(), client_urls.clone());
            return Some(Command::Publish { member, name, client_urls, level, incarnation });
        }
        self.founder_time_update(row)
    }

    /// Records the founding time as the time this founder became a voter, unless its row already
    /// has a time. Only autopilot needs this time.
    fn founder_time_update(&self, row: &MemberRow) -> Option<Command> {
        let (me, founded_s) = (self.id(), self.identity.founded_s);
        let is_needed = self.member_table.cluster.voters_max > 0 && row.since_s == 0;
        let is_founder = founded_s > 0 && self.is_voter(me);
        let command = Command::Amend { members: vec![me], since_s: Some(founded_s), board: None };
        Some(command).filter(|command| is_needed && is_founder && self.is_supported_by_all(command))
    }

    /// The leader's next change to the cluster's settings. It stores its own timeouts if the
    /// cluster has none, or if it is the only member and its timeouts differ. It raises the feature
    /// level to the highest that all members support. Autopilot's updates come after both.
    fn next_cluster_update(&self) -> Option<Command> {
        if !self.is_leader() {
            return None;
        }
        let stored = &self.member_table.cluster;

        let (heartbeat_ms, election_ms) = self.options.timeouts_ms();
        let is_automatic = self.options.timing.profile_timeouts_ms.is_some();
        let is_alone = self.membership().members().count() == 1;
        let keeps_stored_timeouts = stored
            .timeouts_ms()
            .is_some_and(|stored| !is_alone || stored == (heartbeat_ms, election_ms));
        let timeouts = (!keeps_stored_timeouts).then_some(Timeouts {
            heartbeat_ms,
            election_ms,
            is_automatic,
        });

        let level =
            Some(self.member_table.level(self.membership())).filter(|level| *level > stored.level);
        if timeouts.is_some() || level.is_some() {
            return Some(Command::UpdateCluster(ClusterChange { timeouts, level }));
        }
        self.next_autopilot_update()
    }

    /// The timeouts of this voter's profile, if the cluster's election timeout is shorter.
    fn longer_profile_timeouts(&self) -> Option<(u32, u32)> {
        let (_, stored_ms) = self.member_table.cluster.timeouts_ms()?;
        self.options
            .timing
            .profile_timeouts_ms
            .filter(|(_, own_ms)| *own_ms > stored_ms && self.is_voter(self.id()))
    }

    /// Raises automatic timeouts to those of this voter's profile. If two voters do so at once and
    /// the shorter timeouts win, the other voter proposes again. A member that is behind waits,
    /// because an operator may have set the timeouts in an entry that it has not applied yet.
    fn raise_timeouts(&self) -> Option<Command> {
        let (heartbeat_ms, election_ms) = self.longer_profile_timeouts()?;
        let LogProgress { applied, replay_until, .. } = self.storage.progress;
        let is_up_to_date =
            applied.0 + 1 >= replay_until.0 && applied >= self.replica.node().leader_commit();
        if !is_up_to_date || !self.member_table.cluster.timeouts.is_automatic {
            return None;
        }

        let timeouts = Timeouts { heartbeat_ms, election_ms, is_automatic: true };
        Some(Command::UpdateCluster(ClusterChange { timeouts: Some(timeouts), level: None }))
    }

    /// Suggests the timeouts of this voter's profile where it may not raise them. The default
    /// election timeout is never suggested, because only an operator can have chosen a shorter one.
    pub(crate) fn profile_timeouts_condition(&self) -> Option<Condition> {
        let (heartbeat, election) = self.longer_profile_timeouts()?;
        let details = "the cluster's timeouts are shorter than this voter's profile recommends";
        let flags = format!("--heartbeat-interval {heartbeat} --election-timeout {election}");
        (election > ELECTION_DEFAULT_MS && !self.member_table.cluster.timeouts.is_automatic).then(
            || TIMEOUTS_BELOW_PROFILE.with(details, format!("run `solder cluster set {flags}`")),
        )
    }

    /// Each leader proposes `Probe` once. Upgrade tests use it to verify that a new kind of entry
    /// is used as soon as all members support it.
    #[cfg(feature = "testing")]
    fn probe(&mut self) -> Option<Command> {
        let is_due = self.is_leader()
            && !self.peers.published.probed
            && self.is_supported_by_all(&Command::Probe);
        self.peers.published.probed |= is_due;
        is_due.then_some(Command::Probe)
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
        if level > self.peers.published.level_logged {
            self.peers.published.level_logged = level;
            log::info!("the cluster now uses feature level {level}, which all members support");
        }
        self.peers.published.proposed_at = None;
        if let Some(stored) = self.member_table.cluster.timeouts_ms() {
            self.adopt_timeouts(stored);
        }
        Ok(())
    }

    /// Adopts the cluster's timeouts, whatever settings this board was started with.
    fn adopt_timeouts(&mut self, stored: (u32, u32)) {
        let running = (self.options.timing.heartbeat, self.options.timing.election);
        let [heartbeat, election] = [stored.0, stored.1].map(|ms| Duration::from_millis(ms.into()));
        if running == (heartbeat, election) {
            return;
        }
        log::info!(
            "using the cluster's timeouts (heartbeat {heartbeat:?}, election {election:?}) instead of this \
             board's ({:?}, {:?}). `solder cluster set` changes them for all members",
            running.0,
            running.1
        );
        self.options.set_timeouts(heartbeat, election);
        self.replica.set_timeouts(&replica_options(&self.options, self.id()));
        self.leases.set_election_timeout(election);
    }
}
