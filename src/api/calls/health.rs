//! gRPC's own service for load balancers and probes. As in etcd, a server that answers is healthy; `/readyz` says more.

use super::{Api, Caller, Code, Fault, Lines, Need, Needs, OfUsers, Refusal, Serve, ServeStream};
use crate::rpc::{HealthCheckRequest, HealthCheckResponse, ServingStatus};

fn needs() -> Needs {
    Needs::of(Need::Known).for_users(OfUsers::Nothing)
}

/// The whole server has the empty name, and there is no other.
fn status(request: &HealthCheckRequest) -> ServingStatus {
    if request.service.is_empty() { ServingStatus::Serving } else { ServingStatus::ServiceUnknown }
}

impl Serve for HealthCheckRequest {
    fn needs(&self) -> Needs {
        needs()
    }

    async fn serve(self, _: &Api, _: &Caller) -> Result<HealthCheckResponse, Fault> {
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

    /// The status never changes as long as there is an answer.
    async fn serve(_: &Api, _: &Caller, lines: &mut Lines<'_, '_>) -> Result<(), Fault> {
        let request = lines.only_request().await?;
        lines.respond(HealthCheckResponse { status: status(&request) }).await?;
        while lines.receive().await? {}
        Ok(lines.end().await?)
    }
}
