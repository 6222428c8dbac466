//! Reports members whose disk is nearly full: in the log, in the status, and in the error for a
//! rejected write.
//!
//! The leader pauses replication to such a member, and the others continue without it (see
//! `raft::disk_space`). An alarm is raised only if the cluster needs that member (see `alarms`).

use std::collections::BTreeSet;

use solder_base::types::{AlarmKind, NodeId};
use solder_client::rpc::Condition;
use solder_client::rpc::conditions::DISK_FULL;
use solder_core::replica::Event;

use super::Core;

impl Core {
    pub(super) fn set_database_space(&mut self, has_space: bool) {
        if self.storage.quota.set_disk_space(has_space) {
            self.alarms.is_for_full_disk |= !has_space;
            self.step(Event::DiskSpace(has_space));
            self.maybe_propose_alarm();
        }
    }

    /// Logs when the leader stops or resumes sending entries to a member with a full disk.
    pub(super) fn log_paused_members(&mut self) {
        let node = self.replica.node();
        let is_paused = |id: &NodeId| self.is_leader() && node.is_peer_paused(*id);
        let paused: BTreeSet<NodeId> = node.membership().members().filter(is_paused).collect();
        if paused == self.storage.paused_members {
            return;
        }
        for id in paused.difference(&self.storage.paused_members) {
            log::warn!("{}", self.paused_condition(*id));
        }
        for id in self.storage.paused_members.difference(&paused).filter(|_| self.is_leader()) {
            log::info!("resuming replication to {}", self.describe_member(*id));
        }
        self.storage.paused_members = paused;
    }

    pub(super) fn paused_condition(&self, id: NodeId) -> Condition {
        let member = self.describe_member(id);
        let details =
            format!("the disk of {member} is full, so the cluster continues without that member");
        let fix = "free some space on that board. It then catches up automatically";
        self.attribute_to(id, DISK_FULL.with(details, fix))
    }

    /// Returns a condition if this board's disk is full. The board may then never receive the
    /// entries that a request waits for.
    pub(crate) fn disk_full_condition(&self) -> Option<Condition> {
        (!self.storage.quota.has_disk_space()).then(|| {
            let name = &self.options.name;
            let details = format!(
                "the disk of this board ({name}) is full, so it rejects puts and may miss changes"
            );
            let alternative = if self.has_others() { ", or use another member" } else { "" };
            DISK_FULL.with(details, format!("free some space on this board{alternative}"))
        })
    }

    /// Explains a NOSPACE error: lists the active NOSPACE alarms, or reports this board's full
    /// disk.
    pub(crate) fn explain_no_space(&self) -> Option<String> {
        let alarms =
            self.active_alarms().into_iter().filter(|(_, kind)| *kind == AlarmKind::NoSpace);
        let alarms: Vec<String> =
            alarms.map(|alarm| self.alarm_condition(alarm).to_string()).collect();
        Some(if alarms.is_empty() {
            self.disk_full_condition()?.to_string()
        } else {
            alarms.join("; ")
        })
    }
}
