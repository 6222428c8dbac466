//! Builds a transaction.

use super::kv::{put_request, write_error};
use super::{Client, Error, Lease, Lock, equal};
use crate::rpc::{
    CompareOperand, CompareTarget, DeleteRangeRequest, PutRequest, RequestOp, TxnRequest,
};

/// Writes that take effect together, and only if all conditions hold.
/// [`Kv::transaction`](super::Kv::transaction) creates it.
///
/// It can change each key once. By default, a cluster allows 128 conditions and 128 writes.
///
/// ```no_run
/// # async fn example(client: solder_client::Client) -> Result<(), solder_client::Error> {
/// let kv = client.kv();
/// if let Some(job) = kv.get("jobs/waiting/7").await? {
///     let moving = kv
///         .transaction()
///         .if_revision(job.key(), job.revision())
///         .delete(job.key())
///         .put("jobs/running/7", job.value());
///
///     if moving.commit().await?.is_none() {
///         println!("another program was faster");
///     }
/// }
/// # Ok(()) }
/// ```
#[derive(Clone, Debug)]
#[must_use = "nothing is written until `commit` is called"]
pub struct Transaction {
    client: Client,
    request: TxnRequest,
}

impl Transaction {
    pub(super) fn new(client: Client) -> Transaction {
        Transaction { client, request: TxnRequest::default() }
    }

    /// Requires that the key does not exist.
    pub fn if_absent(self, key: impl AsRef<[u8]>) -> Transaction {
        self.require(key, CompareTarget::Create, CompareOperand::CreateRevision(0))
    }

    /// Requires that the key exists, and has this value.
    pub fn if_value(self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Transaction {
        self.require(key, CompareTarget::Value, CompareOperand::Value(value.as_ref().into()))
    }

    /// Requires that the key has this [revision](super::Entry::revision). Revision 0 means that the
    /// key does not exist.
    pub fn if_revision(self, key: impl AsRef<[u8]>, revision: i64) -> Transaction {
        self.require(key, CompareTarget::Mod, CompareOperand::ModRevision(revision))
    }

    /// Requires that `lock` is still held.
    pub fn if_locked(self, lock: &Lock) -> Transaction {
        let created = CompareOperand::CreateRevision(lock.revision());
        self.require(lock.key(), CompareTarget::Create, created).require(
            lock.key(),
            CompareTarget::Lease,
            CompareOperand::Lease(lock.lease()),
        )
    }

    /// Writes a key.
    pub fn put(self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Transaction {
        self.add(RequestOp::Put(put_request(key, value)))
    }

    /// Writes a key that is deleted when `lease` ends.
    pub fn put_with_lease(
        self,
        key: impl AsRef<[u8]>,
        value: impl AsRef<[u8]>,
        lease: &Lease,
    ) -> Transaction {
        self.add(RequestOp::Put(PutRequest { lease: lease.id(), ..put_request(key, value) }))
    }

    /// Deletes a key, if it exists.
    pub fn delete(self, key: impl AsRef<[u8]>) -> Transaction {
        let request = DeleteRangeRequest { key: key.as_ref().into(), ..Default::default() };
        self.add(RequestOp::DeleteRange(request))
    }

    /// Sends the transaction. Returns the revision of the written keys, or `None` if a condition
    /// did not hold, so that nothing was changed.
    pub async fn commit(self) -> Result<Option<i64>, Error> {
        let response = self.client.call_retrying(&self.request).await.map_err(write_error)?;
        Ok(response.succeeded.then(|| response.header.unwrap_or_default().revision))
    }

    fn require(
        mut self,
        key: impl AsRef<[u8]>,
        target: CompareTarget,
        operand: CompareOperand,
    ) -> Transaction {
        self.request.compare.push(equal(&key.as_ref().into(), target, operand));
        self
    }

    fn add(mut self, write: RequestOp) -> Transaction {
        self.request.success.push(write);
        self
    }
}
