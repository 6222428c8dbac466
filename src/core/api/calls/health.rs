//! The standard gRPC health service, for load balancers and probes. As in etcd, a server that
//! responds counts as healthy. `/readyz` runs more thorough checks.

use solder_client::rpc::{HealthCheckRequest, HealthCheckResponse, ServingStatus};

use super::{
    Api, ApiError, Caller, Code, HandlerResult, Need, Needs, StreamHandler, StreamingCall,
    UnaryHandler, UserRule,
};

/// The empty service name means the whole server. No other name is known.
fn status(request: &HealthCheckRequest) -> ServingStatus {
    if request.service.is_empty() { ServingStatus::Serving } else { ServingStatus::ServiceUnknown }
}

impl UnaryHandler for HealthCheckRequest {
    fn needs(&self) -> Needs {
        Needs::of(Need::Authenticated).for_users(UserRule::NoLogin)
    }

    async fn serve(self, _: &Api, _: &Caller) -> HandlerResult<HealthCheckResponse> {
        match status(&self) {
            ServingStatus::ServiceUnknown => {
                Err(ApiError::new(Code::NotFound, "unknown service").into())
            }
            status => Ok(HealthCheckResponse { status }),
        }
    }
}

impl StreamHandler for HealthCheckRequest {
    fn needs(&self) -> Needs {
        UnaryHandler::needs(self)
    }

    /// Sends the status once, because it never changes while the server responds.
    async fn serve(_: &Api, _: &Caller, call: &mut StreamingCall<'_, '_>) -> HandlerResult {
        let status = status(&call.single_request().await?);
        call.respond(HealthCheckResponse { status }).await?;

        // Keep the stream open until the client disconnects or the server stops.
        while call.receive().await? {}
        Ok(call.finish().await?)
    }
}
