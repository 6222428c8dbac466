//! The JSON formats in which users read the catalog.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::rc::Rc;

use serde_json::{Map, Value, json};

use crate::{Entry, Instance};

/// The body of `GET /services`: `{"web":{"hall":{..},"hall/web-2":{..}}}`.
pub fn all_services(entries: &[Rc<Entry>]) -> String {
    let mut services: BTreeMap<&str, BTreeMap<String, &Instance>> = BTreeMap::new();
    for entry in entries {
        services.entry(&entry.id.service).or_default().insert(entry.label(), &entry.instance);
    }

    serde_json::to_string(&services).expect("instances can be serialized")
}

/// The body of `GET /services/NAME`: `{"hall":{..},"hall/web-2":{..}}`.
pub fn one_service(entries: &[Rc<Entry>]) -> String {
    let mut instances = BTreeMap::new();
    for entry in entries {
        instances.insert(entry.label(), &entry.instance);
    }

    serde_json::to_string(&instances).expect("instances can be serialized")
}

/// The field `services` of `/self`: one board's published instances by ID. An instance has the
/// field `service` unless its ID is the service's name.
pub fn own_instances(entries: &[Rc<Entry>]) -> Value {
    let mut instances = Map::new();
    for entry in entries.iter().filter(|entry| !entry.is_offline) {
        let id = entry.id.id.clone();
        let mut instance = json!(entry.instance);

        if entry.id.is_default() {
            instances.insert(id, instance);
        } else {
            // A key that a client wrote can repeat an ID. It must not hide a default instance.
            instance["service"] = entry.name().into();
            instances.entry(id).or_insert(instance);
        }
    }
    Value::Object(instances)
}

/// Returns where clients connect: `HOST:PORT`, or only the host if the instance has no port.
pub fn client_address(instance: &Instance) -> Option<String> {
    match (instance.host.as_str(), instance.port) {
        ("", 0) => Some(instance.addresses.first()?.to_string()),
        ("", port) => Some(SocketAddr::new(*instance.addresses.first()?, port).to_string()),
        (host, 0) => Some(host.to_owned()),
        (host, port) => Some(format!("{host}:{port}")),
    }
}
