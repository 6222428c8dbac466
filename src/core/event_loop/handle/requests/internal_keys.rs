//! Reads and changes Solder's internal keys, which are hidden from clients.

use std::rc::Rc;

use solder_base::types::{
    Bytes, Command, Compare, CompareResult, CompareValue, DeleteRangeRequest, Error, KeyRange,
    LeaseId, Outcome, PutRequest, RangeAt, RangeRequest, Revision, TxnOp, TxnOutcome, TxnRequest,
    from_hex,
};
use solder_mvcc::store::{RangeCursor, RevRecord};

use crate::handle::{EngineHandle, RangeReader};

/// Reads that include the hidden keys, and writes on behalf of Solder itself.
#[derive(Clone, Copy)]
pub struct InternalKeys<'a> {
    pub(super) engine: &'a Rc<EngineHandle>,
}

impl InternalKeys<'_> {
    /// A linearizable read that includes keys that are hidden from clients.
    pub async fn range(self, request: RangeRequest) -> Result<RangeReader, Error> {
        let serializable = false;
        RangeReader::begin(self.engine, request, serializable, cursor_with_hidden).await
    }

    /// Reads a whole range from the local store, including keys that are hidden from clients.
    pub async fn read(self, range: KeyRange) -> Result<Vec<RevRecord>, Error> {
        let (rows, _) = self.read_at(range, Revision(0)).await?;
        Ok(rows)
    }

    /// Like `read`, but reads at `revision` unless that is 0. Also returns the store's
    /// current revision.
    pub async fn read_at(
        self,
        range: KeyRange,
        revision: Revision,
    ) -> Result<(Vec<RevRecord>, Revision), Error> {
        let reader = self.local_range(range, revision).await?;
        let current_revision = reader.revision();
        Ok((reader.collect_matching(|_| true).await?, current_revision))
    }

    /// Starts a read of the local store at `revision`, or at the latest revision if that is 0.
    pub async fn local_range(
        self,
        range: KeyRange,
        revision: Revision,
    ) -> Result<RangeReader, Error> {
        let request = RangeRequest { range, revision, ..RangeRequest::default() };
        let serializable = true;
        RangeReader::begin(self.engine, request, serializable, cursor_with_hidden).await
    }

    /// Applies `ops` if all comparisons hold, and returns whether they did.
    pub async fn txn(self, compare: Vec<Compare>, ops: Vec<TxnOp>) -> Result<bool, Error> {
        let txn = TxnRequest { compare, success: ops, failure: Vec::new() };
        let applied = self.engine.propose(&Command::Txn(txn)).await?;
        Ok(expect_txn(applied.outcome).succeeded)
    }

    /// Applies `ops` unconditionally.
    pub async fn write(self, ops: Vec<TxnOp>) -> Result<(), Error> {
        self.txn(Vec::new(), ops).await?;
        Ok(())
    }
}

/// Unlike `RangeCursor::for_client`, this cursor also returns hidden keys.
fn cursor_with_hidden(range: RangeAt) -> Result<RangeCursor, Error> {
    Ok(RangeCursor::new(range))
}

/// A comparison that holds if a field of `key` equals `value`.
pub fn compare(key: &str, value: CompareValue) -> Compare {
    Compare { range: KeyRange::single(key.as_bytes()), result: CompareResult::Equal, value }
}

pub fn delete(range: KeyRange) -> TxnOp {
    TxnOp::DeleteRange(DeleteRangeRequest { range, prev_kv: false })
}

pub fn delete_key(key: &str) -> TxnOp {
    delete(KeyRange::single(key.as_bytes()))
}

pub fn put(key: String, value: Bytes, lease: LeaseId) -> TxnOp {
    TxnOp::Put(PutRequest { key: key.into_bytes().into(), value, lease, ..PutRequest::default() })
}

pub fn expect_txn(outcome: Outcome) -> TxnOutcome {
    match outcome {
        Outcome::Txn(txn) => txn,
        outcome => unreachable!("a transaction led to {outcome:?}"),
    }
}

/// Decodes a hex-encoded field of a stored value. Unlike `from_hex`, it accepts any length.
pub fn decode_hex(text: &str) -> Option<Vec<u8>> {
    let mut bytes = Vec::with_capacity(text.len() / 2);
    for pair in text.as_bytes().chunks(2) {
        let digits = str::from_utf8(pair).ok()?;
        let [byte] = from_hex(digits)?;
        bytes.push(byte);
    }
    Some(bytes)
}
