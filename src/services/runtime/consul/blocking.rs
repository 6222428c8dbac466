//! Blocking queries. Each result has an index. A client that sends the index back gets its response
//! when the result changes, or when its wait ends.
//!
//! The catalog's own index is too coarse for this: a failed check changes it, but does not change
//! the list of services. So a query takes these steps:
//!
//! 1. Take a snapshot of the catalog, and hash the result.
//! 2. If the previous result of the same query had that hash, keep its index. Otherwise take the
//!    catalog's index.
//! 3. If the client already has the result, drop the snapshot, wait for the catalog and repeat.
//!
//! Indexes differ between boards and after a restart, so a query with an index above the current
//! one waits at most five seconds.

use std::cell::RefCell;
use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::rc::Rc;
use std::time::{Duration, Instant};

use futures_lite::future::{self, yield_now};
use smol::lock::Mutex;
use solder_base::pieces::{Disconnected, Rows, Sink};
use solder_base::signal::{Boxed, within};
use solder_base::types::{Error, NodeId};

use super::nodes::Nodes;
use super::output::{Body, Response};
use super::parameters::{Parameters, Selection};
use super::view::{CatalogQuery, View};
use super::{Consul, ConsulError, DeferredList, ListQuery, Reply};
use crate::Query;
use crate::views::SHORT_LIST_INSTANCES_MAX;

/// The most queries whose last result is remembered, at about 60 bytes each. Forgetting a query
/// costs its clients at most one response without a change.
const QUERIES_MAX: usize = 4096;

/// The longest wait for an index above the current one. Such an index comes from another board or
/// from before a restore, so the client's result may be out of date. Responding immediately would
/// make a client spin if it never lowers its index.
const FUTURE_INDEX_WAIT: Duration = Duration::from_secs(5);

/// How often to look for boards that have gone offline without changing the catalog.
const OFFLINE_POLL_INTERVAL: Duration = Duration::from_secs(5);

/// What the queries on this board share.
#[derive(Default)]
pub struct Cache {
    /// The last result of each query, by the hash of the query. The lock is held while a result is
    /// hashed, so that equal queries that wake together do that work once.
    versions: Mutex<BTreeMap<u64, Version>>,
    /// The same for the queries about one service, which must not wait for a list of all services.
    service_versions: Mutex<BTreeMap<u64, Version>>,
    /// The latest list of nodes, so that concurrent responses do not each hold a copy.
    nodes: RefCell<Option<Rc<Nodes>>>,
}

/// Identifies one result of a query.
#[derive(Clone, Copy, Default)]
struct Version {
    snapshot_hash: u64,
    result_hash: u64,
    index: u64,
}

impl Consul<'_> {
    pub(super) async fn query_catalog(
        &self,
        query: CatalogQuery,
        parameters: Parameters,
    ) -> Result<Reply, ConsulError> {
        let start = Instant::now();
        let selection = Rc::new(parameters.selection);
        let mut first_version = None;

        loop {
            if parameters.is_consistent {
                Box::pin(self.catalog.catch_up()).await?;
            }
            if parameters.index == 0 && query.service().is_none() {
                return Ok(defer(query, selection));
            }

            // Boxed, so that a waiting query stays small.
            let (view, version) = Box::pin(self.evaluate(&query, &selection)).await?;
            let first = *first_version.get_or_insert(version);

            let wait = allowed_wait(parameters.wait, parameters.index, first.index);
            let mut remaining = wait.saturating_sub(start.elapsed());
            if remaining.is_zero() || version.result_hash != first.result_hash {
                return Ok(self.reply_or_defer(view, version.index));
            }

            let catalog_index = view.index;
            drop(view);
            if query.lists_node_checks() {
                remaining = remaining.min(OFFLINE_POLL_INTERVAL);
            }
            within(remaining, self.catalog.changed(query.service(), catalog_index)).await;
            yield_now().await;
        }
    }

    fn reply_or_defer(&self, view: View, index: u64) -> Reply {
        if view.entries.len() > SHORT_LIST_INSTANCES_MAX {
            return defer(view.query, view.selection);
        }
        Reply::Ready(self.indexed_response(view, index))
    }

    pub(super) async fn read_catalog(
        &self,
        query: CatalogQuery,
        selection: Rc<Selection>,
    ) -> Result<Response, ConsulError> {
        let (view, version) = self.evaluate(&query, &selection).await?;
        Ok(self.indexed_response(view, version.index))
    }

    /// Takes a snapshot, and finds the version of its result.
    async fn evaluate(
        &self,
        query: &CatalogQuery,
        selection: &Rc<Selection>,
    ) -> Result<(View, Version), Error> {
        let offline =
            if query.lists_node_checks() { self.membership.offline().await } else { Vec::new() };

        // A board that is cut off probes the instances first. That must not delay other queries.
        if !self.cluster.is_current() {
            self.snapshot(query, selection, &offline).await?;
        }

        // Taking the snapshot under the lock keeps the versions in order.
        let mut versions = self.cache.versions_for(query).lock().await;
        let view = self.snapshot(query, selection, &offline).await?;

        let key = hash(&(query, selection));
        let previous = versions.get(&key).copied().unwrap_or_default();
        let version = next_version(previous, &view).await;

        if versions.len() >= QUERIES_MAX {
            versions.clear();
        }
        versions.insert(key, version);
        Ok((view, version))
    }

    async fn snapshot(
        &self,
        query: &CatalogQuery,
        selection: &Rc<Selection>,
        offline: &[NodeId],
    ) -> Result<View, Error> {
        let service = query.service().map(str::to_owned);
        let wanted = Query { service, tags: selection.tags.clone(), ..Query::default() };
        let mut listing = self.catalog.list(&wanted).await?;
        let mut nodes = self.nodes(offline).await?;

        if selection.requires_node_meta {
            listing.entries.clear();
            nodes.by_name.clear();
        }

        Ok(View {
            query: query.clone(),
            selection: selection.clone(),
            nodes: self.cache.share(nodes),
            entries: listing.entries,
            index: listing.index,
        })
    }

    fn indexed_response(&self, view: View, index: u64) -> Response {
        let headers = vec![
            ("X-Consul-Index", index.to_string()),
            ("X-Consul-KnownLeader", self.cluster.is_current().to_string()),
            ("X-Consul-LastContact", "0".to_owned()),
        ];
        Response { headers, ..Response::new(Body::Streamed(Box::new(view))) }
    }
}

impl Cache {
    fn versions_for(&self, query: &CatalogQuery) -> &Mutex<BTreeMap<u64, Version>> {
        if query.service().is_some() { &self.service_versions } else { &self.versions }
    }

    fn share(&self, nodes: Nodes) -> Rc<Nodes> {
        let mut latest = self.nodes.borrow_mut();
        match &*latest {
            Some(shared) if **shared == nodes => shared.clone(),
            _ => latest.insert(Rc::new(nodes)).clone(),
        }
    }
}

fn defer(query: CatalogQuery, selection: Rc<Selection>) -> Reply {
    Reply::Deferred(DeferredList(ListQuery::Catalog(query, selection)))
}

fn allowed_wait(requested: Duration, client_index: u64, result_index: u64) -> Duration {
    match client_index.cmp(&result_index) {
        Ordering::Less => Duration::ZERO,
        Ordering::Equal => requested,
        Ordering::Greater => requested.min(FUTURE_INDEX_WAIT),
    }
}

/// Returns the version of the result in `view`, given the last version for the same query.
async fn next_version(previous: Version, view: &View) -> Version {
    let snapshot_hash = view.inputs_hash();
    if snapshot_hash == previous.snapshot_hash {
        return previous;
    }

    let mut sink = HashingSink(DefaultHasher::new());
    let last_piece = view.write(&mut sink).await.expect("a hasher does not disconnect");
    sink.0.write(&last_piece);
    let result_hash = sink.0.finish();

    let index = if result_hash == previous.result_hash {
        previous.index
    } else {
        // A change to a node may leave the catalog's index as it was.
        view.index.max(previous.index + 1)
    };
    Version { snapshot_hash, result_hash, index }
}

pub(super) fn hash(value: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

struct HashingSink(DefaultHasher);

impl Sink for HashingSink {
    fn send(&mut self, piece: Vec<u8>) -> Boxed<'_, Result<(), Disconnected>> {
        self.0.write(&piece);
        Box::pin(future::ready(Ok(())))
    }
}
