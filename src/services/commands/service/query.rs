//! `service list` and `service watch`: show the services of all boards.
//!
//! `list` prints a server's listing. `watch` follows the keys of the instances.

use serde::Serialize;
use solder_cli::{Format, Output, Report, Session, board_order};
use solder_cli_base::{CliError, CliResult, ErrorCode, store};
use solder_client::rpc::EventType;
use solder_service_runtime::{
    Instance, InstanceId, SingletonState, Status, dns_label, parse_instance_key,
};

use super::instance::{InstanceEntry, address_text, has_tags};
use crate::client::listing::{ServiceListing, Services, from_keys, instances, key_range, label};
use crate::client::singletons;

#[derive(Serialize)]
#[serde(transparent)]
struct ServiceList {
    services: Services,
    /// The singletons without an instance. The JSON is keyed by service, and has only instances.
    #[serde(skip)]
    singleton_rows: Vec<[String; 5]>,
    /// See [`SingletonState::is_unknown`].
    #[serde(skip)]
    are_singletons_unknown: bool,
}

impl Report for ServiceList {
    fn write_text(&self, output: &mut Output, format: Format) {
        let mut rows = vec![["SERVICE", "BOARD", "ADDRESS", "TAGS", "STATE"].map(str::to_owned)];
        for (service, instances) in &self.services {
            let mut instances = Vec::from_iter(instances);
            instances.sort_by(|(left, _), (right, _)| board_order(left, right));
            for (label, instance) in instances {
                rows.push(instance_row(service, label, instance, self.are_singletons_unknown));
            }
        }

        rows.extend_from_slice(&self.singleton_rows);
        output.list(&rows, format);
    }
}

pub(super) async fn list(service: Option<&str>, tags: &[String], session: &Session) -> CliResult {
    let listing = ServiceListing::fetch(service, session).await?;
    listing.warn_if_local();
    let mut services = listing.services;

    // The user may read only services.
    let singletons = singletons::fetch(session).await.unwrap_or_default();
    let are_singletons_unknown = singletons.iter().any(|singleton| singleton.is_unknown);
    let mut singleton_rows: Vec<_> =
        singletons.iter().filter_map(|singleton| singleton_row(singleton, &services)).collect();
    singleton_rows.retain(|[name, ..]| service.is_none_or(|only| dns_label(only) == *name));

    if !tags.is_empty() {
        for instances in services.values_mut() {
            instances.retain(|_, instance| has_tags(instance, tags));
        }
        services.retain(|_, instances| !instances.is_empty());
        // Only instances have tags.
        singleton_rows.clear();
    }

    let hint = match service {
        _ if !tags.is_empty() => "No instance matches --tag. See `solder service list`",
        Some(service) => &format!("No board serves {service}. See `solder service list`"),
        None => {
            "There are no services. To add one, run `solder service add web --port 8080` on a board"
        }
    };
    session.hint_if(instances(&services).next().is_none() && singleton_rows.is_empty(), hint);
    session.printer().print(&ServiceList { services, singleton_rows, are_singletons_unknown })
}

fn instance_row(
    service: &str,
    label: &str,
    instance: &Instance,
    are_singletons_unknown: bool,
) -> [String; 5] {
    let name = if instance.name.eq_ignore_ascii_case(service) { &instance.name } else { service };
    let mut board = label;
    let mut state = health_text(instance);
    if instance.singleton {
        board = label.split_once('/').map_or(label, |(holder, _)| holder);
        if are_singletons_unknown {
            "unknown".clone_into(&mut state);
        }
        state += " (singleton)";
    }

    [name.to_owned(), board.to_owned(), address_text(instance), instance.tags.join(","), state]
}

/// Describes a singleton, unless its holder has published an instance, which has its own row.
fn singleton_row(singleton: &SingletonState, services: &Services) -> Option<[String; 5]> {
    let name = dns_label(singleton.keys().name());
    if services.get(&name).is_some_and(|all| all.values().any(|instance| instance.singleton)) {
        return None;
    }

    let failure = singleton.boards.iter().find(|(_, error)| !error.is_empty());
    let state = match failure {
        _ if singleton.is_unknown => "unknown (singleton)".to_owned(),
        _ if singleton.is_running => "running (singleton)".to_owned(),
        Some((board, error)) => format!("not running (singleton): {board}: {error}"),
        None => "not running (singleton)".to_owned(),
    };
    let holder = singleton.holder.as_deref().unwrap_or("-");
    Some([name, holder.to_owned(), "-".to_owned(), String::new(), state])
}

/// One line of `service watch`.
#[derive(Serialize)]
struct WatchEvent<'a> {
    event: EventKind,
    #[serde(flatten)]
    entry: InstanceEntry<'a>,
    #[serde(skip)]
    label: String,
}

#[derive(Serialize)]
#[serde(rename_all = "lowercase")]
enum EventKind {
    /// The instance exists when the watch starts, or was added or changed.
    Put,
    Delete,
}

impl<'a> WatchEvent<'a> {
    /// `instance` is `None` if the instance was deleted.
    fn new(id: &'a InstanceId, board: &'a str, instance: Option<&'a Instance>) -> Self {
        WatchEvent {
            event: if instance.is_some() { EventKind::Put } else { EventKind::Delete },
            entry: InstanceEntry::new(id, board, instance),
            label: label(id, board),
        }
    }
}

impl Report for WatchEvent<'_> {
    fn write_text(&self, output: &mut Output, _: Format) {
        let subject = format!("{} at {}", self.entry.service, self.label);
        output.single_line(match self.entry.instance {
            Some(instance) => {
                format!("{subject} ({}): {}", address_text(instance), health_text(instance))
            }
            None => format!("{subject}: gone"),
        });
    }
}

pub(super) async fn watch(service: Option<&str>, session: &Session) -> CliResult {
    let range = key_range(service)?;
    let current = session.range(range.clone(), "services").await?;
    for (id, board, instance) in instances(&from_keys(&current)) {
        session.printer().print(&WatchEvent::new(&id, board, Some(instance)))?;
    }

    let start_revision = current.header.map_or(0, |header| header.revision + 1);
    let mut changes = session.client.watch(store::watch(range, start_revision));
    loop {
        let response = changes.next().await?;
        if response.canceled {
            return Err(CliError::other(format!(
                "the watch has ended: {}",
                response.cancel_reason
            ))
            .with_code(ErrorCode::Interrupted));
        }

        for event in response.events {
            let kv = event.kv.unwrap_or_default();
            let Some((id, board)) = parse_instance_key(&kv.key) else { continue };
            let instance = match (event.kind, Instance::parse(&kv.value)) {
                (EventType::Delete, _) => None,
                (_, None) => continue,
                (_, instance) => instance,
            };
            session.printer().print(&WatchEvent::new(&id, board, instance.as_ref()))?;
        }
    }
}

fn health_text(instance: &Instance) -> String {
    let check_with = |status| instance.checks.iter().find(|check| check.status == status);

    if let Some(reason) = &instance.drained {
        let mut text = "drained".to_owned();
        if !reason.is_empty() {
            text += &format!(": {reason}");
        }
        if check_with(Status::Critical).is_some() {
            text += &format!(" (failing: {})", instance.error);
        }
        text
    } else if !instance.healthy {
        format!("failing: {}", instance.error)
    } else if let Some(check) = check_with(Status::Warning) {
        format!("healthy, with a warning: {}", check.output)
    } else {
        "healthy".to_owned()
    }
}
