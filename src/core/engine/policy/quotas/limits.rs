//! How much data each member can store. Members ask each other once per connection, so an idle
//! cluster sends nothing for this.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use solder_base::types::NodeId;

use crate::options::StorageOptions;
use crate::output::Purpose;
use crate::policy::Round;
use crate::view::View;
use crate::{Call, Work};

/// What a member tells the others about its store.
#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
pub struct StoreReport {
    pub used_bytes: u64,
    pub(crate) limits: StoreLimits,
    /// The store is damaged or in conflict, is being copied, or has lost writes.
    #[serde(default)]
    pub is_incomplete: bool,
}

impl StoreReport {
    pub(crate) fn new(view: &View, is_serving: bool) -> StoreReport {
        let node = view.node();
        StoreReport {
            used_bytes: view.storage.usage.total_bytes(),
            limits: StoreLimits::new(&view.options.storage),
            is_incomplete: !is_serving || node.is_catching_up() || node.is_rolled_back(),
        }
    }
}

/// The limits of one member. They change only when it restarts.
#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
pub(crate) struct StoreLimits {
    pub(crate) quota_bytes: u64,
    /// The size of the largest store whose copy is expected to fit into the member's map.
    pub(crate) copy_bytes_max: u64,
}

impl StoreLimits {
    pub(crate) fn new(options: &StorageOptions) -> StoreLimits {
        let quota_bytes = options.quota_bytes;
        let usable_bytes = options.lmdb.map_bytes_max.saturating_sub(options.lmdb.headroom_bytes);

        // The margin is for the writes during the copy, and for another layout of the pages. A
        // store within the quota is always worth an attempt.
        let with_margin_bytes = usable_bytes / 4 * 3;
        let copy_bytes_max = if quota_bytes <= usable_bytes {
            with_margin_bytes.max(quota_bytes)
        } else {
            with_margin_bytes
        };
        StoreLimits { quota_bytes, copy_bytes_max }
    }
}

/// The limits of the members that this member has been connected to.
#[derive(Default)]
pub(crate) struct PeerLimits {
    known: BTreeMap<NodeId, StoreLimits>,
    /// The members that have connected, and have yet to report their limits.
    awaited: BTreeSet<NodeId>,
}

impl PeerLimits {
    /// Forgets the member's limits, because it may have restarted with other settings.
    pub(crate) fn on_connected(&mut self, id: NodeId) {
        self.known.remove(&id);
        self.awaited.insert(id);
    }

    pub(crate) fn record(&mut self, id: NodeId, limits: StoreLimits) {
        self.awaited.remove(&id);
        self.known.insert(id, limits);
    }

    pub(crate) fn forget(&mut self, removed: &BTreeSet<NodeId>) {
        self.known.retain(|id, _| !removed.contains(id));
        self.awaited.retain(|id| !removed.contains(id));
    }

    pub(crate) fn get(&self, id: NodeId) -> Option<StoreLimits> {
        self.known.get(&id).copied()
    }

    pub(crate) fn awaited(&self) -> &BTreeSet<NodeId> {
        &self.awaited
    }
}

/// Asks each member for its limits when it connects. After a failure, the member is starting, busy
/// or offline, and is asked again.
#[derive(Default)]
pub(crate) struct LimitCollector {
    round: Round,
}

impl LimitCollector {
    pub(crate) fn is_due(&self, view: &View) -> bool {
        !view.peer_limits.awaited.is_empty() && self.round.is_due(view)
    }

    pub(crate) fn on_tick(&mut self, view: &View, connected: &[NodeId]) -> Vec<Call> {
        if !self.is_due(view) {
            return Vec::new();
        }

        let members = connected.iter().filter(|id| view.peer_limits.awaited.contains(id));
        self.round.begin(Purpose::Limits, members.copied().map(Work::FetchStoreReport))
    }

    pub(crate) fn on_result(&mut self, view: &View) {
        self.round.on_result(view, view.timing.heartbeat);
    }
}
