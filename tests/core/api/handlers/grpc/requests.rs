//! The paths of etcd's gRPC methods, and builders for common requests.

use solder_client::rpc;

pub(super) const RANGE: &str = "/etcdserverpb.KV/Range";
pub(super) const PUT: &str = "/etcdserverpb.KV/Put";
pub(super) const DELETE_RANGE: &str = "/etcdserverpb.KV/DeleteRange";
pub(super) const TXN: &str = "/etcdserverpb.KV/Txn";
pub(super) const WATCH: &str = "/etcdserverpb.Watch/Watch";
pub(super) const LEASE_KEEP_ALIVE: &str = "/etcdserverpb.Lease/LeaseKeepAlive";
pub(super) const LEASE_GRANT: &str = "/etcdserverpb.Lease/LeaseGrant";

pub(super) fn get_request(key: &str) -> rpc::RangeRequest {
    rpc::RangeRequest { key: key.into(), ..Default::default() }
}

pub(super) fn put_request(key: &str, value: impl Into<Vec<u8>>) -> rpc::PutRequest {
    rpc::PutRequest { key: key.into(), value: value.into().into(), ..Default::default() }
}

/// The events of this watch include the previous value.
pub(super) fn watch_request(key: &str, watch_id: i64) -> rpc::WatchRequest {
    let create =
        rpc::WatchCreateRequest { key: key.into(), watch_id, prev_kv: true, ..Default::default() };
    rpc::WatchRequest::Create(create)
}
