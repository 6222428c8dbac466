//! RPC handlers for etcd's lease service: grant, revoke, time to live and list. Renewals are in
//! `keep_alive`.
//!
//! The server checks a handler's `needs`, the permissions for the request, before it serves the
//! request. `Need::Mutate` is the permission to change something other than a key. A call that
//! affects when a lease's keys are deleted also needs write permission for those keys.
//!
//! Those rules are for access tokens. `for_users` gives etcd's rule for users with passwords, where
//! it differs.

use solder_base::types::{Error, KeyRange, LeaseId, limits};
use solder_client::rpc;

use super::{
    Api, ApiError, Caller, HandlerResult, LeaseAccess, Need, Needs, UnaryHandler, UserRule,
};

impl UnaryHandler for rpc::LeaseGrantRequest {
    fn needs(&self) -> Needs {
        // `using_quota` rejects restricted access tokens once the store is close to its quota.
        Needs::of(Need::Mutate).using_quota()
    }

    async fn serve(self, api: &Api, caller: &Caller) -> HandlerResult<rpc::LeaseGrantResponse> {
        if self.ttl > limits::LEASE_TTL_MAX_S {
            return Err(Error::LeaseTtlTooLarge.into());
        }

        caller.begin_write();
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

    async fn serve(self, api: &Api, caller: &Caller) -> HandlerResult<rpc::LeaseRevokeResponse> {
        caller.begin_write();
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
    async fn serve(
        self,
        api: &Api,
        caller: &Caller,
    ) -> HandlerResult<rpc::LeaseTimeToLiveResponse> {
        let found = api.member.leases().time_to_live(LeaseId(self.id), self.keys).await?;
        // This board may only now have learned of some of the keys.
        api.authorize_with(caller, || self.needs()).await?;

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
