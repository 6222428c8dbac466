//! Logs and repeats warnings about a missing leader and about rolled-back storage (`raft::Notice`). Storage is rolled
//! back if it has lost writes that it had acknowledged, as when an SD card is replaced by an older copy.
//!
//! A member with rolled-back storage normally stops voting until a leader has *refilled* it, which means sent it the
//! lost entries again. It follows a leader only once a majority of the voters has *confirmed* that leader without it.

use std::mem;
use std::time::{Duration, Instant};

use solder_base::logging::RateLimit;
use solder_base::types::{EntryId, NodeId, notes::NO_LEADER};
use solder_client::rpc::{Condition, conditions::STORAGE_ROLLED_BACK};
use solder_core::raft::Notice;

use super::{Core, is_due};

/// The delay before a warning. If a leader can repair the rolled-back storage, it has started by then.
const WARN_AFTER: Duration = Duration::from_secs(20);

/// The reminder is repeated until an operator has acted.
const REMINDER_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(super) struct Notices {
    rolled_back_since: Option<Instant>,
    reminded_at: Option<Instant>,
    peer_rollbacks: RateLimit,
    contradictions: RateLimit,
    leaderless_since: Option<Instant>,
    leaderless_logged: bool,
}

impl Core {
    /// Logs a notice from Raft. `StorageIsWhole` also ends the reminder and sets `rollback_repaired`, which makes the
    /// event loop update `member.toml`. The *source* in `SourceDiffers` is a member that relays entries to this
    /// learner.
    pub(super) fn log_notice(&mut self, notice: Notice) {
        let now = Instant::now();
        match notice {
            Notice::StorageIsOld { by, last, votes } => log::warn!(
                "the storage of this board went back in time: its log ends at entry {last}, and {} remembers more of it. An older copy \
                 of its card does that, a card that loses what it has written, or a system that keeps changes in memory only. {}",
                self.display_name(by),
                if votes {
                    "It gets what is missing from the other voter"
                } else {
                    "Until the leader has refilled it, this board does not vote and answers no linearizable reads; serializable ones \
                     show its old data"
                }
            ),
            Notice::StorageIsWhole { last } => {
                self.health.notices.rolled_back_since = None;
                self.storage.rollback_repaired = true;
                log::info!("this board has all data again, up to entry {last}, and votes as before");
            }
            Notice::PeerIsOld { peer, acknowledged } => {
                let peer = self.display_name(peer);
                if let Some(suppressed) = self.health.notices.peer_rollbacks.try_acquire(now) {
                    log::warn!(
                        "{peer} has lost entries that it had acknowledged, up to {acknowledged}: its storage went back in time; it is sent \
                         them again{suppressed}"
                    );
                }
            }
            Notice::SourceDiffers { source, entry } => {
                let source = self.display_name(source);
                if let Some(suppressed) = self.health.notices.contradictions.try_acquire(now) {
                    log::error!(
                        "{source} has committed entry {entry}, and this board has committed another one at that index: the storage of a \
                         majority went back in time. This board takes nothing from it, and asks the leader. Compare the boards by \
                         `solder endpoint hashkv --cluster`{suppressed}"
                    );
                }
            }
            Notice::Contradiction { leader, commit } => {
                let leader = self.display_name(leader);
                if let Some(suppressed) = self.health.notices.contradictions.try_acquire(now) {
                    log::error!(
                        "{leader} leads, and its log contradicts what is committed here, at entry {commit}: the storage of one of these boards \
                         went back in time. This board takes nothing from it. If the newest data is here, start this board with \
                         --force-new-cluster and let the others join it; otherwise stop it, clear its data directory, and {}{suppressed}",
                        self.rejoin_advice()
                    );
                }
            }
        }
    }

    /// Why this member is not ready, for its status and `/readyz`.
    pub(crate) fn rollback_condition(&self) -> Option<Condition> {
        let node = self.replica.node();
        if !node.is_rolled_back() {
            return None;
        }
        let state = if node.is_leader_confirmed() {
            "the leader is refilling it"
        } else {
            "it waits for a leader that a majority of the voters confirms without it"
        };
        Some(STORAGE_ROLLED_BACK.with(format!("the storage of this board went back in time: {state}"), ""))
    }

    /// The names of the voters whose storage was rolled back.
    pub(crate) fn rolled_back_voters(&self) -> Vec<String> {
        let node = self.replica.node();
        let is_rolled_back = |id: &&NodeId| {
            if **id == node.id() { node.is_rolled_back() } else { node.rolled_back_peers().contains(*id) }
        };
        let mut names: Vec<String> =
            node.membership().voters.iter().filter(is_rolled_back).map(|id| self.display_name(*id)).collect();
        names.sort_unstable();
        names
    }

    /// If rolled-back storage prevents a leader from being elected or trusted, explains that and what an operator can
    /// do.
    pub(crate) fn explain_rollback(&self) -> Option<String> {
        let rolled_back = self.rolled_back_voters();
        let (voters, needed) = (self.membership().voters.len(), self.membership().quorum_size());
        let (last, newest) = self.newest_log();
        let names = rolled_back.join(", ");
        let restart = "with --force-new-cluster, and let the others join it with empty data directories";
        // The cases, in order: no voter is rolled back; the only voter is, and no known member has newer data; the only
        // voter is, and a learner has newer data; too few intact voters remain for a quorum; enough remain, but they
        // must be online.
        Some(match rolled_back.len() {
            0 => return None,
            _ if voters == 1 && rolled_back.contains(&newest) => format!(
                "the storage of {names} went back in time, and it is the only voter: it takes no writes. Start the learner that has newer \
                 data, or {names} with --force-new-cluster to go on with the older data"
            ),
            _ if voters == 1 => format!(
                "the storage of {names} went back in time, and it is the only voter: it takes no writes. {newest} has newer data, up to \
                 entry {last}. Start {newest} with --force-new-cluster to go on with its data, or {names} to go on with the older data, \
                 and let the others join it with empty data directories"
            ),
            count if voters - count < needed => format!(
                "the storage of {count} of {voters} voters went back in time ({names}). They do not vote until a leader has refilled them, \
                 and without them no leader can be elected. Of the boards that this one has heard from, {newest} has the newest data, up \
                 to entry {last}. To go on with that data, start {newest} {restart}"
            ),
            count => format!(
                "the storage of {count} of {voters} voters went back in time ({names}). Until a leader has refilled it, such a board does \
                 not vote, so {needed} others must be up. Start the missing ones. If they are lost for good, start {newest}, which has \
                 the newest data of the boards that this one has heard from, up to entry {last}, {restart}"
            ),
        })
    }

    /// Rolled-back storage that no leader is repairing needs an operator, so every member that knows of it logs a
    /// reminder.
    pub(super) fn remind_of_rollback(&mut self, now: Instant) {
        let has_leader = self.leader().is_some() && self.replica.node().is_leader_confirmed();
        let Some(why) = self.explain_rollback().filter(|_| !has_leader) else {
            self.health.notices.rolled_back_since = None;
            return;
        };
        let notices = &mut self.health.notices;
        let since = *notices.rolled_back_since.get_or_insert(now);
        if is_due(Some(since), WARN_AFTER, now) && is_due(notices.reminded_at, REMINDER_INTERVAL, now) {
            notices.reminded_at = Some(now);
            log::warn!("{NO_LEADER}: {why}");
        }
    }

    /// Called at each tick. Returns true if there has been no leader for long enough to log the reason. It returns true
    /// only once per outage, because logging wears out SD cards.
    pub(crate) fn is_leader_warning_due(&mut self, now: Instant) -> bool {
        if self.leader().is_some() || self.voters().is_empty() {
            (self.health.notices.leaderless_since, self.health.notices.leaderless_logged) = (None, false);
            return false;
        }
        let notices = &mut self.health.notices;
        let since = *notices.leaderless_since.get_or_insert(now);
        let is_late = is_due(Some(since), WARN_AFTER, now);
        // Rolled-back storage has its own reminder.
        is_late && !mem::replace(&mut notices.leaderless_logged, true) && self.explain_rollback().is_none()
    }

    /// Tells whether this member has had no leader for much longer than an election takes.
    pub(crate) fn is_election_overdue(&self) -> bool {
        let limit = 10 * self.options.election;
        self.health.notices.leaderless_since.is_some_and(|since| since.elapsed() >= limit)
    }

    /// The end of the longest log, and the name of the member that has it.
    fn newest_log(&self) -> (EntryId, String) {
        let node = self.replica.node();
        let own = (node.last(), node.id());
        let (last, id) = node.peer_log_ends().map(|(id, last)| (last, id)).chain([own]).max().unwrap_or(own);
        (last, self.display_name(id))
    }
}
