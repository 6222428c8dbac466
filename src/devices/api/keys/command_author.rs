//! Records who gave the commands in a transaction, for messages such as "off since 07:30, by access
//! phone".
//!
//! Each put to a device's key `set` is preceded by a put to its key `asked`. The client does not
//! see these puts in its response. `asked` also tells which waiting commands end with a token.

use solder_base::types::{OpOutcome, PutRequest, TxnOp, TxnRequest, limits, txn};
use solder_device_logic::{DeviceName, KeyPart};
use solder_mvcc::store;

/// Returns `None` if the extra puts would make the transaction invalid: it writes `asked` itself,
/// or has too many operations.
pub(super) fn add(request: &TxnRequest, client: &str) -> Option<TxnRequest> {
    let named = add_to_txn(request, client);
    let is_valid = named.op_count() <= limits::TXN_OPS_MAX && store::check_txn(&named).is_ok();
    is_valid.then_some(named)
}

fn add_to_txn(request: &TxnRequest, client: &str) -> TxnRequest {
    TxnRequest {
        compare: request.compare.clone(),
        success: add_to_branch(&request.success, client),
        failure: add_to_branch(&request.failure, client),
    }
}

fn add_to_branch(ops: &[TxnOp], client: &str) -> Vec<TxnOp> {
    let mut named = Vec::new();
    for op in ops {
        if let TxnOp::Put(put) = op
            && let Some(device) = commanded_device(put)
        {
            named.push(txn::put(device.key(&KeyPart::Asked), client, put.lease));
        }

        match op {
            TxnOp::Txn(nested) => named.push(TxnOp::Txn(Box::new(add_to_txn(nested, client)))),
            op => named.push(op.clone()),
        }
    }
    named
}

/// Removes the outcomes of the puts that `add` has added to `request`.
pub(super) fn remove_outcomes(request: &TxnRequest, succeeded: bool, parts: &mut Vec<OpOutcome>) {
    let ops = if succeeded { &request.success } else { &request.failure };
    for (index, op) in ops.iter().enumerate() {
        match (op, &mut parts[index]) {
            (TxnOp::Put(put), _) if commanded_device(put).is_some() => {
                parts.remove(index);
            }
            (TxnOp::Txn(nested), OpOutcome::Txn { succeeded, parts }) => {
                remove_outcomes(nested, *succeeded, parts);
            }
            _ => {}
        }
    }
}

fn commanded_device(put: &PutRequest) -> Option<DeviceName> {
    let (device, part) = DeviceName::from_key(&put.key)?;
    (part == KeyPart::Set).then_some(device)
}
