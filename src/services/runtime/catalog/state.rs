//! Holds the entries of each service, and records when they last changed. There is no I/O here.
//!
//! Changes first go to the `Sources`. `commit` then rebuilds the affected services, so that lookups
//! never see half of a transaction.
//!
//! A service's *index* is the revision of the last change to its entries. There are two exceptions:
//!
//! - Earlier deletions leave no trace, so all indexes start at the revision of loading.
//! - Members and probe results change without a revision. The index then grows by at least one.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::rc::Rc;

use solder_mvcc::store::RevRecord;

use super::entry::{Board, Entry, Listing, Query};
use super::probes::Endpoint;
use super::sources::{Affected, Sources};
use crate::names::dns_label;

/// How many removed services keep their own index. Forgetting them only causes a needless wake-up
/// of the clients that wait for an unknown service.
pub(super) const REMOVED_MAX: usize = 256;

#[derive(Default)]
pub(super) struct CatalogState {
    sources: Sources,
    /// The services to rebuild at the next commit, each with the revision of its last change.
    stale: BTreeMap<String, u64>,
    /// The revision of a change since the last commit that may affect any service or board.
    all_stale_at: Option<u64>,
    /// The services that have entries.
    services: BTreeMap<String, Listing>,
    /// The DNS label and the name of each service for which the two differ.
    labels: BTreeSet<(String, String)>,
    /// The indexes of services that have lost their last entry.
    removed: BTreeMap<String, u64>,
    /// The index of every other name.
    floor: u64,
    /// The index of the whole catalog.
    index: u64,
    /// All changes up to this revision are committed.
    revision: u64,
}

impl CatalogState {
    /// Builds the state from the keys at `revision`. All indexes start at `index`.
    pub(super) fn new(sources: Sources, revision: u64, index: u64) -> CatalogState {
        let mut state =
            CatalogState { sources, all_stale_at: Some(index), ..CatalogState::default() };
        state.commit(revision);
        state.floor = index;
        state
    }

    pub(super) fn sources(&self) -> &Sources {
        &self.sources
    }

    pub(super) fn revision(&self) -> u64 {
        self.revision
    }

    /// The number of items that take memory, for comparison with a limit.
    pub(super) fn size(&self) -> usize {
        self.sources.instance_count().max(self.stale.len())
    }

    /// Records a changed key. It takes effect at the next commit.
    pub(super) fn apply(&mut self, record: &RevRecord) {
        let revision = record.rev.main.0.unsigned_abs();
        match self.sources.apply(record) {
            Affected::Nothing => {}
            Affected::Service(name) => {
                let changed_at = self.stale.entry(name).or_default();
                *changed_at = revision.max(*changed_at);
            }
            Affected::Everything => self.all_stale_at = self.all_stale_at.max(Some(revision)),
        }
    }

    pub(super) fn set_members(&mut self, members: Vec<Board>) {
        if members != self.sources.members {
            self.sources.members = members;
            self.rebuild_all();
        }
    }

    pub(super) fn set_unreachable(&mut self, unreachable: BTreeSet<Endpoint>) {
        if unreachable != self.sources.unreachable {
            self.sources.unreachable = unreachable;
            self.rebuild_all();
        }
    }

    /// Rebuilds all services now, or at the next commit if part of a transaction may be missing.
    fn rebuild_all(&mut self) {
        let is_committed = self.stale.is_empty() && self.all_stale_at.is_none();
        self.all_stale_at = self.all_stale_at.max(Some(self.revision));
        if is_committed {
            self.commit(self.revision);
        }
    }

    /// Makes the changes visible. All changes up to `revision` must have been applied.
    pub(super) fn commit(&mut self, revision: u64) {
        self.revision = self.revision.max(revision);

        let mut stale = mem::take(&mut self.stale);
        let mut last_change = self.all_stale_at.take();
        if let Some(changed_at) = last_change {
            for name in self.sources.services() {
                stale.entry(name.clone()).or_insert(changed_at);
            }
        }

        for (name, changed_at) in stale {
            let mut entries = self.sources.entries(&name);
            let previous = self.services.get(&name).map_or(&[][..], |listing| &listing.entries);
            if entries != previous {
                reuse_unchanged(&mut entries, previous);
                let index = changed_at.max(self.index(Some(&name)).max(self.floor) + 1);
                self.replace_service(name, Listing { entries, index });
                last_change = last_change.max(Some(index));
            }
        }

        if let Some(changed_at) = last_change {
            self.index = changed_at.max(self.index + 1);
        }
        if self.removed.len() > REMOVED_MAX {
            self.removed.clear();
            self.floor = self.index;
        }
    }

    fn replace_service(&mut self, name: String, listing: Listing) {
        let label = dns_label(&name);

        if listing.entries.is_empty() {
            self.labels.remove(&(label, name.clone()));
            self.services.remove(&name);
            self.removed.insert(name, listing.index);
            return;
        }

        if label != name {
            self.labels.insert((label, name.clone()));
        }
        self.removed.remove(&name);
        self.services.insert(name, listing);
    }

    /// The index of a service, or of the whole catalog.
    pub(super) fn index(&self, service: Option<&str>) -> u64 {
        match service {
            Some(name) => self.exact_index(name).max(self.exact_index(&name.to_ascii_lowercase())),
            None => self.index,
        }
    }

    fn exact_index(&self, name: &str) -> u64 {
        match self.services.get(name) {
            Some(listing) => listing.index,
            None => self.removed.get(name).copied().unwrap_or(self.floor),
        }
    }

    pub(super) fn list(&self, query: &Query) -> Listing {
        let mut entries = self.candidates(query);
        if query.usable_only {
            entries.retain(|entry| entry.is_usable());
        }

        Listing { entries, index: self.index(query.service.as_deref()) }
    }

    /// Returns the endpoints whose probes can affect the result of a query.
    pub(super) fn endpoints(&self, query: &Query) -> BTreeSet<Endpoint> {
        self.candidates(query).iter().filter_map(|entry| self.sources.endpoint(entry)).collect()
    }

    /// Returns the entries that match a query, whatever their health.
    fn candidates(&self, query: &Query) -> Vec<Rc<Entry>> {
        let mut entries = match &query.service {
            Some(name) => {
                self.find(name).map(|listing| listing.entries.clone()).unwrap_or_default()
            }
            None => self.services.values().flat_map(|listing| &listing.entries).cloned().collect(),
        };
        entries.retain(|entry| query.matches_board_and_tags(entry));
        entries
    }

    /// Boards write names in lower case, but a client's key may have any spelling.
    fn find(&self, name: &str) -> Option<&Listing> {
        self.services.get(&name.to_ascii_lowercase()).or_else(|| self.services.get(name))
    }

    pub(super) fn service_for_label(&self, label: &str) -> Option<String> {
        if self.services.contains_key(label) {
            return Some(label.to_owned());
        }

        let (found, name) = self.labels.range((label.to_owned(), String::new())..).next()?;
        (found == label).then(|| name.clone())
    }
}

/// Keeps the previous copy of each unchanged entry, which a slow client may still hold.
fn reuse_unchanged(entries: &mut [Rc<Entry>], previous: &[Rc<Entry>]) {
    let by_id: BTreeMap<_, _> = previous.iter().map(|old| ((&old.board, &old.id), old)).collect();
    for entry in entries {
        let old = by_id.get(&(&entry.board, &entry.id)).map(|&old| old.clone());
        if let Some(old) = old
            && old == *entry
        {
            *entry = old;
        }
    }
}
