//! Detects that a cluster was restored from a backup or replaced while a watch was disconnected.
//!
//! After a restore, the same revision numbers refer to different changes, so a watch must not
//! resume. The client keeps a fingerprint of the history that it has seen, and compares the cluster
//! with the fingerprint on each new connection.
//!
//! The comparison misses a restore only if the cluster ID is unchanged, the restored cluster has
//! reached the last revision that was seen, and the newest value that was seen is unchanged or
//! compacted.

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};

use solder_client_base::types::Bytes;

use super::error::Result;
use super::{Client, ClientError};
use crate::rpc::{KeyValue, RangeRequest, ResponseHeader};

/// A fingerprint of the history that a client has seen, used to detect a restored or replaced
/// cluster.
#[derive(Clone, Default)]
#[non_exhaustive]
pub struct Seen {
    /// 0 until the first response header has been seen.
    cluster_id: u64,
    /// The highest revision in any response header.
    revision: i64,
    /// The newest value. It reveals a restore even after the revision has caught up.
    sample: Option<Sample>,
}

impl Seen {
    /// Records the header and the values of a response.
    pub fn note<'a>(
        &mut self,
        header: Option<&ResponseHeader>,
        values: impl Iterator<Item = &'a KeyValue>,
    ) {
        if let Some(header) = header
            && header.revision > self.revision
        {
            self.cluster_id = header.cluster_id;
            self.revision = header.revision;
        }

        let sampled_revision = self.sample.as_ref().map_or(0, |sample| sample.mod_revision);
        if let Some(newest) = values.max_by_key(|kv| kv.mod_revision)
            && newest.mod_revision > sampled_revision
        {
            self.sample = Some(Sample::new(newest));
        }
    }

    /// Fails if the cluster's history no longer matches. The reads are linearizable, so a lagging
    /// member is not mistaken for a restore. `readable_key` is any key that the client may read.
    pub(super) async fn verify(&self, client: &Client, readable_key: &Bytes) -> Result<()> {
        if self.cluster_id == 0 {
            return Ok(());
        }

        let request =
            RangeRequest { key: readable_key.clone(), count_only: true, ..RangeRequest::default() };
        let current = client.range(&request).await?.header.unwrap_or_default();
        if current.cluster_id != self.cluster_id {
            let reason =
                format!("its ID changed from {:x} to {:x}", self.cluster_id, current.cluster_id);
            return Err(history_changed(&reason));
        }
        if current.revision < self.revision {
            let reason =
                format!("its revision went back from {} to {}", self.revision, current.revision);
            return Err(history_changed(&reason));
        }

        if let Some(sample) = &self.sample {
            sample.verify(client).await?;
        }
        Ok(())
    }
}

/// Identifies the value that a key had at one revision.
#[derive(Clone, PartialEq)]
struct Sample {
    key: Bytes,
    mod_revision: i64,
    value_hash: u64,
}

impl Sample {
    fn new(kv: &KeyValue) -> Sample {
        Sample {
            key: kv.key.clone(),
            mod_revision: kv.mod_revision,
            value_hash: BuildHasherDefault::<DefaultHasher>::new().hash_one(&kv.value),
        }
    }

    /// Fails if the cluster has a different value, or no value, at the sample's revision.
    async fn verify(&self, client: &Client) -> Result<()> {
        let revision = self.mod_revision;
        let request = RangeRequest { key: self.key.clone(), revision, ..RangeRequest::default() };
        let response = match client.range(&request).await {
            Ok(response) => response,
            // The revision was compacted, so there is nothing to compare.
            Err(ClientError::Refused { code: ClientError::OUT_OF_RANGE, .. }) => return Ok(()),
            Err(error) => return Err(error),
        };

        let is_unchanged = response.kvs.first().is_some_and(|kv| Sample::new(kv) == *self);
        if !is_unchanged {
            return Err(history_changed(&format!("its revision {revision} is different now")));
        }
        Ok(())
    }
}

fn history_changed(reason: &str) -> ClientError {
    let message =
        format!("the watch cannot continue because the cluster was restored or replaced: {reason}");
    ClientError::Refused { code: ClientError::HISTORY_CHANGED, message }
}
