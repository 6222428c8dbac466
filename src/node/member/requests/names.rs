//! The names of this board and of the other members.

use std::collections::BTreeMap;

use solder_base::types::NodeId;

use crate::member::engine::{core::Core, handle::Member};

impl Member {
    pub fn name(&self) -> String {
        self.engine.written(|identity| identity.name.clone())
    }

    /// The names of the other members, as far as this board knows.
    pub fn other_names(&self) -> Vec<String> {
        let others = self.members_here().into_iter().filter(|member| member.id != self.id());
        others.map(|member| member.name).filter(|name| !name.is_empty()).collect()
    }

    /// The name of each member, by id. A name is empty if the member has not published it yet.
    pub fn named_members(&self) -> BTreeMap<NodeId, String> {
        self.engine.look(|core| names(core).map(|(id, name)| (id, name.to_owned())).collect())
    }
}

pub(crate) fn names(core: &Core) -> impl Iterator<Item = (NodeId, &str)> {
    core.membership().members().map(|id| (id, core.member_table.name(id)))
}
