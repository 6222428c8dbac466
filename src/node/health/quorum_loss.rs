//! Explains a missing leader or lost quorum to operators: which voters are unreachable, since when,
//! at which addresses and why, how many are needed, and what still works.
//!
//! The explanation uses only local state and returns immediately, because it is needed when no
//! other board responds.
//!
//! A `Condition` is a problem with its fix, as shown by `solder status`. Storage is *rolled back*
//! if it has lost writes that it had acknowledged.

use std::mem;
use std::time::{Duration, Instant};

use solder_base::types::notes::{MISSING_VOTERS, NO_LEADER};
use solder_client::rpc::{Condition, conditions};

use super::{Health, rollback};
use crate::engine::REPLACE_AFTER_S;

/// The time without a leader before the reason is logged.
const WARN_AFTER: Duration = Duration::from_secs(20);

/// The advice mentions `solder recover` only after this time, because recovering too early splits
/// the cluster in two.
const RECOVER_ADVICE_AFTER: Duration = Duration::from_secs(REPLACE_AFTER_S as u64);

/// Tracks the current period without a leader, if there is one.
#[derive(Default)]
pub(super) struct LeaderOutage {
    since: Option<Instant>,
    is_logged: bool,
}

impl LeaderOutage {
    /// Called at each tick. Returns true if there has been no leader for long enough to log the
    /// reason. It returns true only once per outage, because logging wears out SD cards.
    fn is_warning_due(&mut self, is_leaderless: bool, now: Instant) -> bool {
        if !is_leaderless {
            *self = LeaderOutage::default();
            return false;
        }

        let since = *self.since.get_or_insert(now);
        now - since >= WARN_AFTER && !mem::replace(&mut self.is_logged, true)
    }

    /// Tells whether this member has had no leader for much longer than an election takes.
    fn is_overdue(&self, election_timeout: Duration) -> bool {
        self.since.is_some_and(|since| since.elapsed() >= 10 * election_timeout)
    }
}

/// Which voters this board can and cannot reach.
struct VoterConnectivity {
    /// This board is a voter.
    is_voter: bool,
    /// The names of the voters that are reached, this board included if it is one.
    reachable: Vec<String>,
    missing: Vec<MissingVoter>,
    /// The number of voters that cannot vote because their storage was rolled back, and advice for
    /// the operator.
    rolled_back: Option<(usize, String)>,
    /// An election would have ended long ago.
    is_overdue: bool,
}

struct MissingVoter {
    name: String,
    unreachable_for: Duration,
    /// The address tried, the error, and the duration. Empty if unknown.
    details: String,
}

impl Health {
    /// Explains in one line why this board has no leader, and what to do. Returns `None` if it has
    /// a leader.
    pub(crate) fn explain_no_leader(&self) -> Option<Condition> {
        if self.has_leader() {
            return None;
        }

        // A learner keeps no connections to voters, so it tries to connect when a client asks.
        self.engine.test_voters();
        self.no_leader_condition()
    }

    /// Logs why there is no leader, if that is due. Called at each tick.
    pub(super) fn warn_without_leader(&self, now: Instant) {
        let is_leaderless = !self.has_leader() && !self.engine.voters().is_empty();
        let is_due = self.outage.borrow_mut().is_warning_due(is_leaderless, now);

        // Rolled-back storage has its own reminder.
        if is_due
            && rollback::explain(&self.engine).is_none()
            && let Some(condition) = self.no_leader_condition()
        {
            log::warn!("{condition}");
        }
    }

    fn no_leader_condition(&self) -> Option<Condition> {
        // If a member was recovered into a new cluster, that is the more useful explanation.
        if let Some(departure) = self.split.borrow().departure_condition(&self.engine) {
            return Some(departure);
        }

        let knows_voters = !self.engine.voters().is_empty();
        knows_voters.then(|| self.voter_connectivity().condition())
    }

    /// Reports the voters that this member cannot reach, and what to do. Returns `None` if it
    /// reaches all of them, or if it is a learner, which needs no connections to them.
    pub fn missing_voters(&self) -> Option<Condition> {
        let VoterConnectivity { is_voter, missing, .. } = self.voter_connectivity();
        (is_voter && !missing.is_empty()).then(|| {
            let fix =
                "start the missing boards. If a board is lost for good, run `solder member remove NAME`";
            conditions::BOARD_OFFLINE.with(format!("{MISSING_VOTERS}: {}", format_missing(&missing)), fix)
        })
    }

    fn voter_connectivity(&self) -> VoterConnectivity {
        let engine = &self.engine;
        let links = engine.peer_links();
        let me = engine.id();

        let mut reachable = Vec::new();
        let mut missing = Vec::new();
        for id in engine.voters() {
            let name = engine.display_name(id);
            let link = links.iter().find(|link| link.id == id);
            if id == me || link.is_some_and(|link| link.disconnected_for.is_none()) {
                reachable.push(name)
            } else {
                missing.push(MissingVoter {
                    name,
                    unreachable_for: link
                        .and_then(|link| link.disconnected_for)
                        .unwrap_or_default(),
                    details: link.map(|link| engine.describe_unreachable(link)).unwrap_or_default(),
                })
            }
        }
        reachable.sort();
        missing.sort_by(|one, other| one.name.cmp(&other.name));

        let rolled_back_count = rollback::rolled_back_voters(engine).len();
        VoterConnectivity {
            is_voter: engine.is_voter(me),
            reachable,
            missing,
            rolled_back: rollback::explain(engine).map(|why| (rolled_back_count, why)),
            is_overdue: self.outage.borrow().is_overdue(engine.election_timeout()),
        }
    }
}

impl VoterConnectivity {
    /// Explains why there is no leader. If a quorum is reachable, the first of these that applies
    /// is reported:
    ///
    /// 1. Too many of the reachable voters are rolled back and cannot vote.
    /// 2. An election is probably in progress.
    /// 3. The election is overdue although all voters are reachable.
    /// 4. The election is overdue and some voters are unreachable, so the leader is probably among
    ///    those.
    ///
    /// Without a quorum, it lists the missing voters. It suggests recovery only once all of them
    /// have been unreachable for `RECOVER_ADVICE_AFTER`.
    fn condition(&self) -> Condition {
        let (count, names, missing) =
            (self.reachable.len(), self.reachable.join(", "), format_missing(&self.missing));
        let voters = count + self.missing.len();
        let needed = voters / 2 + 1;
        if count >= needed {
            let start =
                format!("{NO_LEADER}: {count} of {voters} voters are reachable ({names}), ");
            return match &self.rolled_back {
                Some((rolled_back, why)) if count.saturating_sub(*rolled_back) < needed => conditions::NO_LEADER.with(format!("{start}but {why}"), ""),
                _ if !self.is_overdue => conditions::NO_LEADER
                    .with(start + "which is a quorum. A leader should be elected within seconds", ""),
                _ if self.missing.is_empty() => conditions::NO_LEADER.with(
                    start + "but they have not elected a leader",
                    "check the disks and logs of these boards, and the network between them",
                ),
                _ => conditions::LEADER_UNREACHABLE.with(
                    format!("{start}but they follow a leader that this board cannot reach. Unreachable: {missing}"),
                    "start the unreachable boards, or repair the network to them. If that does not help, check the reachable boards",
                ),
            };
        }
        let names = if count == 0 { names } else { format!(" ({names})") };
        let learner = if self.is_voter { "" } else { "this board is a learner. " };
        let details = format!(
            "{NO_LEADER}: {learner}{count} of {voters} voters reachable{names}. Unreachable: {missing}. \
             Writes and linearizable reads need a quorum of {needed}"
        );
        let mut fix = "start the missing boards, or repair the network. Until then, `solder get \
            --consistency=s KEY` reads this board's local data"
            .to_owned();
        if self.missing.iter().all(|missing| missing.unreachable_for >= RECOVER_ADVICE_AFTER) {
            fix += ". If the boards are lost for good, run `sudo solder recover`. Without the service, start \
                this board once with --force-new-cluster";
        }
        conditions::NO_QUORUM.with(details, fix)
    }
}

/// `hall (10.0.0.2:2380, connection refused, for 40 s), attic`.
fn format_missing(missing: &[MissingVoter]) -> String {
    let one = |MissingVoter { name, details, .. }: &MissingVoter| match &**details {
        "" => name.clone(),
        details => format!("{name} ({details})"),
    };
    missing.iter().map(one).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use solder_base::types::NodeId;

    use super::*;
    use crate::engine::describe_unreachable;
    use crate::peer::{PeerReachability, PeerUrl};

    fn missing(name: &str, attempts: &[(&str, Option<&str>)], seconds: u64) -> MissingVoter {
        let attempt = |(url, why): &(&str, Option<&str>)| {
            (PeerUrl::parse(url).expect("a URL"), why.map(ToOwned::to_owned))
        };
        let unreachable_for = Duration::from_secs(seconds);
        let link = PeerReachability {
            id: NodeId(2),
            disconnected_for: Some(unreachable_for),
            tried_for: None,
            attempts: attempts.iter().map(attempt).collect(),
        };
        MissingVoter { name: name.into(), unreachable_for, details: describe_unreachable(&link) }
    }

    fn as_voter(reachable: &[&str], missing: Vec<MissingVoter>) -> VoterConnectivity {
        let reachable = reachable.iter().map(|name| (*name).to_owned()).collect();
        VoterConnectivity {
            is_voter: true,
            reachable,
            missing,
            rolled_back: None,
            is_overdue: false,
        }
    }

    #[test]
    fn each_outage_is_logged_once() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut outage = LeaderOutage::default();

        let first = [0, 19, 20, 21, 3600].map(|seconds| outage.is_warning_due(true, at(seconds)));
        assert_eq!(first, [false, false, true, false, false]);
        assert!(!outage.is_warning_due(false, at(3601)));

        let second = [3602, 3622].map(|seconds| outage.is_warning_due(true, at(seconds)));
        assert_eq!(second, [false, true]);
    }

    #[test]
    fn two_of_three_are_missing() {
        let hall = missing("hall", &[("http://10.0.0.2:2380", Some("connection refused"))], 40);
        let attempts = [("https://[fe80::1]:2380", None), ("https://attic:1", Some("timed out"))];
        let voters = as_voter(&["kitchen"], vec![hall, missing("attic", &attempts, 200)]);
        assert_eq!(
            voters.condition().to_string(),
            "no leader: 1 of 3 voters reachable (kitchen). Unreachable: hall (10.0.0.2:2380, connection refused, for 40 s), \
             attic ([fe80::1]:2380, attic:1, timed out, for 3 min). Writes and linearizable reads need a \
             quorum of 2. Fix: start the missing boards, or repair the network. Until then, \
             `solder get --consistency=s KEY` reads this board's local data"
        );
    }

    #[test]
    fn recovery_is_advised_only_after_a_delay() {
        let text = |seconds| {
            let missing = [601, seconds].map(|seconds| missing("hall", &[], seconds));
            as_voter(&["kitchen"], missing.into()).condition().to_string()
        };
        assert!(!text(599).contains("--force-new-cluster"));
        assert!(text(600).contains("start this board once with --force-new-cluster"));
    }

    #[test]
    fn a_learner_may_have_the_only_data() {
        let voters =
            VoterConnectivity { is_voter: false, ..as_voter(&[], vec![missing("hall", &[], 600)]) };
        let text = voters.condition().to_string();
        assert!(text.contains("start this board once with --force-new-cluster"), "{text}");
    }

    #[test]
    fn a_learner_that_is_cut_off() {
        let voters =
            VoterConnectivity { is_voter: false, ..as_voter(&[], vec![missing("hall", &[], 3)]) };
        let text = voters.condition().to_string();
        let begin = "no leader: this board is a learner. 0 of 1 voters reachable. Unreachable: hall (for 3 s)";
        assert!(text.starts_with(begin), "{text}");
    }

    #[test]
    fn an_election_is_under_way() {
        let voters = as_voter(&["kitchen", "hall"], vec![missing("attic", &[], 3)]);
        let expected = "no leader: 2 of 3 voters are reachable (kitchen, hall), which is a quorum. \
            A leader should be elected within seconds";
        assert_eq!(voters.condition().to_string(), expected);
    }

    #[test]
    fn an_election_is_not_promised_forever() {
        let mut voters = as_voter(&["kitchen", "hall"], vec![missing("attic", &[], 60)]);
        voters.is_overdue = true;
        assert!(voters.condition().is(conditions::LEADER_UNREACHABLE));
        assert!(!voters.condition().details.contains("within seconds"));
    }

    #[test]
    fn rolled_back_voters_cannot_elect() {
        let mut voters = as_voter(&["kitchen", "hall"], Vec::new());
        voters.rolled_back = Some((1, "hall is old".into()));
        voters.is_overdue = true;
        let text = voters.condition().to_string();
        assert_eq!(text, "no leader: 2 of 2 voters are reachable (kitchen, hall), but hall is old");
    }
}
