//! The call that has one member pass a maintenance request on to another member. Solder extension.

use super::{AlarmMember, Condition, HashKVResponse, RelayAction, ResponseHeader, StatusResponse};

calls! {
    "/v3/maintenance/relay" = Write MAINTENANCE.Relay:
        RelayRequest => RelayResponse;
}

message! {
    /// Runs a maintenance request on another member, over the peer connections.
    ///
    /// This reaches members that serve only local clients. The request needs the same permissions
    /// as if it were sent to that member. Solder extension.
    pub struct RelayRequest {
        /// The member that runs the request.
        id: u64 = 1 "ID",
        action: RelayAction = 2,
        /// How long to wait for the member, in milliseconds. 0 means five seconds.
        timeout_ms: u32 = 3 "timeoutMs",
        /// For `HASHKV`: the last revision to include.
        revision: i64 = 4,
        /// For `MOVE_LEADER`: the new leader.
        target_id: u64 = 5 "targetID",
    }

    /// Has only the fields that belong to the request's action.
    pub struct RelayResponse {
        header: Option<ResponseHeader> = 1,
        /// For `HEALTH`: the active alarms.
        alarms: Vec<AlarmMember> = 2,
        /// For `HEALTH` and `STATUS`: the member's conditions.
        conditions: Vec<Condition> = 3,
        status: Option<StatusResponse> = 4,
        hash: Option<HashKVResponse> = 5,
        /// For `METRICS`: the lines of `/metrics` that `solder check perf` reads.
        metrics: String = 6,
    }
}

impl RelayResponse {
    /// The names of the metrics in `metrics`.
    pub const METRICS: &[&str] = &[
        "etcd_disk_wal_fsync_duration_seconds",
        "etcd_network_peer_round_trip_time_seconds",
        "etcd_server_is_leader",
        "process_resident_memory_bytes",
        "solder_board_info",
        "solder_build_info",
    ];
}
