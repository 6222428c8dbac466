//! Tests the binary encoding of commands, which is how they are stored in the Raft log.
//!
//! Decoding must reverse encoding and must survive any input. The bytes must also stay the same in
//! every version, because a new version has to read the log that an old version wrote.

use std::fmt::Write;
use std::fs;

use arbtest::arbtest;
use solder_base::types::{
    AlarmAction, AlarmKind, AlarmRequest, Command, Compare, CompareResult, CompareValue,
    DeleteRangeRequest, KeyRange, LeaseId, LeaseRemaining, NodeId, PutRequest, RangeRequest,
    Revision, SortOrder, SortTarget, Term, TxnOp, TxnRequest, limits,
};
use test_support::{golden, repo_path};

use super::arbitrary_command::arbitrary_command;
use crate::mvcc::store::fixture::{from_hex, to_hex};

/// One line for each of `sample_commands`: its kind, and its encoding in hex.
const RELEASED_ENCODINGS: &str = "tests/data/0.1.0/commands.golden";

/// The first byte of an encoded command.
const ENCODING_VERSION: u8 = 1;

#[test]
fn decodes_exactly_what_was_encoded() {
    arbtest(|u| {
        let command = arbitrary_command(u)?;
        let bytes = command.encode();
        assert_eq!(Command::decode(&bytes).as_ref(), Ok(&command));

        let length = u.int_in_range(0..=bytes.len() - 1)?;
        assert!(Command::decode(&bytes[..length]).is_err(), "{command:?} truncated to {length}");

        let mut extended = bytes.to_vec();
        extended.push(u.arbitrary()?);
        assert!(Command::decode(&extended).is_err(), "{command:?} extended to {extended:?}");
        Ok(())
    });
}

#[test]
fn decoding_arbitrary_bytes_does_not_panic() {
    arbtest(|u| {
        let mut bytes = vec![ENCODING_VERSION];
        bytes.extend(u.arbitrary::<Vec<u8>>()?);

        // If the bytes happen to be a command, it must survive a round trip.
        if let Ok(command) = Command::decode(&bytes) {
            assert_eq!(Command::decode(&command.encode()), Ok(command));
        }
        Ok(())
    });
}

#[test]
fn decoding_limits_the_depth_of_nested_transactions() {
    let at_limit = nested_txn(limits::TXN_DEPTH_MAX);
    let too_deep = nested_txn(limits::TXN_DEPTH_MAX + 1);

    assert_eq!(Command::decode(&at_limit.encode()).as_ref(), Ok(&at_limit));
    assert!(Command::decode(&too_deep.encode()).is_err());

    // The failure must not leave the decoder's depth counter raised.
    assert!(Command::decode(&at_limit.encode()).is_ok());
}

#[test]
fn deeply_nested_transactions_do_not_overflow_the_stack() {
    const COMMAND_TXN: u8 = 2;
    const OP_TXN: u8 = 3;
    // No comparisons, and one operation, which is another transaction.
    let one_level = [0, 1, OP_TXN];

    let mut bytes = vec![ENCODING_VERSION, COMMAND_TXN];
    bytes.extend(one_level.repeat(100_000));

    assert!(Command::decode(&bytes).is_err());
}

#[test]
fn encodes_commands_like_version_0_1_0() {
    let mut encodings = String::new();
    for command in sample_commands() {
        let debug = format!("{command:?}");
        let kind = debug.split([' ', '(']).next().unwrap();
        writeln!(encodings, "{kind} {}", to_hex(&command.encode())).unwrap();
    }

    let advice = "A released format must not change. Add an encoding version in \
                  src/core/base/types/command.rs, and a new golden file next to this one.";
    golden::assert_released_file(RELEASED_ENCODINGS, &encodings, advice);
}

#[test]
fn decodes_commands_of_version_0_1_0() {
    let encodings = fs::read_to_string(repo_path(RELEASED_ENCODINGS)).unwrap();
    assert_eq!(encodings.lines().count(), sample_commands().len());

    for (line, expected) in encodings.lines().zip(sample_commands()) {
        let (_kind, hex) = line.split_once(' ').unwrap();
        assert_eq!(Command::decode(&from_hex(hex)), Ok(expected), "{line}");
    }
}

fn nested_txn(depth: usize) -> Command {
    let mut txn = TxnRequest::default();
    for _ in 0..depth {
        txn = TxnRequest { success: vec![TxnOp::Txn(Box::new(txn))], ..TxnRequest::default() };
    }
    Command::Txn(txn)
}

/// Adjacent fields have different values, so that swapping two fields changes the encoding.
fn sample_commands() -> Vec<Command> {
    let leases = vec![LeaseRemaining { id: LeaseId(7), remaining_s: 300 }];
    let alarm = |action, kind| Command::Alarm(AlarmRequest { action, member: NodeId(0xabc), kind });
    vec![
        Command::Put(sample_put()),
        Command::DeleteRange(sample_delete()),
        Command::Txn(sample_txn()),
        Command::Compact { revision: Revision(1_000_000) },
        Command::LeaseGrant { id: LeaseId(i64::MAX), ttl_s: 60 },
        Command::LeaseRevoke { id: LeaseId(7), only_in: None },
        Command::LeaseRevoke { id: LeaseId(7), only_in: Some(Term(3)) },
        Command::LeaseCheckpoint { leases, only_in: Some(Term(3)) },
        alarm(AlarmAction::Activate, AlarmKind::NoSpace),
        alarm(AlarmAction::Deactivate, AlarmKind::Corrupt),
    ]
}

fn sample_put() -> PutRequest {
    PutRequest {
        key: b"key".into(),
        value: b"value".into(),
        lease: LeaseId(7),
        prev_kv: true,
        ignore_value: false,
        ignore_lease: true,
    }
}

fn sample_delete() -> DeleteRangeRequest {
    DeleteRangeRequest { range: KeyRange::new(b"a", b"b"), prev_kv: true }
}

fn sample_range() -> RangeRequest {
    RangeRequest {
        range: KeyRange::new(b"a", b"b"),
        limit: 10,
        revision: Revision(11),
        sort_order: SortOrder::Descend,
        sort_target: SortTarget::Mod,
        keys_only: true,
        count_only: false,
        min_mod_revision: Revision(12),
        max_mod_revision: Revision(13),
        min_create_revision: Revision(14),
        max_create_revision: Revision(15),
    }
}

fn sample_txn() -> TxnRequest {
    let compare = |result, value| Compare { range: KeyRange::new(b"a", b"b"), result, value };
    let nested = TxnRequest { success: vec![TxnOp::Put(sample_put())], ..TxnRequest::default() };
    TxnRequest {
        compare: vec![
            compare(CompareResult::Equal, CompareValue::Version(1)),
            compare(CompareResult::Greater, CompareValue::Create(Revision(2))),
            compare(CompareResult::Less, CompareValue::Mod(Revision(3))),
            compare(CompareResult::NotEqual, CompareValue::Value(b"value".into())),
            compare(CompareResult::Unknown, CompareValue::Lease(LeaseId(-4))),
        ],
        success: vec![
            TxnOp::Range(sample_range()),
            TxnOp::Put(sample_put()),
            TxnOp::DeleteRange(sample_delete()),
        ],
        failure: vec![TxnOp::Txn(Box::new(nested))],
    }
}
