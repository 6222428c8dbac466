//! The standard gRPC health service, for load balancers and probes. As in etcd, a server that responds counts as
//! healthy. `/readyz` runs more thorough checks.

use solder_client::rpc::{HealthCheckRequest, HealthCheckResponse, ServingStatus};

use super::{Api, Caller, Code, HandlerResult, Lines, Need, Needs, OfUsers, Refusal, Serve, ServeStream};

fn needs() -> Needs {
    Needs::of(Need::Known).for_users(OfUsers::Nothing)
}

/// The empty service name means the whole server. No other name is known.
fn status(request: &HealthCheckRequest) -> ServingStatus {
    if request.service.is_empty() { ServingStatus::Serving } else { ServingStatus::ServiceUnknown }
}

impl Serve for HealthCheckRequest {
    fn needs(&self) -> Needs {
        needs()
    }

    async fn serve(self, _: &Api, _: &Caller) -> HandlerResult<HealthCheckResponse> {
        match status(&self) {
            ServingStatus::ServiceUnknown => Err(Refusal::told(Code::NotFound, "unknown service").into()),
            status => Ok(HealthCheckResponse { status }),
        }
    }
}

impl ServeStream for HealthCheckRequest {
    fn needs(&self) -> Needs {
        needs()
    }

    /// Sends the status once, because it never changes while the server responds.
    async fn serve(_: &Api, _: &Caller, lines: &mut Lines<'_, '_>) -> HandlerResult {
        let request = lines.only_request().await?;
        lines.respond(HealthCheckResponse { status: status(&request) }).await?;
        while lines.receive().await? {}
        Ok(lines.end().await?)
    }
}
