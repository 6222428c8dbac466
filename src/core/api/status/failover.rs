//! Decides how many voters may fail: would a quorum remain whose voters can sync their WALs and
//! reach each other? The headline, the metrics and `status --wait` all use this one result.
//!
//! A voter is *current* unless it is known to be offline or stale. Writes count as blocked only
//! without a quorum of current voters. Failover needs more: a current voter is *ready* if it
//! responds, and if the [`VoterCheck`] has found nothing wrong with its disk.

use serde::Serialize;
use solder_base::input::natural_order;
use solder_client::rpc::Condition;
use solder_client::rpc::conditions::{BOARD_UNRESPONSIVE, DUPLICATE_PEER_URL, PEERS_DISCONNECTED};
use solder_member::VoterCheck;

use super::board::{BoardRole, BoardState, BoardStatus};

/// Every subset of the ready voters is tried, so further voters are not counted on. Solder itself
/// chooses at most nine.
const READY_MAX: usize = 12;

/// What the cluster survives. The numbers count voters.
#[derive(Clone, Default, Serialize)]
pub struct Failover {
    pub voters: usize,
    pub(super) online: usize,
    #[serde(skip)]
    pub(super) current: usize,
    /// The size of a quorum.
    pub(super) needed: usize,
    /// How many of the offline voters must start before there is a quorum.
    missing: usize,
    /// How many voters may fail, whichever they are, before writes stop. Negative without a quorum.
    pub spare: i64,
    /// The names of the voters without which writes are known to stop.
    pub(super) critical: Vec<String>,
    /// A fault that only the check has found, such as `attic cannot reach hall`.
    #[serde(skip)]
    pub(super) fault: Option<String>,
}

impl Failover {
    /// `found` has all conditions.
    pub(super) fn of(
        boards: &[BoardStatus],
        found: &[Condition],
        check: Option<&VoterCheck>,
    ) -> Failover {
        let voters = || boards.iter().filter(|board| board.role != BoardRole::Learner);
        let online = || voters().filter(|board| !board.is_offline());
        let current = Vec::from_iter(online().filter(|board| !board.is_stale));
        let needed = voters().count() / 2 + 1;

        let no_faults = VoterCheck::default();
        let faults = check.unwrap_or(&no_faults);
        let ready = ReadyVoters::new(&current, faults, needed);

        // Without a check, nothing tells which links these conditions are about.
        let has_unknown_links = check.is_none()
            && found.iter().any(|it| it.is(PEERS_DISCONNECTED) || it.is(DUPLICATE_PEER_URL));
        let is_blocked = found.iter().any(Condition::blocks_writes);
        let spare = if current.len() < needed {
            current.len() as i64 - needed as i64
        } else if has_unknown_links || is_blocked {
            0
        } else {
            ready.spare().into()
        };

        let critical = if current.len() == needed { current.clone() } else { ready.critical() };
        let mut critical = Vec::from_iter(critical.iter().map(|board| board.name.clone()));
        critical.sort_by(|left, right| natural_order(left, right));

        Failover {
            voters: voters().count(),
            online: online().count(),
            current: current.len(),
            needed,
            missing: needed.saturating_sub(online().count()),
            spare,
            critical,
            fault: describe_unsynced(boards, faults).or_else(|| ready.describe_broken_link()),
        }
    }
}

/// Names a board that has not synced, unless its state or its conditions already explain that.
pub(super) fn describe_unsynced(boards: &[BoardStatus], check: &VoterCheck) -> Option<String> {
    let mut unsynced = boards.iter().filter(|board| check.unsynced.contains(&board.id));
    let board = unsynced.find(|board| responds(board) && !board.is_stale)?;
    Some(format!("{} has not synced the latest write", board.name))
}

fn responds(board: &BoardStatus) -> bool {
    matches!(board.state, BoardState::Good | BoardState::Warning)
        && !board.has_condition(BOARD_UNRESPONSIVE)
}

/// A set of ready voters, with a bit for each position in [`ReadyVoters::boards`].
type Set = u32;

/// The ready voters, and the links between them.
struct ReadyVoters<'a> {
    boards: Vec<&'a BoardStatus>,
    /// The voters that each voter reaches, including itself.
    reached: Vec<Set>,
    quorum: usize,
}

impl<'a> ReadyVoters<'a> {
    fn new(current: &[&'a BoardStatus], check: &VoterCheck, quorum: usize) -> ReadyVoters<'a> {
        let mut boards = current.to_vec();
        boards.retain(|board| responds(board) && !check.unsynced.contains(&board.id));
        boards.truncate(READY_MAX);

        let mut reached = vec![(1 << boards.len()) - 1; boards.len()];
        for link in &check.broken_links {
            let ends = link.each_ref().map(|id| boards.iter().position(|board| board.id == *id));
            if let [Some(one), Some(other)] = ends {
                reached[one] &= !(1 << other);
                reached[other] &= !(1 << one);
            }
        }
        ReadyVoters { boards, reached, quorum }
    }

    fn all(&self) -> Set {
        (1 << self.boards.len()) - 1
    }

    /// One less than the fewest failures that stop writes.
    fn spare(&self) -> u32 {
        let fatal = (0..=self.all()).filter(|failed| !self.can_commit(self.all() & !failed));
        fatal.map(Set::count_ones).min().unwrap_or(0).saturating_sub(1)
    }

    /// Empty if the ready voters are no quorum, because writes then depend on doubtful voters.
    fn critical(&self) -> Vec<&'a BoardStatus> {
        if !self.can_commit(self.all()) {
            return Vec::new();
        }

        let is_critical = |index: &usize| !self.can_commit(self.all() & !(1 << index));
        (0..self.boards.len()).filter(is_critical).map(|index| self.boards[index]).collect()
    }

    /// Tells whether these voters are certain to keep or to elect a leader that reaches a quorum.
    fn can_commit(&self, mut running: Set) -> bool {
        let leader = self.boards.iter().position(|board| board.role == BoardRole::Leader);
        if leader.is_some_and(|leader| self.reaching_a_quorum(running) & (1 << leader) != 0) {
            return true;
        }

        // One well-connected voter is not enough for an election, because the others reject it if
        // their logs are longer. If each voter of a group reaches a quorum within that group, the
        // voter with the longest log wins.
        loop {
            let group = self.reaching_a_quorum(running);
            if group == running {
                return group != 0;
            }
            running = group;
        }
    }

    /// The voters in `running` that reach a quorum within `running`.
    fn reaching_a_quorum(&self, running: Set) -> Set {
        let mut found = 0;
        for (index, reached) in self.reached.iter().enumerate() {
            if (reached & running).count_ones() as usize >= self.quorum {
                found |= 1 << index;
            }
        }
        found & running
    }

    fn describe_broken_link(&self) -> Option<String> {
        let one = self.reached.iter().position(|reached| *reached != self.all())?;
        let other = self.boards.get(self.reached[one].trailing_ones() as usize)?;
        Some(format!("{} cannot reach {}", self.boards[one].name, other.name))
    }
}
