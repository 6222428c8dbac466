//! Reports members whose disk is nearly full: in the log, in the status, and in the error for a rejected write.
//!
//! The leader pauses replication to such a member, and the others continue without it (see `raft::disk_space`).
//! An alarm is raised only if the cluster needs that member (see `alarms`).

use std::collections::BTreeSet;

use solder_base::types::{AlarmKind, NodeId};
use solder_client::rpc::{Condition, conditions::DISK_FULL};
use solder_core::replica::Event;

use super::Core;

impl Core {
    pub(super) fn set_database_room(&mut self, has_room: bool) {
        if self.storage.quota.set_room(has_room) {
            self.alarms.is_for_room |= !has_room;
            self.feed(Event::DatabaseRoom(has_room));
            self.tend_alarms();
        }
    }

    /// Logs when the leader stops or resumes sending entries to a member with a full disk.
    pub(super) fn tell_of_spared(&mut self) {
        let node = self.replica.node();
        let spared: BTreeSet<NodeId> = if self.is_leader() {
            node.membership().members().filter(|id| node.spares(*id)).collect()
        } else {
            BTreeSet::new()
        };
        if spared == self.storage.spared {
            return;
        }
        for id in spared.difference(&self.storage.spared) {
            log::warn!("{}", self.without(*id));
        }
        for id in self.storage.spared.difference(&spared).filter(|_| self.is_leader()) {
            log::info!("{} gets what it lacks", self.who(*id));
        }
        self.storage.spared = spared;
    }

    pub(super) fn without(&self, id: NodeId) -> Condition {
        let details = format!("the disk of {} is full: the others go on without it", self.who(id));
        self.about(
            id,
            DISK_FULL.with(details, "free some space on that board. It then catches up automatically"),
        )
    }

    /// Returns a condition if this board's disk is full. The board may then never receive the entries that a request
    /// waits for.
    pub(crate) fn own_lack(&self) -> Option<Condition> {
        (!self.storage.quota.has_room()).then(|| {
            let details = format!(
                "the disk of this board ({}) is full, so it rejects puts and may miss changes",
                self.options.name
            );
            DISK_FULL.with(
                details,
                format!(
                    "free some space on it{}",
                    if self.has_others() { ", or ask another member" } else { "" }
                ),
            )
        })
    }

    /// Explains a NOSPACE error: lists the active NOSPACE alarms, or reports this board's full disk.
    pub(crate) fn why_no_room(&self) -> Option<String> {
        let alarms = self.active_alarms().into_iter().filter(|(_, kind)| *kind == AlarmKind::NoSpace);
        let alarms: Vec<String> = alarms.map(|alarm| self.explain(alarm).to_string()).collect();
        (!alarms.is_empty()).then(|| alarms.join("; ")).or_else(|| Some(self.own_lack()?.to_string()))
    }
}
