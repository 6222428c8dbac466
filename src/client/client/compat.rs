//! Client methods for programs that were written for version 0.1, and for servers of early 0.2.0 or
//! earlier.

use super::Client;
use super::error::Result;
use crate::rpc::conditions::NO_LEADER;
use crate::rpc::{self, Call, Condition};

/// These methods keep the message types of version 0.1. New fields would break programs that name
/// every field.
#[doc(hidden)]
impl Client {
    pub async fn member_list(
        &self,
        request: &rpc::MemberListRequest,
    ) -> Result<rpc::MemberListResponse> {
        self.call_target(rpc::MemberListRequest::TARGET, request).await
    }

    pub async fn member_remove(
        &self,
        request: &rpc::MemberRemoveRequest,
    ) -> Result<rpc::MemberRemoveResponse> {
        self.call_target(rpc::MemberEndRequest::TARGET, request).await
    }

    pub async fn accesses(&self) -> Result<rpc::AccessListResponse> {
        self.call_target(rpc::AccessListRequest::TARGET, &rpc::AccessListRequest {}).await
    }

    pub async fn access_revoke(
        &self,
        request: &rpc::AccessRevokeRequest,
    ) -> Result<rpc::AccessRevokeResponse> {
        self.call_target(rpc::AccessEndRequest::TARGET, request).await
    }

    /// Derives the conditions from the status. etcd, and Solder up to early 0.2.0, have no call for
    /// conditions.
    pub(super) async fn conditions_from_status(&self) -> Result<Vec<Condition>> {
        let status = self.status().await?;
        let mut conditions: Vec<_> =
            status.notes.iter().map(|note| Condition::from_note(note)).collect();

        let explains_outage = conditions.iter().any(Condition::blocks_writes);
        if status.leader == 0 && !explains_outage {
            conditions.push(NO_LEADER.with(
                "no leader",
                "a majority of the voters must be running and able to reach each other",
            ));
        }
        Ok(conditions)
    }
}
