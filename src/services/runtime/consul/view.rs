//! Encodes the results of the `catalog` and `health` calls from a snapshot of the catalog.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use solder_base::pieces::{Disconnected, Rows, Sink};
use solder_base::signal::Boxed;

use super::blocking::hash;
use super::checks::{CheckRow, instance_checks, node_checks, service_id, status_name};
use super::model::{CatalogRow, HealthRow, NodeRow, RowKind, ServiceRow};
use super::nodes::{Node, Nodes};
use super::output::{RowWriter, encode};
use super::parameters::Selection;
use crate::Entry;

/// A call that supports blocking. Names are in lower case.
#[derive(Clone, Hash)]
pub(super) enum CatalogQuery {
    Nodes,
    /// The names of all services, with their tags.
    Services,
    /// The instances of a service.
    Instances(String),
    /// The instances of a service, with their checks.
    Health(String),
    /// A node with its instances by ID.
    NodeMap(String),
    /// A node with a list of its instances.
    NodeList(String),
    ServiceChecks(String),
    NodeChecks(String),
    /// All checks with this status, or with `any`.
    ChecksInState(String),
}

impl CatalogQuery {
    /// Returns the service, if the result depends on only one.
    pub(super) fn service(&self) -> Option<&str> {
        match self {
            Self::Instances(name) | Self::Health(name) | Self::ServiceChecks(name) => Some(name),
            _ => None,
        }
    }

    /// Returns whether the result says which boards are online, even if they have no instances.
    pub(super) fn lists_node_checks(&self) -> bool {
        matches!(self, Self::NodeChecks(_) | Self::ChecksInState(_))
    }

    pub(super) fn row_kind(&self) -> RowKind {
        match self {
            Self::Nodes => RowKind::Node,
            Self::Services | Self::Instances(_) => RowKind::Catalog,
            Self::Health(_) => RowKind::Health,
            Self::NodeMap(_) | Self::NodeList(_) => RowKind::Service,
            Self::ServiceChecks(_) | Self::NodeChecks(_) | Self::ChecksInState(_) => RowKind::Check,
        }
    }

    fn selects_node(&self, node: &Node) -> bool {
        match self {
            Self::NodeMap(name) | Self::NodeList(name) | Self::NodeChecks(name) => {
                node.name.eq_ignore_ascii_case(name) || node.uuid() == *name
            }
            _ => true,
        }
    }

    fn selects_check(&self, check: &CheckRow<'_>) -> bool {
        match self {
            Self::ChecksInState(state) => state == "any" || state == status_name(check.status),
            _ => true,
        }
    }
}

/// A query with the data for its result. It shares that data with the catalog.
pub(super) struct View {
    pub(super) query: CatalogQuery,
    pub(super) selection: Rc<Selection>,
    pub(super) nodes: Rc<Nodes>,
    /// The instances with the query's service and tags, sorted by service.
    pub(super) entries: Vec<Rc<Entry>>,
    /// The catalog's index for `entries`.
    pub(super) index: u64,
}

type Written = Result<(), Disconnected>;

impl Rows for View {
    fn write<'a>(&'a self, sink: &'a mut dyn Sink) -> Boxed<'a, Result<Vec<u8>, Disconnected>> {
        Box::pin(async move {
            let mut out = RowWriter::new(sink, &self.selection.filter);
            match self.query {
                CatalogQuery::Nodes => self.write_nodes(&mut out).await?,
                CatalogQuery::Services => self.write_services(&mut out).await?,
                CatalogQuery::Instances(_) | CatalogQuery::Health(_) => {
                    self.write_instances(&mut out).await?;
                }
                CatalogQuery::NodeMap(_) | CatalogQuery::NodeList(_) => {
                    self.write_node(&mut out).await?;
                }
                CatalogQuery::ServiceChecks(_)
                | CatalogQuery::NodeChecks(_)
                | CatalogQuery::ChecksInState(_) => self.write_checks(&mut out).await?,
            }
            Ok(out.finish())
        })
    }
}

impl View {
    /// Changes whenever the result may have changed, and costs much less than the result.
    pub(super) fn inputs_hash(&self) -> u64 {
        match self.query {
            CatalogQuery::Nodes => hash(&self.nodes),
            CatalogQuery::Services if self.selection.filter.is_empty() => {
                let inputs = self.entries.iter().map(|it| (it.name(), &it.instance.tags));
                hash(&Vec::from_iter(inputs))
            }
            _ => hash(&(self.index, &self.nodes)),
        }
    }

    async fn write_nodes(&self, out: &mut RowWriter<'_>) -> Written {
        out.raw(b"[");
        for node in self.selected_nodes().values() {
            out.row(None, encode(&NodeRow::new(node))).await?;
        }
        out.raw(b"]");
        Ok(())
    }

    async fn write_services(&self, out: &mut RowWriter<'_>) -> Written {
        out.raw(b"{");
        for instances in self.entries.chunk_by(|left, right| left.id.service == right.id.service) {
            let mut name = None;
            let mut tags = Vec::new();
            let mut seen_tags = BTreeSet::new();

            for entry in instances {
                let row = || encode(&CatalogRow::new(&self.nodes.of(entry), entry));
                if self.selection.filter.is_empty() || out.accepts(&row()).await {
                    name.get_or_insert(entry.name());
                    tags.extend(entry.instance.tags.iter().filter(|tag| seen_tags.insert(*tag)));
                }
            }

            if name.is_some() {
                out.unfiltered_row(name, encode(&tags)).await?;
            }
        }
        out.raw(b"}");
        Ok(())
    }

    async fn write_instances(&self, out: &mut RowWriter<'_>) -> Written {
        out.raw(b"[");
        for entry in &self.entries {
            if let Some(row) = self.instance_row(entry) {
                out.row(None, row).await?;
            }
        }
        out.raw(b"]");
        Ok(())
    }

    fn instance_row(&self, entry: &Entry) -> Option<Vec<u8>> {
        let node = self.nodes.of(entry);
        if matches!(self.query, CatalogQuery::Instances(_)) {
            return Some(encode(&CatalogRow::new(&node, entry)));
        }

        let row = HealthRow::new(&node, entry);
        if self.selection.passing_only && !row.is_passing() { None } else { Some(encode(&row)) }
    }

    async fn write_node(&self, out: &mut RowWriter<'_>) -> Written {
        let is_map = matches!(self.query, CatalogQuery::NodeMap(_));
        let Some((name, node)) = self.selected_nodes().pop_first() else {
            out.raw(if is_map { b"null" } else { br#"{"Node":null,"Services":null}"# });
            return Ok(());
        };

        out.raw(br#"{"Node":"#);
        out.raw(&encode(&NodeRow::new(&node)));
        out.raw(if is_map { br#","Services":{"# } else { br#","Services":["# });
        for entry in self.entries.iter().filter(|entry| *entry.board == *name) {
            let key = is_map.then(|| service_id(entry));
            out.row(key, encode(&ServiceRow::new(entry))).await?;
        }
        out.raw(if is_map { b"}}" } else { b"]}" });
        Ok(())
    }

    async fn write_checks(&self, out: &mut RowWriter<'_>) -> Written {
        out.raw(b"[");
        if self.query.lists_node_checks() {
            for node in self.nodes.by_name.values().filter(|node| self.query.selects_node(node)) {
                self.write_check_rows(self.checks_of_node(node), out).await?;
            }
        }

        for entry in &self.entries {
            let node = self.nodes.of(entry);
            if self.query.selects_node(&node) {
                self.write_check_rows(instance_checks(&node, entry), out).await?;
            }
        }
        out.raw(b"]");
        Ok(())
    }

    /// Traefik reloads only if the list of all checks or of all service names changes, and an
    /// instance without a check affects neither list. So in the list of all checks, those of the
    /// nodes have the index of the whole catalog.
    fn checks_of_node<'a>(&self, node: &'a Node) -> Vec<CheckRow<'a>> {
        let mut checks = node_checks(node, node.is_offline);
        if matches!(&self.query, CatalogQuery::ChecksInState(state) if state == "any") {
            for check in &mut checks {
                check.modify_index = self.index;
            }
        }
        checks
    }

    async fn write_check_rows(
        &self,
        checks: Vec<CheckRow<'_>>,
        out: &mut RowWriter<'_>,
    ) -> Written {
        for check in checks.iter().filter(|check| self.query.selects_check(check)) {
            out.row(None, encode(check)).await?;
        }
        Ok(())
    }

    /// Returns the boards and external nodes that the query is about, by name.
    fn selected_nodes(&self) -> BTreeMap<&str, Cow<'_, Node>> {
        let mut nodes = BTreeMap::new();
        for (name, node) in &self.nodes.by_name {
            nodes.insert(name.as_str(), Cow::Borrowed(node));
        }
        for entry in &self.entries {
            nodes.entry(&*entry.board).or_insert_with(|| self.nodes.of(entry));
        }

        nodes.retain(|_, node| self.query.selects_node(node));
        nodes
    }
}
