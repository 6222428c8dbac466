//! Logs, repeats and explains warnings about rolled-back storage (`raft::Notice`).
//! Storage is rolled back if it has lost writes that it had acknowledged, as when an SD card is
//! replaced by an older copy.
//!
//! A member with rolled-back storage normally stops voting until a leader has sent it the lost
//! entries again. It follows a leader only once a majority of the voters has *confirmed* that
//! leader without it.
//!
//! Meanwhile `/readyz` returns 503, and serializable reads return the old data. If the only voter
//! has older data than a learner, it rejects writes, and the error has the steps to keep either
//! copy.

use std::time::{Duration, Instant};

use solder_base::logging::RateLimit;
use solder_base::types::{EntryId, Index, NodeId, scaled_timeout};
use solder_client::rpc::Condition;
use solder_client::rpc::conditions::STORAGE_ROLLED_BACK;
use solder_event_loop::EngineHandle;
use solder_raft::{Node, Notice};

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
}

impl RollbackLog {
    pub(super) fn new(now: Instant) -> RollbackLog {
        RollbackLog {
            checked_at: now,
            rolled_back_since: None,
            reminders: RateLimit::every(REMINDER_INTERVAL),
            peer_rollbacks: RateLimit::default(),
        }
    }

    /// Logs a notice from Raft.
    pub(super) fn log_notice(&mut self, engine: &EngineHandle, notice: &Notice) {
        match *notice {
            Notice::RolledBack { by, last, votes } => {
                log_own_rollback(&engine.status().display_name(by), last, votes);
            }
            Notice::Recovered { last } => {
                self.rolled_back_since = None;
                log::info!("this board has all data again, up to entry {last}, and can vote");
            }
            Notice::PeerLostEntries { peer, acknowledged } => {
                self.log_peer_rollback(&engine.status().display_name(peer), acknowledged);
            }
            Notice::LeaderWasSilent { .. } => {}
        }
    }

    fn log_peer_rollback(&mut self, peer: &str, acknowledged: Index) {
        let Some(suppressed) = self.peer_rollbacks.try_acquire(Instant::now()) else { return };
        log::warn!(
            "the storage of {peer} was rolled back, and has lost acknowledged entries up to \
             {acknowledged}. Sending the entries again{suppressed}"
        );
    }

    /// Rolled-back storage that no leader is repairing needs an operator, so every member that
    /// knows of it logs a reminder.
    pub(super) fn remind(&mut self, engine: &EngineHandle, now: Instant) {
        if now.saturating_duration_since(self.checked_at) < CHECK_INTERVAL {
            return;
        }
        self.checked_at = now;

        let has_leader =
            engine.status().has_leader() && engine.read_raft(Node::is_leader_confirmed);
        let problem = if has_leader { None } else { explain(engine) };
        let Some(problem) = problem else {
            self.rolled_back_since = None;
            return;
        };

        let since = *self.rolled_back_since.get_or_insert(now);
        if now - since < scaled_timeout(WARN_AFTER) {
            return;
        }

        let may_remind = self.reminders.try_acquire(now).is_some();
        if may_remind {
            log::warn!("no leader: {problem}");
        }
    }
}

/// `reporter` is the member that knows that this board's WAL once went beyond `last`. `still_votes`
/// is true for one of exactly two voters, because the other voter has every committed entry.
fn log_own_rollback(reporter: &str, last: EntryId, still_votes: bool) {
    let consequence = if still_votes {
        "The other voter will send the missing data"
    } else {
        "Until the leader has sent the missing data, this board does not vote or serve \
         linearizable reads. Serializable reads return its old data"
    };
    log::warn!(
        "this board's storage was rolled back. Its WAL ends at entry {last}, but {reporter} knows \
         that it had more data. Possible causes are an older image of the SD card, an SD card \
         that loses writes, or a system that keeps changes only in memory. {consequence}"
    );
}

/// Returns whether this member is rolled back, and does not only wait for other voters to connect.
pub(super) fn lacks_data(node: &Node) -> bool {
    node.is_rolled_back() && node.awaited_voters().next().is_none()
}

/// Why this member is not ready, for its status and `/readyz`.
pub(super) fn condition(engine: &EngineHandle) -> Option<Condition> {
    if !engine.read_raft(Node::is_rolled_back) {
        return None;
    }

    let status = engine.status();
    let awaited: Vec<_> =
        engine.read_raft(|raft| raft.awaited_voters().map(|id| status.display_name(id)).collect());
    if !awaited.is_empty() {
        let awaited = awaited.join(", ");
        return Some(STORAGE_ROLLED_BACK.report(format!(
            "this board's storage was rolled back. It has all data again, but does not vote \
                 until it has heard from every voter. It is waiting for {awaited}"
        )));
    }

    let state = if engine.read_raft(Node::is_leader_confirmed) {
        "The leader is sending the missing data"
    } else {
        "The board is waiting for a leader that has a quorum without this board"
    };
    Some(STORAGE_ROLLED_BACK.with(format!("this board's storage was rolled back. {state}"), ""))
}

/// The names of the voters whose storage was rolled back.
pub(super) fn rolled_back_voters(engine: &EngineHandle) -> Vec<String> {
    let mut names = Vec::new();
    for id in engine.status().voters() {
        let is_rolled_back = |raft: &Node| {
            if id == raft.id() {
                raft.is_rolled_back()
            } else {
                raft.rolled_back_peers().contains(&id)
            }
        };
        if engine.read_raft(is_rolled_back) {
            names.push(engine.status().display_name(id));
        }
    }

    names.sort();
    names
}

/// If rolled-back storage prevents a leader from being elected or trusted, explains that and
/// what an operator can do.
pub(super) fn explain(engine: &EngineHandle) -> Option<String> {
    let rolled_back = rolled_back_voters(engine);
    if rolled_back.is_empty() {
        return None;
    }

    if engine.membership().voters.len() == 1 {
        Some(explain_only_voter(engine, &rolled_back[0]))
    } else {
        Some(explain_several_voters(engine, &rolled_back))
    }
}

fn explain_only_voter(engine: &EngineHandle, voter: &str) -> String {
    let problem =
        format!("the only voter, {voter}, rejects writes because its storage was rolled back");

    let (last, newest_id) = newest_log(engine);
    let newest = engine.status().display_name(newest_id);
    let knows_newer_data = newest != voter;
    if knows_newer_data {
        format!(
            "{problem}. {newest} has newer data, up to entry {last}. To keep the newer data, stop \
             {voter} and {}. To keep the older data, start {voter} with --force-new-cluster. Then, \
             on each other board, {}",
            engine.status().recovery_advice(newest_id),
            engine.status().rejoin_advice_except(newest_id)
        )
    } else {
        format!(
            "{problem}. Start the learner that has newer data. To keep the older data instead, \
             start {voter} with --force-new-cluster"
        )
    }
}

fn explain_several_voters(engine: &EngineHandle, rolled_back: &[String]) -> String {
    let voters = engine.membership().voters.len();
    let count = rolled_back.len();
    let names = rolled_back.join(", ");
    let problem = format!(
        "the storage of {count} of {voters} voters was rolled back ({names}). These voters cannot \
         vote until a leader sends them the missing data"
    );

    let (last, newest_id) = newest_log(engine);
    let newest = engine.status().display_name(newest_id);
    let newest_data = format!("{newest} has the newest known data, up to entry {last}");
    let recovery = format!(
        "stop the other boards and {}. Then, on each other board, {}",
        engine.status().recovery_advice(newest_id),
        engine.status().rejoin_advice_except(newest_id)
    );

    let needed = engine.membership().quorum_size();
    let intact = voters - count;
    if intact < needed {
        format!(
            "{problem}, and no leader can be elected without them. {newest_data}. To keep that \
             data, {recovery}"
        )
    } else {
        format!(
            "{problem}, so {needed} other voters must be online. Start the missing voters. \
             {newest_data}. If the missing voters are lost for good, {recovery}"
        )
    }
}

/// The end of the longest log, and the member that has it.
fn newest_log(engine: &EngineHandle) -> (EntryId, NodeId) {
    engine.read_raft(|raft| {
        // The higher id wins a tie, so that all boards name the same member.
        let mut newest = (raft.last(), raft.id());
        for (id, last) in raft.peer_log_ends() {
            newest = newest.max((last, id));
        }
        newest
    })
}
