//! Disaster recovery: turns the store of a lost cluster into the store of a new single-member
//! cluster.

use solder_base::types::{ClusterId, Membership, NodeId};

use super::{Store, StoreError, Table, format, state};

impl Store {
    /// Makes this the store of `cluster`, with `member` as its only member and no alarms. All other
    /// members are marked as removed. Nothing may be pending. Fails if the store is damaged.
    ///
    /// A positive `bump` is added to the revision, and all older revisions are compacted.
    pub fn force_new_cluster(
        &mut self,
        cluster: ClusterId,
        member: NodeId,
        bump: i64,
    ) -> Result<(), StoreError> {
        assert!(
            !self.has_pending() && self.partial_apply.is_none(),
            "entries behind {} are pending",
            self.flushed()
        );

        self.check_now()?;
        self.remove_orphans()?;

        let mut as_of = self.flushed_as_of().clone();
        let Membership { voters, learners, mut removed } = as_of.state.membership;
        let others: Vec<_> = voters.union(&learners).copied().filter(|id| *id != member).collect();
        removed.extend(&others);

        as_of.state.cluster = cluster;
        as_of.state.membership = Membership { removed, ..Membership::from_voters([member]) };
        as_of.state.alarms.clear();
        if bump > 0 {
            as_of.state.revision.0 = as_of.state.revision.0.saturating_add(bump);
            as_of.state.compacted = as_of.state.revision;
        }

        self.write(&mut |txn| {
            for id in &others {
                txn.delete(Table::Members, &format::member_key(*id))?;
            }
            state::put_as_of(txn, &as_of)
        })?;
        self.load()
    }
}
