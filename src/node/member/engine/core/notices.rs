//! Logs and repeats warnings about a missing leader and about rolled-back storage (`raft::Notice`).
//! Storage is rolled back if it has lost writes that it had acknowledged, as when an SD card is
//! replaced by an older copy.
//!
//! A member with rolled-back storage normally stops voting until a leader has *refilled* it, which
//! means sent it the lost entries again. It follows a leader only once a majority of the voters has
//! *confirmed* that leader without it.

use std::mem;
use std::time::{Duration, Instant};

use solder_base::logging::RateLimit;
use solder_base::types::notes::NO_LEADER;
use solder_base::types::{EntryId, NodeId};
use solder_client::rpc::Condition;
use solder_client::rpc::conditions::STORAGE_ROLLED_BACK;
use solder_core::raft::Notice;

use super::{Core, is_due};

/// The delay before a warning. If a leader can repair the rolled-back storage, it has started by
/// then.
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
    /// Logs a notice from Raft. `StorageIsWhole` also ends the reminder and sets
    /// `rollback_repaired`, which makes the event loop update `member.toml`. The *source* in
    /// `SourceDiffers` is a member that relays entries to this learner.
    pub(super) fn log_notice(&mut self, notice: Notice) {
        let now = Instant::now();
        match notice {
            Notice::StorageIsOld { by, last, votes } => log::warn!(
                "this board's storage was rolled back. Its WAL ends at entry {last}, but {} knows that it \
                 had more data. Possible causes are an older image of the SD card, an SD card that loses \
                 writes, or a system that keeps changes only in memory. {}",
                self.display_name(by),
                if votes {
                    "The other voter will send the missing data"
                } else {
                    "Until the leader has sent the missing data, this board does not vote or serve \
                     linearizable reads. Serializable reads return its old data"
                }
            ),
            Notice::StorageIsWhole { last } => {
                self.health.notices.rolled_back_since = None;
                self.storage.rollback_repaired = true;
                log::info!("this board has all data again, up to entry {last}, and can vote");
            }
            Notice::PeerIsOld { peer, acknowledged } => {
                let peer = self.display_name(peer);
                if let Some(suppressed) = self.health.notices.peer_rollbacks.try_acquire(now) {
                    log::warn!(
                        "the storage of {peer} was rolled back, and has lost acknowledged entries up to \
                         {acknowledged}. Sending the entries again{suppressed}"
                    );
                }
            }
            Notice::SourceDiffers { source, entry } => {
                let source = self.display_name(source);
                if let Some(suppressed) = self.health.notices.contradictions.try_acquire(now) {
                    log::error!(
                        "{source} and this board have committed different entries at index {entry}, so the \
                         storage of a majority was rolled back. This board ignores entries from {source} and \
                         asks the leader instead. Compare the boards with `solder endpoint hashkv \
                         --cluster`{suppressed}"
                    );
                }
            }
            Notice::Contradiction { leader, commit } => {
                let leader = self.display_name(leader);
                if let Some(suppressed) = self.health.notices.contradictions.try_acquire(now) {
                    log::error!(
                        "the leader {leader} contradicts this board's committed entry {commit}, so the \
                         storage of one of the two boards was rolled back. This board ignores entries from \
                         {leader}. If this board has the newest data, stop the other boards, run `sudo \
                         solder recover` here (without the service, start once with --force-new-cluster), \
                         and join the other boards again. Otherwise stop this board, empty its data \
                         directory, and {}{suppressed}",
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
            "The leader is sending the missing data"
        } else {
            "The board is waiting for a leader that has a quorum without this board"
        };
        Some(STORAGE_ROLLED_BACK.with(format!("this board's storage was rolled back. {state}"), ""))
    }

    /// The names of the voters whose storage was rolled back.
    pub(crate) fn rolled_back_voters(&self) -> Vec<String> {
        let node = self.replica.node();
        let is_rolled_back = |id: &&NodeId| {
            if **id == node.id() {
                node.is_rolled_back()
            } else {
                node.rolled_back_peers().contains(*id)
            }
        };
        let mut names: Vec<String> = node
            .membership()
            .voters
            .iter()
            .filter(is_rolled_back)
            .map(|id| self.display_name(*id))
            .collect();
        names.sort();
        names
    }

    /// If rolled-back storage prevents a leader from being elected or trusted, explains that and
    /// what an operator can do.
    pub(crate) fn explain_rollback(&self) -> Option<String> {
        let rolled_back = self.rolled_back_voters();
        let (voters, needed) = (self.membership().voters.len(), self.membership().quorum_size());
        let (last, newest) = self.newest_log();
        let names = rolled_back.join(", ");
        let restart = "(without the service, start it once with --force-new-cluster). Then join the other \
            boards again with empty data directories";
        // The cases, in order: no voter is rolled back; the only voter is, and no known member has
        // newer data; the only voter is, and a learner has newer data; too few intact voters remain
        // for a quorum; enough remain, but they must be online.
        Some(match rolled_back.len() {
            0 => return None,
            _ if voters == 1 && rolled_back.contains(&newest) => format!(
                "the only voter, {names}, rejects writes because its storage was rolled back. Start the \
                 learner that has newer data. To keep the older data instead, start {names} with \
                 --force-new-cluster"
            ),
            _ if voters == 1 => format!(
                "the only voter, {names}, rejects writes because its storage was rolled back. {newest} has \
                 newer data, up to entry {last}. To keep the newer data, stop {names} and run `sudo solder \
                 recover` on {newest} (without the service, start it once with --force-new-cluster). To keep \
                 the older data, start {names} with --force-new-cluster. Then join the other boards again \
                 with empty data directories"
            ),
            count if voters - count < needed => format!(
                "the storage of {count} of {voters} voters was rolled back ({names}). These voters cannot \
                 vote until a leader sends them the missing data, and no leader can be elected without them. \
                 {newest} has the newest known data, up to entry {last}. To keep that data, stop the other \
                 boards and run `sudo solder recover` on {newest} {restart}"
            ),
            count => format!(
                "the storage of {count} of {voters} voters was rolled back ({names}). These voters cannot \
                 vote until a leader sends them the missing data, so {needed} other voters must be online. \
                 Start the missing voters. {newest} has the newest known data, up to entry {last}. If the \
                 missing voters are lost for good, stop the other boards and run `sudo solder recover` on \
                 {newest} {restart}"
            ),
        })
    }

    /// Rolled-back storage that no leader is repairing needs an operator, so every member that
    /// knows of it logs a reminder.
    pub(super) fn remind_of_rollback(&mut self, now: Instant) {
        let has_leader = self.leader().is_some() && self.replica.node().is_leader_confirmed();
        let Some(why) = self.explain_rollback().filter(|_| !has_leader) else {
            self.health.notices.rolled_back_since = None;
            return;
        };
        let notices = &mut self.health.notices;
        let since = *notices.rolled_back_since.get_or_insert(now);
        if is_due(Some(since), WARN_AFTER, now)
            && is_due(notices.reminded_at, REMINDER_INTERVAL, now)
        {
            notices.reminded_at = Some(now);
            log::warn!("{NO_LEADER}: {why}");
        }
    }

    /// Called at each tick. Returns true if there has been no leader for long enough to log the
    /// reason. It returns true only once per outage, because logging wears out SD cards.
    pub(crate) fn is_leader_warning_due(&mut self, now: Instant) -> bool {
        if self.leader().is_some() || self.voters().is_empty() {
            (self.health.notices.leaderless_since, self.health.notices.leaderless_logged) =
                (None, false);
            return false;
        }
        let notices = &mut self.health.notices;
        let since = *notices.leaderless_since.get_or_insert(now);
        let is_late = is_due(Some(since), WARN_AFTER, now);
        // Rolled-back storage has its own reminder.
        is_late
            && !mem::replace(&mut notices.leaderless_logged, true)
            && self.explain_rollback().is_none()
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
        let (last, id) =
            node.peer_log_ends().map(|(id, last)| (last, id)).chain([own]).max().unwrap_or(own);
        (last, self.display_name(id))
    }
}
