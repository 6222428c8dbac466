//! Explains a missing leader or lost quorum to operators: which voters are unreachable, since when, at which addresses
//! and why, how many are needed, and what still works.
//!
//! The explanation uses only local state and returns immediately, because it is needed when no other board responds.

use std::time::Duration;

use solder_base::types::{
    NodeId,
    notes::{MISSING_VOTERS, NO_ANSWER_YET, NO_LEADER, NOT_REACHED},
};
use solder_client::rpc::{Condition, conditions};
use solder_core::autopilot::{Contact, span};

use super::settings::MemberRole;
use crate::{
    member::engine::{
        core::{Core, autopilot},
        handle::HealthHandle,
    },
    peer::{PeerReach, PeerUrl},
};

/// The advice mentions `solder recover` only after this time, because recovering too early splits the cluster in two.
const LOST_AFTER: Duration = Duration::from_secs(autopilot::REPLACE_AFTER_S as u64);

/// Which voters this board can and cannot reach.
struct Lack {
    /// This board is a voter.
    votes: bool,
    /// The names of the voters that are reached, this board included if it is one.
    reached: Vec<String>,
    missing: Vec<Missing>,
    /// The number of voters that cannot vote because their storage was rolled back, and advice for the operator.
    old: Option<(usize, String)>,
    /// An election would have ended long ago.
    is_overdue: bool,
}

struct Missing {
    name: String,
    unreached_for: Duration,
    /// The address tried, the error, and the duration. Empty if unknown.
    how: String,
}

impl HealthHandle<'_> {
    /// Explains in one line why this board has no leader, and what to do. Returns `None` if it has a leader.
    pub(crate) fn why_no_leader(self) -> Option<Condition> {
        if self.has_leader() {
            return None;
        }
        let reach = self.engine.peer_reach();
        self.engine.look(|core| {
            // A learner keeps no connections to voters, so it tries to connect when a client asks.
            core.try_voters();
            core.departure().or_else(|| (!core.voters().is_empty()).then(|| lack(core, &reach).condition()))
        })
    }

    /// Explains why requests are blocked: there is no leader, the cluster is still forming, or this board is out of
    /// date.
    pub fn why_stuck(self) -> Option<Condition> {
        self.why_no_leader()
            .or_else(|| self.engine.look(|core| core.founding_advice()))
            .or_else(|| self.why_stale())
    }

    /// Explains a NOSPACE error: which member's disk is full, or which store has reached its quota. Returns `None` if
    /// there is enough space.
    pub fn why_no_room(self) -> Option<String> {
        self.engine.look(|core| core.why_no_room())
    }

    /// Why this board misses changes even if it has a leader.
    pub fn why_stale(self) -> Option<Condition> {
        let me = self.member.id().to_string();
        self.engine
            .look(|core| core.conditions())
            .into_iter()
            .find(|one| one.makes_stale() && one.member == me)
    }

    /// Reports the voters that this member cannot reach, and what to do. Returns `None` if it reaches all of them, or
    /// if it is a learner, which needs no connections to them.
    pub fn missing_voters(self) -> Option<Condition> {
        let reach = self.engine.peer_reach();
        let Lack { votes, missing, .. } = self.engine.look(|core| lack(core, &reach));
        (votes && !missing.is_empty()).then(|| {
            let fix =
                "start what is missing, or remove it if it is lost for good: `solder member remove NAME`";
            conditions::BOARD_OFFLINE.with(format!("{MISSING_VOTERS}: {}", listed(&missing)), fix)
        })
    }

    /// Describes the failed connection attempts to a member: the address, the error and the duration. Returns `None` if
    /// the member is reachable, or if this board needs no connection to it.
    pub fn how_unreached(self, id: NodeId) -> Option<String> {
        let reach = self.engine.peer_reach();
        let reach = reach.iter().find(|reach| reach.id == id && reach.unreached_for.is_some())?;
        // Only a leader needs connections to learners.
        self.engine.look(|core| {
            let is_needed = core.is_leader() || reach.tried_for.is_some();
            is_needed.then(|| core.how_unreached(reach))
        })
    }

    /// This board's local view of each member's role, for use when there is no leader. Empty if autopilot is off.
    pub(super) fn roles_here(self) -> Vec<MemberRole> {
        if self.engine.look(|core| core.member_table.cluster.voters_max == 0) {
            return Vec::new();
        }
        let reach = self.engine.peer_reach();
        self.engine.look(|core| {
            let (me, membership) = (core.me(), core.membership());
            let role = |id| {
                let role = if membership.voters.contains(&id) { "voter" } else { "learner" };
                let (contact, seen) = match reach.iter().find(|reach| reach.id == id) {
                    _ if id == me => (Contact::There, "this board".to_owned()),
                    Some(reach) if reach.unreached_for.is_some() && reach.tried_for.is_none() => {
                        (Contact::Awaited, format!("{NO_ANSWER_YET}: only a leader connects with it"))
                    }
                    Some(reach) if reach.unreached_for.is_some() => {
                        (Contact::Lost, format!("{NOT_REACHED} ({})", core.how_unreached(reach)))
                    }
                    Some(_) => (Contact::There, "connected with this board".to_owned()),
                    None => (Contact::Lost, NOT_REACHED.to_owned()),
                };
                let since_s = core.member_table.row(id).map_or(0, |row| row.since_s);
                MemberRole { id, since_s, contact, why: format!("{role}: {seen}") }
            };
            membership.members().map(role).collect()
        })
    }
}

fn lack(core: &Core, reach: &[PeerReach]) -> Lack {
    let me = core.me();
    let (mut reached, mut missing) = (Vec::new(), Vec::new());
    for id in core.voters() {
        let (name, reach) = (core.name_of(id), reach.iter().find(|reach| reach.id == id));
        if id == me || reach.is_some_and(|reach| reach.unreached_for.is_none()) {
            reached.push(name)
        } else {
            missing.push(Missing {
                name,
                unreached_for: reach.and_then(|reach| reach.unreached_for).unwrap_or_default(),
                how: reach.map(|reach| core.how_unreached(reach)).unwrap_or_default(),
            })
        }
    }
    reached.sort_unstable();
    missing.sort_unstable_by(|one, other| one.name.cmp(&other.name));
    let old = core.why_old().map(|why| (core.old_voters().len(), why));
    Lack { votes: core.voters().contains(&me), reached, missing, old, is_overdue: core.is_election_overdue() }
}

impl Core {
    /// Logs why there is no leader.
    pub(crate) fn warn_without_leader(&self, reach: &[PeerReach]) {
        log::warn!("{}", self.departure().unwrap_or_else(|| lack(self, reach).condition()));
    }

    pub(crate) fn voters(&self) -> Vec<NodeId> {
        self.membership().voters.iter().copied().collect()
    }

    /// Describes an unreachable peer: the address tried, the error and the duration.
    pub(crate) fn how_unreached(&self, reach: &PeerReach) -> String {
        let mine = self.member_table.peer_urls(self.me());
        // A board does not connect to itself.
        match self.member_table.peer_urls(reach.id).iter().find(|url| mine.contains(url)) {
            Some(url) if reach.attempts.is_empty() => {
                format!("its peer URL {url} is that of {}, too", self.name_of(self.me()))
            }
            _ => how_unreached(reach),
        }
    }

    /// A member's name for display. Includes the id if the name is missing or not unique.
    pub(crate) fn name_of(&self, id: NodeId) -> String {
        let name = match self.member_table.name(id) {
            "" if id == self.me() => &self.options.name,
            name => name,
        };
        let others = self.membership().members().filter(|other| *other != id);
        match name {
            "" => format!("member {id}"),
            name if others.into_iter().any(|other| self.member_table.name(other) == name) => {
                format!("{name} ({id})")
            }
            name => name.to_owned(),
        }
    }
}

impl Lack {
    fn condition(&self) -> Condition {
        let (count, names, missing) = (self.reached.len(), self.reached.join(", "), listed(&self.missing));
        let voters = count + self.missing.len();
        let needed = voters / 2 + 1;
        if count >= needed {
            let start = format!("{NO_LEADER}: {count} of {voters} voters are reachable ({names}), ");
            return match &self.old {
                Some((old, why)) if count.saturating_sub(*old) < needed => conditions::NO_LEADER.with(format!("{start}but {why}"), ""),
                _ if !self.is_overdue => conditions::NO_LEADER.with(start + "which is enough: one of them is elected within seconds", ""),
                _ if self.missing.is_empty() => conditions::NO_LEADER
                    .with(start + "but they elect none", "check the disks and logs of these boards, and the network between them"),
                _ => conditions::LEADER_UNREACHABLE.with(
                    format!("{start}but they probably follow a leader that this board cannot reach. Unreachable: {missing}"),
                    "repair the network between this board and the unreachable ones",
                ),
            };
        }
        let names = if count == 0 { names } else { format!(" ({names})") };
        let learner = if self.votes { "" } else { "this board is a learner; " };
        let details = format!(
            "{NO_LEADER}: {learner}{count} of {voters} voters reachable{names}. Unreachable: {missing}. Writes and linearizable reads need {needed}"
        );
        let mut fix = "start the others, or repair the network between them and this board; `solder get --consistency=s KEY` reads this \
                       board's own data".to_owned();
        if self.missing.iter().all(|missing| missing.unreached_for >= LOST_AFTER) {
            fix += ". If they are lost for good, run `sudo solder recover`. Without the service, start this board once with --force-new-cluster";
        }
        conditions::NO_QUORUM.with(details, fix)
    }
}

/// `hall (10.0.0.2:2380, connection refused, for 40 s), attic`.
fn listed(missing: &[Missing]) -> String {
    let one = |Missing { name, how, .. }: &Missing| match &**how {
        "" => name.clone(),
        how => format!("{name} ({how})"),
    };
    missing.iter().map(one).collect::<Vec<_>>().join(", ")
}

/// `10.0.0.2:2380, connection refused, for 40 s`.
fn how_unreached(reach: &PeerReach) -> String {
    let mut parts = Vec::new();
    for (PeerUrl { host, port, .. }, why) in &reach.attempts {
        parts.push(if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") });
        parts.extend(why.clone());
    }
    parts.push(format!("for {}", span(reach.unreached_for.unwrap_or_default())));
    parts.join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn missing(name: &str, attempts: &[(&str, Option<&str>)], seconds: u64) -> Missing {
        let attempt = |(url, why): &(&str, Option<&str>)| {
            (PeerUrl::parse(url).expect("a URL"), why.map(ToOwned::to_owned))
        };
        let unreached_for = Duration::from_secs(seconds);
        let reach = PeerReach {
            id: NodeId(2),
            unreached_for: Some(unreached_for),
            tried_for: None,
            attempts: attempts.iter().map(attempt).collect(),
        };
        Missing { name: name.into(), unreached_for, how: how_unreached(&reach) }
    }

    #[test]
    fn two_of_three_are_missing() {
        let hall = missing("hall", &[("http://10.0.0.2:2380", Some("connection refused"))], 40);
        let attic = missing(
            "attic",
            &[("https://[fe80::1]:2380", None), ("https://attic:1", Some("timed out"))],
            200,
        );
        let lack = Lack {
            votes: true,
            reached: vec!["kitchen".into()],
            missing: vec![hall, attic],
            old: None,
            is_overdue: false,
        };
        assert_eq!(
            lack.condition().to_string(),
            "no leader: 1 of 3 voters reachable (kitchen). Unreachable: hall (10.0.0.2:2380, connection refused, for 40 s), \
             attic ([fe80::1]:2380, attic:1, timed out, for 3 min). Writes and linearizable reads need 2: start the others, or \
             repair the network between them and this board; `solder get --consistency=s KEY` reads this board's own data"
        );
    }

    #[test]
    fn others_are_given_up_late() {
        let text = |seconds| {
            let missing = [601, seconds].map(|seconds| missing("hall", &[], seconds));
            Lack {
                votes: true,
                reached: vec!["kitchen".into()],
                missing: missing.into(),
                old: None,
                is_overdue: false,
            }
            .condition()
            .to_string()
        };
        assert!(!text(599).contains("--force-new-cluster"));
        assert!(text(600).contains("start this board once with --force-new-cluster"));
    }

    #[test]
    fn a_learner_may_have_the_only_data() {
        let missing = vec![missing("hall", &[], 600)];
        let text = Lack { votes: false, reached: Vec::new(), missing, old: None, is_overdue: false }
            .condition()
            .to_string();
        assert!(text.contains("start this board once with --force-new-cluster"), "{text}");
    }

    #[test]
    fn a_learner_that_is_cut_off() {
        let lack = Lack {
            votes: false,
            reached: Vec::new(),
            missing: vec![missing("hall", &[], 3)],
            old: None,
            is_overdue: false,
        };
        let text = lack.condition().to_string();
        let begin =
            "no leader: this board is a learner; 0 of 1 voters reachable. Unreachable: hall (for 3 s)";
        assert!(text.starts_with(begin), "{text}");
    }

    #[test]
    fn an_election_is_under_way() {
        let reached = vec!["kitchen".into(), "hall".into()];
        let lack = Lack {
            votes: true,
            reached,
            missing: vec![missing("attic", &[], 3)],
            old: None,
            is_overdue: false,
        };
        let expected = "no leader: 2 of 3 voters are reachable (kitchen, hall), which is enough: one of them is elected within seconds";
        assert_eq!(lack.condition().to_string(), expected);
    }

    #[test]
    fn an_election_is_not_promised_forever() {
        let reached = vec!["kitchen".into(), "hall".into()];
        let lack = Lack {
            votes: true,
            reached,
            missing: vec![missing("attic", &[], 60)],
            old: None,
            is_overdue: true,
        };
        assert!(lack.condition().is(conditions::LEADER_UNREACHABLE));
        assert!(!lack.condition().details.contains("within seconds"));
    }

    #[test]
    fn reached_voters_with_older_storage_do_not_elect() {
        let lack = |old: &str, count| {
            let reached = vec!["kitchen".into(), "hall".into()];
            Lack {
                votes: true,
                reached,
                missing: Vec::new(),
                old: Some((count, old.into())),
                is_overdue: true,
            }
            .condition()
            .to_string()
        };
        let text = lack("hall is old", 1);
        assert_eq!(text, "no leader: 2 of 2 voters are reachable (kitchen, hall), but hall is old");
    }
}
