//! The maintenance calls that need more than `Client::call`.

use super::error::Result;
use super::{Client, ClientError, Stream};
use crate::rpc::conditions::NO_LEADER;
use crate::rpc::{Condition, ConditionsRequest};

impl Client {
    /// Returns the cluster's problems, as far as the first reachable board knows them. With etcd,
    /// the only problem that it reports is a missing leader.
    pub async fn conditions(&self) -> Result<Vec<Condition>> {
        match self.call(&ConditionsRequest {}).await {
            Ok(response) => Ok(response.conditions),
            Err(ClientError::Refused { .. }) => self.conditions_of_etcd().await,
            Err(error) => Err(error),
        }
    }

    async fn conditions_of_etcd(&self) -> Result<Vec<Condition>> {
        if self.status().await?.leader != 0 {
            return Ok(Vec::new());
        }

        let fix = "a majority of the voters must be running and able to reach each other";
        Ok(vec![NO_LEADER.with("no leader", fix)])
    }

    /// Streams a backup as [`SnapshotResponse`](crate::rpc::SnapshotResponse) messages. The last one
    /// holds the SHA-256 of the preceding data.
    pub async fn snapshot(&self) -> Result<Stream> {
        self.snapshot_with_invitations(b"").await
    }
}
