//! This member's identity: its id, name and role.

use solder_base::types::NodeId;

use crate::member::engine::core::Core;
use crate::member::engine::handle::Member;

impl Member {
    pub fn name(&self) -> String {
        self.engine.saved_identity(|identity| identity.name.clone())
    }

    /// This board's name, and its client URLs.
    pub fn names_and_urls(&self) -> Vec<String> {
        let members = self.membership().local_members();
        let published = members.into_iter().find(|info| info.id == self.id()).unwrap_or_default();
        let settings = self.engine.options.client_urls.iter().cloned();
        [self.name(), published.name]
            .into_iter()
            .chain(published.client_urls)
            .chain(settings)
            .collect()
    }

    /// The id of this member.
    pub fn id(&self) -> NodeId {
        self.engine.identity.member
    }

    /// Is this member a learner?
    pub fn is_learner(&self) -> bool {
        self.engine.with_core(|core| core.is_learner(core.id()))
    }

    /// Returns whether this member is a learner that rejects client requests, as etcd's learners
    /// do. With autopilot, learners serve clients like any other member.
    pub fn rejects_clients(&self) -> bool {
        self.is_learner() && self.engine.with_core(|core| core.member_table.cluster.voters_max == 0)
    }
}

pub(crate) fn names(core: &Core) -> impl Iterator<Item = (NodeId, &str)> {
    core.membership().members().map(|id| (id, core.member_table.name(id)))
}
