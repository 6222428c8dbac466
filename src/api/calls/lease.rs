//! RPC handlers for etcd's lease service: grant, revoke, keep-alive, time to live and list.
//!
//! The server checks a handler's `needs`, the permissions for the request, before it serves the
//! request. `Need::Mutate` is the permission to change something other than a key. A call that
//! affects when a lease's keys are deleted also needs write permission for those keys.
//!
//! Those rules are for access tokens. `for_users` gives etcd's rule for users with passwords, where
//! it differs.

use futures_lite::future;
use solder_base::types::{Error, KeyRange, LeaseId, limits};
use solder_client::rpc;

use super::{
    Api, ApiError, ApiResult, Caller, HandlerResult, LeaseAccess, Need, Needs, StreamHandler,
    StreamingCall, UnaryHandler, UserRule,
};
use crate::codec::Deadline;

impl UnaryHandler for rpc::LeaseGrantRequest {
    fn needs(&self) -> Needs {
        // `using_quota` rejects restricted access tokens once the store is close to its quota.
        Needs::of(Need::Mutate).using_quota()
    }

    async fn serve(self, api: &Api, _: &Caller) -> HandlerResult<rpc::LeaseGrantResponse> {
        if self.ttl > limits::LEASE_TTL_MAX_S {
            return Err(Error::LeaseTtlTooLarge.into());
        }

        let granted = api.member.leases().grant(LeaseId(self.id), self.ttl).await;
        let (id, ttl) = granted.map_err(ApiError::from_write)?;

        Ok(rpc::LeaseGrantResponse {
            header: Some(api.header()),
            id: id.0,
            ttl,
            error: String::new(),
        })
    }
}

impl UnaryHandler for rpc::LeaseRevokeRequest {
    fn needs(&self) -> Needs {
        Needs::of(Need::Mutate).with_lease(self.id, LeaseAccess::Write)
    }

    async fn serve(self, api: &Api, _: &Caller) -> HandlerResult<rpc::LeaseRevokeResponse> {
        api.member.leases().revoke(LeaseId(self.id)).await.map_err(ApiError::from_write)?;
        Ok(rpc::LeaseRevokeResponse { header: Some(api.header()) })
    }
}

impl UnaryHandler for rpc::LeaseTimeToLiveRequest {
    fn needs(&self) -> Needs {
        let needs = Needs::of(Need::Authenticated);
        if self.keys { needs.with_lease(self.id, LeaseAccess::Read) } else { needs }
    }

    /// The remaining time of an unknown lease is -1.
    async fn serve(self, api: &Api, _: &Caller) -> HandlerResult<rpc::LeaseTimeToLiveResponse> {
        let found = api.member.leases().time_to_live(LeaseId(self.id), self.keys).await?;

        let mut response = rpc::LeaseTimeToLiveResponse {
            header: Some(api.header()),
            id: self.id,
            ttl: -1,
            granted_ttl: 0,
            keys: Vec::new(),
        };
        if let Some(lease) = found {
            response.ttl = lease.ttl_s;
            response.granted_ttl = lease.granted_ttl_s;
            response.keys = lease.keys;
        }
        Ok(response)
    }
}

impl UnaryHandler for rpc::LeaseLeasesRequest {
    fn needs(&self) -> Needs {
        Needs::of(Need::Read(KeyRange::all())).for_users(UserRule::EveryLease)
    }

    async fn serve(self, api: &Api, _: &Caller) -> HandlerResult<rpc::LeaseLeasesResponse> {
        let ids = api.member.leases().list().await?;
        let leases = ids.into_iter().map(|id| rpc::LeaseStatus { id: id.0 }).collect();
        Ok(rpc::LeaseLeasesResponse { header: Some(api.header()), leases })
    }
}

impl StreamHandler for rpc::LeaseKeepAliveRequest {
    fn needs(&self) -> Needs {
        Needs::of(Need::Mutate).with_lease(self.id, LeaseAccess::Write)
    }

    /// Sends one response for each request, in order, and ends the stream after the last request.
    async fn serve(api: &Api, caller: &Caller, call: &mut StreamingCall<'_, '_>) -> HandlerResult {
        let mut is_first = true;
        loop {
            while let Some(request) = call.next_request() {
                let request = match request {
                    Ok(request) => request,
                    Err(error) if is_first => return Err(error.into()),
                    // As in etcd, an invalid request after a valid one ends the stream.
                    Err(_) => return Ok(call.finish().await?),
                };
                is_first = false;

                let renewal = renew(api, caller, request);
                let response = future::or(renewal, no_leader(api, call.deadline)).await;
                call.respond(response.map_err(|error| api.explain(error))?).await?;
            }

            let has_more = call.receive_more().await?;
            if !has_more {
                return Ok(call.finish().await?);
            }
        }
    }
}

/// Fails a waiting renewal if its client requires a leader and none is elected in time. This
/// happens sooner than for an idle stream, because the lease is running out.
async fn no_leader(api: &Api, deadline: Deadline) -> ApiResult<rpc::LeaseKeepAliveResponse> {
    if !deadline.requires_leader {
        return future::pending().await;
    }

    api.member.health().wait_election_overdue().await;
    Err(Error::NoLeader.into())
}

async fn renew(
    api: &Api,
    caller: &Caller,
    request: rpc::LeaseKeepAliveRequest,
) -> ApiResult<rpc::LeaseKeepAliveResponse> {
    api.authorize_with(caller, || request.needs()).await.map_err(ApiError::without_explanation)?;

    // A TTL of 0 tells the client that the lease does not exist.
    let ttl = api.member.leases().keep_alive(LeaseId(request.id)).await?.unwrap_or(0);
    Ok(rpc::LeaseKeepAliveResponse { header: Some(api.header()), id: request.id, ttl })
}
