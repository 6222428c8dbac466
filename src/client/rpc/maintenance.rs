//! Messages of the Maintenance service: status, alarms, defragmentation, hashes and snapshots.
//!
//! Macros generate the routes and the JSON and protobuf codecs:
//!
//! - `calls!`: `"HTTP path" = Kind SERVICE.GrpcMethod: Request => Response`. A `Read` is safe to
//!   retry, and a `Write` is not. A call under `streams:` has many responses.
//! - `message!`: `field: Type = protobuf number`, then the JSON name if it differs. Numbers from
//!   1001 are Solder's additions to etcd's messages.

use solder_client_base::types::Bytes;

use super::{AlarmAction, AlarmType, DowngradeAction, ResponseHeader};

calls! {
    "/v3/maintenance/alarm" = Write MAINTENANCE.Alarm:
        AlarmRequest => AlarmResponse;
    "/v3/maintenance/status" = Read MAINTENANCE.Status:
        StatusRequest => StatusResponse;
    "/v3/maintenance/defragment" = Write MAINTENANCE.Defragment:
        DefragmentRequest => DefragmentResponse;
    "/v3/maintenance/hash" = Read MAINTENANCE.Hash:
        HashRequest => HashResponse;
    "/v3/maintenance/hashkv" = Read MAINTENANCE.HashKV:
        HashKVRequest => HashKVResponse;
    "/v3/maintenance/transfer-leadership" = Write MAINTENANCE.MoveLeader:
        MoveLeaderRequest => MoveLeaderResponse;
    "/v3/maintenance/downgrade" = Write MAINTENANCE.Downgrade:
        DowngradeRequest => DowngradeResponse;
}

calls! { streams:
    "/v3/maintenance/snapshot" = ServerStream MAINTENANCE.Snapshot:
        SnapshotRequest => SnapshotResponse;
}

message! { exhaustive:
    /// Lists, raises or clears alarms.
    pub struct AlarmRequest {
        action: AlarmAction = 1,
        member_id: u64 = 2 "memberID",
        alarm: AlarmType = 3,
    }

    pub struct AlarmMember {
        member_id: u64 = 1 "memberID",
        alarm: AlarmType = 2,
    }

    pub struct AlarmResponse {
        header: Option<ResponseHeader> = 1,
        alarms: Vec<AlarmMember> = 2,
    }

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
        // The number 1001 is reserved.
        /// How much the board writes to its SD card. Absent until it has run long enough to
        /// measure. Solder extension.
        wear: Option<Wear> = 1002,
    }

    pub struct Wear {
        bytes_per_day: i64 = 1 "bytesPerDay",
        /// The write rate as a sentence, with its effect on the SD card's lifetime.
        text: String = 2,
    }
}

message! {
    /// The state of etcd's downgrade procedure, which Solder never enables.
    pub struct DowngradeInfo {
        enabled: bool = 1,
        target_version: String = 2 "targetVersion",
    }
}

message! { exhaustive:
    /// Defragments the database of the member that receives the request.
    pub struct DefragmentRequest {}

    pub struct DefragmentResponse {
        header: Option<ResponseHeader> = 1,
    }

    /// Returns a hash of this member's store.
    pub struct HashRequest {}

    pub struct HashResponse {
        header: Option<ResponseHeader> = 1,
        hash: u32 = 2,
    }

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
    pub struct SnapshotRequest {
        authority: Bytes = 1001,
    }

    pub struct SnapshotResponse {
        header: Option<ResponseHeader> = 1,
        remaining_bytes: u64 = 2,
        blob: Bytes = 3,
        /// The etcd version whose data model the store has. The snapshot has Solder's own format.
        version: String = 4,
    }

    /// Transfers the leadership to another voter.
    pub struct MoveLeaderRequest {
        target_id: u64 = 1 "targetID",
    }

    pub struct MoveLeaderResponse {
        header: Option<ResponseHeader> = 1,
    }

    /// etcd's request to validate, start or cancel a downgrade of the cluster.
    pub struct DowngradeRequest {
        action: DowngradeAction = 1,
        version: String = 2,
    }

    pub struct DowngradeResponse {
        header: Option<ResponseHeader> = 1,
        version: String = 2,
    }
}
