//! The rows of Consul's results: nodes and services, with Consul's field names.
//!
//! Fields that Solder has no use for are present and empty, because typed clients require them.
//!
//! Services have only the `TaggedAddresses` that they were registered with, and nodes have only
//! `lan` and `wan`. Unlike in Consul, `Meta` is never null.

use std::collections::BTreeMap;

use serde::Serialize;

use super::DATACENTER;
use super::checks::{CheckRow, instance_checks, node_checks, service_id, worst_status};
use super::nodes::{NODE_INDEX, Node, instance_address};
use super::output::{EmptyObject, encode};
use crate::definition::{ConsulSettings, TaggedAddress};
use crate::{Entry, Instance, InstanceId, Status};

/// The kinds of row that a filter can apply to.
#[derive(Clone, Copy)]
pub(super) enum RowKind {
    Node,
    Service,
    Catalog,
    Health,
    Check,
}

impl RowKind {
    /// Returns the JSON of a row that has every field.
    pub(super) fn example(self) -> Vec<u8> {
        let node = Node::default();
        let tagged_addresses = [(String::new(), TaggedAddress::default())].into();
        let settings = ConsulSettings { tagged_addresses, ..ConsulSettings::default() };
        let instance = Instance { consul: Some(Box::new(settings)), ..Instance::default() };
        let entry = unpublished_entry(InstanceId::new("", ""), instance, &node);

        match self {
            RowKind::Node => encode(&NodeRow::new(&node)),
            RowKind::Service => encode(&ServiceRow::new(&entry)),
            RowKind::Catalog => encode(&CatalogRow::new(&node, &entry)),
            RowKind::Check => encode(&CheckRow::of_node(&node)),
            RowKind::Health => {
                let checks = vec![CheckRow::of_node(&node)];
                encode(&HealthRow { checks, ..HealthRow::new(&node, &entry) })
            }
        }
    }
}

/// Wraps an instance that does not come from the catalog.
pub(super) fn unpublished_entry(id: InstanceId, instance: Instance, node: &Node) -> Entry {
    let board = node.name.as_str().into();
    Entry { id, board, instance, is_offline: false, created: 0, modified: 0 }
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct NodeRow<'a> {
    #[serde(rename = "ID")]
    id: String,
    node: &'a str,
    address: &'a str,
    datacenter: &'static str,
    tagged_addresses: TaggedAddresses<'a>,
    meta: EmptyObject,
    create_index: u64,
    modify_index: u64,
}

#[derive(Serialize)]
struct TaggedAddresses<'a> {
    lan: &'a str,
    wan: &'a str,
}

impl<'a> NodeRow<'a> {
    pub(super) fn new(node: &'a Node) -> Self {
        NodeRow {
            id: node.uuid(),
            node: &node.name,
            address: &node.address,
            datacenter: DATACENTER,
            tagged_addresses: TaggedAddresses { lan: &node.address, wan: &node.address },
            meta: EmptyObject {},
            create_index: NODE_INDEX,
            modify_index: NODE_INDEX,
        }
    }
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct ServiceRow<'a> {
    kind: &'static str,
    #[serde(rename = "ID")]
    id: &'a str,
    service: &'a str,
    tags: &'a [String],
    address: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    tagged_addresses: Option<&'a BTreeMap<String, TaggedAddress>>,
    meta: &'a BTreeMap<String, String>,
    port: u16,
    weights: Weights,
    enable_tag_override: bool,
    proxy: EmptyObject,
    connect: EmptyObject,
    create_index: u64,
    modify_index: u64,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(super) content_hash: String,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Weights {
    passing: u16,
    warning: u16,
}

impl<'a> ServiceRow<'a> {
    pub(super) fn new(entry: &'a Entry) -> Self {
        let instance = &entry.instance;
        let settings = instance.consul.as_deref();
        ServiceRow {
            kind: "",
            id: service_id(entry),
            service: entry.name(),
            tags: &instance.tags,
            address: if instance.omits_address {
                String::new()
            } else {
                instance_address(instance)
            },
            tagged_addresses: settings.map(|settings| &settings.tagged_addresses),
            meta: &instance.meta,
            port: instance.port,
            weights: Weights { passing: instance.weight, warning: instance.warning_weight() },
            enable_tag_override: settings.is_some_and(|settings| settings.enables_tag_override),
            proxy: EmptyObject {},
            connect: EmptyObject {},
            create_index: entry.created,
            modify_index: entry.modified,
            content_hash: String::new(),
        }
    }
}

/// A node and a service in one flat row.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct CatalogRow<'a> {
    #[serde(rename = "ID")]
    id: String,
    node: &'a str,
    address: &'a str,
    datacenter: &'static str,
    tagged_addresses: TaggedAddresses<'a>,
    node_meta: EmptyObject,
    service_kind: &'static str,
    #[serde(rename = "ServiceID")]
    service_id: &'a str,
    service_name: &'a str,
    service_tags: &'a [String],
    service_address: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    service_tagged_addresses: Option<&'a BTreeMap<String, TaggedAddress>>,
    service_weights: Weights,
    service_meta: &'a BTreeMap<String, String>,
    service_port: u16,
    service_enable_tag_override: bool,
    service_proxy: EmptyObject,
    service_connect: EmptyObject,
    create_index: u64,
    modify_index: u64,
}

impl<'a> CatalogRow<'a> {
    pub(super) fn new(node: &'a Node, entry: &'a Entry) -> Self {
        let node = NodeRow::new(node);
        let service = ServiceRow::new(entry);

        CatalogRow {
            id: node.id,
            node: node.node,
            address: node.address,
            datacenter: node.datacenter,
            tagged_addresses: node.tagged_addresses,
            node_meta: node.meta,
            service_kind: service.kind,
            service_id: service.id,
            service_name: service.service,
            service_tags: service.tags,
            service_address: service.address,
            service_tagged_addresses: service.tagged_addresses,
            service_weights: service.weights,
            service_meta: service.meta,
            service_port: service.port,
            service_enable_tag_override: service.enable_tag_override,
            service_proxy: service.proxy,
            service_connect: service.connect,
            create_index: service.create_index,
            modify_index: service.modify_index,
        }
    }
}

/// An instance with its node and the checks of both.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct HealthRow<'a> {
    node: NodeRow<'a>,
    service: ServiceRow<'a>,
    checks: Vec<CheckRow<'a>>,
}

impl<'a> HealthRow<'a> {
    pub(super) fn new(node: &'a Node, entry: &'a Entry) -> Self {
        let mut checks = node_checks(node, entry.is_offline);
        checks.extend(instance_checks(node, entry));
        HealthRow { node: NodeRow::new(node), service: ServiceRow::new(entry), checks }
    }

    pub(super) fn is_passing(&self) -> bool {
        worst_status(&self.checks) == Status::Passing
    }
}
