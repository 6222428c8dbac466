//! Solder's own: accesses, by which other machines use the store.

use super::ResponseHeader;
use crate::types::Bytes;

calls! {
    "/v3/cluster/access" = Write CLUSTER.Access: AccessNewRequest => AccessNewResponse;
    "/v3/cluster/access/list" = Read CLUSTER.AccessList: AccessListRequest => AccessListResponse;
    "/v3/cluster/access/revoke" = Write CLUSTER.AccessRevoke: AccessEndRequest => AccessEndResponse;
    "/v3/cluster/access/own" = Read CLUSTER.AccessOwn: AccessOwnRequest => AccessOwnResponse;
}

message! {
    pub struct AccessNewRequest {
        name: String = 1,
        read_only: bool = 2,
        /// Only keys that begin with this. Empty: all.
        prefix: Bytes = 3,
        /// Seconds; 0: it does not expire.
        ttl: i64 = 4 "TTL",
    }

    pub struct AccessNewResponse {
        header: Option<ResponseHeader> = 1,
        /// For `solder login`. It holds the secret.
        url: String = 2,
        /// The lifetime as granted; 0: it does not expire.
        ttl: i64 = 3 "TTL",
        /// Opens the page in a browser. It holds a code that can be used once.
        page: String = 4,
    }

    pub struct AccessListRequest {}

    /// An access that is still valid. The secret is only returned when the access is made.
    pub struct AccessStatus {
        name: String = 1,
        read_only: bool = 2,
        prefix: Bytes = 3,
        /// The remaining seconds; -1: it does not expire.
        ttl: i64 = 4 "TTL",
    }

    pub struct AccessListResponse {
        header: Option<ResponseHeader> = 1,
        accesses: Vec<AccessStatus> = 2,
    }

    pub struct AccessRevokeRequest {
        name: String = 1,
    }

    pub struct AccessRevokeResponse {
        header: Option<ResponseHeader> = 1,
    }

    /// `AccessRevokeRequest` as the route takes it today. A type of its own, because programs name all fields of the older one. The same
    /// holds for the response.
    pub struct AccessEndRequest {
        name: String = 1,
        /// Remove the wires that the response lists.
        wires: bool = 2,
    }

    pub struct AccessEndResponse {
        header: Option<ResponseHeader> = 1,
        /// Wires to outputs that the access could command, whichever client has made them. They go on working, unless the request has
        /// removed them.
        wires: Vec<WireEnds> = 2,
        /// Boards that are offline or out of date. They accept the token until they catch up.
        unaware: Vec<String> = 3,
    }

    /// Two devices, each as `BOARD/NAME`. For a schedule, `input` is `schedule`.
    pub struct WireEnds {
        input: String = 1,
        output: String = 2,
    }

    /// Asks a board for the credential with which commands on it reach the other boards.
    pub struct AccessOwnRequest {}

    pub struct AccessOwnResponse {
        header: Option<ResponseHeader> = 1,
        /// As `AccessNewResponse::url`. Empty: the other boards do not serve clients by https.
        url: String = 2,
    }
}
