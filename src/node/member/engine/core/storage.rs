//! Logs and repeats warnings about a missing leader and about rolled-back storage (`raft::Notice`). Storage is rolled
//! back if it has lost writes that it had acknowledged, as when an SD card is replaced by an older copy.

use std::{
    mem,
    time::{Duration, Instant},
};

use solder_base::{
    logging::RateLimit,
    types::{EntryId, NodeId, notes::NO_LEADER},
};
use solder_client::rpc::{Condition, conditions::STORAGE_ROLLED_BACK};
use solder_core::raft::Notice;

use super::{Core, is_due};

/// The delay before a warning. If a leader can repair the rolled-back storage, it has started by then.
const WAITS: Duration = Duration::from_secs(20);

/// The reminder is repeated until an operator has acted.
const AGAIN_AFTER: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(super) struct Notices {
    old_since: Option<Instant>,
    reminded_at: Option<Instant>,
    peers: RateLimit,
    contradictions: RateLimit,
    leaderless_since: Option<Instant>,
    is_leaderless_told: bool,
}

impl Core {
    pub(super) fn tell(&mut self, notice: Notice) {
        let now = Instant::now();
        match notice {
            Notice::StorageIsOld { by, last, votes } => log::warn!(
                "the storage of this board went back in time: its log ends at entry {last}, and {} remembers more of it. An older copy \
                 of its card does that, a card that loses what it has written, or a system that keeps changes in memory only. {}",
                self.name_of(by),
                if votes {
                    "It gets what is missing from the other voter"
                } else {
                    "Until the leader has refilled it, this board does not vote and answers no linearizable reads; serializable ones \
                     show its old data"
                }
            ),
            Notice::StorageIsWhole { last } => {
                self.health.notices.old_since = None;
                self.storage.is_whole_again = true;
                log::info!("this board has all data again, up to entry {last}, and votes as before");
            }
            Notice::PeerIsOld { peer, acknowledged } => {
                let peer = self.name_of(peer);
                if let Some(left_out) = self.health.notices.peers.may(now) {
                    log::warn!(
                        "{peer} has lost entries that it had acknowledged, up to {acknowledged}: its storage went back in time; it is sent \
                         them again{left_out}"
                    );
                }
            }
            Notice::SourceDiffers { source, entry } => {
                let source = self.name_of(source);
                if let Some(left_out) = self.health.notices.contradictions.may(now) {
                    log::error!(
                        "{source} has committed entry {entry}, and this board has committed another one at that index: the storage of a \
                         majority went back in time. This board takes nothing from it, and asks the leader. Compare the boards by \
                         `solder endpoint hashkv --cluster`{left_out}"
                    );
                }
            }
            Notice::Contradiction { leader, commit } => {
                let leader = self.name_of(leader);
                if let Some(left_out) = self.health.notices.contradictions.may(now) {
                    log::error!(
                        "{leader} leads, and its log contradicts what is committed here, at entry {commit}: the storage of one of these boards \
                         went back in time. This board takes nothing from it. If the newest data is here, start this board with \
                         --force-new-cluster and let the others join it; otherwise stop it, clear its data directory, and {}{left_out}",
                        self.way_back()
                    );
                }
            }
        }
    }

    /// Why this member is not ready, for its status and `/readyz`.
    pub(crate) fn old_storage(&self) -> Option<Condition> {
        let node = self.replica.node();
        if !node.is_old() {
            return None;
        }
        let state = if node.believes_leader() {
            "the leader is refilling it"
        } else {
            "it waits for a leader that a majority of the voters confirms without it"
        };
        Some(STORAGE_ROLLED_BACK.with(format!("the storage of this board went back in time: {state}"), ""))
    }

    /// The names of the voters whose storage was rolled back.
    pub(crate) fn old_voters(&self) -> Vec<String> {
        let node = self.replica.node();
        let is_old =
            |id: &&NodeId| if **id == node.id() { node.is_old() } else { node.greeted_old().contains(*id) };
        let mut names: Vec<String> =
            node.membership().voters.iter().filter(is_old).map(|id| self.name_of(*id)).collect();
        names.sort_unstable();
        names
    }

    /// If rolled-back storage prevents a leader from being elected or trusted, explains that and what an operator can
    /// do.
    pub(crate) fn why_old(&self) -> Option<String> {
        let old = self.old_voters();
        let (voters, needed) = (self.membership().voters.len(), self.membership().majority());
        let (last, newest) = self.newest_log();
        let names = old.join(", ");
        let restart = "with --force-new-cluster, and let the others join it with empty data directories";
        Some(match old.len() {
            0 => return None,
            _ if voters == 1 && old.contains(&newest) => format!(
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
    pub(super) fn remind_of_old_storage(&mut self, now: Instant) {
        let is_led = self.leader().is_some() && self.replica.node().believes_leader();
        let Some(why) = self.why_old().filter(|_| !is_led) else {
            self.health.notices.old_since = None;
            return;
        };
        let since = *self.health.notices.old_since.get_or_insert(now);
        if is_due(Some(since), WAITS, now) && is_due(self.health.notices.reminded_at, AGAIN_AFTER, now) {
            self.health.notices.reminded_at = Some(now);
            log::warn!("{NO_LEADER}: {why}");
        }
    }

    /// Called at each tick. Returns true if there has been no leader for long enough to log the reason. It returns true
    /// only once per outage, because logging wears out SD cards.
    pub(crate) fn lacks_leader(&mut self, now: Instant) -> bool {
        if self.leader().is_some() || self.voters().is_empty() {
            (self.health.notices.leaderless_since, self.health.notices.is_leaderless_told) = (None, false);
            return false;
        }
        let since = *self.health.notices.leaderless_since.get_or_insert(now);
        let is_late = is_due(Some(since), WAITS, now);
        // Rolled-back storage has its own reminder.
        is_late
            && !mem::replace(&mut self.health.notices.is_leaderless_told, is_late)
            && self.why_old().is_none()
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
        let (last, id) = node.greeted_lasts().map(|(id, last)| (last, id)).chain([own]).max().unwrap_or(own);
        (last, self.name_of(id))
    }
}
