//! Messages with the fields that etcd 3.6 added. They are separate types, because a new field in
//! an existing struct would break the programs that construct it.

use solder_common::types::Bytes;

use super::{ResponseHeader, Wear};

calls! {
    "/v3/maintenance/status" = Read MAINTENANCE.Status:
        StatusRequest => StatusResponse;
    "/v3/maintenance/hashkv" = Read MAINTENANCE.HashKV:
        HashKVRequest => HashKVResponse;
}

calls! { streams:
    "/v3/maintenance/snapshot" = ServerStream MAINTENANCE.Snapshot:
        FullSnapshotRequest => SnapshotResponse;
}

message! { exhaustive:
    /// Returns the status of the member that receives the request.
    pub struct StatusRequest {}

    pub struct StatusResponse {
        header: Option<ResponseHeader> = 1,
        version: String = 2,
        db_size: i64 = 3 "dbSize",
        leader: u64 = 4,
        raft_index: u64 = 5 "raftIndex",
        raft_term: u64 = 6 "raftTerm",
        raft_applied_index: u64 = 7 "raftAppliedIndex",
        errors: Vec<String> = 8,
        db_size_in_use: i64 = 9 "dbSizeInUse",
        is_learner: bool = 10 "isLearner",
        /// The etcd version whose data model the store has.
        storage_version: String = 11 "storageVersion",
        /// The member's storage quota in bytes.
        db_size_quota: i64 = 12 "dbSizeQuota",
        downgrade_info: Option<DowngradeInfo> = 13 "downgradeInfo",
        /// The member's conditions as sentences, for clients of early 0.2.0 or earlier. Solder
        /// extension.
        notes: Vec<String> = 1001,
        /// How much the board writes to its SD card. Absent until it has run long enough to
        /// measure. Solder extension.
        wear: Option<Wear> = 1002,
    }

    /// The state of etcd's downgrade procedure, which Solder never enables.
    pub struct DowngradeInfo {
        enabled: bool = 1,
        target_version: String = 2 "targetVersion",
    }
}

message! {
    /// Returns a hash of the keys and their history up to a revision.
    pub struct HashKVRequest {
        revision: i64 = 1,
    }

    pub struct HashKVResponse {
        header: Option<ResponseHeader> = 1,
        hash: u32 = 2,
        compact_revision: i64 = 3,
        /// The last revision that the hash includes.
        hash_revision: i64 = 4,
    }

    /// Downloads a snapshot of the store.
    ///
    /// The snapshot includes the cluster's invitations if `authority`, a Solder extension, is a
    /// valid proof from `CaBackup::proof`.
    pub struct FullSnapshotRequest {
        authority: Bytes = 1001,
    }

    pub struct SnapshotResponse {
        header: Option<ResponseHeader> = 1,
        remaining_bytes: u64 = 2,
        blob: Bytes = 3,
        /// The etcd version whose data model the store has. The snapshot has Solder's own format.
        version: String = 4,
    }
}
