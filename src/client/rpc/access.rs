//! Messages for access tokens, with which other machines use the store. These calls are a Solder
//! extension.
//!
//! An *access token* is a named secret that a laptop, phone or program presents.
//!
//! Macros generate the routes and the JSON and protobuf codecs:
//!
//! - `calls!`: `"HTTP path" = Kind SERVICE.GrpcMethod: Request => Response`. A `Read` is safe to
//!   retry, and a `Write` is not.
//! - `message!`: `field: Type = protobuf number`, then the JSON name if it differs.

use solder_client_base::types::Bytes;

use super::ResponseHeader;

calls! {
    "/v3/cluster/access" = Write CLUSTER.Access: AccessNewRequest => AccessNewResponse;
    "/v3/cluster/access/scoped" = Write CLUSTER.AccessScoped:
        AccessScopedRequest => AccessNewResponse;
    "/v3/cluster/access/list" = Read CLUSTER.AccessList: AccessListRequest => AccessListResponse;
    "/v3/cluster/access/revoke" = Write CLUSTER.AccessRevoke:
        AccessRevokeRequest => AccessRevokeResponse;
    "/v3/cluster/access/own" = Read CLUSTER.AccessOwn: AccessOwnRequest => AccessOwnResponse;
}

message! { exhaustive:
    /// Creates an access token.
    pub struct AccessNewRequest {
        name: String = 1,
        read_only: bool = 2,
        /// Limits the token to keys with this prefix. Empty allows all keys.
        prefix: Bytes = 3,
        /// The lifetime in seconds. 0 means that the token never expires.
        ttl: i64 = 4 "TTL",
    }

    /// Creates an access token that has several prefixes, or that switches devices. The token can
    /// do only what the request lists.
    pub struct AccessScopedRequest {
        name: String = 1,
        /// The token may read and write the keys with these prefixes, which are plain text.
        write_prefixes: Vec<String> = 2,
        /// The token may read the keys with these prefixes, which are plain text.
        read_prefixes: Vec<String> = 3,
        /// The token may see devices, switch outputs and change set points. That covers all
        /// devices, unless `write_prefixes` names some as `devices/BOARD/NAME/`. The token can then
        /// only see and switch those.
        switch_devices: bool = 4,
        /// The lifetime in seconds. 0 means that the token never expires.
        ttl: i64 = 5 "TTL",
    }

    pub struct AccessNewResponse {
        header: Option<ResponseHeader> = 1,
        /// The URL for `solder login`. It contains the secret.
        url: String = 2,
        /// The granted lifetime in seconds. 0 means that the token never expires.
        ttl: i64 = 3 "TTL",
        /// A URL that opens the web UI. It contains a one-time code.
        page: String = 4,
    }

    /// Lists the access tokens.
    pub struct AccessListRequest {}

    /// An access token that is still valid. Its secret is returned only when the token is created.
    pub struct AccessStatus {
        name: String = 1,
        /// The token can change nothing.
        read_only: bool = 2,
        /// The token's only prefix. If one prefix cannot express its rights, a description of them.
        prefix: Bytes = 3,
        /// The remaining seconds; -1: it does not expire.
        ttl: i64 = 4 "TTL",
        /// The prefixes that the token may read and write. An empty prefix stands for all keys.
        write_prefixes: Vec<String> = 5,
        /// The prefixes that the token may only read.
        read_prefixes: Vec<String> = 6,
        switch_devices: bool = 7,
        /// The whole lifetime in seconds. 0 if it is unlimited or unknown.
        granted_ttl: i64 = 8 "grantedTTL",
    }

    pub struct AccessListResponse {
        header: Option<ResponseHeader> = 1,
        accesses: Vec<AccessStatus> = 2,
        /// The names of the tokens that were revoked most recently.
        revoked: Vec<String> = 3,
    }

    /// Revokes an access token.
    pub struct AccessRevokeRequest {
        name: String = 1,
        /// Remove the wires that the response lists.
        wires: bool = 2,
    }

    pub struct AccessRevokeResponse {
        header: Option<ResponseHeader> = 1,
        /// The wires to outputs that the token could control, regardless of which client created
        /// them. They keep working unless the request set `wires`.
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
        /// A login URL like `AccessNewResponse::url`. Empty if the other boards do not serve
        /// clients over HTTPS.
        url: String = 2,
    }
}
