//! RPC handlers for etcd's lease service: grant, revoke, keep-alive, time to live and list.

use futures_lite::future;
use solder_base::{
    signal::returning,
    types::{Error, KeyRange, LeaseId, limits},
};
use solder_client::rpc;

use super::{Api, Caller, Closed, HandlerResult, Lines, Need, Needs, OfUsers, Refusal, Serve, ServeStream};

impl Serve for rpc::LeaseGrantRequest {
    fn needs(&self) -> Needs {
        Needs::of(Need::Change).taking_room()
    }

    async fn serve(self, api: &Api, _: &Caller) -> HandlerResult<rpc::LeaseGrantResponse> {
        if self.ttl > limits::LEASE_TTL_MAX_S {
            return Err(Error::LeaseTtlTooLarge.into());
        }
        let granted = api.member.lease_handle().lease_grant(LeaseId(self.id), self.ttl).await;
        let (id, ttl) = granted.map_err(Refusal::of_write)?;
        Ok(rpc::LeaseGrantResponse { header: Some(api.header()), id: id.0, ttl, error: String::new() })
    }
}

impl Serve for rpc::LeaseRevokeRequest {
    fn needs(&self) -> Needs {
        Needs::of(Need::Change).with_lease(self.id, true)
    }

    async fn serve(self, api: &Api, _: &Caller) -> HandlerResult<rpc::LeaseRevokeResponse> {
        api.member.lease_handle().lease_revoke(LeaseId(self.id)).await.map_err(Refusal::of_write)?;
        Ok(rpc::LeaseRevokeResponse { header: Some(api.header()) })
    }
}

impl Serve for rpc::LeaseTimeToLiveRequest {
    fn needs(&self) -> Needs {
        let needs = Needs::of(Need::Known);
        if self.keys { needs.with_lease(self.id, false) } else { needs }
    }

    /// The remaining time of an unknown lease is -1.
    async fn serve(self, api: &Api, _: &Caller) -> HandlerResult<rpc::LeaseTimeToLiveResponse> {
        let found = api.member.lease_handle().lease_time_to_live(LeaseId(self.id), self.keys).await?;
        let (header, id) = (Some(api.header()), self.id);
        Ok(match found {
            Some(found) => rpc::LeaseTimeToLiveResponse {
                header,
                id,
                ttl: found.ttl_s,
                granted_ttl: found.granted_ttl_s,
                keys: found.keys,
            },
            None => rpc::LeaseTimeToLiveResponse { header, id, ttl: -1, ..Default::default() },
        })
    }
}

impl Serve for rpc::LeaseLeasesRequest {
    fn needs(&self) -> Needs {
        Needs::of(Need::Read(KeyRange::all())).for_users(OfUsers::EveryLease)
    }

    async fn serve(self, api: &Api, _: &Caller) -> HandlerResult<rpc::LeaseLeasesResponse> {
        let leases = api.member.lease_handle().leases().await?;
        let leases = leases.into_iter().map(|id| rpc::LeaseStatus { id: id.0 }).collect();
        Ok(rpc::LeaseLeasesResponse { header: Some(api.header()), leases })
    }
}

impl ServeStream for rpc::LeaseKeepAliveRequest {
    fn needs(&self) -> Needs {
        Needs::of(Need::Change).with_lease(self.id, true).for_users(OfUsers::Login)
    }

    /// One response for each request, in order; ends after the last request.
    async fn serve(api: &Api, caller: &Caller, lines: &mut Lines<'_, '_>) -> HandlerResult {
        let ending = lines.ending;
        let late = returning(ending.timeout(), Err(Closed));
        Ok(future::or(keep_alive(api, caller, lines), late).await?)
    }
}

async fn keep_alive(api: &Api, caller: &Caller, lines: &mut Lines<'_, '_>) -> Result<(), Closed> {
    let mut is_first = true;
    loop {
        while let Some(request) = lines.request() {
            let response = match request {
                Ok(request) => renewed(api, caller, request).await,
                // As in etcd, an invalid request after a valid one ends the stream.
                Err(_) if !is_first => return lines.end().await,
                Err(refusal) => Err(refusal),
            };
            match response {
                Ok(response) => lines.respond(response).await?,
                Err(refusal) => return lines.fail(&api.explain(refusal)).await,
            }
            is_first = false;
        }
        if !lines.receive_more().await? {
            return lines.end().await;
        }
    }
}

async fn renewed(
    api: &Api,
    caller: &Caller,
    request: rpc::LeaseKeepAliveRequest,
) -> Result<rpc::LeaseKeepAliveResponse, Refusal> {
    api.check(caller, || request.needs()).await.map_err(Refusal::plain)?;
    let ttl = api.member.lease_handle().lease_keep_alive(LeaseId(request.id)).await?.unwrap_or(0);
    Ok(rpc::LeaseKeepAliveResponse { header: Some(api.header()), id: request.id, ttl })
}
