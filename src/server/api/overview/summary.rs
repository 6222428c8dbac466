//! Adds the headline and the list of all conditions to an overview.
//! `solder status` also applies this to overviews from early 0.2.0, which have no conditions.
//!
//! An overview is a JSON object with the status of the cluster, its boards, devices and services,
//! and the failed background tasks (`troubles`). In it, "away" means offline. A condition is a
//! problem or notice with a code, a severity and a fix.

use serde::Deserialize as _;
use serde_json::{Value, json};
use solder_client::rpc::{Condition, conditions};

/// Sets the fields `summary` and `conditions`.
pub fn summarize(overview: &mut Value) {
    let boards = items(&overview["boards"]);
    let mut all = conditions_of(&overview["cluster"]);
    for board in boards {
        let name = text(&board["name"]);
        all.extend(conditions_of(board).into_iter().map(|condition| with_subject(name, condition)));
    }
    let is_offline = |name: &Value| {
        boards.iter().any(|board| board["name"] == *name && board["state"] == "away")
    };
    let (devices, services) = (items(&overview["devices"]), items(&overview["services"]));
    let has_alarm = all
        .iter()
        .any(|one| one.is(conditions::ALARM_NOSPACE) || one.is(conditions::ALARM_CORRUPT));
    for device in devices.iter().filter(|item| !is_offline(&item["board"])) {
        all.extend(device_condition(device, has_alarm));
    }
    all.extend(
        services.iter().filter_map(|item| service_condition(item, is_offline(&item["board"]))),
    );
    all.extend(items(&overview["troubles"]).iter().map(|item| {
        let (host, reason) = (text(&item["host"]), text(&item["why"]));
        let failed =
            conditions::TASK_FAILED.with(reason, format!("check the command's log on {host}"));
        with_subject(&format!("on {host}"), failed)
    }));
    let summary = fault_tolerance(boards, all.iter().any(Condition::blocks_writes));
    if boards.len() == 2
        && all.iter().all(|one| !one.blocks_writes() && !one.is(conditions::BOARD_OFFLINE))
    {
        let fix =
            "add a third board with `solder invite`. Any always-on machine can be the third voter";
        all.push(
            conditions::NO_FAILOVER
                .with("two boards keep two copies of the data, but cannot fail over", fix),
        );
    }
    // Errors first, then warnings, then the rest: `false` sorts before `true`.
    all.sort_by_key(|condition| {
        ["error", "warning"].map(|severity| condition.severity != severity)
    });
    overview["summary"] = summary.into();
    overview["conditions"] = json!(all);
}

/// The conditions of the cluster or of one board. Early 0.2.0 sends only notes.
pub(super) fn conditions_of(part: &Value) -> Vec<Condition> {
    Vec::deserialize(&part["conditions"]).unwrap_or_else(|_| {
        let offline =
            (part["state"] == "away").then(|| conditions::BOARD_OFFLINE.with("offline", ""));
        items(&part["notes"])
            .iter()
            .map(|note| Condition::from_note(text(note)))
            .chain(offline)
            .collect()
    })
}

/// Returns the headline: how many more boards may fail before writes stop. Only current voters
/// count: those that are online and not stale. A stale board misses changes although it is online,
/// for example because its disk is full. `is_blocked`: some condition says that writes are blocked.
fn fault_tolerance(boards: &[Value], is_blocked: bool) -> String {
    let voters: Vec<&Value> = boards.iter().filter(|board| board["role"] != "learner").collect();
    let online: Vec<&&Value> = voters.iter().filter(|board| board["state"] != "away").collect();
    let current = online.iter().filter(|board| board["isStale"] != true);
    let mut current: Vec<&str> = current.map(|board| text(&board["name"])).collect();
    current.sort();
    let (total, count, quorum) = (boards.len(), voters.len(), voters.len() / 2 + 1);
    let noun = if count == total { "boards" } else { "voters" };
    let advice = if total == 2 { ". Add a third board" } else { "" };
    // The number of spare voters, or `None` if fewer than a quorum are current.
    match current.len().checked_sub(quorum) {
        _ if total == 1 => {
            "1 board: no other board has a copy of its data. Add one with `solder invite`"
                .to_owned()
        }
        _ if online.len() < quorum => {
            format!("No quorum: {} of {count} {noun} online. Writes are blocked", online.len())
        }
        None => format!(
            "{total} boards: only {} of {count} voters can store changes. Writes are blocked",
            current.len()
        ),
        // Boards count as online for a moment after they have failed.
        _ if is_blocked => format!("{total} boards: writes are blocked"),
        Some(0) => {
            format!(
                "{total} boards, no failover: writes stop if {} fails{advice}",
                current.join(" or ")
            )
        }
        Some(1) => format!("{total} boards: one may fail"),
        Some(spare) => format!("{total} boards: {spare} may fail"),
    }
}

/// Returns a device's most important problem: a failure, then a broken automation, then throttling.
/// An offline device has no separate condition.
fn device_condition(item: &Value, has_alarm: bool) -> Option<Condition> {
    let (device, name) =
        (&item["device"], format!("{}/{}", text(&item["board"]), text(&item["name"])));
    let reason = text(&device["reason"]);
    // `wanted` is a requested level that the device has not reached. If the device's problem is the
    // cause, the device counts as failed whatever its health says: a device program that has failed
    // leaves the state known.
    let is_stuck = !reason.is_empty() && device["wanted"]["why"] == reason;
    let condition = match text(&device["health"]) {
        "away" => return None,
        "failed" if has_alarm => conditions::DEVICE_FAILED.with(reason, "clear the cluster's alarm first"),
        health if health == "failed" || is_stuck => conditions::DEVICE_FAILED
            .with(reason, "check its wiring, and its entry in the board's config file"),
        _ if item["broken"].is_string() => conditions::AUTOMATION_BROKEN.with(
            text(&item["broken"]),
            "if a board is missing, let it join again. Otherwise create the automation again, or remove \
             it. See `solder gpio automations`",
        ),
        _ if device["throttled"] == true => conditions::DEVICE_THROTTLED
            .with("throttled: it changes too often, so its reports or wires are delayed", ""),
        _ => return None,
    };
    Some(with_subject(&name, condition))
}

/// Reports a service instance as down if its board is offline or the instance is unhealthy.
fn service_condition(item: &Value, is_board_offline: bool) -> Option<Condition> {
    let (instance, board) = (item["instance"].as_object()?, text(&item["board"]));
    let condition = match instance.get("error").map_or("", text) {
        _ if is_board_offline => conditions::SERVICE_DOWN
            .with(format!("down, because {board} is offline"), format!("start {board}")),
        _ if instance.get("healthy")? == true => return None,
        error => conditions::SERVICE_DOWN.with(error, format!("check the program on {board}")),
    };
    Some(with_subject(&format!("{} on {board}", text(&item["service"])), condition))
}

fn with_subject(subject: &str, mut condition: Condition) -> Condition {
    subject.clone_into(&mut condition.subject);
    condition
}

fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each letter is a board: `v` a current voter, `o` an offline voter, `s` a stale voter, `l` a
    /// learner.
    fn summary(boards: &str) -> Value {
        let board = |(index, kind)| {
            let (role, state) = (
                if kind == 'l' { "learner" } else { "voter" },
                if kind == 'o' { "away" } else { "good" },
            );
            json!({ "name": format!("b{index}"), "role": role, "state": state, "isStale": kind == 's' })
        };
        let mut overview =
            json!({ "boards": boards.chars().enumerate().map(board).collect::<Vec<_>>() });
        summarize(&mut overview);
        overview
    }

    #[test]
    fn only_current_voters_count_towards_the_tolerance() {
        for (boards, expected) in [
            ("vl", "2 boards, no failover: writes stop if b0 fails. Add a third board"),
            ("vv", "2 boards, no failover: writes stop if b0 or b1 fails. Add a third board"),
            ("vvvll", "5 boards: one may fail"),
            ("vov", "3 boards, no failover: writes stop if b0 or b2 fails"),
            ("vvs", "3 boards, no failover: writes stop if b0 or b1 fails"),
            ("vos", "3 boards: only 1 of 3 voters can store changes. Writes are blocked"),
            ("voo", "No quorum: 1 of 3 boards online. Writes are blocked"),
            ("vool", "No quorum: 1 of 3 voters online. Writes are blocked"),
            ("vvvvv", "5 boards: 2 may fail"),
            ("vvvvs", "5 boards: one may fail"),
        ] {
            assert_eq!(summary(boards)["summary"], expected);
        }
    }

    #[test]
    fn an_overview_of_an_older_server_gets_conditions() {
        let device = |board, health| json!({ "board": board, "name": "lamp", "device": { "health": health, "reason": "no line" } });
        let mut overview = json!({
            "cluster": { "notes": ["no leader: 1 of 3 voters reachable"] },
            "boards": [{ "name": "a", "notes": ["sending the store to member b", "the disk is full"] }, { "name": "b", "state": "away" }],
            "devices": [device("a", "healthy"), device("a", "failed"), device("b", "failed")],
        });
        let mut unnoticed = json!({ "cluster": overview["cluster"], "boards": [{}, {}, {}] });
        summarize(&mut unnoticed);
        assert_eq!(unnoticed["summary"], "3 boards: writes are blocked");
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
                "other a",
                "board-offline b",
                "sending-store a"
            ]
        );
    }
}
