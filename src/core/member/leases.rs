//! Lease requests from clients. They do not see the leases of *hidden keys*, which are Solder's own
//! keys under `/_solder/`.

use std::collections::VecDeque;
use std::mem;

use solder_base::types::{Bytes, Command, Error, LeaseId, Outcome, is_private};
use solder_mvcc::store::{Store, StoreError};

use crate::Member;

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
        let ttl_s = self.member.engine.leases().granted_ttl_s(ttl_s);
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
        self.member.check_leases(vec![id]).await?;
        self.member.propose_as_client(&Command::LeaseRevoke { id, only_in: None }).await?;
        Ok(())
    }

    /// Renews a lease. Returns the granted TTL, or `None` if the lease does not exist.
    pub async fn keep_alive(self, id: LeaseId) -> Result<Option<i64>, Error> {
        Ok(self.keep_all_alive(&[id]).await?[0])
    }

    /// Like `keep_alive` for each lease, but the leases share their round trips.
    pub async fn keep_all_alive(self, ids: &[LeaseId]) -> Result<Vec<Option<i64>>, Error> {
        // Replace each hidden lease with an ID that no lease has.
        let hidden = self.member.hidden_among(ids.to_vec()).await?;
        let ids: Vec<LeaseId> =
            ids.iter().map(|id| if hidden.contains(id) { LeaseId::NONE } else { *id }).collect();
        self.member.engine.leases().renew_all(&ids).await
    }

    /// Returns `None` if the lease does not exist.
    pub async fn time_to_live(
        self,
        id: LeaseId,
        with_keys: bool,
    ) -> Result<Option<TimeToLive>, Error> {
        if self.member.hidden_among(vec![id]).await?.contains(&id) {
            return Ok(None);
        }
        let Some((ttl_s, granted_ttl_s)) = self.member.engine.leases().time_left(id).await? else {
            return Ok(None);
        };

        // The leader reads the keys from its own store. Any other member first waits until it is up
        // to date.
        let serializable = self.member.engine.status().is_leader;
        let keys = if with_keys { self.read_keys(id, serializable).await? } else { Vec::new() };
        Ok(Some(TimeToLive { ttl_s, granted_ttl_s, keys }))
    }

    /// The first key of the leases that matches. Only one page of keys is in memory at a time. If
    /// `serializable` is set, this is a local read that needs no quorum.
    pub async fn find_key(
        self,
        ids: Vec<LeaseId>,
        serializable: bool,
        matches: &dyn Fn(&Bytes) -> bool,
    ) -> Result<Option<Bytes>, Error> {
        if !serializable {
            self.member.read_barrier().await?;
        }

        let mut cursor = LeaseKeyCursor::new(ids);
        while let Some(page) = self.read_key_page(&mut cursor).await? {
            if let Some(key) = page.into_iter().find(matches) {
                return Ok(Some(key));
            }
        }
        Ok(None)
    }

    /// Whether the lease exists in this member's copy of the store. This needs no quorum.
    pub fn exists_locally(self, id: LeaseId) -> bool {
        self.member.engine.leases().local_time_to_live(id).is_some()
    }

    /// All leases that this member knows. As in etcd, this needs no quorum.
    pub async fn list(self) -> Result<Vec<LeaseId>, Error> {
        // Read the ids first, so that the lease of a concurrently written hidden key is not
        // mistaken for a client's.
        let all = self.member.engine.leases().ids();
        let hidden = self.member.hidden_leases().await?;
        Ok(all.into_iter().filter(|id| !hidden.contains(id)).collect())
    }

    async fn read_keys(self, id: LeaseId, serializable: bool) -> Result<Vec<Bytes>, Error> {
        if !serializable {
            self.member.read_barrier().await?;
        }

        let mut keys = Vec::new();
        let mut cursor = LeaseKeyCursor::new(vec![id]);
        while let Some(page) = self.read_key_page(&mut cursor).await? {
            keys.extend(page);
        }
        Ok(keys)
    }

    /// Reads the next keys that clients can see. Returns `None` at the end.
    async fn read_key_page(self, cursor: &mut LeaseKeyCursor) -> Result<Option<Vec<Bytes>>, Error> {
        if cursor.leases.is_empty() {
            return Ok(None);
        }

        let mut moved = mem::take(cursor);
        let query = self.member.engine.query(move |store_worker| {
            let page = moved.next_page(store_worker.store())?;
            Ok((moved, page))
        });

        let page;
        (*cursor, page) = query.await?;
        Ok(Some(page))
    }
}

/// A position in the keys of several leases. It moves to the store thread for each page.
#[derive(Default)]
struct LeaseKeyCursor {
    /// The leases that may have further keys.
    leases: VecDeque<LeaseId>,
    /// The last key that was read from the first of these leases.
    after: Option<Bytes>,
}

impl LeaseKeyCursor {
    fn new(leases: Vec<LeaseId>) -> LeaseKeyCursor {
        LeaseKeyCursor { leases: leases.into(), after: None }
    }

    fn next_page(&mut self, store: &Store) -> Result<Vec<Bytes>, StoreError> {
        let mut page = Vec::new();
        // Leases without keys take time too.
        for _ in 0..KEYS_PER_QUERY {
            let Some(&id) = self.leases.front() else { break };
            let after = self.after.take();
            page.extend(store.lease_keys(id, after.as_deref(), KEYS_PER_QUERY - page.len())?);

            if page.len() == KEYS_PER_QUERY {
                self.after = page.last().cloned();
                break;
            }
            self.leases.pop_front();
        }

        page.retain(|key| !is_private(key));
        Ok(page)
    }
}
