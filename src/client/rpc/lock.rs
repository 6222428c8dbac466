//! Messages for locks and elections: `v3lockpb` and `v3electionpb`.
//!
//! Macros generate the routes and the JSON and protobuf codecs:
//!
//! - `calls!`: `"HTTP path" = Kind SERVICE.GrpcMethod: Request => Response`. A `Read` is safe to
//!   retry, and a `Write` is not. A call under `streams:` has many responses.
//! - `message!`: `field: Type = protobuf number`.

use solder_client_base::types::Bytes;

use super::{KeyValue, ResponseHeader};

calls! {
    "/v3/lock/lock" = Write LOCK.Lock: LockRequest => LockResponse;
    "/v3/lock/unlock" = Write LOCK.Unlock: UnlockRequest => UnlockResponse;
    "/v3/election/campaign" = Write ELECTION.Campaign: CampaignRequest => CampaignResponse;
    "/v3/election/proclaim" = Write ELECTION.Proclaim: ProclaimRequest => ProclaimResponse;
    "/v3/election/leader" = Read ELECTION.Leader: LeaderRequest => LeaderResponse;
    "/v3/election/resign" = Write ELECTION.Resign: ResignRequest => ResignResponse;
}

calls! { streams:
    "/v3/election/observe" = ServerStream ELECTION.Observe: LeaderRequest => LeaderResponse;
}

message! { exhaustive:
    /// Waits for a lock and acquires it. The lock is held until it is unlocked or its lease ends.
    pub struct LockRequest {
        name: Bytes = 1,
        lease: i64 = 2,
    }

    pub struct LockResponse {
        header: Option<ResponseHeader> = 1,
        key: Bytes = 2,
    }

    /// Releases a lock, given the key that acquiring it returned.
    pub struct UnlockRequest {
        key: Bytes = 1,
    }

    pub struct UnlockResponse {
        header: Option<ResponseHeader> = 1,
    }

    /// Enters an election, and waits until this candidate is the leader.
    pub struct CampaignRequest {
        name: Bytes = 1,
        lease: i64 = 2,
        value: Bytes = 3,
    }

    pub struct CampaignResponse {
        header: Option<ResponseHeader> = 1,
        leader: Option<LeaderKey> = 2,
    }

    /// Proof of leadership, which a leader sends to change its value or to resign.
    pub struct LeaderKey {
        name: Bytes = 1,
        key: Bytes = 2,
        /// The key's create revision.
        rev: i64 = 3,
        lease: i64 = 4,
    }

    /// Changes the value of an election's leader.
    pub struct ProclaimRequest {
        leader: Option<LeaderKey> = 1,
        value: Bytes = 2,
    }

    pub struct ProclaimResponse {
        header: Option<ResponseHeader> = 1,
    }

    /// Asks for the leader of an election.
    pub struct LeaderRequest {
        name: Bytes = 1,
    }

    pub struct LeaderResponse {
        header: Option<ResponseHeader> = 1,
        kv: Option<KeyValue> = 2,
    }

    /// Gives up the leadership of an election.
    pub struct ResignRequest {
        leader: Option<LeaderKey> = 1,
    }

    pub struct ResignResponse {
        header: Option<ResponseHeader> = 1,
    }
}
