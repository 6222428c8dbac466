//! Generates valid inputs (*seeds*) from which the fuzz target `proto_messages` starts its
//! mutations. An input is one byte that selects the type of the message, and then the message as
//! protobuf.

use solder_client::rpc::{
    Compare, CompareOperand, CompareResult, FilterType, PutRequest, RequestOp, TxnRequest,
    WatchCreateRequest, WatchRequest, proto,
};

use super::Seed;

// Indexes into `READERS` in `fuzz/targets/json.rs`.
const PUT_REQUEST: u8 = 1;
const TXN_REQUEST: u8 = 3;
const WATCH_REQUEST: u8 = 5;

pub(super) fn seeds() -> Vec<Seed> {
    let put = PutRequest { key: b"a".into(), value: b"1".into(), lease: 7, ..Default::default() };
    let nested_txn = txn(RequestOp::Txn(txn(RequestOp::Put(put.clone()))));
    let watch = WatchRequest::Create(WatchCreateRequest {
        key: b"a".into(),
        filters: vec![FilterType::NoDelete],
        fragment: true,
        ..Default::default()
    });

    vec![
        seed("put", PUT_REQUEST, &proto::encode(&put)),
        seed("txn", TXN_REQUEST, &proto::encode(&nested_txn)),
        seed("watch", WATCH_REQUEST, &proto::encode(&watch)),
    ]
}

fn seed(name: &str, message_type: u8, message: &[u8]) -> Seed {
    Seed::new("proto_messages", name, &[&[message_type], message].concat())
}

/// Returns a transaction with one comparison and one operation.
fn txn(operation: RequestOp) -> TxnRequest {
    let compare = Compare {
        result: CompareResult::NotEqual,
        key: b"a".into(),
        operand: CompareOperand::ModRevision(3),
        ..Default::default()
    };
    TxnRequest { compare: vec![compare], success: vec![operation], ..Default::default() }
}
