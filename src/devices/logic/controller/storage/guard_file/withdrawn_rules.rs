//! Keeps a rule that was paused or removed from running again when an older store brings it back.
//!
//! The output's guard has the revision of the rule's last running version. A key that is no newer
//! is *revived*. The board treats it as paused, and writes that pause to the key. If only this
//! board's own store was out of date, the cluster has the real pause or removal, and nothing is
//! written.

use solder_base::types::{Revision, TxnOp, txn};

use super::GuardFile;
use crate::controller::cluster::{DeviceKeys, KeyCache};
use crate::{KeyPart, KeyRow};

/// The guard of one output forgets the oldest rules beyond this number, which is as many as an
/// output can have.
const WITHDRAWN_MAX: usize = 100;

/// With the reports and limits in the same transaction, this stays below `limits::TXN_OPS_MAX`.
const TXN_PAUSES_MAX: usize = 16;

impl GuardFile {
    /// Records that this rule has stopped running. `revision` is that of its last running version.
    pub(crate) fn record_withdrawal(&mut self, name: &str, part: &KeyPart, revision: Revision) {
        let withdrawn = &mut self.entry(name).withdrawn;
        withdrawn.insert(part.automation_id(), revision.0);

        if withdrawn.len() > WITHDRAWN_MAX
            && let Some((oldest, _)) = withdrawn.iter().min_by_key(|(_, revision)| **revision)
        {
            withdrawn.remove(&oldest.clone());
        }
    }

    /// Pauses an output's revived rules in the cache. This must precede the loading of its rules.
    pub(crate) fn pause_revived_rules(
        &mut self,
        name: &str,
        keys: &mut KeyCache,
        has_synced: bool,
    ) {
        let Some(guard) = self.wanted.get_mut(name) else { return };

        let mut revived = Vec::new();
        for (part, row) in keys.device(name).rows().iter().filter(|(part, _)| part.is_automation())
        {
            let id = part.automation_id();
            let Some(&last_running) = guard.withdrawn.get(&id) else { continue };
            let Some(paused) = row.with_rule_paused() else { continue };

            // A store that has gone back in time gives its lost revisions to new edits.
            let is_new_edit = has_synced && self.pauses.get(&row.key) != Some(&row.rev.main);
            if row.rev.main.0 > last_running || is_new_edit {
                guard.withdrawn.remove(&id);
            } else {
                self.pauses.insert(row.key.clone(), row.rev.main);
                revived.push((part.clone(), paused));
            }
        }

        for (part, paused) in &revived {
            keys.apply_device_key(name, part, paused);
        }
    }

    /// The revived rules among these keys, as long as the cluster may lack their pause.
    pub(crate) fn revived_rules<'a>(
        &self,
        keys: &'a DeviceKeys,
    ) -> impl Iterator<Item = &'a KeyPart> {
        let is_revived = |row: &KeyRow| self.pauses.get(&row.key) == Some(&row.rev.main);
        keys.rows().iter().filter(move |(_, row)| is_revived(row)).map(|(part, _)| part)
    }

    /// Writes the next batch of pauses to their keys, unless those change in the meantime.
    pub(super) fn pause_ops(&mut self, keys: &KeyCache) -> Vec<TxnOp> {
        let mut ops = Vec::new();
        self.pauses.retain(|key, revision| {
            let Some(row) = keys.row(key).filter(|row| row.rev.main == *revision) else {
                return false;
            };
            if ops.len() < TXN_PAUSES_MAX {
                let put = txn::put(key.clone(), row.value.clone(), row.lease);
                let request = txn::if_unchanged(key.clone(), *revision, vec![put]);
                ops.push(TxnOp::Txn(Box::new(request)));
            }
            true
        });
        ops
    }
}
