//! Explains a missing leader or lost quorum to operators: which voters are unreachable, since when,
//! at which addresses and why, how many are needed, and what still works.
//!
//! The explanation uses only local state and returns immediately, because it is needed when no
//! other board responds.
//!
//! A `Condition` is a problem with its fix, as shown by `solder status`. Storage is *rolled back*
//! if it has lost writes that it had acknowledged.

use std::time::Duration;

use solder_base::types::NodeId;
use solder_base::types::notes::{MISSING_VOTERS, NO_LEADER, REACHABILITY_UNKNOWN, UNREACHABLE};
use solder_client::rpc::{Condition, conditions};
use solder_core::autopilot::{Contact, span};

use super::settings::MemberRole;
use crate::member::engine::core::{Core, autopilot};
use crate::member::engine::handle::HealthHandle;
use crate::peer::{PeerReachability, PeerUrl};

/// The advice mentions `solder recover` only after this time, because recovering too early splits
/// the cluster in two.
const RECOVER_ADVICE_AFTER: Duration = Duration::from_secs(autopilot::REPLACE_AFTER_S as u64);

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

impl HealthHandle<'_> {
    /// Explains in one line why this board has no leader, and what to do. Returns `None` if it has
    /// a leader.
    pub(crate) fn explain_no_leader(self) -> Option<Condition> {
        if self.has_leader() {
            return None;
        }
        let links = self.engine.peer_links();
        self.engine.with_core(|core| {
            // A learner keeps no connections to voters, so it tries to connect when a client asks.
            core.test_voters();
            // If a member was recovered into a new cluster, that is the more useful explanation.
            core.departure_condition().or_else(|| {
                (!core.voters().is_empty()).then(|| voter_connectivity(core, &links).condition())
            })
        })
    }

    /// Explains why requests are blocked: there is no leader, the cluster is still forming, or this
    /// board is out of date.
    pub fn explain_blocked(self) -> Option<Condition> {
        self.explain_no_leader()
            .or_else(|| self.engine.with_core(|core| core.formation_condition()))
            .or_else(|| self.explain_stale())
    }

    /// Explains a NOSPACE error: which member's disk is full, or which store has reached its quota.
    /// Returns `None` if there is enough space.
    pub fn explain_no_space(self) -> Option<String> {
        self.engine.with_core(|core| core.explain_no_space())
    }

    /// Why this board misses changes even if it has a leader.
    pub fn explain_stale(self) -> Option<Condition> {
        let me = self.member.id().to_string();
        let conditions = self.engine.with_core(|core| core.conditions());
        conditions.into_iter().find(|condition| condition.makes_stale() && condition.member == me)
    }

    /// Reports the voters that this member cannot reach, and what to do. Returns `None` if it
    /// reaches all of them, or if it is a learner, which needs no connections to them.
    pub fn missing_voters(self) -> Option<Condition> {
        let links = self.engine.peer_links();
        let VoterConnectivity { is_voter, missing, .. } =
            self.engine.with_core(|core| voter_connectivity(core, &links));
        (is_voter && !missing.is_empty()).then(|| {
            let fix =
                "start the missing boards. If a board is lost for good, run `solder member remove NAME`";
            conditions::BOARD_OFFLINE.with(format!("{MISSING_VOTERS}: {}", format_missing(&missing)), fix)
        })
    }

    /// Returns whether a command can select this member by its name.
    pub fn has_unique_name(self, id: NodeId) -> bool {
        self.engine.with_core(|core| {
            let name = core.member_table.name(id);
            let namesakes =
                core.membership().members().filter(|other| core.member_table.name(*other) == name);
            !name.is_empty() && namesakes.count() == 1
        })
    }

    /// Describes the failed connection attempts to a member: the address, the error and the
    /// duration. Returns `None` if the member is reachable, or if this board needs no connection to
    /// it.
    pub fn describe_unreachable(self, id: NodeId) -> Option<String> {
        let links = self.engine.peer_links();
        let link = links.iter().find(|link| link.id == id && link.disconnected_for.is_some())?;
        // Only a leader needs connections to learners.
        self.engine.with_core(|core| {
            let is_needed = core.is_leader() || link.tried_for.is_some();
            is_needed.then(|| core.describe_unreachable(link))
        })
    }

    /// This board's local view of each member's role, for use when there is no leader.
    pub(super) fn local_roles(self) -> Vec<MemberRole> {
        let links = self.engine.peer_links();
        self.engine.with_core(|core| {
            let (me, membership) = (core.id(), core.membership());
            let role = |id| {
                let role = if membership.voters.contains(&id) { "voter" } else { "learner" };
                // `disconnected_for` is `None` while connected. `tried_for` is `None` if this board
                // is not trying to connect, in which case it cannot tell whether the member is
                // reachable.
                let (contact, status) = match links.iter().find(|link| link.id == id) {
                    _ if id == me => (Contact::Reachable, "this board".to_owned()),
                    Some(link) if link.disconnected_for.is_some() && link.tried_for.is_none() => (
                        Contact::Pending,
                        format!("{REACHABILITY_UNKNOWN}: only a leader connects to this member"),
                    ),
                    Some(link) if link.disconnected_for.is_some() => (
                        Contact::Unreachable,
                        format!("{UNREACHABLE} ({})", core.describe_unreachable(link)),
                    ),
                    Some(_) => (Contact::Reachable, "connected to this board".to_owned()),
                    None => (Contact::Unreachable, UNREACHABLE.to_owned()),
                };
                let since_s = core.role_since_s(id);
                MemberRole { id, since_s, contact, why: format!("{role}: {status}") }
            };
            membership.members().map(role).collect()
        })
    }
}

fn voter_connectivity(core: &Core, links: &[PeerReachability]) -> VoterConnectivity {
    let me = core.id();
    let (mut reachable, mut missing) = (Vec::new(), Vec::new());
    for id in core.voters() {
        let (name, link) = (core.display_name(id), links.iter().find(|link| link.id == id));
        if id == me || link.is_some_and(|link| link.disconnected_for.is_none()) {
            reachable.push(name)
        } else {
            missing.push(MissingVoter {
                name,
                unreachable_for: link.and_then(|link| link.disconnected_for).unwrap_or_default(),
                details: link.map(|link| core.describe_unreachable(link)).unwrap_or_default(),
            })
        }
    }
    reachable.sort();
    missing.sort_by(|one, other| one.name.cmp(&other.name));
    let rolled_back = core.explain_rollback().map(|why| (core.rolled_back_voters().len(), why));
    let (is_voter, is_overdue) = (core.voters().contains(&me), core.is_election_overdue());
    VoterConnectivity { is_voter, reachable, missing, rolled_back, is_overdue }
}

impl Core {
    /// Logs why there is no leader.
    pub(crate) fn warn_without_leader(&self, links: &[PeerReachability]) {
        let condition = self.departure_condition();
        log::warn!("{}", condition.unwrap_or_else(|| voter_connectivity(self, links).condition()));
    }

    pub(crate) fn voters(&self) -> Vec<NodeId> {
        self.membership().voters.iter().copied().collect()
    }

    /// Describes an unreachable peer: the address tried, the error and the duration.
    pub(crate) fn describe_unreachable(&self, link: &PeerReachability) -> String {
        let own_urls = self.member_table.peer_urls(self.id());
        // A board does not connect to itself.
        match self.member_table.peer_urls(link.id).iter().find(|url| own_urls.contains(url)) {
            Some(url) if link.attempts.is_empty() => {
                format!("it has the same peer URL ({url}) as {}", self.display_name(self.id()))
            }
            _ => describe_unreachable(link),
        }
    }

    /// A member's name for display. Includes the id if the name is missing or not unique.
    pub(crate) fn display_name(&self, id: NodeId) -> String {
        let name = match self.member_table.name(id) {
            "" if id == self.id() => &self.options.name,
            name => name,
        };
        let is_namesake = |other: NodeId| other != id && self.member_table.name(other) == name;
        match name {
            "" => format!("member {id}"),
            _ if self.membership().members().any(is_namesake) => format!("{name} ({id})"),
            _ => name.to_owned(),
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

/// `10.0.0.2:2380, connection refused, for 40 s`.
fn describe_unreachable(link: &PeerReachability) -> String {
    let mut parts = Vec::new();
    for (PeerUrl { host, port, .. }, why) in &link.attempts {
        parts.push(if host.contains(':') {
            format!("[{host}]:{port}")
        } else {
            format!("{host}:{port}")
        });
        parts.extend(why.clone());
    }
    parts.push(format!("for {}", span(link.disconnected_for.unwrap_or_default())));
    parts.join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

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
