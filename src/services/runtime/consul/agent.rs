//! The agent's reads. They show this board's instances as they are now, even if the board cannot
//! publish them.

use std::time::Instant;

use serde::Serialize;
use solder_auth::Need;
use solder_base::pieces::{Disconnected, Rows, Sink};
use solder_base::signal::{Boxed, within};

use super::blocking::hash;
use super::checks::{
    CheckRow, instance_checks, node_maintenance, service_id, status_name, worst_status,
};
use super::filter::Filter;
use super::model::{RowKind, ServiceRow, unpublished_entry};
use super::nodes::Node;
use super::output::{Body, Outcome, Response, RowWriter, encode};
use super::parameters::Parameters;
use super::{Consul, ConsulError, service_keys};
use crate::{Entry, InstanceId, Query, Status};

pub(super) enum AgentQuery {
    Instances,
    Checks,
    /// The instance with this ID.
    Instance(String),
    /// The health of the instance with this ID.
    InstanceHealth(String),
    /// The health of all instances of this service.
    ServiceHealth(String),
}

impl AgentQuery {
    pub(super) fn need(&self, target: Option<&InstanceId>) -> Need {
        match (self, target) {
            (AgentQuery::Instances | AgentQuery::Checks, _) => Need::Read(service_keys(None)),
            (AgentQuery::ServiceHealth(name), _) => Need::Read(service_keys(Some(name))),
            (_, Some(target)) => Need::Read(service_keys(Some(&target.service))),
            // The response only says that the instance does not exist.
            (_, None) => Need::Authenticated,
        }
    }

    pub(super) fn row_kind(&self) -> Option<RowKind> {
        match self {
            AgentQuery::Instances => Some(RowKind::Service),
            AgentQuery::Checks => Some(RowKind::Check),
            _ => None,
        }
    }
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct LocalHealth<'a> {
    aggregated_status: &'static str,
    service: Option<ServiceRow<'a>>,
    checks: Vec<CheckRow<'a>>,
}

impl<'a> LocalHealth<'a> {
    fn new(node: &'a Node, entry: &'a Entry) -> Self {
        let mut checks = Vec::from_iter(node_maintenance(node));
        checks.extend(instance_checks(node, entry));

        let aggregated_status = if checks.iter().any(CheckRow::is_maintenance) {
            "maintenance"
        } else {
            status_name(worst_status(&checks))
        };
        LocalHealth { aggregated_status, service: Some(ServiceRow::new(entry)), checks }
    }
}

impl Consul<'_> {
    pub(super) async fn query_agent(
        &self,
        query: AgentQuery,
        target: Option<InstanceId>,
        parameters: Parameters,
    ) -> Result<Response, ConsulError> {
        match &query {
            AgentQuery::Instances | AgentQuery::Checks => {
                let (node, entries) = self.local(|_| true).await?;
                let list = LocalList { query, node, entries, filter: parameters.selection.filter };
                Ok(Response::new(Body::Streamed(Box::new(list))))
            }
            AgentQuery::Instance(id) => self.watch_instance(id, target, &parameters).await,
            AgentQuery::InstanceHealth(_) => {
                let (node, entries) = self.local(move |id| Some(id) == target.as_ref()).await?;
                Ok(report_health(&query, &node, &entries, &parameters))
            }
            AgentQuery::ServiceHealth(name) => {
                let name = name.clone();
                let (node, entries) = self.local(move |id| id.service == name).await?;
                Ok(report_health(&query, &node, &entries, &parameters))
            }
        }
    }

    /// Returns this board's node, and the wanted instances.
    async fn local(
        &self,
        is_wanted: impl Fn(&InstanceId) -> bool + Send + 'static,
    ) -> Result<(Node, Vec<Entry>), ConsulError> {
        let node = self.own_node().await?;

        let mut entries = Vec::new();
        for (id, mut instance) in self.services.local(Box::new(is_wanted)).await {
            // The catalog learns of a drain before the instance does.
            instance.drained = node.drained_instances.get(&id.id).cloned();
            instance.healthy = instance.checks.iter().all(|check| check.status != Status::Critical);
            entries.push(unpublished_entry(id, instance, &node));
        }
        Ok((node, entries))
    }

    /// Returns one instance, as soon as its content hash differs from the client's.
    async fn watch_instance(
        &self,
        id: &str,
        target: Option<InstanceId>,
        parameters: &Parameters,
    ) -> Result<Response, ConsulError> {
        let start = Instant::now();
        let unknown = || ConsulError::UnknownInstance { id: id.to_owned() };
        let wanted = target.ok_or_else(unknown)?;
        let query = Query { service: Some(wanted.service.clone()), ..Query::default() };

        loop {
            let index = self.catalog.list(&query).await?.index;
            let instance = wanted.clone();
            let (_, entries) = self.local(move |id| *id == instance).await?;
            let mut row = ServiceRow::new(entries.first().ok_or_else(unknown)?);
            row.content_hash = format!("{:016x}", hash(&encode(&row)));

            let remaining = parameters.wait.saturating_sub(start.elapsed());
            if remaining.is_zero() || parameters.content_hash.as_ref() != Some(&row.content_hash) {
                let headers = vec![("X-Consul-ContentHash", row.content_hash.clone())];
                return Ok(Response { headers, ..Response::json(&row) });
            }
            within(remaining, self.catalog.changed(Some(&wanted.service), index)).await;
        }
    }
}

/// This board's instances or their checks, by ID.
struct LocalList {
    query: AgentQuery,
    node: Node,
    entries: Vec<Entry>,
    filter: Filter,
}

impl Rows for LocalList {
    fn write<'a>(&'a self, sink: &'a mut dyn Sink) -> Boxed<'a, Result<Vec<u8>, Disconnected>> {
        Box::pin(async move {
            let LocalList { query, node, entries, filter } = self;
            let mut out = RowWriter::new(sink, filter);

            out.raw(b"{");
            if matches!(query, AgentQuery::Checks) {
                let checks = entries.iter().flat_map(|entry| instance_checks(node, entry));
                for check in checks.chain(node_maintenance(node)) {
                    out.row(Some(&check.id), encode(&check)).await?;
                }
            } else {
                for entry in entries {
                    out.row(Some(service_id(entry)), encode(&ServiceRow::new(entry))).await?;
                }
            }
            out.raw(b"}");
            Ok(out.finish())
        })
    }
}

/// Reports the health of `entries`. The worst instance decides the HTTP status.
fn report_health(
    query: &AgentQuery,
    node: &Node,
    entries: &[Entry],
    parameters: &Parameters,
) -> Response {
    let rows: Vec<_> = entries.iter().map(|entry| LocalHealth::new(node, entry)).collect();
    let missing = LocalHealth { aggregated_status: "critical", service: None, checks: Vec::new() };

    let (worst, outcome) = match rows.iter().max_by_key(|row| worst_status(&row.checks)) {
        Some(worst) => (worst, Outcome::Health(worst_status(&worst.checks))),
        None => (&missing, Outcome::NotFound),
    };

    let response = match query {
        _ if parameters.wants_text => Response::text(worst.aggregated_status),
        AgentQuery::InstanceHealth(_) => Response::json(worst),
        _ => Response::json(&rows),
    };
    Response { outcome, ..response }
}
