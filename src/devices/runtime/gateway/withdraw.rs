//! Withdraws a command that was written for another board's device, so that the board does not
//! execute it later.
//!
//! A command is stored in the device's key `set`, with the client's name in `asked`. The board
//! claims the command, and acknowledges it in `reason`. A withdrawal restores the earlier values of
//! these keys from the store's history. It is conditional on the revision of `set`, so a claim and
//! a withdrawal cannot both succeed.

use std::collections::BTreeMap;

use solder_base::types::txn::{delete, if_unchanged, put};
use solder_base::types::{
    Bytes, Compare, CompareResult, CompareValue, Error, KeyRange, LeaseId, Revision, TxnOp,
    TxnRequest,
};
use solder_device_logic::remote::Withdrawal;
use solder_device_logic::{DeviceName, KeyPart, reserves};
use solder_member::Cluster;
use solder_mvcc::store::RevRecord;

/// The maximum number of earlier commands that are examined to find one without a lease.
const LOOKBACK_MAX: usize = 8;

/// Which earlier command a withdrawal may restore.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Previous {
    /// A command that was waiting for the board waits again.
    Any,
    /// No command waits afterwards.
    Acknowledged,
}

/// Withdraws the command of this revision, and tells whether the board may have claimed it first.
pub(super) async fn withdraw_command(
    cluster: &Cluster,
    device: &DeviceName,
    revision: Revision,
) -> Result<Withdrawal, Error> {
    let is_restored = restore_previous(cluster, device, revision, Previous::Any).await?;
    if is_restored {
        return Ok(Withdrawal::Unclaimed);
    }

    // `set` has changed. If the board has changed it, it has also written `reason`.
    let (reason, _) = cluster.read_local(KeyRange::single(device.key(&KeyPart::Reason))).await?;
    let is_claimed = reason.iter().any(|row| row.rev.main > revision);
    Ok(if is_claimed { Withdrawal::TooLate } else { Withdrawal::Unclaimed })
}

/// Withdraws a command whose write has timed out, and so has no known revision.
///
/// A stalled disk can commit that write much later. The board can claim the command only after
/// that, so this transaction gets into the Raft log before the claim, even if it times out too.
pub(super) async fn withdraw_unconfirmed(
    cluster: &Cluster,
    device: &DeviceName,
    command: &str,
    lease: LeaseId,
) {
    let set = KeyRange::single(device.key(&KeyPart::Set));
    let set_has = |value| Compare { range: set.clone(), result: CompareResult::Equal, value };
    let compare =
        vec![set_has(CompareValue::Lease(lease)), set_has(CompareValue::Value(command.into()))];

    let request = TxnRequest { compare, success: vec![delete(set)], failure: Vec::new() };
    if let Err(error) = cluster.txn(request).await {
        log::debug!("the withdrawal of a command for {device} was not confirmed: {error}");
    }
}

/// Withdraws the press of a simulated input. A press has its own key, and is never claimed.
pub(super) async fn withdraw_press(
    cluster: &Cluster,
    device: &DeviceName,
    revision: Revision,
) -> Result<Withdrawal, Error> {
    let key = device.key(&KeyPart::Press);
    let ops = vec![delete(KeyRange::single(key.clone()))];
    txn_if_unchanged(cluster, key, revision, ops).await?;
    Ok(Withdrawal::Unclaimed)
}

/// Replaces the command of this revision with the one before it. Returns false if `set` has changed
/// since.
pub(crate) async fn restore_previous(
    cluster: &Cluster,
    device: &DeviceName,
    revision: Revision,
    which: Previous,
) -> Result<bool, Error> {
    let previous = previous_command(cluster, device, revision, which).await?;

    // `reason` is written too, and first, so that the board does not mistake an executed command
    // for a new one.
    let mut ops = Vec::new();
    if let Some(reason) = previous.get(&KeyPart::Reason) {
        ops.push(put(device.key(&KeyPart::Reason), reason.clone(), LeaseId::NONE));
    }
    for part in [KeyPart::Asked, KeyPart::Set] {
        let key = device.key(&part);
        match previous.get(&part) {
            Some(value) => ops.push(put(key, value.clone(), LeaseId::NONE)),
            None => ops.push(delete(KeyRange::single(key))),
        }
    }

    txn_if_unchanged(cluster, device.key(&KeyPart::Set), revision, ops).await
}

/// Returns the keys of the last unleased command before this revision, or no keys if it cannot be
/// found. They include `reason` if the board acknowledged the command.
async fn previous_command(
    cluster: &Cluster,
    device: &DeviceName,
    mut revision: Revision,
    which: Previous,
) -> Result<BTreeMap<KeyPart, Bytes>, Error> {
    // The key of the state is `devices/<board>/<name>`. The device's other keys are below it.
    let prefix = [&device.key(&KeyPart::State)[..], b"/"].concat();
    let set_key = device.key(&KeyPart::Set);

    for _ in 0..LOOKBACK_MAX {
        let before = Revision(revision.0 - 1);
        let rows =
            match cluster.read_matching(KeyRange::prefix(&prefix), before, is_command_key).await {
                Ok((rows, _)) => rows,
                Err(Error::Compacted(_)) => break,
                Err(error) => return Err(error),
            };

        let Some(set) = rows.iter().find(|row| row.key == set_key) else { break };
        let values = values_since(&rows, set.rev.main);
        let is_acknowledged = values.contains_key(&KeyPart::Reason);
        if set.lease.is_none() && (is_acknowledged || which == Previous::Any) {
            return Ok(values);
        }
        revision = set.rev.main;
    }

    Ok(BTreeMap::new())
}

/// A device's other keys can be too large to read.
fn is_command_key(key: &[u8]) -> bool {
    matches!(DeviceName::from_key(key), Some((_, KeyPart::Set | KeyPart::Asked | KeyPart::Reason)))
}

/// Returns the values that were written in `revision` or later.
fn values_since(rows: &[RevRecord], revision: Revision) -> BTreeMap<KeyPart, Bytes> {
    let mut values = BTreeMap::new();
    for row in rows {
        if row.rev.main >= revision
            && let Some((_, part)) = DeviceName::from_key(&row.key)
        {
            values.insert(part, row.value.clone());
        }
    }
    values
}

/// Applies `ops`, even if the store is full. Returns false if `key` has changed since `revision`.
async fn txn_if_unchanged(
    cluster: &Cluster,
    key: Bytes,
    revision: Revision,
    ops: Vec<TxnOp>,
) -> Result<bool, Error> {
    let request = if_unchanged(key, revision, ops);
    let committed = cluster.txn_with_reserve(request, reserves::SAFE_COMMAND).await?;
    Ok(committed.succeeded)
}
