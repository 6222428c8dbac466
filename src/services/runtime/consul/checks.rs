//! Describes health as Consul's checks.
//!
//! Clients compute an instance's health from its list of checks. So everything that takes an
//! instance out of DNS must appear here as a critical check, including drains and offline boards.
//!
//! `Output` changes only with the status, to spare the SD cards. It is empty for a passing HTTP or
//! TCP check.

use std::borrow::Cow;

use serde::Serialize;

use super::nodes::{NODE_INDEX, Node};
use super::output::EmptyObject;
use crate::{CheckKind, CheckState, Entry, Status};

const MAINTENANCE: &str = "maintenance";

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct CheckRow<'a> {
    node: &'a str,
    #[serde(rename = "CheckID")]
    pub(super) id: Cow<'a, str>,
    name: Cow<'a, str>,
    pub(super) status: Status,
    notes: &'a str,
    output: &'a str,
    #[serde(rename = "ServiceID")]
    service_id: &'a str,
    service_name: &'a str,
    service_tags: &'a [String],
    #[serde(rename = "Type")]
    kind: &'a str,
    definition: EmptyObject,
    create_index: u64,
    pub(super) modify_index: u64,
}

impl<'a> CheckRow<'a> {
    /// Returns a blank, critical check of a node.
    pub(super) fn of_node(node: &'a Node) -> Self {
        CheckRow {
            node: &node.name,
            id: Cow::default(),
            name: Cow::default(),
            status: Status::Critical,
            notes: "",
            output: "",
            service_id: "",
            service_name: "",
            service_tags: &[],
            kind: "",
            definition: EmptyObject {},
            create_index: NODE_INDEX,
            modify_index: NODE_INDEX,
        }
    }

    /// Returns a critical check of an instance, with the default ID and name.
    fn of_instance(node: &'a Node, entry: &'a Entry) -> Self {
        CheckRow {
            id: default_check_id(service_id(entry)).into(),
            name: default_check_name(entry.name()).into(),
            service_id: service_id(entry),
            service_name: entry.name(),
            service_tags: &entry.instance.tags,
            create_index: entry.created,
            modify_index: entry.modified,
            ..CheckRow::of_node(node)
        }
    }

    fn with_state(mut self, state: &'a CheckState) -> Self {
        if !state.id.is_empty() {
            self.id = Cow::from(&state.id);
        }
        if !state.name.is_empty() {
            self.name = Cow::from(&state.name);
        }

        let kind = consul_kind(&state.kind);
        CheckRow { status: state.status, notes: &state.notes, output: &state.output, kind, ..self }
    }

    pub(super) fn is_maintenance(&self) -> bool {
        self.kind == MAINTENANCE
    }
}

fn consul_kind(kind: &str) -> &str {
    match kind {
        "heartbeat" => "ttl",
        "program" => "script",
        kind => kind,
    }
}

pub(super) fn default_check_id(instance: &str) -> String {
    format!("service:{instance}")
}

pub(super) fn default_check_name(service: &str) -> String {
    format!("Service '{service}' check")
}

pub(super) fn status_name(status: Status) -> &'static str {
    match status {
        Status::Passing => "passing",
        Status::Warning => "warning",
        Status::Critical => "critical",
    }
}

pub(super) fn worst_status(checks: &[CheckRow<'_>]) -> Status {
    checks.iter().map(|check| check.status).max().unwrap_or(Status::Passing)
}

/// Returns the checks that say whether a board is drained and whether it is online.
pub(super) fn node_checks(node: &Node, is_offline: bool) -> Vec<CheckRow<'_>> {
    if node.member.is_none() {
        return Vec::new();
    }

    let (status, output) = if is_offline {
        (Status::Critical, "Agent not live or unreachable")
    } else {
        (Status::Passing, "Agent alive and reachable")
    };

    let mut checks = Vec::from_iter(node_maintenance(node));
    checks.push(CheckRow {
        id: "serfHealth".into(),
        name: "Serf Health Status".into(),
        status,
        output,
        ..CheckRow::of_node(node)
    });
    checks
}

pub(super) fn node_maintenance(node: &Node) -> Option<CheckRow<'_>> {
    Some(CheckRow {
        id: "_node_maintenance".into(),
        name: "Node Maintenance Mode".into(),
        notes: node.drained.as_ref()?,
        kind: MAINTENANCE,
        ..CheckRow::of_node(node)
    })
}

/// Returns an instance's checks and its drain, sorted by ID.
pub(super) fn instance_checks<'a>(node: &'a Node, entry: &'a Entry) -> Vec<CheckRow<'a>> {
    let instance = &entry.instance;
    let default_check = || CheckRow::of_instance(node, entry);
    let mut checks: Vec<_> =
        instance.checks.iter().map(|state| default_check().with_state(state)).collect();

    // Most instances publish only their overall health, and no list of checks.
    let only_check = if instance.web { Some(CheckKind::Http) } else { instance.check };
    let kind = only_check.map_or("", |kind| consul_kind(kind.name()));
    let is_failing = !instance.healthy && instance.drained.is_none();
    if is_failing && worst_status(&checks) != Status::Critical {
        let failure = CheckRow { output: &instance.error, kind, ..default_check() };
        checks.retain(|check| check.id != failure.id);
        checks.push(failure);
    } else if checks.is_empty() && only_check.is_some() && !entry.is_offline {
        checks.push(CheckRow { status: Status::Passing, kind, ..default_check() });
    }

    if let Some(reason) = own_drain(node, entry) {
        checks.push(CheckRow {
            id: format!("_service_maintenance:{}", service_id(entry)).into(),
            name: "Service Maintenance Mode".into(),
            notes: reason,
            kind: MAINTENANCE,
            ..default_check()
        });
    }

    checks.sort_unstable_by(|left, right| left.id.cmp(&right.id));
    checks
}

/// Returns why an instance is drained, unless that is only because its board is drained.
fn own_drain<'a>(node: &'a Node, entry: &'a Entry) -> Option<&'a String> {
    match node.drained {
        Some(_) => node.drained_instances.get(&entry.id.id),
        None => entry.instance.drained.as_ref(),
    }
}

/// Returns an instance's ID. The default ID is the service's name as it was typed.
pub(super) fn service_id(entry: &Entry) -> &str {
    if entry.id.is_default() { entry.name() } else { &entry.id.id }
}
