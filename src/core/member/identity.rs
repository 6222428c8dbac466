//! This member's identity: its id, name and role.

use solder_base::types::{Error, NodeId};
use solder_datadir::offline;
use solder_engine::Engine;

use crate::Member;

impl Member {
    /// Identifies the cluster to clients, whichever boards join or leave. Returns `None` if no
    /// founder is recorded.
    pub async fn founder_hash(&self) -> Result<Option<u64>, Error> {
        let rows = self.maintenance().member_rows().await?;
        Ok(offline::founder_hash(&rows))
    }

    pub fn name(&self) -> String {
        self.engine.status().name()
    }

    /// This board's name and client URLs, both as configured and as published.
    pub fn names_and_urls(&self) -> Vec<String> {
        let published = self.engine.member_row(self.id()).unwrap_or_default();

        let mut all = vec![self.name(), published.name];
        all.extend(published.client_urls);
        all.extend_from_slice(&self.engine.options().client_urls);
        all.extend(self.engine.read(Engine::client_urls));
        all
    }

    /// The id of this member.
    pub fn id(&self) -> NodeId {
        self.engine.id()
    }

    /// Returns whether this member is a learner.
    pub fn is_learner(&self) -> bool {
        self.engine.status().is_learner(self.engine.id())
    }

    /// Returns whether this member is a learner that rejects client requests, as etcd's learners
    /// do. With autopilot, learners serve clients like any other member.
    pub fn rejects_clients(&self) -> bool {
        self.is_learner() && self.engine.cluster_settings().voters_max == 0
    }
}
