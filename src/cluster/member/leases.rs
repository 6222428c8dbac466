//! Lease requests from clients. They do not see the leases of *hidden keys*, which are Solder's own
//! keys under `/_solder/`.

use solder_base::types::{Bytes, Command, Error, LeaseId, Outcome, is_private};

use super::Member;

/// The number of keys to read per store query.
const KEYS_PER_QUERY: usize = 1000;

/// The response to a request for a lease's remaining lifetime.
pub struct TimeToLive {
    /// Whole seconds left.
    pub ttl_s: i64,
    pub granted_ttl_s: i64,
    /// The lease's keys in sorted order, if they were requested.
    pub keys: Vec<Bytes>,
}

/// Lease requests.
#[derive(Clone, Copy)]
pub struct LeaseHandle<'a> {
    pub(super) member: &'a Member,
}

impl LeaseHandle<'_> {
    /// Grants a lease, with a random id if `id` is 0. Returns the id and the granted TTL.
    pub async fn grant(self, id: LeaseId, ttl_s: i64) -> Result<(LeaseId, i64), Error> {
        let ttl_s = self.member.engine.granted_ttl_s(ttl_s);
        let is_random = id.is_none();

        loop {
            let id = if is_random { LeaseId(fastrand::i64(1..)) } else { id };
            let command = Command::LeaseGrant { id, ttl_s };
            let applied = match self.member.propose_as_client(&command).await {
                Ok(applied) => applied,
                Err(Error::LeaseExists) if is_random => continue,
                Err(error) => return Err(error),
            };

            match applied.outcome {
                Outcome::LeaseGranted { id, ttl_s, .. } => return Ok((id, ttl_s)),
                outcome => unreachable!("a grant led to {outcome:?}"),
            }
        }
    }

    /// Revokes a lease. Like the public methods below, it treats leases of hidden keys as
    /// nonexistent.
    pub async fn revoke(self, id: LeaseId) -> Result<(), Error> {
        self.member.check_lease(id).await?;
        self.member.propose_as_client(&Command::LeaseRevoke { id, only_in: None }).await?;
        Ok(())
    }

    /// Renews a lease. Returns the granted TTL, or `None` if the lease does not exist.
    pub async fn keep_alive(self, id: LeaseId) -> Result<Option<i64>, Error> {
        if self.member.is_hidden_lease(id).await? {
            return Ok(None);
        }
        self.member.engine.renew_lease(id).await
    }

    /// Returns `None` if the lease does not exist.
    pub async fn time_to_live(
        self,
        id: LeaseId,
        with_keys: bool,
    ) -> Result<Option<TimeToLive>, Error> {
        if self.member.is_hidden_lease(id).await? {
            return Ok(None);
        }
        let Some((ttl_s, granted_ttl_s)) = self.member.engine.lease_time_left(id).await? else {
            return Ok(None);
        };

        // The leader reads the keys from its own store. Any other member first waits until it is up
        // to date.
        let serializable = self.member.engine.is_leader();
        let keys = if with_keys { self.read_keys(id, serializable).await? } else { Vec::new() };
        Ok(Some(TimeToLive { ttl_s, granted_ttl_s, keys }))
    }

    /// The first key of a lease that matches. Only one page of keys is in memory at a time. If
    /// `serializable` is set, this is a local read that needs no quorum.
    pub async fn find_key(
        self,
        id: LeaseId,
        serializable: bool,
        matches: &dyn Fn(&Bytes) -> bool,
    ) -> Result<Option<Bytes>, Error> {
        if !serializable {
            self.member.read_barrier().await?;
        }

        let mut after = None;
        loop {
            let mut page = self.read_key_page(id, after).await?;
            let found = page.iter().find(|key| !is_private(key) && matches(key));
            if found.is_some() || page.len() < KEYS_PER_QUERY {
                return Ok(found.cloned());
            }
            after = page.pop();
        }
    }

    /// All leases that this member knows. As in etcd, this needs no quorum.
    pub async fn list(self) -> Result<Vec<LeaseId>, Error> {
        // Read the ids first, so that the lease of a concurrently written hidden key is not
        // mistaken for a client's.
        let all = self.member.engine.lease_ids();
        let hidden = self.member.hidden_leases().await?;
        Ok(all.into_iter().filter(|id| !hidden.contains(id)).collect())
    }

    async fn read_keys(self, id: LeaseId, serializable: bool) -> Result<Vec<Bytes>, Error> {
        if !serializable {
            self.member.read_barrier().await?;
        }

        let mut keys: Vec<Bytes> = Vec::new();
        loop {
            let page = self.read_key_page(id, keys.last().cloned()).await?;
            let is_last_page = page.len() < KEYS_PER_QUERY;
            keys.extend(page);
            if is_last_page {
                break;
            }
        }

        keys.retain(|key| !is_private(key));
        Ok(keys)
    }

    /// Reads up to `KEYS_PER_QUERY` keys of a lease that sort after `after`.
    async fn read_key_page(self, id: LeaseId, after: Option<Bytes>) -> Result<Vec<Bytes>, Error> {
        let query = self.member.engine.query(move |store_thread| {
            Ok(store_thread.store().lease_keys(id, after.as_deref(), KEYS_PER_QUERY)?)
        });
        query.await
    }
}
