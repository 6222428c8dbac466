//! `service list` and `service watch`: show the services of all boards.
//!
//! `list` prints a server's listing. `watch` follows the keys of the instances.

use solder_client::rpc::EventType;
use solder_edge::services::{Instance, SingletonState, Status, dns_label, parse_instance_key};

use super::address_text;
use super::listing::{ServiceListing, Services, from_keys, key_range, label, parse_json};
use crate::{CliError, CliResult, Format, Output, Session, print_line, store};

pub(super) async fn list(service: Option<&str>, session: &Session) -> CliResult {
    let listing = ServiceListing::fetch(service, session).await?;
    listing.warn_if_local(session).await;
    if session.style.format == Format::Json {
        return print_line(serde_json::to_string(&listing.services).expect("names and instances"));
    }

    let mut rows = vec![["SERVICE", "BOARD", "ADDRESS", "TAGS", "STATE"].map(str::to_owned)];
    for (service, instances) in &listing.services {
        for (label, instance) in instances {
            rows.push(instance_row(service, label, instance));
        }
    }
    for singleton in fetch_singletons(session).await {
        let row = singleton_row(&singleton, &listing.services);
        rows.extend(row.filter(|[name, ..]| service.is_none_or(|only| dns_label(only) == *name)));
    }

    if rows.len() == 1 {
        match service {
            Some(service) => errln!("No board serves {service}. See `solder service list`"),
            None => errln!(
                "There are no services. To add one, run `solder service add web --port 8080` on a \
                 board"
            ),
        }
    }
    Output::new().list(&rows, session.style.format);
    Ok(())
}

fn instance_row(service: &str, label: &str, instance: &Instance) -> [String; 5] {
    let name = if instance.name.eq_ignore_ascii_case(service) { &instance.name } else { service };
    let mut board = label;
    let mut state = health_text(instance);
    if instance.singleton {
        board = label.split_once('/').map_or(label, |(holder, _)| holder);
        state += " (singleton)";
    }

    [name.to_owned(), board.to_owned(), address_text(instance), instance.tags.join(","), state]
}

/// Returns no singletons if the server is too old, or the user may read only services.
async fn fetch_singletons(session: &Session) -> Vec<SingletonState> {
    let Ok(body) = session.client.page("GET", "/singletons").await else { return Vec::new() };
    parse_json(&body).unwrap_or_default()
}

/// Describes a singleton, unless its holder has published an instance, which has its own row.
fn singleton_row(singleton: &SingletonState, services: &Services) -> Option<[String; 5]> {
    let name = dns_label(singleton.unit.strip_suffix(".service").unwrap_or(&singleton.unit));
    if services.get(&name).is_some_and(|all| all.values().any(|instance| instance.singleton)) {
        return None;
    }

    let failure = singleton.boards.iter().find(|(_, error)| !error.is_empty());
    let state = match failure {
        _ if singleton.is_running => "running (singleton)".to_owned(),
        Some((board, error)) => format!("not running (singleton): {board}: {error}"),
        None => "not running (singleton)".to_owned(),
    };
    let holder = singleton.holder.as_deref().unwrap_or("-");
    Some([name, holder.to_owned(), "-".to_owned(), String::new(), state])
}

pub(super) async fn watch(service: Option<&str>, session: &Session) -> CliResult {
    let range = key_range(service)?;
    let current = session.range(range.clone(), "services").await?;
    for (service, instances) in from_keys(&current) {
        for (label, instance) in instances {
            Output::new().single_line(format_args!("{service} at {label} {}", summary(&instance)));
        }
    }

    let start_revision = current.header.map_or(0, |header| header.revision + 1);
    let mut changes = session.client.watch(store::watch(range, start_revision));
    loop {
        let response = changes.next().await?;
        if response.canceled {
            return Err(CliError::other(format!(
                "the watch has ended: {}",
                response.cancel_reason
            )));
        }

        for event in response.events {
            let kv = event.kv.unwrap_or_default();
            let Some((id, board)) = parse_instance_key(&kv.key) else { continue };
            let subject = format!("{} at {}", id.service, label(&id, board));
            let text = match (event.kind, Instance::parse(&kv.value)) {
                (EventType::Delete, _) => format!("{subject}: gone"),
                (_, Some(instance)) => format!("{subject} {}", summary(&instance)),
                (_, None) => continue,
            };
            Output::new().single_line(text);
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

/// Formats an instance's address and health, for the end of a `service watch` line.
fn summary(instance: &Instance) -> String {
    format!("({}): {}", address_text(instance), health_text(instance))
}
