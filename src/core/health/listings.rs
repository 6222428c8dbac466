//! The [`ClientWrites`] of each copy in a conflict, from which `conflict` advises the operator.
//! `conflicts` in `solder_member` collects them.

use std::collections::BTreeMap;

use solder_base::types::{NodeId, Revision};
use solder_datadir::board::ClientWrites;
use solder_engine::Engine;
use solder_event_loop::EngineHandle;

/// The writes of a copy, with the `recoverable_revision` at which they were listed.
pub type Listing = (Revision, ClientWrites);

#[derive(Default)]
pub struct Listings {
    by_member: BTreeMap<NodeId, Listing>,
    /// Another member is waiting for this member's writes.
    is_requested: bool,
    /// Some clients that may read the status may not read all keys.
    pub hides_keys: bool,
}

impl Listings {
    /// A member may have lost or added writes since the last dispute.
    pub(super) fn on_dispute_began(&mut self) {
        self.by_member.clear();
    }

    /// Returns the writes of a member's copy, unless they have changed since they were listed.
    pub(super) fn get(&self, engine: &EngineHandle, id: NodeId) -> Option<Listing> {
        let listing = self.by_member.get(&id).cloned()?;
        let is_current =
            engine.read(Engine::recoverable_revisions).contains(&(id, Some(listing.0)));
        is_current.then_some(listing)
    }

    /// Like `get`, for another member that will ask again.
    pub fn request_own(&mut self, engine: &EngineHandle) -> Option<Listing> {
        let listing = self.get(engine, engine.id());
        self.is_requested = listing.is_none();
        listing
    }

    /// The usable copies whose writes are needed, but not known.
    pub fn missing(&self, engine: &EngineHandle) -> Vec<NodeId> {
        let is_in_conflict = engine.status().data.is_in_conflict;
        if !is_in_conflict && !self.is_requested {
            return Vec::new();
        }

        let mut copies = engine.read(Engine::recoverable_revisions);
        copies.retain(|&(id, revision)| {
            let is_needed = revision.is_some() && (is_in_conflict || id == engine.id());
            is_needed && self.by_member.get(&id).map(|(at, _)| *at) != revision
        });
        copies.into_iter().map(|(id, _)| id).collect()
    }

    pub fn record(&mut self, engine: &EngineHandle, id: NodeId, listing: Listing) {
        self.is_requested &= id != engine.id();
        self.by_member.insert(id, listing);
    }
}
