//! How much data each member can store.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use solder_base::types::NodeId;

use crate::board::options::StorageOptions;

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
