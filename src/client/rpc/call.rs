//! Describes each API call for both client and server: its HTTP path, its gRPC name, and its
//! response type.

use super::{Message, Value};

/// A request with one response.
pub trait Call: Message + Value {
    type Response: Message + Value;
    const TARGET: Target;
}

/// A request that opens a stream of responses.
pub trait StreamCall: Message + Value {
    type Response: Message + Value;
    const TARGET: Target;
}

/// The route and kind of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Target {
    /// The HTTP path in the JSON API. Empty if the call is gRPC only.
    pub path: &'static str,
    /// The gRPC service, such as `etcdserverpb.KV`. `method` is a name within it, such as `Range`.
    pub service: &'static str,
    pub method: &'static str,
    pub kind: Kind,
}

/// Whether a call can be retried, or how it streams.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// The call is safe to retry.
    Read,
    /// The call may have taken effect even if no response arrives.
    Write,
    /// One request, many responses.
    ServerStream,
    /// Many requests, many responses.
    BidiStream,
}

/// The names of etcd's gRPC services. Solder's extensions are added to the service that fits best.
pub mod service {
    pub const KV: &str = "etcdserverpb.KV";
    pub const WATCH: &str = "etcdserverpb.Watch";
    pub const LEASE: &str = "etcdserverpb.Lease";
    pub const CLUSTER: &str = "etcdserverpb.Cluster";
    pub const MAINTENANCE: &str = "etcdserverpb.Maintenance";
    pub const AUTH: &str = "etcdserverpb.Auth";
    pub const LOCK: &str = "v3lockpb.Lock";
    pub const ELECTION: &str = "v3electionpb.Election";
    pub const HEALTH: &str = "grpc.health.v1.Health";
}

/// Declares calls, by implementing `Call` for their request types. Each entry has the HTTP path,
/// the `Kind`, the gRPC service and method, and the request and response types:
///
/// ```text
/// "/v3/kv/range" = Read KV.Range: RangeRequest => RangeResponse;
/// ```
///
/// A list that starts with `streams:` implements `StreamCall` instead.
macro_rules! calls {
    ($(
        $path:literal = $kind:ident $service:ident.$method:ident:
            $Request:ident => $Response:ident;
    )*) => {
        $(calls!(@impl Call $path $kind $service $method $Request $Response);)*
    };

    (streams: $(
        $path:literal = $kind:ident $service:ident.$method:ident:
            $Request:ident => $Response:ident;
    )*) => {
        $(calls!(@impl StreamCall $path $kind $service $method $Request $Response);)*
    };

    (
        @impl $Trait:ident $path:literal $kind:ident $service:ident $method:ident
        $Request:ident $Response:ident
    ) => {
        impl $crate::rpc::$Trait for $Request {
            type Response = $Response;
            const TARGET: $crate::rpc::Target = $crate::rpc::Target {
                path: $path,
                service: $crate::rpc::service::$service,
                method: stringify!($method),
                kind: $crate::rpc::Kind::$kind,
            };
        }
    };
}
