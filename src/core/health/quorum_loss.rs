//! Explains a missing leader or lost quorum to operators: which voters are unreachable, since when,
//! at which addresses and why, how many are needed, and what still works.
//!
//! The explanation uses only local state and returns immediately, because it is needed when no
//! other board responds.
//!
//! A `Condition` is a problem with its fix, as shown by `solder status`. Storage is *rolled back*
//! if it has lost writes that it had acknowledged.

use std::time::{Duration, Instant};

use solder_base::types::scaled_timeout;
use solder_client::rpc::{Condition, conditions};
use solder_engine::remedy::{self, Card, Remedy, Responders};
use solder_engine::{Control, REPLACE_AFTER_S};
use solder_raft::Node;

use crate::{Health, rollback};

/// The time without a leader before the reason is logged.
const WARN_AFTER: Duration = Duration::from_secs(20);

/// The advice mentions `solder recover` only after this time, because recovering too early splits
/// the cluster in two.
const RECOVER_ADVICE_AFTER: Duration = Duration::from_secs(REPLACE_AFTER_S as u64);

/// An election is overdue after this many election timeouts, which allows for several split votes.
const OVERDUE_ELECTIONS: u32 = 10;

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
        if self.is_logged || now - since < scaled_timeout(WARN_AFTER) {
            return false;
        }

        self.is_logged = true;
        true
    }

    /// Tells whether this member has had no leader for much longer than an election takes.
    fn is_overdue(&self, election_timeout: Duration) -> bool {
        self.since.is_some_and(|since| since.elapsed() >= OVERDUE_ELECTIONS * election_timeout)
    }
}

/// Which voters this board can and cannot reach.
struct VoterConnectivity {
    /// This board is a voter.
    is_voter: bool,
    /// The names of the reachable voters. Includes this board if it is a voter.
    reachable: Vec<String>,
    missing: Vec<MissingVoter>,
    rolled_back: Option<RolledBackVoters>,
    /// An election would have ended long ago.
    is_overdue: bool,
    recovery_advice: String,
}

/// The voters that cannot vote because their storage was rolled back.
struct RolledBackVoters {
    count: usize,
    /// Includes advice for the operator.
    explanation: String,
}

#[derive(Default)]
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

        if self.has_storage_failed() {
            return self.damage_condition();
        }

        // A learner keeps no connections to voters, so it tries to connect when a client asks.
        self.engine.control(Control::TestVoters);
        self.no_leader_condition()
    }

    /// Logs why there is no leader, if that is due. Called at each tick.
    pub(super) fn warn_without_leader(&self, now: Instant) {
        let is_leaderless = !self.has_leader() && !self.engine.status().voters().is_empty();
        let is_due = self.outage.borrow_mut().is_warning_due(is_leaderless, now);

        // Damaged or rolled-back storage has its own reminder.
        if is_due
            && !self.is_repairing()
            && rollback::explain(&self.engine).is_none()
            && let Some(condition) = self.no_leader_condition()
        {
            log::warn!("{condition}");
        }
    }

    fn no_leader_condition(&self) -> Option<Condition> {
        // If an operator has made a new cluster from another member's data (`solder recover`), that
        // is the more useful explanation.
        if let Some(departure) = self.split.borrow().departure_condition(&self.engine) {
            return Some(departure);
        }

        if self.engine.read_raft(Node::has_history_conflict) {
            let details = "no leader: the boards have conflicting data";
            let fix = "follow the advice for `data-conflict` in `solder status`";
            return Some(conditions::NO_LEADER.with(details, fix));
        }
        if self.engine.status().voters().is_empty() {
            return None;
        }
        self.power_cut_condition().or_else(|| Some(self.voter_connectivity().condition()))
    }

    /// Names the voters that have not started since a power cut. They are probably still booting,
    /// so this is not `NO_QUORUM`, whose advice is a recovery.
    fn power_cut_condition(&self) -> Option<Condition> {
        let wait = self.engine.read_raft(Node::power_cut_wait)?;
        let status = self.engine.status();
        let mut names = Vec::from_iter(wait.voters.iter().map(|&id| status.display_name(id)));
        names.sort();
        let names = names.join(", ");

        let has_quorum =
            status.voters().len() - wait.voters.len() >= status.membership.quorum_size();
        if !has_quorum {
            let details = format!("no leader: after a power cut, waiting for {names} to start");
            let fix = "wait for the missing boards to boot, or check their power and network";
            return Some(conditions::NO_LEADER.with(details, fix));
        }

        let remaining = self.engine.timing().heartbeat * wait.remaining_ticks;
        let details = format!(
            "no leader: after a power cut, waiting up to {} s for {names} to start, so that no \
             recent write is lost",
            remaining.as_millis().div_ceil(1000)
        );
        let fix = "start the missing boards, or wait. The cluster then continues without them";
        Some(conditions::NO_LEADER.with(details, fix))
    }

    /// Reports the voters that this member cannot reach, and what to do. Returns `None` if it
    /// reaches all of them, or if it is a learner, which needs no connections to them.
    pub fn missing_voters(&self) -> Option<Condition> {
        let VoterConnectivity { is_voter, missing, .. } = self.voter_connectivity();
        if !is_voter || missing.is_empty() {
            return None;
        }

        let details = format!("not all voters are reached: {}", format_missing(&missing));
        let fix = format!("start the missing boards. {}", self.replacement_advice("NAME"));
        Some(conditions::BOARD_OFFLINE.with(details, fix))
    }

    /// What to do about an offline member while the others have a quorum.
    pub fn replacement_advice(&self, member: &str) -> String {
        let removal = format!("If it is lost for good, run `solder member remove {member}`");
        let remedy = remedy::choose(Card::New, None, Responders::Quorum("a member"))
            .with_invitations(self.engine.member_table().uses_board_keys());
        let rejoin = remedy.advice(self.engine.options().setup().of_other_boards());
        match remedy {
            Remedy::RejoinStatic { .. } => format!("{removal}. To add it again, {rejoin}"),
            _ => format!("To replace a board's SD card, {rejoin} on the new card. {removal}"),
        }
    }

    /// What to do if the quorum is lost for good.
    pub fn recovery_advice(&self) -> String {
        let engine = &self.engine;
        let mut logs = engine.read_raft(|raft| Vec::from_iter(raft.peer_log_ends()));
        let reachable = engine.connections.reachable_peers();
        logs.retain(|(id, last)| reachable.contains(id) && *last > engine.read_raft(Node::last));

        let newest = logs.into_iter().max_by_key(|&(id, last)| (last, id));
        engine.status().recovery_advice(newest.map_or(engine.id(), |(id, _)| id))
    }

    fn voter_connectivity(&self) -> VoterConnectivity {
        let engine = &self.engine;
        let mut links = engine.connections.links();

        // A learner needs no connection to most voters until it loses its leader.
        if let Some(since) = self.outage.borrow().since {
            for link in links.iter_mut().filter(|link| link.tried_for.is_none()) {
                link.tried_for = link.disconnected_for.map(|time| time.min(since.elapsed()));
            }
        }

        let mut reachable = Vec::new();
        let mut missing = Vec::new();
        for id in engine.status().voters() {
            let name = engine.status().display_name(id);
            if id == engine.id() {
                reachable.push(name);
                continue;
            }
            let Some(link) = links.iter().find(|link| link.id == id) else {
                missing.push(MissingVoter { name, ..MissingVoter::default() });
                continue;
            };

            if let Some(unreachable_for) = link.unreachable_for() {
                let details = engine.status().describe_unreachable(link);
                missing.push(MissingVoter { name, unreachable_for, details });
            } else {
                reachable.push(name);
            }
        }
        reachable.sort();
        missing.sort_by(|a, b| a.name.cmp(&b.name));

        let rolled_back = rollback::explain(engine).map(|explanation| RolledBackVoters {
            count: rollback::rolled_back_voters(engine).len(),
            explanation,
        });
        VoterConnectivity {
            is_voter: engine.status().is_voter(engine.id()),
            reachable,
            missing,
            rolled_back,
            recovery_advice: self.recovery_advice(),
            is_overdue: self.outage.borrow().is_overdue(engine.timing().election),
        }
    }
}

impl VoterConnectivity {
    fn voter_count(&self) -> usize {
        self.reachable.len() + self.missing.len()
    }

    fn quorum_size(&self) -> usize {
        self.voter_count() / 2 + 1
    }

    /// Explains why there is no leader.
    fn condition(&self) -> Condition {
        if self.reachable.len() >= self.quorum_size() {
            self.condition_with_quorum()
        } else {
            self.condition_without_quorum()
        }
    }

    /// Explains why there is no leader although enough voters are reachable.
    fn condition_with_quorum(&self) -> Condition {
        let count = self.reachable.len();
        let voters = self.voter_count();
        let names = self.reachable.join(", ");
        let summary = format!("no leader: {count} of {voters} voters are reachable ({names})");

        if let Some(rolled_back) = &self.rolled_back
            && count.saturating_sub(rolled_back.count) < self.quorum_size()
        {
            let details = format!("{summary}, but {}", rolled_back.explanation);
            return conditions::NO_LEADER.with(details, "");
        }

        if !self.is_overdue {
            let details =
                format!("{summary}, which is a quorum. A leader should be elected within seconds");
            return conditions::NO_LEADER.with(details, "");
        }

        if self.missing.is_empty() {
            let details = format!("{summary}, but they have not elected a leader");
            let fix = "check the disks and logs of these boards, and the network between them";
            return conditions::NO_LEADER.with(details, fix);
        }

        // The election is overdue, so the leader is probably among the unreachable voters.
        let details = format!(
            "{summary}, but they follow a leader that this board cannot reach. Unreachable: {}",
            format_missing(&self.missing)
        );
        conditions::LEADER_UNREACHABLE.report(details)
    }

    /// Lists the missing voters. Suggests recovery only once all of them have been unreachable for
    /// `RECOVER_ADVICE_AFTER`.
    fn condition_without_quorum(&self) -> Condition {
        let count = self.reachable.len();
        let names =
            if count == 0 { String::new() } else { format!(" ({})", self.reachable.join(", ")) };
        let learner = if self.is_voter { "" } else { "this board is a learner. " };
        let details = format!(
            "no leader: {learner}{count} of {voters} voters reachable{names}. Unreachable: \
             {missing}. Writes and linearizable reads need a quorum of {needed}",
            voters = self.voter_count(),
            missing = format_missing(&self.missing),
            needed = self.quorum_size(),
        );

        let mut fix = String::from(
            "start the missing boards, or repair the network. Until then, `solder get \
             --consistency=s KEY` reads this board's local data",
        );
        if self.missing.iter().all(|voter| voter.unreachable_for >= RECOVER_ADVICE_AFTER) {
            fix += &format!(". If the boards are lost for good, {}", self.recovery_advice);
        }
        conditions::NO_QUORUM.with(details, fix)
    }
}

/// Returns a list such as `hall (10.0.0.2:2380, connection refused, for 40 s), attic`.
fn format_missing(missing: &[MissingVoter]) -> String {
    let mut descriptions = Vec::new();
    for voter in missing {
        if voter.details.is_empty() {
            descriptions.push(voter.name.clone());
        } else {
            descriptions.push(format!("{} ({})", voter.name, voter.details));
        }
    }
    descriptions.join(", ")
}

#[cfg(test)]
mod tests {
    use solder_base::types::NodeId;
    use solder_peer::{PeerReachability, PeerUrl};

    use super::*;
    use solder_engine::describe_unreachable;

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
            is_too_old: false,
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
            recovery_advice: remedy::choose(Card::Member, None, Responders::None).to_string(),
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
    fn an_outage_begins_when_the_connection_is_needed() {
        let link = PeerReachability {
            id: NodeId(2),
            disconnected_for: Some(Duration::from_secs(97)),
            tried_for: Some(Duration::from_secs(7)),
            attempts: Vec::new(),
            is_too_old: false,
        };

        assert_eq!(describe_unreachable(&link), "for 7 s");
    }

    #[test]
    fn lists_missing_voters_with_their_errors() {
        let hall = missing("hall", &[("http://10.0.0.2:2380", Some("connection refused"))], 40);
        let attempts = [("https://[fe80::1]:2380", None), ("https://attic:1", Some("timed out"))];
        let voters = as_voter(&["kitchen"], vec![hall, missing("attic", &attempts, 200)]);

        assert_eq!(
            voters.condition().to_string(),
            "no leader: 1 of 3 voters reachable (kitchen). Unreachable: hall (10.0.0.2:2380, \
             connection refused, for 40 s), attic ([fe80::1]:2380, attic:1, timed out, for 3 \
             min). Writes and linearizable reads need a quorum of 2. Fix: start the missing \
             boards, or repair the network. Until then, `solder get --consistency=s KEY` reads \
             this board's local data"
        );
    }

    #[test]
    fn lists_each_address_once() {
        let attempts = ["http://hall:1", "https://hall:1"].map(|url| (url, Some("timed out")));

        assert_eq!(missing("hall", &attempts, 27).details, "hall:1, timed out, for 27 s");
    }

    #[test]
    fn recovery_is_advised_only_after_a_delay() {
        let text = |seconds| {
            let voters = vec![missing("hall", &[], 601), missing("hall", &[], seconds)];
            as_voter(&["kitchen"], voters).condition().to_string()
        };

        assert!(!text(599).contains("solder recover"));
        assert!(text(600).contains("run `sudo solder recover`"));
    }

    #[test]
    fn a_learner_may_have_the_only_data() {
        let voters =
            VoterConnectivity { is_voter: false, ..as_voter(&[], vec![missing("hall", &[], 600)]) };

        let text = voters.condition().to_string();
        assert!(text.contains("run `sudo solder recover`"), "{text}");
    }

    #[test]
    fn an_isolated_learner_reports_its_role() {
        let voters =
            VoterConnectivity { is_voter: false, ..as_voter(&[], vec![missing("hall", &[], 3)]) };

        let text = voters.condition().to_string();
        let expected = "no leader: this board is a learner. 0 of 1 voters reachable. Unreachable: \
                        hall (for 3 s)";
        assert!(text.starts_with(expected), "{text}");
    }

    #[test]
    fn a_reachable_quorum_is_expected_to_elect_a_leader() {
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
        voters.rolled_back = Some(RolledBackVoters { count: 1, explanation: "hall is old".into() });
        voters.is_overdue = true;

        let text = voters.condition().to_string();
        assert_eq!(text, "no leader: 2 of 2 voters are reachable (kitchen, hall), but hall is old");
    }
}
