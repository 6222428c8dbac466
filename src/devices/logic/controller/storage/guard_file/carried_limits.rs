//! Keeps the limits of this board's outputs through a rewind, such as a restore or a salvage.
//!
//! The key `limit` normally decides, and the guard file follows it. But nobody has removed a limit
//! that a new store lacks. So a limit with another stamp is *carried*: the board enforces it,
//! and writes it back to the key. Once the key has it, the key decides again.

use solder_base::types::{LeaseId, TxnOp, txn};

use super::GuardFile;
use crate::controller::cluster::{DeviceKeys, KeyCache};
use crate::controller::saved::{Guard, NO_VERSION, OffOverride, UNREADABLE_LIMIT};
use crate::{DeviceName, KeyPart, Limit, rename_in_conditions};

/// With the reports in the same transaction, this stays below `limits::TXN_OPS_MAX`.
const TXN_LIMITS_MAX: usize = 16;

impl Guard {
    /// Adapts a guard from the file to the board's current stamp and name.
    pub(super) fn carry_over(&mut self, incarnation: &str, board: &str) {
        if self.incarnation != incarnation {
            incarnation.clone_into(&mut self.incarnation);
            self.version = NO_VERSION;
            self.off = self.off.take().map(OffOverride::without_return);
            self.is_limit_carried = self.limit.as_ref().is_some_and(|it| it != UNREADABLE_LIMIT);
            if !self.is_limit_carried {
                self.limit_revision = 0;
            }
        }
        if !self.is_limit_carried || self.board == board {
            return;
        }

        // In the new cluster, the old name may belong to another board with a similar sensor.
        let old_board = std::mem::replace(&mut self.board, board.to_owned());
        let rename = |device: &DeviceName| {
            (device.board == old_board).then(|| DeviceName::new(board, &device.name))
        };
        if let Some(limit) = &mut self.limit
            && let Some(renamed) = rename_in_conditions(&KeyPart::Limit, limit, &rename)
        {
            *limit = renamed;
        }
    }

    /// Compares a carried limit with its key, and stops carrying it once the cluster has it.
    pub(super) fn reconcile_carried_limit(&mut self, keys: &DeviceKeys, has_synced: bool) {
        let Some(carried) = self.limit.as_mut().filter(|_| self.is_limit_carried) else { return };
        let Some(row) = keys.row(KeyPart::Limit) else { return };
        let stored = String::from_utf8_lossy(&row.value);

        // A backup keeps its revisions, so an outdated copy of the limit has a lower revision. A
        // higher revision is a later edit or belongs to an unrelated cluster, so both limits apply.
        if row.rev.main.0 > self.limit_revision
            && let Some(both) = with_conditions_of(&stored, carried)
        {
            *carried = both;
        }

        if has_synced && row.lease.is_none() && *carried == stored {
            self.is_limit_carried = false;
        }
    }
}

/// Adds the conditions that `stored` lacks. `None`: one of the limits is invalid.
fn with_conditions_of(stored: &str, carried: &str) -> Option<String> {
    let mut limit = Limit::parse(stored).ok()?;
    let mut missing = Limit::parse(carried).ok()?.conditions;
    missing.retain(|condition| !limit.conditions.contains(condition));
    if missing.is_empty() {
        return Some(stored.to_owned());
    }

    limit.conditions.extend(missing);
    Some(limit.to_string())
}

impl GuardFile {
    /// Writes the next batch of carried limits to their keys, unless those change in the meantime.
    pub(super) fn carried_limit_ops(&self, keys: &KeyCache) -> Vec<TxnOp> {
        let carried = self.wanted.iter().filter(|(_, guard)| guard.is_limit_carried);

        let mut ops = Vec::new();
        for (name, guard) in carried.take(TXN_LIMITS_MAX) {
            let Some(limit) = guard.limit.clone() else { continue };
            let key = DeviceName::new(&self.board, name).key(&KeyPart::Limit);
            let revision = keys.device(name).revision(KeyPart::Limit);

            let put = txn::put(key.clone(), limit.into_bytes(), LeaseId::NONE);
            ops.push(TxnOp::Txn(Box::new(txn::if_unchanged(key, revision, vec![put]))));
        }
        ops
    }
}
