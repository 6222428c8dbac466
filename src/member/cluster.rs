//! The part of a member that devices, services, DNS, MQTT and pigpio may use: keys, leases, and who is in the cluster.

use std::{collections::BTreeMap, time::Duration};

use super::{Applied, Member, OwnLease, WatchStream};
use crate::{
    rpc::{Condition, conditions::Code},
    store::RevRecord,
    types::{Command, Error, KeyRange, LeaseId, NodeId, Outcome, Revision, TxnOp, TxnRequest},
};

/// Each method is documented on [`Member`].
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

    pub fn host_alias(&self) -> Option<String> {
        self.0.host_alias()
    }

    pub fn former_name(&self) -> Option<String> {
        self.0.former_name()
    }

    pub fn forget_former_name(&self) {
        self.0.forget_former_name();
    }

    pub fn named_members(&self) -> BTreeMap<NodeId, String> {
        self.0.named_members()
    }

    pub async fn members_change(&self, known: &BTreeMap<NodeId, String>) {
        self.0.members_change(known).await;
    }

    /// The name and the peer URLs of each member.
    pub async fn peer_urls(&self) -> Result<Vec<(String, Vec<String>)>, Error> {
        Ok(self.0.members(false).await?.into_iter().map(|member| (member.name, member.peer_urls)).collect())
    }

    pub async fn leader_change(&self, had: bool) {
        self.0.leader_change(had).await;
    }

    pub fn is_current(&self) -> bool {
        self.0.is_current()
    }

    pub async fn until_current(&self, wanted: bool) {
        self.0.until_current(wanted).await;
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

    pub async fn follow(&self, range: KeyRange) -> Result<(Vec<RevRecord>, WatchStream), Error> {
        self.0.follow(range).await
    }

    pub fn watch_after(&self, range: KeyRange, revision: Revision) -> Result<WatchStream, Error> {
        self.0.watch_after(range, revision)
    }

    /// Returns once the transaction is durable and applied. After `Error::Timeout`, it may still take effect.
    pub async fn txn(&self, request: TxnRequest) -> Result<Committed, Error> {
        match self.0.propose(Command::Txn(request)).await? {
            Applied { outcome: Outcome::Txn(txn), .. } => {
                Ok(Committed { revision: txn.revision, succeeded: txn.succeeded })
            }
            Applied { outcome, .. } => panic!("a transaction led to {outcome:?}"),
        }
    }

    /// Renews a lease, or grants a new one.
    pub async fn keep_lease(&self, lease: Option<LeaseId>, ttl: Duration) -> Result<LeaseId, Error> {
        self.0.keep_lease(lease, ttl).await
    }

    pub fn own_lease(&self, ttl: Duration) -> OwnLease {
        OwnLease::new(self.0.clone(), ttl)
    }
}
