//! How the `service` commands select and show one instance.

use serde::Serialize;
use solder_service_runtime::{Instance, InstanceId};

use super::description::split_tag;

/// An instance in JSON output: its fields in `service list`, and the fields that identify it.
#[derive(Serialize)]
pub(super) struct InstanceEntry<'a> {
    pub(super) service: &'a str,
    pub(super) id: &'a str,
    pub(super) board: &'a str,
    /// The IP address or host name that clients should use, without the port.
    address: Option<String>,
    /// `None` if the instance is not published.
    #[serde(flatten)]
    pub(super) instance: Option<&'a Instance>,
}

impl<'a> InstanceEntry<'a> {
    pub(super) fn new(id: &'a InstanceId, board: &'a str, instance: Option<&'a Instance>) -> Self {
        let address = instance.and_then(preferred_address);
        InstanceEntry { service: &id.service, id: &id.id, board, address, instance }
    }
}

/// Returns whether the instance matches all `--tag` flags.
pub(super) fn has_tags(instance: &Instance, tags: &[String]) -> bool {
    tags.iter().all(|tag| {
        instance.has_tag(tag) || split_tag(tag).iter().all(|part| instance.has_tag(part))
    })
}

fn preferred_address(instance: &Instance) -> Option<String> {
    match instance.addresses.first() {
        Some(address) => Some(address.to_string()),
        None if instance.host.is_empty() => None,
        None => Some(instance.host.clone()),
    }
}

/// `ADDRESS:PORT`, or only the address if the instance has no port.
pub(super) fn address_text(instance: &Instance) -> String {
    match instance.socket_addr() {
        Some(address) if instance.port > 0 => address.to_string(),
        Some(address) => address.ip().to_string(),
        None if !instance.host.is_empty() && instance.port > 0 => {
            format!("{}:{}", instance.host, instance.port)
        }
        None if !instance.host.is_empty() => instance.host.clone(),
        None => "no address".to_owned(),
    }
}
