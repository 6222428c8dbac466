//! Messages of the KV service: ranges, puts, deletes, transactions and compaction.
//!
//! A *revision* numbers the changes of the whole store. Each key records the revision that created
//! it and the revision that last modified it.
//!
//! Macros generate the routes and the JSON and protobuf codecs:
//!
//! - `calls!`: `"HTTP path" = Kind SERVICE.GrpcMethod: Request => Response`. A `Read` is safe to
//!   retry, and a `Write` is not. A call under `streams:` has many responses, and a call without a
//!   path exists only in gRPC.
//! - `message!`: `field: Type = protobuf number`.
//! - `oneof!`: `Variant(Type) = protobuf number "JSON name"`, for fields of which at most one is
//!   set. A `message enum` is a whole message. The variants of a `part enum` are fields of the
//!   message that contains it.

use std::iter::once;

use solder_client_base::types::Bytes;

use super::proto::Writer;
use super::{
    CompareResult, CompareTarget, SortOrder, SortTarget, base64, base64_pieces, member, write,
};

calls! {
    "/v3/kv/range" = Read KV.Range: RangeRequest => RangeResponse;
    "/v3/kv/put" = Write KV.Put: PutRequest => PutResponse;
    "/v3/kv/deleterange" = Write KV.DeleteRange: DeleteRangeRequest => DeleteRangeResponse;
    "/v3/kv/txn" = Write KV.Txn: TxnRequest => TxnResponse;
    "/v3/kv/compaction" = Write KV.Compact: CompactionRequest => CompactionResponse;
}

calls! { streams:
    "" = ServerStream KV.RangeStream: RangeRequest => RangeStreamResponse;
}

message! { exhaustive:
    /// Identifies the member that responded, and the store's revision at that time.
    pub struct ResponseHeader {
        cluster_id: u64 = 1,
        member_id: u64 = 2,
        revision: i64 = 3,
        raft_term: u64 = 4,
    }

    pub struct KeyValue {
        key: Bytes = 1,
        create_revision: i64 = 2,
        mod_revision: i64 = 3,
        /// The number of writes since the key was created.
        version: i64 = 4,
        value: Bytes = 5,
        /// The ID of the lease that the key expires with. 0 means none.
        lease: i64 = 6,
    }
}

/// A `KeyValue` that borrows its bytes, so that the server can encode rows without copying them.
/// Its JSON and protobuf forms match those of `KeyValue`, and omit fields that are zero or empty.
#[derive(Clone, Copy, Debug)]
pub struct KeyValueAt<'a> {
    pub key: &'a [u8],
    pub create_revision: i64,
    pub mod_revision: i64,
    pub version: i64,
    pub value: &'a [u8],
    pub lease: i64,
}

impl<'a> KeyValueAt<'a> {
    /// Appends the JSON object to `out`.
    pub fn write(&self, out: &mut Vec<u8>) {
        self.write_before_value(out);
        member_base64(out, "\"value\":", self.value);
        self.write_after_value(out);
    }

    fn write_before_value(&self, out: &mut Vec<u8>) {
        out.push(b'{');
        member_base64(out, "\"key\":", self.key);
        member(out, "\"create_revision\":", &self.create_revision);
        member(out, "\"mod_revision\":", &self.mod_revision);
        member(out, "\"version\":", &self.version);
    }

    fn write_after_value(&self, out: &mut Vec<u8>) {
        member(out, "\"lease\":", &self.lease);
        out.push(b'}');
    }

    /// Writes the fields in their protobuf form, with the field numbers of `KeyValue`. The `given`
    /// methods skip a value that is zero or empty.
    pub fn put_fields(&self, out: &mut Writer) {
        self.put_before_value(out);
        out.put(self.value);
        self.put_after_value(out);
    }

    /// The number of bytes that `write` produces.
    pub fn written_bytes(&self) -> usize {
        let mut without_value = Vec::new();
        KeyValueAt { value: b"", ..*self }.write(&mut without_value);
        if self.value.is_empty() {
            return without_value.len();
        }

        // The value may be large, so compute its length instead of encoding it.
        let base64_bytes = self.value.len().div_ceil(3) * 4;
        without_value.len() + r#","value":"""#.len() + base64_bytes
    }

    /// Like `write`, but yields the JSON in chunks, to avoid a full copy of a large value. The
    /// value must not be empty.
    pub fn pieces(self) -> impl Iterator<Item = Vec<u8>> + 'a {
        let mut before = Vec::new();
        self.write_before_value(&mut before);
        write::key(&mut before, "\"value\":");
        before.push(b'"');

        let mut after = vec![b'"'];
        self.write_after_value(&mut after);

        once(before).chain(base64_pieces(self.value)).chain(once(after))
    }
}

/// Like `member`, which writes one `"name":value` pair of a JSON object, but for borrowed bytes.
fn member_base64(out: &mut Vec<u8>, key: &str, bytes: &[u8]) {
    if !bytes.is_empty() {
        write::key(out, key);
        base64(out, bytes);
    }
}

message! { exhaustive:
    /// Reads a key or a range of keys.
    pub struct RangeRequest {
        key: Bytes = 1,
        /// The end of the range, exclusive. Empty selects only `key`. One zero byte selects all
        /// keys from `key` on.
        range_end: Bytes = 2,
        /// The maximum number of keys to return. 0 means no limit.
        limit: i64 = 3,
        /// The revision to read at. 0 means the latest.
        revision: i64 = 4,
        sort_order: SortOrder = 5,
        sort_target: SortTarget = 6,
        /// Reads this member's copy without contacting the leader. The result may be stale.
        serializable: bool = 7,
        keys_only: bool = 8,
        count_only: bool = 9,
        min_mod_revision: i64 = 10,
        max_mod_revision: i64 = 11,
        min_create_revision: i64 = 12,
        max_create_revision: i64 = 13,
    }

    pub struct RangeResponse {
        header: Option<ResponseHeader> = 1,
        kvs: Vec<KeyValue> = 2,
        /// True if `limit` cut the result short.
        more: bool = 3,
        /// The number of keys in the range, regardless of `limit`.
        count: i64 = 4,
    }

    /// Stores a value under a key.
    pub struct PutRequest {
        key: Bytes = 1,
        value: Bytes = 2,
        /// The ID of the lease that the key expires with. 0 means none.
        lease: i64 = 3,
        /// Also returns the previous value.
        prev_kv: bool = 4,
        /// Keeps the key's current value.
        ignore_value: bool = 5,
        /// Keeps the key's current lease.
        ignore_lease: bool = 6,
    }

    pub struct PutResponse {
        header: Option<ResponseHeader> = 1,
        prev_kv: Option<KeyValue> = 2,
    }

    /// Deletes a key or a range of keys.
    pub struct DeleteRangeRequest {
        key: Bytes = 1,
        /// The end of the range, as in `RangeRequest`.
        range_end: Bytes = 2,
        /// Also returns the deleted keys and values.
        prev_kv: bool = 3,
    }

    pub struct DeleteRangeResponse {
        header: Option<ResponseHeader> = 1,
        deleted: i64 = 2,
        prev_kvs: Vec<KeyValue> = 3,
    }

    pub struct Compare {
        result: CompareResult = 1,
        target: CompareTarget = 2,
        key: Bytes = 3,
        // The number 0 is a placeholder. The variant supplies the field's number and name.
        operand: CompareOperand = 0,
        range_end: Bytes = 64,
    }
}

oneof! {
    /// The value to compare with, etcd's `target_union`.
    part enum CompareOperand {
        Version(i64) = 4 "version",
        CreateRevision(i64) = 5 "create_revision",
        ModRevision(i64) = 6 "mod_revision",
        Value(Bytes) = 7 "value",
        Lease(i64) = 8 "lease",
    }
}

message! { exhaustive:
    /// Runs a transaction: the operations in `success` if all comparisons hold, and otherwise those
    /// in `failure`.
    pub struct TxnRequest {
        compare: Vec<Compare> = 1,
        success: Vec<RequestOp> = 2,
        failure: Vec<RequestOp> = 3,
    }
}

oneof! {
    message enum RequestOp {
        Range(RangeRequest) = 1 "request_range",
        Put(PutRequest) = 2 "request_put",
        DeleteRange(DeleteRangeRequest) = 3 "request_delete_range",
        Txn(TxnRequest) = 4 "request_txn",
    }
}

message! { exhaustive:
    pub struct TxnResponse {
        header: Option<ResponseHeader> = 1,
        succeeded: bool = 2,
        responses: Vec<ResponseOp> = 3,
    }
}

oneof! {
    message enum ResponseOp {
        Range(RangeResponse) = 1 "response_range",
        Put(PutResponse) = 2 "response_put",
        DeleteRange(DeleteRangeResponse) = 3 "response_delete_range",
        Txn(TxnResponse) = 4 "response_txn",
    }
}

message! { exhaustive:
    /// Discards the history before a revision.
    pub struct CompactionRequest {
        revision: i64 = 1,
        physical: bool = 2,
    }

    pub struct CompactionResponse {
        header: Option<ResponseHeader> = 1,
    }
}

message! {
    /// A chunk of a range. Only the last chunk has `header`, `more` and `count`.
    pub struct RangeStreamResponse {
        range_response: Option<RangeResponse> = 1,
    }
}
