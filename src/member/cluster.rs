//! The part of a member that devices, services, DNS, MQTT and pigpio may use: keys, leases, and who is in the cluster.

use std::{collections::BTreeMap, time::Duration};

use super::{
    Member, OwnLease, WatchId, WatchStream, changes_after,
    engine::core::Core,
    requests::{hidden_keys::txn_of, names::names},
};
use crate::{
    rpc::{Condition, conditions::Code},
    store::RevRecord,
    types::{Command, Error, KeyRange, LeaseId, NodeId, Revision, TxnOp, TxnRequest},
};

/// The only watch on a stream of `Cluster::follow`.
const FOLLOWED: WatchId = WatchId(0);

/// Methods that only forward a call are documented on [`Member`].
#[derive(Clone)]
pub struct Cluster(Member);

/// The outcome of a transaction.
#[derive(Clone, Copy, Debug)]
pub struct Committed {
    pub revision: Revision,
    pub succeeded: bool,
}

impl Cluster {
    pub fn new(member: &Member) -> Cluster {
        Cluster(member.clone())
    }

    pub fn id(&self) -> NodeId {
        self.0.id()
    }

    /// Grows with each start of this member.
    pub fn start_number(&self) -> u64 {
        self.0.engine.identity.starts.last().number
    }

    pub fn name(&self) -> String {
        self.0.name()
    }

    /// The host's name, if the board has kept an older one: see `startup::board_name`.
    pub fn host_alias(&self) -> Option<String> {
        let before = self.0.engine.written(|identity| identity.host_name.clone())?;
        self.0.engine.options.host_name.clone().filter(|now| *now != before)
    }

    /// The name under which the cluster may still have the keys of this board's devices, because they have not been moved since the
    /// board got its present name. It survives restarts until `forget_former_name`.
    pub fn former_name(&self) -> Option<String> {
        self.0.engine.written(|identity| identity.former_name.clone())
    }

    /// Call this once the cluster has the keys of this board's devices under its present name.
    pub fn forget_former_name(&self) {
        if self.former_name().is_some()
            && let Err(error) = self.0.engine.rewrite(|identity| identity.former_name = None)
        {
            log::warn!(
                "this board still remembers its former name, and looks for keys under it at the next start: {error}"
            );
        }
    }

    pub fn named_members(&self) -> BTreeMap<NodeId, String> {
        self.0.named_members()
    }

    /// Waits until there are other members or names than these. It looks at ticks only.
    pub async fn members_change(&self, known: &BTreeMap<NodeId, String>) {
        let is_news = |core: &mut Core| !names(core).eq(known.iter().map(|(id, name)| (*id, name.as_str())));
        self.0.engine.until_seen_at_a_tick(is_news).await;
    }

    /// The name and the peer URLs of each member.
    pub async fn peer_urls(&self) -> Result<Vec<(String, Vec<String>)>, Error> {
        Ok(self.0.members(false).await?.into_iter().map(|member| (member.name, member.peer_urls)).collect())
    }

    /// Waits until the presence of a leader differs from `had`.
    pub async fn leader_change(&self, had: bool) {
        self.0.engine.until(|core| core.leader().is_some() != had).await;
    }

    pub fn is_current(&self) -> bool {
        self.0.is_current()
    }

    /// Waits until `is_current` returns `wanted`.
    pub async fn until_current(&self, wanted: bool) {
        self.0.engine.until(|core| core.is_current() == wanted).await;
    }

    pub fn report(&self, condition: Condition) {
        self.0.report(condition);
    }

    pub fn warn(&self, condition: Condition) {
        self.0.warn(condition);
    }

    pub fn clear(&self, code: Code) {
        self.0.clear(code);
    }

    pub async fn read_hidden(&self, range: KeyRange) -> Result<Vec<RevRecord>, Error> {
        self.0.read_hidden(range).await
    }

    /// Applies the operations atomically. They may change keys that are hidden from clients.
    pub async fn write_hidden(&self, operations: Vec<TxnOp>) -> Result<(), Error> {
        self.0.change(Vec::new(), operations).await.map(drop)
    }

    pub async fn replayed(&self) {
        self.0.replayed().await;
    }

    pub async fn read_barrier(&self) -> Result<(), Error> {
        self.0.read_barrier().await
    }

    pub async fn read_here(&self, range: KeyRange) -> Result<(Vec<RevRecord>, Revision), Error> {
        self.0.read_here(range).await
    }

    pub async fn read_matching(
        &self,
        range: KeyRange,
        revision: Revision,
        matches: impl Fn(&[u8]) -> bool,
    ) -> Result<(Vec<RevRecord>, Revision), Error> {
        self.0.read_matching(range, revision, matches).await
    }

    /// Like `read_here`, with a stream of all later changes.
    pub async fn follow(&self, range: KeyRange) -> Result<(Vec<RevRecord>, WatchStream), Error> {
        let (rows, revision) = self.read_here(range.clone()).await?;
        Ok((rows, self.watch_after(range, revision)?))
    }

    /// A stream of the changes after this revision.
    pub fn watch_after(&self, range: KeyRange, revision: Revision) -> Result<WatchStream, Error> {
        let mut stream = self.0.watch_stream();
        stream.create(FOLLOWED, changes_after(range, revision))?;
        Ok(stream)
    }

    /// Returns once the transaction is durable and applied. After `Error::Timeout`, it may still take effect.
    pub async fn txn(&self, request: TxnRequest) -> Result<Committed, Error> {
        let txn = txn_of(self.0.propose(Command::Txn(request)).await?.outcome);
        Ok(Committed { revision: txn.revision, succeeded: txn.succeeded })
    }

    /// Renews a lease, or grants a new one.
    pub async fn keep_lease(&self, lease: Option<LeaseId>, ttl: Duration) -> Result<LeaseId, Error> {
        match lease {
            Some(id) => self.0.lease_keep_alive(id).await?.map(|_| id).ok_or(Error::LeaseNotFound),
            None => Ok(self.0.lease_grant(LeaseId::NONE, ttl.as_secs() as i64).await?.0),
        }
    }

    pub fn own_lease(&self, ttl: Duration) -> OwnLease {
        OwnLease::new(self.clone(), ttl)
    }
}
