//! This member's identity: its id, name and role.

use solder_base::types::NodeId;

use crate::member::engine::{core::Core, handle::Member};

impl Member {
    pub fn name(&self) -> String {
        self.engine.written(|identity| identity.name.clone())
    }

    /// This board's name, and its client URLs.
    pub fn names(&self) -> Vec<String> {
        let members = self.membership().members_here();
        let told = members.into_iter().find(|info| info.id == self.id()).unwrap_or_default();
        let settings = self.engine.options.client_urls.iter().cloned();
        [self.name(), told.name].into_iter().chain(told.client_urls).chain(settings).collect()
    }

    /// The id of this member.
    pub fn id(&self) -> NodeId {
        self.engine.identity.member
    }

    /// Is this member a learner?
    pub fn is_learner(&self) -> bool {
        self.engine.look(|core| core.is_learner(core.me()))
    }

    /// Returns whether this member is a learner that rejects client requests, as etcd's learners do. With autopilot,
    /// learners serve clients like any other member.
    pub fn only_listens(&self) -> bool {
        self.is_learner() && self.engine.look(|core| core.member_table.cluster.voters_max == 0)
    }
}

pub(crate) fn names(core: &Core) -> impl Iterator<Item = (NodeId, &str)> {
    core.membership().members().map(|id| (id, core.member_table.name(id)))
}
