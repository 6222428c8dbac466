//! Messages of the Lease service.
//!
//! A *lease* expires unless a client renews it within its time to live (TTL). The keys that are
//! attached to the lease are then deleted.
//!
//! Macros generate the routes and the JSON and protobuf codecs:
//!
//! - `calls!`: `"HTTP path" = Kind SERVICE.GrpcMethod: Request => Response`. A `Read` is safe to
//!   retry, and a `Write` is not. A call under `streams:` has many responses.
//! - `message!`: `field: Type = protobuf number`, then the JSON name if it differs.

use solder_client_base::types::Bytes;

use super::ResponseHeader;

calls! {
    "/v3/lease/grant" = Write LEASE.LeaseGrant:
        LeaseGrantRequest => LeaseGrantResponse;
    "/v3/lease/revoke" = Write LEASE.LeaseRevoke:
        LeaseRevokeRequest => LeaseRevokeResponse;
    "/v3/lease/timetolive" = Read LEASE.LeaseTimeToLive:
        LeaseTimeToLiveRequest => LeaseTimeToLiveResponse;
    "/v3/lease/leases" = Read LEASE.LeaseLeases:
        LeaseLeasesRequest => LeaseLeasesResponse;
}

calls! { streams:
    "/v3/lease/keepalive" = BidiStream LEASE.LeaseKeepAlive:
        LeaseKeepAliveRequest => LeaseKeepAliveResponse;
}

message! { exhaustive:
    /// Creates a lease. Keys that use the lease are deleted when it expires.
    pub struct LeaseGrantRequest {
        /// The lifetime in seconds.
        ttl: i64 = 1 "TTL",
        /// 0 lets the cluster choose the ID.
        id: i64 = 2 "ID",
    }

    pub struct LeaseGrantResponse {
        header: Option<ResponseHeader> = 1,
        id: i64 = 2 "ID",
        ttl: i64 = 3 "TTL",
        error: String = 4,
    }

    /// Ends a lease and deletes its keys.
    pub struct LeaseRevokeRequest {
        id: i64 = 1 "ID",
    }

    pub struct LeaseRevokeResponse {
        header: Option<ResponseHeader> = 1,
    }

    /// Renews a lease.
    pub struct LeaseKeepAliveRequest {
        id: i64 = 1 "ID",
    }

    pub struct LeaseKeepAliveResponse {
        header: Option<ResponseHeader> = 1,
        id: i64 = 2 "ID",
        ttl: i64 = 3 "TTL",
    }

    /// Returns the remaining lifetime of a lease, and optionally its keys.
    pub struct LeaseTimeToLiveRequest {
        id: i64 = 1 "ID",
        keys: bool = 2,
    }

    pub struct LeaseTimeToLiveResponse {
        header: Option<ResponseHeader> = 1,
        id: i64 = 2 "ID",
        ttl: i64 = 3 "TTL",
        granted_ttl: i64 = 4 "grantedTTL",
        keys: Vec<Bytes> = 5,
    }

    /// Lists all leases.
    pub struct LeaseLeasesRequest {}

    pub struct LeaseStatus {
        id: i64 = 1 "ID",
    }

    pub struct LeaseLeasesResponse {
        header: Option<ResponseHeader> = 1,
        leases: Vec<LeaseStatus> = 2,
    }
}
