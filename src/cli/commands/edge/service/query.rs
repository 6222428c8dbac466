//! `service list|resolve|watch`: shows the services of all boards.
//!
//! `list` and `resolve` print a server's listing. `watch` follows the keys of the instances.

use std::collections::BTreeMap;

use solder_base::types::KeyRange;
use solder_client::client::ErrorKind;
use solder_client::rpc::{EventType, RangeResponse};
use solder_edge::services::{Instance, SERVICES_PREFIX, ServiceListing, parse_key, validate_name};
use solder_node::board::distinct;

use super::address_text;
use crate::support::error::needs_diagnosis;
use crate::{CliError, CliResult, Format, Output, Session, print_line, store};

pub(super) async fn list(service: Option<&str>, session: &Session) -> CliResult {
    let services = fetch_listing(service, session).await?;
    if session.style.format == Format::Json {
        return print_line(serde_json::to_string(&services).expect("names and instances"));
    }

    let mut rows = vec![["SERVICE", "BOARD", "ADDRESS", "TAGS", "STATE"].map(str::to_owned)];
    for (service, instances) in services {
        for (board, instance) in instances {
            let address = address_text(&instance);
            let tags = instance.tags.join(",");
            rows.push([service.clone(), board, address, tags, health_text(&instance)]);
        }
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

pub(super) async fn resolve(service: &str, session: &Session) -> CliResult {
    let all: Vec<Instance> = fetch_listing(Some(service), session)
        .await?
        .into_values()
        .flat_map(BTreeMap::into_values)
        .collect();

    let mut output = Output::new();
    // Several boards can register the same address, for example that of a printer.
    let addresses = distinct(all.iter().filter(|instance| instance.healthy).map(address_text));
    for address in &addresses {
        output.line(address);
    }

    match (addresses.len(), all.len()) {
        (0, 0) => {
            Err(CliError::other(format!("no board serves {service}. See `solder service list`")))
        }
        (0, _) => Err(CliError::other(format!(
            "no instance of {service} is healthy. See `solder service list {service}`"
        ))),
        _ => Ok(()),
    }
}

pub(super) async fn watch(service: Option<&str>, session: &Session) -> CliResult {
    let range = range(service)?;
    let current = session.range(range.clone(), "services").await?;
    for StoredInstance { service, board, instance } in instances(&current) {
        Output::new().single_line(format_args!("{service} at {board} {}", summary(&instance)));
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
            let Some((service, board)) = parse_key(&kv.key) else { continue };
            let text = match (event.kind, Instance::parse(&kv.value)) {
                (EventType::Delete, _) => format!("{service} at {board}: gone"),
                (_, Some(instance)) => format!("{service} at {board} {}", summary(&instance)),
                (_, None) => continue,
            };
            Output::new().single_line(text);
        }
    }
}

/// Gets the listing from the server instead of from the keys. The server also knows the services of
/// offline boards, and probes services itself if its data is stale.
///
/// The keys are read first. They are the fallback if the server responds with 404.
async fn fetch_listing(service: Option<&str>, session: &Session) -> CliResult<ServiceListing> {
    let request = store::range_at(range(service)?, 0);
    // The HTTP path mirrors the key prefix: `/services`, or `/services/web` for one service.
    let path = format!("/{}", String::from_utf8_lossy(&request.key).trim_end_matches('/'));

    // A linearizable read selects an up-to-date board, and waits until that board has all changes.
    // Without a leader, an `impatient` client fails immediately instead of waiting.
    let client = session.client.impatient();
    let stored = match client.range(&request).await {
        // The read timed out, or the cluster lacks a leader or a quorum. The board can still list
        // what it knows.
        Err(error) if needs_diagnosis(&error) => {
            session.warn_local_view("services").await;
            RangeResponse::default()
        }
        stored => stored?,
    };

    match client.page("GET", &path).await {
        Ok(text) => Ok(parse_listing(&path, &text)
            .map_err(|error| CliError::other(format!("the response is invalid: {error}")))?),
        // There is no such service, or the server is etcd.
        Err(error) if error.kind() == ErrorKind::HttpStatus(404) => {
            let mut all = ServiceListing::new();
            for StoredInstance { service, board, instance } in instances(&stored) {
                all.entry(service.into()).or_default().insert(board.into(), instance);
            }
            Ok(all)
        }
        Err(error) => Err(error.into()),
    }
}

/// Parses the response to `GET path`. For a single service, the server returns only its instances,
/// so the name is taken from the path.
fn parse_listing(path: &str, body: &str) -> serde_json::Result<ServiceListing> {
    match path.strip_prefix("/services/") {
        Some(name) => Ok(ServiceListing::from([(name.to_owned(), serde_json::from_str(body)?)])),
        None => serde_json::from_str(body),
    }
}

fn range(service: Option<&str>) -> CliResult<KeyRange> {
    let prefix = match service.map(validate_name).transpose().map_err(CliError::usage)? {
        Some(name) => format!("{SERVICES_PREFIX}{name}/"),
        None => SERVICES_PREFIX.to_owned(),
    };
    Ok(KeyRange::prefix(prefix.as_bytes()))
}

struct StoredInstance<'a> {
    service: &'a str,
    board: &'a str,
    instance: Instance,
}

/// Decodes service keys, and skips the invalid ones.
fn instances(response: &RangeResponse) -> impl Iterator<Item = StoredInstance<'_>> {
    response.kvs.iter().filter_map(|kv| {
        let (service, board) = parse_key(&kv.key)?;
        Some(StoredInstance { service, board, instance: Instance::parse(&kv.value)? })
    })
}

fn health_text(instance: &Instance) -> String {
    if instance.healthy { "healthy".to_owned() } else { format!("failing: {}", instance.error) }
}

/// Formats an instance's address and health, for the end of a `service watch` line.
fn summary(instance: &Instance) -> String {
    format!("({}): {}", address_text(instance), health_text(instance))
}
