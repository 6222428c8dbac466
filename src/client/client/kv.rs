//! Reads and writes keys without building requests.

use solder_common::types::KeyRange;

use super::error::Result;
use super::{Client, ClientError, Entry, Error, Follow, Lease, Lock, RangeCursor, equal};
use crate::rpc::{
    Compare, CompareOperand, CompareTarget, DeleteRangeRequest, Kind, PutRequest, RangeRequest,
    RequestOp, TxnRequest,
};

/// How often a paged read starts if its revision keeps being compacted.
const PREFIX_ATTEMPTS_MAX: u32 = 3;

/// The keys of a cluster. [`Client::kv`] returns it.
///
/// Keys and values can be `&str`, `String` or bytes. A read returns the latest value, whichever
/// board responds. [Outages](crate#outages) describes which calls are retried.
#[derive(Clone, Debug)]
pub struct Kv {
    client: Client,
}

impl Client {
    /// Reads, writes and follows keys.
    pub fn kv(&self) -> Kv {
        Kv { client: self.clone() }
    }
}

impl Kv {
    /// Reads a key. Returns `None` if it does not exist.
    pub async fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<Entry>, Error> {
        let request = RangeRequest { key: key.as_ref().into(), ..RangeRequest::default() };
        let mut response = self.client.call_retrying(&request).await?;
        Ok(response.kvs.pop().map(Entry))
    }

    /// Reads all keys that start with `prefix`, sorted by key, as they were at one moment.
    pub async fn get_prefix(&self, prefix: impl AsRef<[u8]>) -> Result<Vec<Entry>, Error> {
        let KeyRange { key, range_end } = KeyRange::prefix(prefix.as_ref());
        let request = RangeRequest { key, range_end, ..RangeRequest::default() };

        let mut attempts = 1;
        loop {
            match self.client.retrying(Kind::Read, || self.read_pages(request.clone())).await {
                Err(ClientError::Refused { code: ClientError::OUT_OF_RANGE, .. })
                    if attempts < PREFIX_ATTEMPTS_MAX =>
                {
                    attempts += 1;
                }
                result => return Ok(result?),
            }
        }
    }

    async fn read_pages(&self, request: RangeRequest) -> Result<Vec<Entry>> {
        let mut cursor = RangeCursor::new(&self.client, request);
        let mut entries = Vec::new();
        while let Some(kv) = cursor.next().await? {
            entries.push(Entry(kv));
        }
        Ok(entries)
    }

    /// Writes a key.
    pub async fn put(&self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Result<(), Error> {
        self.client.call_retrying(&put_request(key, value)).await?;
        Ok(())
    }

    /// Writes a key that is deleted when `lease` ends.
    pub async fn put_with_lease(
        &self,
        key: impl AsRef<[u8]>,
        value: impl AsRef<[u8]>,
        lease: &Lease,
    ) -> Result<(), Error> {
        let request = PutRequest { lease: lease.id(), ..put_request(key, value) };
        match self.client.call_retrying(&request).await {
            Ok(_) => Ok(()),
            Err(ClientError::Refused { code: ClientError::NOT_FOUND, .. }) => Err(Error::LeaseLost),
            Err(error) => Err(error.into()),
        }
    }

    /// Writes a key only if it does not exist. Returns whether it was written.
    pub async fn put_if_absent(
        &self,
        key: impl AsRef<[u8]>,
        value: impl AsRef<[u8]>,
    ) -> Result<bool, Error> {
        let put = put_request(key, value);
        let is_absent = equal(&put.key, CompareTarget::Create, CompareOperand::CreateRevision(0));
        self.put_if(is_absent, put).await
    }

    /// Writes a key only if it exists and has the value `expected`. Returns whether it was written.
    pub async fn compare_and_swap(
        &self,
        key: impl AsRef<[u8]>,
        expected: impl AsRef<[u8]>,
        value: impl AsRef<[u8]>,
    ) -> Result<bool, Error> {
        let put = put_request(key, value);
        let expected = CompareOperand::Value(expected.as_ref().into());
        self.put_if(equal(&put.key, CompareTarget::Value, expected), put).await
    }

    /// Writes a key only if the cluster confirms that `lock` is still held. Otherwise fails with
    /// [`Error::LockLost`].
    pub async fn put_if_locked(
        &self,
        key: impl AsRef<[u8]>,
        value: impl AsRef<[u8]>,
        lock: &Lock,
    ) -> Result<(), Error> {
        let created = CompareOperand::CreateRevision(lock.revision());
        let is_held = equal(&lock.key().into(), CompareTarget::Create, created);
        let was_written = self.put_if(is_held, put_request(key, value)).await?;
        if was_written { Ok(()) } else { Err(Error::LockLost) }
    }

    async fn put_if(&self, condition: Compare, put: PutRequest) -> Result<bool, Error> {
        let request = TxnRequest {
            compare: vec![condition],
            success: vec![RequestOp::Put(put)],
            failure: Vec::new(),
        };
        Ok(self.client.call_retrying(&request).await?.succeeded)
    }

    /// Deletes a key. Returns whether it existed.
    pub async fn delete(&self, key: impl AsRef<[u8]>) -> Result<bool, Error> {
        let request = DeleteRangeRequest { key: key.as_ref().into(), ..Default::default() };
        Ok(self.client.call_retrying(&request).await?.deleted > 0)
    }

    /// Follows a key: its current value, if it exists, and then each change.
    pub fn follow(&self, key: impl AsRef<[u8]>) -> Follow {
        Follow::new(&self.client, KeyRange::single(key.as_ref()))
    }

    /// Follows all keys that start with `prefix`: their current values, and then each change.
    pub fn follow_prefix(&self, prefix: impl AsRef<[u8]>) -> Follow {
        Follow::new(&self.client, KeyRange::prefix(prefix.as_ref()))
    }
}

fn put_request(key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> PutRequest {
    PutRequest { key: key.as_ref().into(), value: value.as_ref().into(), ..PutRequest::default() }
}
