//! Adds the headline and the list of all conditions to an overview.
//! `solder status` also applies this to overviews from early 0.2.0, which have no conditions.
//!
//! An overview is a JSON object with the status of the cluster, its boards, devices and services,
//! and the failed background tasks (`troubles`). In it, "away" means offline. A condition is a
//! problem or notice with a code, a severity and a fix.

use std::cmp::Ordering;

use serde::Deserialize as _;
use serde_json::{Value, json};
use solder_base::input::natural_order;
use solder_client::rpc::{Condition, conditions};

use super::service_conditions;

/// The first words of the headline of a cluster that accepts writes.
#[derive(Clone, Copy, PartialEq, derive_more::Display)]
enum Verdict {
    Healthy,
    #[display("Needs attention")]
    NeedsAttention,
    /// A new leader does not know yet which boards are online.
    Connecting,
}

impl Verdict {
    fn of(boards: &[Value], found: &[Condition]) -> Verdict {
        if found.iter().any(Condition::needs_attention) {
            Verdict::NeedsAttention
        } else if boards.iter().any(|board| board["state"] == "awaited") {
            Verdict::Connecting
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

/// Sets the fields `summary`, `isHealthy` and `conditions`, and sorts the boards.
pub fn summarize(overview: &mut Value) {
    if let Some(boards) = overview.get_mut("boards").and_then(Value::as_array_mut) {
        boards.sort_by(board_order);
    }

    let boards = items(&overview["boards"]);
    let mut found = collect_conditions(overview);

    let is_blocked = found.iter().any(Condition::blocks_writes);
    let verdict = Verdict::of(boards, &found);
    let (headline, is_healthy) = match fault_tolerance(boards, is_blocked, verdict) {
        Tolerance::Blocked(reason) => (reason, false),
        Tolerance::Writable(tolerance) => {
            (format!("{verdict}: {tolerance}"), verdict == Verdict::Healthy)
        }
    };

    let has_offline_board = found.iter().any(|condition| condition.is(conditions::BOARD_OFFLINE));
    if boards.len() == 2 && !is_blocked && !has_offline_board {
        let details = "two boards keep two copies of the data, but cannot fail over";
        let fix =
            "add a third board with `solder invite`. Any always-on machine can be the third voter";
        found.push(conditions::NO_FAILOVER.with(details, fix));
    }
    found.sort_by_key(severity_rank);

    overview["summary"] = headline.into();
    overview["isHealthy"] = is_healthy.into();
    overview["conditions"] = json!(found);
}

/// Orders offline boards first, then boards that need attention, and otherwise by name.
fn board_order(left: &Value, right: &Value) -> Ordering {
    let rank = |board: &Value| match text(&board["state"]) {
        "away" => 0,
        "warning" => 1,
        _ => 2,
    };
    let by_name = || natural_order(text(&left["name"]), text(&right["name"]));
    rank(left).cmp(&rank(right)).then_with(by_name)
}

/// Collects the conditions of the cluster, the boards, the devices, the services and the tasks.
fn collect_conditions(overview: &Value) -> Vec<Condition> {
    let boards = items(&overview["boards"]);
    let mut found = conditions_of(&overview["cluster"]);
    for board in boards {
        for condition in conditions_of(board) {
            found.push(with_subject(text(&board["name"]), condition));
        }
    }

    let has_alarm = found.iter().any(is_alarm);
    for device in items(&overview["devices"]) {
        found.extend(device_conditions(device, is_on_offline_board(device, boards), has_alarm));
    }

    found.extend(service_conditions::collect(overview));
    found.extend(items(&overview["troubles"]).iter().map(task_condition));

    // These are the problems of reading the parts.
    found.extend(conditions_of(overview));
    found
}

/// Orders errors first, then warnings, then the rest.
fn severity_rank(condition: &Condition) -> u8 {
    match condition.severity.as_str() {
        "error" => 0,
        "warning" => 1,
        _ => 2,
    }
}

fn is_alarm(condition: &Condition) -> bool {
    condition.is(conditions::ALARM_NOSPACE) || condition.is(conditions::ALARM_CORRUPT)
}

pub(super) fn is_offline(board: &Value) -> bool {
    board["state"] == "away"
}

/// Returns whether a device or a service instance belongs to an offline board.
pub(super) fn is_on_offline_board(item: &Value, boards: &[Value]) -> bool {
    board_named(boards, text(&item["board"])).is_some_and(is_offline)
}

/// Finds a board by name. A board that has joined again shares its name with the offline member
/// that it was before, so an online board takes precedence.
pub(super) fn board_named<'a>(boards: &'a [Value], name: &str) -> Option<&'a Value> {
    boards.iter().filter(|board| board["name"] == name).min_by_key(|board| is_offline(board))
}

/// Returns the conditions of an overview, or of one part: the cluster, a board or a device.
pub(super) fn conditions_of(part: &Value) -> Vec<Condition> {
    if let Ok(found) = Vec::deserialize(&part["conditions"]) {
        return found;
    }

    // Early 0.2.0 sends only notes.
    let notes = items(&part["notes"]);
    let mut found: Vec<_> = notes.iter().map(|note| Condition::from_note(text(note))).collect();
    if is_offline(part) {
        found.push(conditions::BOARD_OFFLINE.with("offline", ""));
    }
    found
}

/// The voters among the boards of an overview.
pub(super) struct Voters<'a> {
    count: usize,
    online: usize,
    /// The voters that are online and not stale.
    current: Vec<&'a Value>,
}

impl<'a> Voters<'a> {
    pub(super) fn of(boards: &'a [Value]) -> Voters<'a> {
        let voters = || boards.iter().filter(|board| board["role"] != "learner");
        let online = || voters().filter(|board| !is_offline(board));
        let current = online().filter(|board| board["isStale"] != true).collect();

        Voters { count: voters().count(), online: online().count(), current }
    }

    fn quorum(&self) -> usize {
        self.count / 2 + 1
    }

    /// How many more voters may fail before writes stop. Negative without a quorum.
    pub(super) fn spare(&self) -> i64 {
        self.current.len() as i64 - self.quorum() as i64
    }
}

/// Describes how many more boards may fail before writes stop. Only current voters
/// count: those that are online and not stale. A stale board misses changes although it is online,
/// for example because its disk is full. `is_blocked`: some condition says that writes are blocked.
fn fault_tolerance(boards: &[Value], is_blocked: bool, verdict: Verdict) -> Tolerance {
    let total = boards.len();
    if total == 1 {
        let text = "1 board, no other board has a copy of its data. Add one with `solder invite`";
        return Tolerance::Writable(text.to_owned());
    }

    let voters = Voters::of(boards);
    let quorum = voters.quorum();
    let Voters { count: voter_count, online, current } = voters;

    if online < quorum {
        let noun = if voter_count == total { "boards" } else { "voters" };
        return Tolerance::Blocked(format!(
            "No quorum: {online} of {voter_count} {noun} online. Writes are blocked"
        ));
    }

    if current.len() < quorum {
        return Tolerance::Blocked(format!(
            "{total} boards: only {} of {voter_count} voters can store changes. Writes are blocked",
            current.len()
        ));
    }

    // Boards count as online for a moment after they have failed.
    if is_blocked {
        return Tolerance::Blocked(format!("{total} boards: writes are blocked"));
    }

    // After "Needs attention", "may fail" would read like a prediction.
    let is_healthy = verdict == Verdict::Healthy;
    Tolerance::Writable(match current.len() - quorum {
        0 => no_failover_headline(total, &current),
        1 if is_healthy => format!("{total} boards, one may fail"),
        spare if is_healthy => format!("{total} boards, {spare} may fail"),
        1 => format!("{total} boards, one spare voter"),
        spare => format!("{total} boards, {spare} spare voters"),
    })
}

/// Returns the headline for a cluster that needs every one of its current voters.
fn no_failover_headline(total: usize, current_voters: &[&Value]) -> String {
    let mut names: Vec<&str> = current_voters.iter().map(|board| text(&board["name"])).collect();
    names.sort_by(|left, right| natural_order(left, right));

    let advice = if total == 2 { ". Add a third board" } else { "" };
    format!("{total} boards, no failover: writes stop if {} fails{advice}", names.join(" or "))
}

/// Returns the condition of a device's hardware, and the conditions of its rules and its limit.
fn device_conditions(item: &Value, is_board_offline: bool, has_alarm: bool) -> Vec<Condition> {
    let mut found = conditions_of(item);

    if is_board_offline || item["device"]["health"] == "away" {
        // The board's own condition covers its devices. An ignored limit still matters, because an
        // unreachable board may be running the output.
        found.retain(|condition| condition.is(conditions::LIMIT_IGNORED));
    } else if let Some(condition) = hardware_condition(item, has_alarm) {
        found.insert(0, condition);
    }
    found
}

/// Reports a device that has failed, or else a device that is throttled.
fn hardware_condition(item: &Value, has_alarm: bool) -> Option<Condition> {
    let device = &item["device"];
    let health = text(&device["health"]);
    let reason = text(&device["reason"]);

    // `wanted` is a requested level that the device has not reached. If the device's problem is the
    // cause, the device counts as failed whatever its health says: a device program that has failed
    // leaves the state known.
    let is_stuck = !reason.is_empty() && device["wanted"]["why"] == reason;

    let condition = if health == "failed" && has_alarm {
        conditions::DEVICE_FAILED.with(reason, "clear the cluster's alarm first")
    } else if health == "failed" && device["virtual"] == true {
        conditions::DEVICE_FAILED.with(reason, "run `solder gpio why` to see which input it lacks")
    } else if health == "failed" || is_stuck {
        let fix = "check its wiring or its program, and its entry in the board's config file";
        conditions::DEVICE_FAILED.with(reason, fix)
    } else if device["throttled"] == true {
        let details = "throttled: it changes too often, so its reports or wires are delayed";
        conditions::DEVICE_THROTTLED.with(details, "")
    } else {
        return None;
    };

    let name = format!("{}/{}", text(&item["board"]), text(&item["name"]));
    Some(with_subject(&name, condition))
}

fn task_condition(failure: &Value) -> Condition {
    let host = text(&failure["host"]);
    let fix = format!("check the command's log on {host}");
    let condition = conditions::TASK_FAILED.with(text(&failure["why"]), fix);
    with_subject(&format!("on {host}"), condition)
}

pub(super) fn with_subject(subject: &str, mut condition: Condition) -> Condition {
    subject.clone_into(&mut condition.subject);
    condition
}

pub(super) fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

pub(super) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each letter is a board: `v` a current voter, `o` an offline voter, `s` a stale voter, `l` a
    /// learner.
    fn summary(kinds: &str) -> Value {
        let mut boards = Vec::new();
        for (index, kind) in kinds.chars().enumerate() {
            boards.push(json!({
                "name": format!("b{index}"),
                "role": if kind == 'l' { "learner" } else { "voter" },
                "state": if kind == 'o' { "away" } else { "good" },
                "isStale": kind == 's',
                "notes": if kind == 's' { vec!["the disk is full"] } else { Vec::new() },
            }));
        }

        let mut overview = json!({ "boards": boards });
        summarize(&mut overview);
        overview
    }

    #[test]
    fn only_current_voters_count_towards_the_tolerance() {
        for (boards, expected) in [
            ("vl", "Healthy: 2 boards, no failover: writes stop if b0 fails. Add a third board"),
            (
                "vv",
                "Healthy: 2 boards, no failover: writes stop if b0 or b1 fails. Add a third board",
            ),
            ("vvvll", "Healthy: 5 boards, one may fail"),
            ("vov", "Needs attention: 3 boards, no failover: writes stop if b0 or b2 fails"),
            ("vvs", "Needs attention: 3 boards, no failover: writes stop if b0 or b1 fails"),
            ("vos", "3 boards: only 1 of 3 voters can store changes. Writes are blocked"),
            ("voo", "No quorum: 1 of 3 boards online. Writes are blocked"),
            ("vool", "No quorum: 1 of 3 voters online. Writes are blocked"),
            ("vvvvv", "Healthy: 5 boards, 2 may fail"),
            ("vvvvs", "Needs attention: 5 boards, one spare voter"),
        ] {
            assert_eq!(summary(boards)["summary"], expected);
        }
    }

    #[test]
    fn a_problem_outside_the_boards_makes_the_cluster_unhealthy() {
        let mut overview = summary("vvv");
        assert_eq!(overview["isHealthy"], true);

        overview["troubles"] = json!([{ "host": "b0", "why": "the template is invalid" }]);
        summarize(&mut overview);

        assert_eq!(overview["isHealthy"], false);
        assert_eq!(overview["summary"], "Needs attention: 3 boards, one spare voter");
    }

    #[test]
    fn sorts_boards_by_state_and_then_naturally() {
        let overview = summary("vvvlllllllllo");

        let names: Vec<_> =
            items(&overview["boards"]).iter().map(|board| text(&board["name"])).collect();
        assert_eq!(names.join(" "), "b12 b0 b1 b2 b3 b4 b5 b6 b7 b8 b9 b10 b11");
    }

    #[test]
    fn reports_blocked_writes_while_all_boards_still_count_as_online() {
        let mut overview = json!({
            "cluster": { "notes": ["no leader: 1 of 3 voters reachable"] },
            "boards": [{}, {}, {}],
        });

        summarize(&mut overview);

        assert_eq!(overview["summary"], "3 boards: writes are blocked");
    }

    #[test]
    fn an_overview_of_an_older_server_gets_conditions() {
        let device = |board, health| {
            let state = json!({ "health": health, "reason": "no line" });
            json!({ "board": board, "name": "lamp", "device": state })
        };
        let mut overview = json!({
            "cluster": { "notes": ["no leader: 1 of 3 voters reachable"] },
            "boards": [
                { "name": "a", "notes": ["sending the store to member b", "the disk is full"] },
                { "name": "b", "state": "away" },
            ],
            "devices": [device("a", "healthy"), device("a", "failed"), device("b", "failed")],
        });

        summarize(&mut overview);

        let found: Vec<_> = conditions_of(&overview)
            .iter()
            .map(|item| format!("{} {}", item.code, item.subject))
            .collect();
        assert_eq!(
            found,
            [
                "no-leader cluster",
                "device-failed a/lamp",
                "board-offline b",
                "other a",
                "sending-store a"
            ]
        );
    }
}
