//! Derives conditions from an overview's service instances, drains and singletons.
//!
//! A drain announces maintenance. So a drained instance is only a notice, even if it fails its
//! check or its board is offline.

use serde_json::Value;
use solder_client::rpc::Condition;
use solder_client::rpc::conditions::{SERVICE_DOWN, SERVICE_DRAINED, SINGLETON_DOWN};

use super::summary::{is_on_offline_board, items, text, with_subject};
use crate::codec::text::shell_word;

pub(super) enum InstanceState<'a> {
    /// Holds the reason, which may be empty.
    Drained(&'a str),
    /// The instance's board is offline.
    Offline,
    Unhealthy,
    Healthy,
}

impl InstanceState<'_> {
    /// Returns the state of an item of the overview's `services`.
    pub(super) fn of<'a>(item: &'a Value, boards: &[Value]) -> InstanceState<'a> {
        let instance = &item["instance"];
        if let Some(reason) = instance["drained"].as_str() {
            InstanceState::Drained(reason)
        } else if is_on_offline_board(item, boards) {
            InstanceState::Offline
        } else if instance["healthy"] == false {
            InstanceState::Unhealthy
        } else {
            InstanceState::Healthy
        }
    }
}

pub(super) fn collect(overview: &Value) -> Vec<Condition> {
    let mut found = down_singletons(&overview["singletons"]);

    let mut drained_boards = Vec::new();
    for drain in items(&overview["drains"]).iter().filter(|drain| drain["id"].is_null()) {
        drained_boards.push(&drain["board"]);
        found.push(drained_board(drain));
    }

    // One condition covers all instances of a drained board.
    for item in items(&overview["services"]) {
        if !drained_boards.contains(&&item["board"]) {
            found.extend(instance_condition(item, items(&overview["boards"])));
        }
    }
    found
}

fn drained_board(drain: &Value) -> Condition {
    let board = text(&drain["board"]);
    let arguments = format!("--board {}", shell_word(board));
    let condition = drained(text(&drain["reason"]), &arguments);
    with_subject(&format!("all services on {board}"), condition)
}

/// Reports an instance that is drained, on an offline board, or unhealthy.
fn instance_condition(item: &Value, boards: &[Value]) -> Option<Condition> {
    let instance = &item["instance"];
    let service = text(&item["service"]);
    let board = text(&item["board"]);
    // Version 0.2 has no IDs.
    let id = item["id"].as_str().unwrap_or(service);

    let condition = match InstanceState::of(item, boards) {
        InstanceState::Drained(reason) => {
            // Without the ID, the command would also end the drains of the service's other
            // instances.
            let arguments = format!(
                "{} --id {} --board {}",
                shell_word(service),
                shell_word(id),
                shell_word(board)
            );
            drained(reason, &arguments)
        }
        InstanceState::Offline => {
            SERVICE_DOWN.with(format!("down, because {board} is offline"), format!("start {board}"))
        }
        InstanceState::Unhealthy => {
            // The service may run on another machine, and the check itself may be wrong.
            let fix = format!("repair the service, or correct its health check on {board}");
            SERVICE_DOWN.with(text(&instance["error"]), fix)
        }
        InstanceState::Healthy => return None,
    };

    let subject = if id == service {
        format!("{service} on {board}")
    } else {
        format!("{service} ({id}) on {board}")
    };
    Some(with_subject(&subject, condition))
}

/// `arguments` select the drain in `solder service undrain`.
fn drained(reason: &str, arguments: &str) -> Condition {
    let details =
        if reason.is_empty() { "drained".to_owned() } else { format!("drained: {reason}") };

    let fix = format!("after the maintenance, run `solder service undrain {arguments}`");
    SERVICE_DRAINED.with(details, fix)
}

/// Reports the singletons that are enabled on some board, but run nowhere.
pub(crate) fn down_singletons(singletons: &Value) -> Vec<Condition> {
    items(singletons).iter().filter_map(singleton_condition).collect()
}

fn singleton_condition(singleton: &Value) -> Option<Condition> {
    let last_errors = singleton["boards"].as_object()?;
    if singleton["is_running"] == true || last_errors.is_empty() {
        return None;
    }

    let mut details = "runs on no board".to_owned();
    if let Some(holder) = singleton["holder"].as_str() {
        details += &format!(", but {holder} is starting it");
    }
    if let Some((board, error)) = last_errors.iter().find(|(_, error)| !text(error).is_empty()) {
        details += &format!(". Last error on {board}: {}", text(error));
    }

    let boards: Vec<&str> = last_errors.keys().map(String::as_str).collect();
    let fix = format!("check `journalctl -t solder-singleton` on {}", boards.join(" or "));
    Some(with_subject(text(&singleton["unit"]), SINGLETON_DOWN.with(details, fix)))
}
