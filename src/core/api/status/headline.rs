//! Sums up the status in one line: whether the cluster is healthy, what is wrong, and how many
//! failures it tolerates.

use serde::Serialize;
use solder_client::rpc::Condition;

use super::board::{BoardState, BoardStatus};
use super::failover::Failover;

/// The headline only counts further problems.
const NAMES_MAX: usize = 2;

/// The parts of the headline. The web UI receives them as they are.
#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Headline {
    /// The headline without its `advice`.
    text: String,
    /// The end of `text`, such as `3 boards, tolerates 1 failure`. `None` while writes are blocked.
    tolerance: Option<String>,
    advice: Option<&'static str>,
    pub(super) is_healthy: bool,
    quorum: Failover,
}

impl Headline {
    /// `notes` are named after the problems.
    pub(super) fn of(
        boards: &[BoardStatus],
        found: &[Condition],
        failover: &Failover,
        mut notes: Vec<String>,
    ) -> Headline {
        let is_blocked = found.iter().any(Condition::blocks_writes);
        let verdict = Verdict::of(boards, found, failover);
        let quorum = failover.clone();
        notes.extend(failover.fault.clone());

        match fault_tolerance(boards, failover, is_blocked, verdict) {
            Tolerance::Blocked(text) => Headline { text, quorum, ..Headline::default() },
            Tolerance::Writable(tolerance) => Headline {
                text: match name_problems(found, notes) {
                    Some(problems) => format!("{verdict}: {problems}. {tolerance}"),
                    None => format!("{verdict}: {tolerance}"),
                },
                tolerance: Some(tolerance),
                advice: match boards.len() {
                    1 => Some("Add one with `solder invite`"),
                    2 => Some("Add a third board"),
                    _ => None,
                },
                is_healthy: verdict == Verdict::Healthy,
                quorum,
            },
        }
    }

    pub(super) fn to_line(&self) -> String {
        match self.advice {
            Some(advice) => format!("{}. {advice}", self.text),
            None => self.text.clone(),
        }
    }
}

/// Returns a text such as `board offline (shed), service down (web on shed) and 2 more`. The
/// conditions of boards come first in `found`, and often explain the others.
fn name_problems(found: &[Condition], notes: Vec<String>) -> Option<String> {
    let problems = found.iter().filter(|condition| condition.needs_attention()).map(name_problem);
    let mut names = problems.chain(notes);

    let first = Vec::from_iter(names.by_ref().take(NAMES_MAX)).join(", ");
    match names.count() {
        0 if first.is_empty() => None,
        0 => Some(first),
        more => Some(format!("{first} and {more} more")),
    }
}

pub(super) fn name_problem(Condition { code, subject, .. }: &Condition) -> String {
    format!("{} ({subject})", code.replace('-', " "))
}

/// The first words of the headline of a cluster that accepts writes.
#[derive(Clone, Copy, PartialEq, derive_more::Display)]
enum Verdict {
    Healthy,
    #[display("Needs attention")]
    NeedsAttention,
    /// A new leader does not know yet which boards are online.
    Connecting,
    /// A disk or a link has failed too recently to have a condition.
    Degraded,
}

impl Verdict {
    fn of(boards: &[BoardStatus], found: &[Condition], failover: &Failover) -> Verdict {
        if found.iter().any(Condition::needs_attention) {
            Verdict::NeedsAttention
        } else if boards.iter().any(|board| board.state == BoardState::Unknown) {
            Verdict::Connecting
        } else if failover.fault.is_some() {
            Verdict::Degraded
        } else {
            Verdict::Healthy
        }
    }
}

/// Whether the cluster accepts writes. Each variant holds its text for the headline.
enum Tolerance {
    Writable(String),
    Blocked(String),
}

/// Describes how many more boards may fail before writes stop. `is_blocked`: some condition says
/// that writes are blocked.
fn fault_tolerance(
    boards: &[BoardStatus],
    failover: &Failover,
    is_blocked: bool,
    verdict: Verdict,
) -> Tolerance {
    let total = boards.len();
    if total == 1 {
        if boards[0].is_stale {
            return Tolerance::Blocked(format!("{verdict}: 1 board, which cannot store changes"));
        }
        let text = "1 board, no other board has a copy of its data";
        return Tolerance::Writable(text.to_owned());
    }

    let Failover { voters: voter_count, online, current, needed: quorum, .. } = *failover;
    if online < quorum {
        let noun = if voter_count == total { "boards" } else { "voters" };
        return Tolerance::Blocked(format!(
            "No quorum: {online} of {voter_count} {noun} online. Writes are blocked"
        ));
    }

    if current < quorum {
        let subject = match current {
            0 if voter_count == 1 => "the only voter cannot".to_owned(),
            0 => "no voter can".to_owned(),
            count => format!("only {count} of {voter_count} voters can"),
        };
        return Tolerance::Blocked(format!(
            "{total} boards: {subject} store changes. Writes are blocked"
        ));
    }

    // Boards count as online for a moment after they have failed.
    if is_blocked {
        return Tolerance::Blocked(format!("{total} boards: writes are blocked"));
    }

    let is_stale_here = boards.iter().any(|board| board.is_here && board.is_stale);
    let knows_others =
        boards.iter().any(|board| !board.is_here && board.state != BoardState::Unknown);
    if is_stale_here && !knows_others {
        return Tolerance::Blocked(format!(
            "{total} boards: this board cannot store changes, and the state of the others is unknown"
        ));
    }

    Tolerance::Writable(match failover.spare {
        0 if failover.critical.is_empty() => format!("{total} boards, failover is not confirmed"),
        0 => {
            let names = failover.critical.join(" or ");
            format!("{total} boards, no failover: writes stop if {names} fails")
        }
        1 => format!("{total} boards, tolerates 1 failure"),
        spare => format!("{total} boards, tolerates {spare} failures"),
    })
}
