//! The status of service instances, and the conditions of instances, drains and singletons.
//!
//! A [`Drain`] announces maintenance. So a drained instance is only a notice, even if it fails its
//! check or its board is offline. Any other instance that is down is a warning while its service
//! has a healthy instance, and otherwise an error.

use std::collections::BTreeMap;
use std::rc::Rc;

use serde::{Deserialize, Serialize};
use solder_api::codec::text::shell_word;
use solder_api::status::{BoardStatus, is_board_offline};
use solder_client::rpc::Condition;
use solder_client::rpc::conditions::{SERVICE_DOWN, SERVICE_DRAINED, SINGLETON_DOWN};
use solder_service_runtime::views::listing::client_address;
use solder_service_runtime::{Catalog, Drain, Entry, InstanceId, SingletonState};

/// A service on one board.
#[derive(Default, Deserialize, Serialize)]
#[serde(default)]
pub struct InstanceStatus {
    pub service: String,
    pub board: String,
    pub id: String,
    /// `None` tells the web UI that the instance was removed.
    #[serde(rename = "instance")]
    pub details: Option<InstanceDetails>,
}

/// What the status shows of an [`Instance`](solder_service_runtime::Instance).
#[derive(Default, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub struct InstanceDetails {
    pub name: String,
    #[serde(rename = "place")]
    pub address: Option<String>,
    pub tags: Vec<String>,
    pub healthy: bool,
    pub error: String,
    pub since: String,
    pub is_web: bool,
    pub drained: Option<String>,
    pub singleton: bool,
    /// The instance has responded to a probe, so clients get it even if its board is offline.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub responds: bool,
}

pub enum InstanceState<'a> {
    /// Holds the reason, which may be empty.
    Drained(&'a str),
    /// The instance's board is offline.
    Offline,
    /// Holds the error.
    Unhealthy(&'a str),
    Healthy,
}

impl InstanceState<'_> {
    /// The state in the metrics and in the web UI's events.
    pub fn name(&self) -> &'static str {
        match self {
            InstanceState::Drained(_) => "drained",
            InstanceState::Offline => "offline",
            InstanceState::Unhealthy(_) => "unhealthy",
            InstanceState::Healthy => "healthy",
        }
    }
}

impl InstanceStatus {
    /// Includes the result of the catalog's latest probe.
    pub fn probed(entry: &Entry, catalog: &Catalog) -> InstanceStatus {
        let instance = &entry.instance;
        let details = InstanceDetails {
            name: entry.name().to_owned(),
            address: client_address(instance),
            tags: instance.tags.clone(),
            healthy: instance.healthy,
            error: instance.error.clone(),
            since: instance.since.clone(),
            is_web: instance.web,
            drained: instance.drained.clone(),
            singleton: instance.singleton,
            responds: catalog.has_responded(entry),
        };
        InstanceStatus { details: Some(details), ..InstanceStatus::removed(entry) }
    }

    pub fn removed(entry: &Entry) -> InstanceStatus {
        InstanceStatus {
            service: entry.id.service.clone(),
            board: entry.board.to_string(),
            id: entry.id.id.clone(),
            details: None,
        }
    }

    /// The subject of the instance's conditions.
    pub(super) fn subject(&self) -> String {
        let InstanceStatus { service, board, id, .. } = self;
        if id == service {
            format!("{service} on {board}")
        } else {
            format!("{service} ({id}) on {board}")
        }
    }

    pub fn state(&self, boards: &[BoardStatus]) -> InstanceState<'_> {
        match &self.details {
            Some(InstanceDetails { drained: Some(reason), .. }) => InstanceState::Drained(reason),
            // A singleton's floating IP also responds after it has moved to another board.
            Some(details) if details.responds && !details.singleton => InstanceState::Healthy,
            _ if is_board_offline(boards, &self.board) => InstanceState::Offline,
            Some(details) if !details.healthy => InstanceState::Unhealthy(&details.error),
            _ => InstanceState::Healthy,
        }
    }
}

/// Returns the entries on which [`service_conditions`] depends: all instances of each service that
/// has an instance that may not be [`InstanceState::Healthy`]. `entries` must be sorted by service.
pub(super) fn in_services_with_conditions(
    entries: &[Rc<Entry>],
    boards: &[BoardStatus],
) -> Vec<Rc<Entry>> {
    let mut offline = Vec::from_iter(boards.iter().map(|board| board.name.as_str()));
    offline.retain(|board| is_board_offline(boards, board));

    let mut services = Vec::new();
    for entry in entries {
        let is_offline = offline.contains(&&*entry.board);
        if is_offline || !entry.instance.healthy || entry.instance.drained.is_some() {
            services.push(&entry.id.service);
        }
    }
    services.dedup();

    let mut selected = Vec::new();
    for service in services {
        let first = entries.partition_point(|entry| entry.id.service < *service);
        let instances = entries[first..].iter().take_while(|entry| entry.id.service == *service);
        selected.extend(instances.cloned());
    }
    selected
}

pub(super) fn service_conditions(
    instances: &[InstanceStatus],
    drains: &[Drain],
    boards: &[BoardStatus],
) -> Vec<Condition> {
    let board_drains: Vec<&Drain> = drains.iter().filter(|drain| drain.id.is_none()).collect();
    let mut found: Vec<Condition> = board_drains.iter().copied().map(drained_board).collect();

    // One condition covers all instances of a drained board.
    let is_on_drained_board =
        |instance: &InstanceStatus| board_drains.iter().any(|drain| drain.board == instance.board);
    let instances = || instances.iter().filter(|instance| !is_on_drained_board(instance));

    let mut healthy_counts: BTreeMap<&str, usize> = BTreeMap::new();
    for instance in instances().filter(|it| matches!(it.state(boards), InstanceState::Healthy)) {
        *healthy_counts.entry(&instance.service).or_default() += 1;
    }

    for instance in instances() {
        let healthy_count = healthy_counts.get(instance.service.as_str()).copied().unwrap_or(0);
        found.extend(instance_condition(instance, boards, healthy_count));
    }
    found
}

fn down(reason: &str, fix: String, healthy_count: usize) -> Condition {
    let rest = match healthy_count {
        0 => "No healthy instance is left".to_owned(),
        1 => "1 healthy instance is left".to_owned(),
        count => format!("{count} healthy instances are left"),
    };
    let details = if reason.is_empty() { rest } else { format!("{reason}. {rest}") };

    let condition = SERVICE_DOWN.with(details, fix);
    if healthy_count == 0 { condition } else { condition.into_warning() }
}

fn drained_board(Drain { board, reason, .. }: &Drain) -> Condition {
    let arguments = format!("--board {}", shell_word(board));
    drained(reason, &arguments).about(format!("all services on {board}"))
}

/// Reports an instance that is drained, on an offline board, or unhealthy.
fn instance_condition(
    instance: &InstanceStatus,
    boards: &[BoardStatus],
    healthy_count: usize,
) -> Option<Condition> {
    let InstanceStatus { service, board, id, .. } = instance;

    let condition = match instance.state(boards) {
        // `drained_singletons` reports this drain.
        InstanceState::Drained(_) if instance.details.as_ref()?.singleton => return None,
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
        InstanceState::Offline => down(
            &format!("down, because {board} is offline"),
            format!("start {board}"),
            healthy_count,
        ),
        InstanceState::Unhealthy(error) => {
            // The service may run on another machine, and the check itself may be wrong.
            let fix = format!("repair the service, or correct its health check on {board}");
            down(error, fix, healthy_count)
        }
        InstanceState::Healthy => return None,
    };

    Some(condition.about(instance.subject()))
}

/// `arguments` select the drain in `solder service undrain`.
fn drained(reason: &str, arguments: &str) -> Condition {
    let details =
        if reason.is_empty() { "drained".to_owned() } else { format!("drained: {reason}") };

    let fix = format!("after the maintenance, run `solder service undrain {arguments}`");
    SERVICE_DRAINED.with(details, fix)
}

/// Reports the drains of single singletons, and the singletons that still run on a drained board.
pub(super) fn drained_singletons(
    singletons: &[SingletonState],
    drains: &[Drain],
) -> Vec<Condition> {
    let mut found = Vec::new();
    for singleton in singletons {
        found.extend(drained_holder(singleton));

        let Some(InstanceId { service, id }) = singleton.keys().instance() else { continue };
        for drain in drains.iter().filter(|drain| drain.id.as_ref() == Some(&id)) {
            let Drain { board, reason, .. } = drain;
            let arguments =
                format!("{service} --id {} --board {}", shell_word(&id), shell_word(board));
            found.push(drained(reason, &arguments).about(format!("{service} ({id}) on {board}")));
        }
    }
    found
}

fn drained_holder(singleton: &SingletonState) -> Option<Condition> {
    let holder = singleton.holder.as_ref()?;
    if !singleton.is_running || !singleton.drained.contains(holder) {
        return None;
    }

    let unit = shell_word(&format!("solder-singleton@{}", singleton.keys().name()));
    let restart = format!("run `sudo systemctl restart {unit}`");
    let details = format!("still runs on {holder}, which is drained");
    let condition = if singleton.is_moving {
        SERVICE_DRAINED.with(details, format!("if it does not move, {restart} on {holder}"))
    } else {
        let details = format!("{details}, because no other board can take over");
        SERVICE_DRAINED.with(details, format!("undrain another board, or {restart} there"))
    };
    Some(condition.about(singleton.unit.clone()))
}

/// Reports the singletons that are enabled on some board, but are not known to run.
pub fn down_singletons(singletons: &[SingletonState]) -> Vec<Condition> {
    singletons.iter().filter_map(singleton_condition).collect()
}

fn singleton_condition(singleton: &SingletonState) -> Option<Condition> {
    if singleton.is_unknown {
        let details = "may run on no board. A singleton stops without a quorum, and this board is \
                       cut off from the cluster";
        let fix = "restore the quorum, or run `solder status` on another board";
        return Some(SINGLETON_DOWN.with(details, fix).about(singleton.unit.clone()));
    }

    let last_errors = &singleton.boards;
    if singleton.is_running || singleton.is_moving || last_errors.is_empty() {
        return None;
    }

    let mut details = "runs on no board".to_owned();
    if let Some(holder) = &singleton.holder {
        details += &format!(", but {holder} is starting it");
    }
    if let Some((board, error)) = last_errors.iter().find(|(_, error)| !error.is_empty()) {
        details += &format!(". Last error on {board}: {error}");
    }

    let boards: Vec<&str> = last_errors.keys().map(String::as_str).collect();
    let fix = format!("check `journalctl -t solder-singleton` on {}", boards.join(" or "));
    Some(SINGLETON_DOWN.with(details, fix).about(singleton.unit.clone()))
}

#[cfg(test)]
mod tests {
    use solder_api::status::BoardState;
    use solder_service_runtime::Instance;

    use super::*;

    fn entry(service: &str, board: &str, instance: &Instance) -> Rc<Entry> {
        Rc::new(Entry {
            id: InstanceId::new(service, service),
            board: board.into(),
            instance: instance.clone(),
            is_offline: false,
            created: 1,
            modified: 1,
        })
    }

    #[test]
    fn conditions_need_no_service_whose_instances_are_all_healthy() {
        let healthy = Instance { healthy: true, ..Instance::default() };
        let failing = Instance { healthy: false, ..Instance::default() };
        let drained = Instance { drained: Some(String::new()), ..healthy.clone() };
        let entries = [
            entry("db", "attic", &healthy),
            entry("db", "hall", &failing),
            entry("db", "nas", &failing),
            entry("dns", "hall", &healthy),
            entry("files", "hall", &drained),
            entry("mail", "hall", &healthy),
            entry("web", "hall", &healthy),
            entry("web", "shed", &healthy),
        ];
        let shed =
            BoardStatus { name: "shed".into(), state: BoardState::Offline, ..Default::default() };

        let selected = in_services_with_conditions(&entries, &[shed]);

        let services = Vec::from_iter(selected.iter().map(|entry| entry.id.service.as_str()));
        assert_eq!(services, ["db", "db", "db", "files", "web", "web"]);
    }
}
