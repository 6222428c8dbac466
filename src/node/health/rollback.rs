//! Logs, repeats and explains warnings about rolled-back storage (`raft::Notice`).
//! Storage is rolled back if it has lost writes that it had acknowledged, as when an SD card is
//! replaced by an older copy.
//!
//! A member with rolled-back storage normally stops voting until a leader has *refilled* it, which
//! means sent it the lost entries again. It follows a leader only once a majority of the voters has
//! *confirmed* that leader without it.

use std::time::{Duration, Instant};

use solder_base::logging::RateLimit;
use solder_base::types::notes::NO_LEADER;
use solder_base::types::{EntryId, NodeId};
use solder_client::rpc::Condition;
use solder_client::rpc::conditions::STORAGE_ROLLED_BACK;
use solder_core::raft::Notice;

use crate::engine::Engine;

/// How often to check whether a reminder is needed.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The delay before a warning. If a leader can repair the rolled-back storage, it has started by
/// then.
const WARN_AFTER: Duration = Duration::from_secs(20);

/// The reminder is repeated until an operator has acted.
const REMINDER_INTERVAL: Duration = Duration::from_secs(60);

/// Decides when to log about rolled-back storage.
pub(super) struct RollbackLog {
    checked_at: Instant,
    rolled_back_since: Option<Instant>,
    reminders: RateLimit,
    peer_rollbacks: RateLimit,
    contradictions: RateLimit,
}

impl RollbackLog {
    pub(super) fn new(now: Instant) -> RollbackLog {
        RollbackLog {
            checked_at: now,
            rolled_back_since: None,
            reminders: RateLimit::every(REMINDER_INTERVAL),
            peer_rollbacks: RateLimit::default(),
            contradictions: RateLimit::default(),
        }
    }

    /// Logs a notice from Raft. `StorageIsWhole` also ends the reminder. The *source* in
    /// `SourceDiffers` is a member that relays entries to this learner.
    pub(super) fn log_notice(&mut self, engine: &Engine, notice: &Notice) {
        let now = Instant::now();
        match *notice {
            Notice::StorageIsOld { by, last, votes } => log::warn!(
                "this board's storage was rolled back. Its WAL ends at entry {last}, but {} knows that it \
                 had more data. Possible causes are an older image of the SD card, an SD card that loses \
                 writes, or a system that keeps changes only in memory. {}",
                engine.display_name(by),
                if votes {
                    "The other voter will send the missing data"
                } else {
                    "Until the leader has sent the missing data, this board does not vote or serve \
                     linearizable reads. Serializable reads return its old data"
                }
            ),
            Notice::StorageIsWhole { last } => {
                self.rolled_back_since = None;
                log::info!("this board has all data again, up to entry {last}, and can vote");
            }
            Notice::PeerIsOld { peer, acknowledged } => {
                let peer = engine.display_name(peer);
                if let Some(suppressed) = self.peer_rollbacks.try_acquire(now) {
                    log::warn!(
                        "the storage of {peer} was rolled back, and has lost acknowledged entries up to \
                         {acknowledged}. Sending the entries again{suppressed}"
                    );
                }
            }
            Notice::SourceDiffers { source, entry } => {
                let source = engine.display_name(source);
                if let Some(suppressed) = self.contradictions.try_acquire(now) {
                    log::error!(
                        "{source} and this board have committed different entries at index {entry}, so the \
                         storage of a majority was rolled back. This board ignores entries from {source} and \
                         asks the leader instead. Compare the boards with `solder endpoint hashkv \
                         --cluster`{suppressed}"
                    );
                }
            }
            Notice::Contradiction { leader, commit } => {
                let leader = engine.display_name(leader);
                if let Some(suppressed) = self.contradictions.try_acquire(now) {
                    log::error!(
                        "the leader {leader} contradicts this board's committed entry {commit}, so the \
                         storage of one of the two boards was rolled back. This board ignores entries from \
                         {leader}. If this board has the newest data, stop the other boards, run `sudo \
                         solder recover` here (without the service, start once with --force-new-cluster), \
                         and join the other boards again. Otherwise stop this board, empty its data \
                         directory, and {}{suppressed}",
                        engine.rejoin_advice()
                    );
                }
            }
        }
    }

    /// Rolled-back storage that no leader is repairing needs an operator, so every member that
    /// knows of it logs a reminder.
    pub(super) fn remind(&mut self, engine: &Engine, now: Instant) {
        if now.saturating_duration_since(self.checked_at) < CHECK_INTERVAL {
            return;
        }
        self.checked_at = now;

        let has_leader = engine.has_leader() && engine.raft().is_leader_confirmed();
        let Some(why) = explain(engine).filter(|_| !has_leader) else {
            self.rolled_back_since = None;
            return;
        };

        let since = *self.rolled_back_since.get_or_insert(now);
        if now - since >= WARN_AFTER && self.reminders.try_acquire(now).is_some() {
            log::warn!("{NO_LEADER}: {why}");
        }
    }
}

/// Why this member is not ready, for its status and `/readyz`.
pub(super) fn condition(engine: &Engine) -> Option<Condition> {
    let node = engine.raft();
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
pub(super) fn rolled_back_voters(engine: &Engine) -> Vec<String> {
    let node = engine.raft();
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
        .map(|id| engine.display_name(*id))
        .collect();
    names.sort();
    names
}

/// If rolled-back storage prevents a leader from being elected or trusted, explains that and
/// what an operator can do.
pub(super) fn explain(engine: &Engine) -> Option<String> {
    let rolled_back = rolled_back_voters(engine);
    let voters = engine.membership().voters.len();
    let needed = engine.membership().quorum_size();
    let (last, newest) = newest_log(engine);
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

/// The end of the longest log, and the name of the member that has it.
fn newest_log(engine: &Engine) -> (EntryId, String) {
    let node = engine.raft();
    let own = (node.last(), node.id());
    let (last, id) =
        node.peer_log_ends().map(|(id, last)| (last, id)).chain([own]).max().unwrap_or(own);
    (last, engine.display_name(id))
}
