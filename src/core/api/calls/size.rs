//! Enforces the request size limit the way etcd does: on the protobuf size, without the overhead of
//! JSON and base64.

use solder_base::types::{
    Command, Compare, CompareValue, Error, KeyRange, PutRequest, TxnOp, TxnRequest,
};

/// An estimate for the tags, lengths and integers of one operation.
const OVERHEAD_BYTES: usize = 16;

/// Returns `RequestTooLarge` for a command that etcd would not propose.
pub(crate) fn check(command: &Command, bytes_max: usize) -> Result<(), Error> {
    if OVERHEAD_BYTES + command_bytes(command) > bytes_max {
        return Err(Error::RequestTooLarge);
    }
    Ok(())
}

fn command_bytes(command: &Command) -> usize {
    match command {
        Command::Put(put) => put_bytes(put),
        Command::DeleteRange(delete) => range_bytes(&delete.range),
        Command::Txn(txn) => txn_bytes(txn),
        _ => 0,
    }
}

fn put_bytes(put: &PutRequest) -> usize {
    OVERHEAD_BYTES + put.key.len() + put.value.len()
}

fn txn_bytes(txn: &TxnRequest) -> usize {
    let compares: usize = txn.compare.iter().map(compare_bytes).sum();
    let ops: usize = txn.success.iter().chain(&txn.failure).map(op_bytes).sum();
    compares + ops
}

fn compare_bytes(compare: &Compare) -> usize {
    let value_bytes = match &compare.value {
        CompareValue::Value(value) => value.len(),
        _ => 0,
    };
    OVERHEAD_BYTES + range_bytes(&compare.range) + value_bytes
}

fn op_bytes(op: &TxnOp) -> usize {
    match op {
        TxnOp::Range(read) => OVERHEAD_BYTES + range_bytes(&read.range),
        TxnOp::Put(put) => put_bytes(put),
        TxnOp::DeleteRange(delete) => OVERHEAD_BYTES + range_bytes(&delete.range),
        TxnOp::Txn(txn) => OVERHEAD_BYTES + txn_bytes(txn),
    }
}

fn range_bytes(range: &KeyRange) -> usize {
    range.key.len() + range.range_end.len()
}

#[cfg(test)]
mod tests {
    use solder_base::types::limits::COMMAND_BYTES_MAX;

    use super::*;

    fn put(value_bytes: usize) -> PutRequest {
        PutRequest { key: b"key".into(), value: vec![0; value_bytes].into(), ..Default::default() }
    }

    #[test]
    fn rejects_a_put_above_the_limit_of_etcd() {
        let just_below = Command::Put(put(1_572_600));
        let just_above = Command::Put(put(1_572_864));

        assert_eq!(check(&just_below, COMMAND_BYTES_MAX), Ok(()));
        assert_eq!(check(&just_above, COMMAND_BYTES_MAX), Err(Error::RequestTooLarge));
    }

    #[test]
    fn counts_the_operations_of_nested_transactions() {
        let inner = TxnRequest { failure: vec![TxnOp::Put(put(800_000))], ..Default::default() };
        let success = vec![TxnOp::Put(put(800_000)), TxnOp::Txn(Box::new(inner))];
        let nested = Command::Txn(TxnRequest { success, ..Default::default() });

        assert_eq!(check(&nested, COMMAND_BYTES_MAX), Err(Error::RequestTooLarge));
        assert_eq!(check(&nested, 2 * COMMAND_BYTES_MAX), Ok(()));
    }
}
