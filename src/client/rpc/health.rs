//! Messages of the standard gRPC health service, `grpc.health.v1`. It has no JSON form in etcd.
//!
//! Macros generate the routes and the JSON and protobuf codecs:
//!
//! - `calls!`: `"HTTP path" = Kind SERVICE.GrpcMethod: Request => Response`. The path is empty for
//!   a call that exists only in gRPC. A call under `streams:` has many responses.
//! - `message!`: `field: Type = protobuf number`.

use super::ServingStatus;

calls! {
    "" = Read HEALTH.Check: HealthCheckRequest => HealthCheckResponse;
}

calls! { streams:
    "" = ServerStream HEALTH.Watch: HealthCheckRequest => HealthCheckResponse;
}

message! { exhaustive:
    pub struct HealthCheckRequest {
        service: String = 1,
    }

    pub struct HealthCheckResponse {
        status: ServingStatus = 1,
    }
}
