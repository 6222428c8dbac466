//! Builds the transaction that moves the keys of renamed devices. It deletes the old keys and
//! writes the new keys, on the condition that they have not changed since they were read.
//!
//! A device's key `set` holds its latest command. The command counts as acknowledged if the key
//! `reason` was written in the same revision or later.
//!
//! A transaction can have 1.5 MiB. If the keys do not fit, they keep their old names, and the board
//! logs a warning.

use std::collections::{BTreeMap, BTreeSet};

use solder_base::types::txn::{delete, put};
use solder_base::types::{
    Bytes, Compare, CompareResult, CompareValue, KeyRange, LeaseId, Revision, TxnOp, TxnRequest,
};
use solder_device_logic::controller::ANONYMOUS_CLIENT;
use solder_device_logic::{BoardList, DEVICES, DeviceName, KeyPart, KeyRow};

use super::moves::MovedRows;
use super::{NameMapping, number_range};

/// Nested transactions may use only the part of `limits::TXN_OPS_MAX` that their parent leaves.
/// Conditions beyond this number are dropped. For this board's keys, the range conditions then
/// still detect new values, but not deletions.
const COMPARES_MAX: usize = 60;

/// The number of operations in each nested transaction. Two such levels fit below the conditions,
/// so the size of a request limits a move before the number of its keys does.
const OPS_MAX: usize = 32;

/// Builds the transaction that turns `rows` into `moved`, and that writes `list` to
/// `devices/<board>`.
pub(super) fn build(
    mapping: &NameMapping<'_>,
    rows: &[KeyRow],
    moved: &MovedRows<'_>,
    list: Bytes,
) -> TxnRequest {
    let mut changes = KeyChanges::between(mapping, rows, moved);
    changes.puts.insert(BoardList::key(mapping.identity.board), (list, LeaseId::NONE));

    // Delete all remaining keys under a former board name with one range.
    let former_ranges = mapping.former_boards().map(board_range).collect();
    let success = nest(&nest(&changes.into_ops(former_ranges)));

    let mut compare = board_conditions(mapping, rows);
    compare.extend(key_conditions(mapping, moved));
    compare.truncate(COMPARES_MAX);

    TxnRequest { compare, success, failure: Vec::new() }
}

/// Groups operations into unconditional transactions.
fn nest(ops: &[TxnOp]) -> Vec<TxnOp> {
    let group = |chunk: &[TxnOp]| TxnRequest { success: chunk.into(), ..TxnRequest::default() };
    ops.chunks(OPS_MAX).map(|chunk| TxnOp::Txn(Box::new(group(chunk)))).collect()
}

struct KeyChanges {
    /// Sorted by key, so `reason` is written before `set`, as in reports.
    puts: BTreeMap<Bytes, (Bytes, LeaseId)>,
    deletes: BTreeSet<Bytes>,
}

impl KeyChanges {
    fn between(mapping: &NameMapping<'_>, rows: &[KeyRow], moved: &MovedRows<'_>) -> KeyChanges {
        let removed_rows = rows.iter().filter(|row| !moved.contains_key(&row.key));
        let mut deletes: BTreeSet<Bytes> = removed_rows.map(|row| row.key.clone()).collect();
        let mut puts = BTreeMap::new();

        for (key, row) in mapping.changed_rows(moved) {
            let Some((device, part)) = DeviceName::from_key(key) else { continue };
            match part {
                // A rule that would have ended must still end.
                KeyPart::Wire(_) | KeyPart::Rule(_) | KeyPart::Schedule => {
                    puts.insert(key.clone(), (mapping.new_value(row), row.lease));
                }
                KeyPart::Label | KeyPart::Limit | KeyPart::Combine | KeyPart::Saved => {
                    puts.insert(key.clone(), (mapping.new_value(row), LeaseId::NONE));
                }
                KeyPart::Set if row.lease.is_none() => {
                    let reason_key = device.key(&KeyPart::Reason);
                    let old_reason = moved.get(&reason_key).copied();
                    let handled = handled_at_start(mapping, &device);
                    if let Some(reason) = acknowledgement(row, old_reason, handled) {
                        puts.insert(reason_key, (reason, LeaseId::NONE));
                    }
                    puts.insert(key.clone(), (row.value.clone(), LeaseId::NONE));
                }
                // A leased command is too old by now, so it is dropped, along with any command that
                // it would replace. The board writes the resulting level.
                KeyPart::Set if rows.iter().any(|existing| existing.key == *key) => {
                    deletes.insert(key.clone());
                }
                _ => {}
            }
        }

        KeyChanges { puts, deletes }
    }

    /// Returns the operations that make these changes, and that also delete `deleted_ranges`.
    fn into_ops(self, deleted_ranges: Vec<KeyRange>) -> Vec<TxnOp> {
        let mut ops = Vec::new();
        for key in self.deletes {
            let is_in_range = deleted_ranges.iter().any(|range| range.contains(&key));
            if !is_in_range && !self.puts.contains_key(&key) {
                ops.push(delete(KeyRange::single(key)));
            }
        }
        ops.extend(deleted_ranges.into_iter().map(delete));

        for (key, (value, lease)) in self.puts {
            ops.push(put(key, value, lease));
        }
        ops
    }
}

/// Returns the revision up to which a device has dealt with its commands by starting. A set point
/// takes a waiting command only after the move.
fn handled_at_start(mapping: &NameMapping<'_>, device: &DeviceName) -> Revision {
    match mapping.identity.devices.get(&device.name).and_then(number_range) {
        Some(range) if range.is_set_point() => Revision(0),
        _ => mapping.identity.revision,
    }
}

/// Returns the value of `reason` that marks a moved command as acknowledged, or `None` if the board
/// still has to execute the command. A move gives `set` a new revision, so an old command would
/// otherwise look new. Commands up to the revision `handled` count as executed.
fn acknowledgement(command: &KeyRow, reason: Option<&KeyRow>, handled: Revision) -> Option<Bytes> {
    let is_handled = command.rev.main <= handled;
    // After a crash, an acknowledged command may have been missing from the board's store.
    let is_acknowledged = reason.is_some_and(|reason| reason.rev.main >= command.rev.main);
    if !is_handled && !is_acknowledged {
        return None;
    }

    match reason {
        Some(reason) => Some(reason.value.clone()),
        None => Some(ANONYMOUS_CLIENT.into()),
    }
}

/// Returns conditions that fail if anything was written under one of this board's names since
/// `rows` were read.
fn board_conditions(mapping: &NameMapping<'_>, rows: &[KeyRow]) -> Vec<Compare> {
    let mut conditions = Vec::new();
    for board in mapping.names.keys() {
        let list_key = BoardList::key(board);
        let list_revision = rows.iter().find(|row| row.key == list_key).map(|row| row.rev.main);
        conditions.push(has_revision(list_key, list_revision.unwrap_or_default()));

        conditions.push(Compare {
            range: board_range(board),
            result: CompareResult::Less,
            value: CompareValue::Mod(mapping.identity.read_at.next()),
        });
    }
    conditions
}

/// Returns conditions that fail if a client has changed or deleted one of the keys to move.
fn key_conditions(mapping: &NameMapping<'_>, moved: &MovedRows<'_>) -> Vec<Compare> {
    let mut of_other_boards = Vec::new();
    let mut of_this_board = Vec::new();

    for (_, row) in mapping.changed_rows(moved) {
        let Some((device, part)) = DeviceName::from_key(&row.key) else { continue };
        let is_client_key =
            matches!(part, KeyPart::Set | KeyPart::Label | KeyPart::Limit | KeyPart::Combine)
                || part.is_automation();
        if !is_client_key {
            continue;
        }

        let condition = has_revision(row.key.clone(), row.rev.main);
        if mapping.names.contains_key(&*device.board) {
            of_this_board.push(condition);
        } else if part == KeyPart::Limit {
            of_other_boards.insert(0, condition);
        } else {
            of_other_boards.push(condition);
        }
    }

    // The conditions may be truncated. `board_conditions` does not cover the rules and limits of
    // other boards, so they come first, and their limits before their rules.
    of_other_boards.into_iter().chain(of_this_board).collect()
}

/// Revision 0 means that the key must not exist.
fn has_revision(key: Bytes, revision: Revision) -> Compare {
    Compare {
        range: KeyRange::single(key),
        result: CompareResult::Equal,
        value: CompareValue::Mod(revision),
    }
}

fn board_range(board: &str) -> KeyRange {
    KeyRange::prefix(format!("{DEVICES}{board}/").as_bytes())
}
