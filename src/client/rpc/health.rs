//! Messages of the standard gRPC health service, `grpc.health.v1`. It has no JSON form in etcd.

use super::ServingStatus;

calls! {
    "" = Read HEALTH.Check: HealthCheckRequest => HealthCheckResponse;
}

calls! { streams:
    "" = ServerStream HEALTH.Watch: HealthCheckRequest => HealthCheckResponse;
}

message! {
    pub struct HealthCheckRequest {
        service: String = 1,
    }

    pub struct HealthCheckResponse {
        status: ServingStatus = 1,
    }
}
