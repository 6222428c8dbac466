//! Reads and writes keys without building requests.

use solder_client_base::types::KeyRange;

use super::cursor::Pager;
use super::error::Result;
use super::{Client, ClientError, Entry, Error, Follow, Health, Lease, Lock, Transaction};
use crate::rpc::{DeleteRangeRequest, PutRequest, RangeRequest};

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
        // A board without a leader then rejects a request, so that it can go to another board.
        Kv { client: self.requiring_leader() }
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
            match self.read_pages(request.clone()).await {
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
        let mut pager = Pager::new(request);
        let mut entries = Vec::new();

        while let Some(request) = pager.next_request() {
            let page = match self.client.call_retrying(request).await {
                Err(ClientError::TooLarge { .. }) if pager.shrink() => continue,
                page => page?,
            };
            pager.advance(&page);
            entries.extend(page.kvs.into_iter().map(Entry));
        }
        Ok(entries)
    }

    /// Writes a key.
    pub async fn put(&self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Result<(), Error> {
        self.put_returning_revision(key, value).await.map(drop)
    }

    /// Writes a key, and returns its new [revision](Entry::revision).
    pub async fn put_returning_revision(
        &self,
        key: impl AsRef<[u8]>,
        value: impl AsRef<[u8]>,
    ) -> Result<i64, Error> {
        let response = self.client.call_retrying(&put_request(key, value)).await?;
        Ok(response.header.unwrap_or_default().revision)
    }

    /// Writes a key that is deleted when `lease` ends.
    pub async fn put_with_lease(
        &self,
        key: impl AsRef<[u8]>,
        value: impl AsRef<[u8]>,
        lease: &Lease,
    ) -> Result<(), Error> {
        let request = PutRequest { lease: lease.id(), ..put_request(key, value) };
        self.client.call_retrying(&request).await.map_err(write_error)?;
        Ok(())
    }

    /// Writes a key only if it does not exist. Returns whether it was written.
    pub async fn put_if_absent(
        &self,
        key: impl AsRef<[u8]>,
        value: impl AsRef<[u8]>,
    ) -> Result<bool, Error> {
        let transaction = self.transaction().if_absent(&key).put(key, value);
        Ok(transaction.commit().await?.is_some())
    }

    /// Writes a key only if it exists and has the value `expected`. Returns whether it was written.
    pub async fn compare_and_swap(
        &self,
        key: impl AsRef<[u8]>,
        expected: impl AsRef<[u8]>,
        value: impl AsRef<[u8]>,
    ) -> Result<bool, Error> {
        let transaction = self.transaction().if_value(&key, expected).put(key, value);
        Ok(transaction.commit().await?.is_some())
    }

    /// Writes a key only if it still has this [revision](Entry::revision). Revision 0 means that
    /// the key does not exist. Returns the new revision, or `None` if the key was not written.
    ///
    /// Unlike [`compare_and_swap`](Kv::compare_and_swap), this also notices a key that was changed
    /// and changed back.
    pub async fn put_if_revision(
        &self,
        key: impl AsRef<[u8]>,
        value: impl AsRef<[u8]>,
        revision: i64,
    ) -> Result<Option<i64>, Error> {
        self.transaction().if_revision(&key, revision).put(key, value).commit().await
    }

    /// Writes a key only if the cluster confirms that `lock` is still held. Otherwise fails with
    /// [`Error::LockLost`].
    pub async fn put_if_locked(
        &self,
        key: impl AsRef<[u8]>,
        value: impl AsRef<[u8]>,
        lock: &Lock,
    ) -> Result<(), Error> {
        let revision = self.transaction().if_locked(lock).put(key, value).commit().await?;
        revision.map(drop).ok_or(Error::LockLost)
    }

    /// Starts a transaction, which changes either all of its keys or none.
    pub fn transaction(&self) -> Transaction {
        Transaction::new(self.client.clone())
    }

    /// Deletes a key. Returns whether it existed.
    pub async fn delete(&self, key: impl AsRef<[u8]>) -> Result<bool, Error> {
        Ok(self.delete_range(KeyRange::single(key.as_ref())).await? > 0)
    }

    /// Deletes all keys that start with `prefix`, and returns their number. An empty prefix is
    /// rejected, because it would delete all keys.
    pub async fn delete_prefix(&self, prefix: impl AsRef<[u8]>) -> Result<u64, Error> {
        if prefix.as_ref().is_empty() {
            return Err(Error::Invalid("the prefix is empty. Nothing was deleted".to_owned()));
        }
        self.delete_range(KeyRange::prefix(prefix.as_ref())).await
    }

    async fn delete_range(&self, KeyRange { key, range_end }: KeyRange) -> Result<u64, Error> {
        let request = DeleteRangeRequest { key, range_end, ..DeleteRangeRequest::default() };
        Ok(self.client.call_retrying(&request).await?.deleted.unsigned_abs())
    }

    /// Follows a key: its current value, if it exists, and then each change.
    pub fn follow(&self, key: impl AsRef<[u8]>) -> Follow {
        self.follow_range(KeyRange::single(key.as_ref()))
    }

    /// Follows all keys that start with `prefix`: their current values, and then each change.
    pub fn follow_prefix(&self, prefix: impl AsRef<[u8]>) -> Follow {
        self.follow_range(KeyRange::prefix(prefix.as_ref()))
    }

    fn follow_range(&self, range: KeyRange) -> Follow {
        let health = Health::new(format!("following {}", range.key.escape_ascii()));
        Follow::new(&self.client, range, health)
    }
}

pub(super) fn put_request(key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> PutRequest {
    PutRequest { key: key.as_ref().into(), value: value.as_ref().into(), ..PutRequest::default() }
}

/// The only thing that a write can fail to find is its lease.
pub(super) fn write_error(error: ClientError) -> Error {
    match error {
        ClientError::Refused { code: ClientError::NOT_FOUND, .. } => Error::LeaseLost,
        error => error.into(),
    }
}
