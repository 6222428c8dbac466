//! Counts the memory of this board's instances against their budget. There is no I/O here.
//!
//! A request that exceeds the budget is rejected. But files can exceed it too, for example after an
//! upgrade, and the board must still start. An instance from a file that does not fit is *skipped*:
//! it stays in its file, and starts as soon as it fits.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::budget::CatalogBudget;
use crate::definition::Origin;
use crate::{InstanceId, Service};

#[derive(Clone)]
pub(super) struct SkippedInstance {
    pub(super) id: InstanceId,
    pub(super) bytes: usize,
    /// `None` for a saved instance, which is loaded again when it fits.
    pub(super) configured: Option<Arc<Service>>,
}

#[derive(Default)]
pub(super) struct Ledger {
    pub(super) budget: CatalogBudget,
    /// Set by every change, until the agent has started the skipped instances that fit.
    pub(super) has_changed: bool,
    /// The size of each running instance, by ID.
    running: BTreeMap<Box<str>, usize>,
    running_bytes: usize,
    /// An ID is also in `running` while its previous, smaller definition still runs.
    skipped: BTreeMap<String, SkippedInstance>,
}

impl Ledger {
    pub(super) fn new(budget: CatalogBudget) -> Ledger {
        Ledger { budget, ..Ledger::default() }
    }

    /// Returns whether an instance of this size can run, in place of any instance with its ID.
    pub(super) fn fits(&self, id: &str, bytes: usize) -> bool {
        self.running_bytes - self.charged_bytes(id) + bytes <= self.budget.share_bytes()
    }

    /// Returns whether a request may give an instance this size. Nothing may grow while instances
    /// are skipped, because it might be skipped itself after a restart.
    pub(super) fn allows(&self, id: &str, bytes: usize) -> bool {
        let previous = self.skipped.get(id).map_or(self.charged_bytes(id), |it| it.bytes);
        bytes <= previous || (self.skipped.is_empty() && self.fits(id, bytes))
    }

    fn charged_bytes(&self, id: &str) -> usize {
        self.running.get(id).copied().unwrap_or(0)
    }

    pub(super) fn charge(&mut self, id: &str, bytes: usize) {
        self.release(id);
        self.unskip(id);
        self.running.insert(id.into(), bytes);
        self.running_bytes += bytes;
    }

    pub(super) fn release(&mut self, id: &str) {
        self.running_bytes -= self.running.remove(id).unwrap_or(0);
        self.has_changed = true;
    }

    pub(super) fn skip(&mut self, service: Arc<Service>, bytes: usize) {
        let id = service.id.clone();
        let configured = (service.origin == Origin::ConfigFile).then_some(service);
        self.skipped.insert(id.id.clone(), SkippedInstance { id, bytes, configured });
        self.has_changed = true;
    }

    pub(super) fn unskip(&mut self, id: &str) {
        self.has_changed |= self.skipped.remove(id).is_some();
    }

    pub(super) fn unskip_configured(&mut self) {
        self.skipped.retain(|_, skipped| skipped.configured.is_none());
        self.has_changed = true;
    }

    pub(super) fn skipped(&self) -> &BTreeMap<String, SkippedInstance> {
        &self.skipped
    }

    /// Finds a skipped instance. A default ID, which is the service's name, may have any case.
    pub(super) fn find_skipped(&self, id: &str) -> Option<&SkippedInstance> {
        if self.running.contains_key(id) {
            return self.skipped.get(id);
        }

        let default = self.skipped.get(&id.to_ascii_lowercase()).filter(|it| it.id.is_default());
        self.skipped.get(id).or(default)
    }

    /// Returns the smallest skipped instance that fits, so that as many as possible run.
    pub(super) fn next_to_start(&self) -> Option<SkippedInstance> {
        let fitting = self.skipped.values().filter(|it| self.fits(&it.id.id, it.bytes));
        fitting.min_by_key(|skipped| skipped.bytes).cloned()
    }

    /// Returns a budget with which nothing would be skipped.
    pub(super) fn needed(&self) -> CatalogBudget {
        let sizes = self.skipped.values().map(|skipped| skipped.bytes);
        CatalogBudget::with_share(sizes.fold(self.running_bytes, usize::saturating_add))
    }
}
