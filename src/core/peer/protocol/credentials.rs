//! The wire format of a member's users, access tokens and invitations. A restore requests them to
//! learn what was revoked after its backup.

use serde::{Deserialize, Serialize};
use solder_base::types::{Bytes, EntryId, LeaseId, Membership, NodeId, Revision};
use solder_mvcc::store::Lease;

/// The credentials in a member's store. `Debug` does not show them.
#[derive(Clone, Default, Serialize, Deserialize, derive_more::Debug)]
#[debug("StoredCredentials({applied})")]
pub struct StoredCredentials {
    /// The last entry that the store has applied.
    pub applied: EntryId,
    /// The store has applied every entry that was in the member's log when the request arrived.
    pub has_applied_log: bool,
    pub revision: Revision,
    pub membership: Membership,
    /// The rows of the member table, which include the users and roles.
    pub member_rows: Vec<(NodeId, Bytes)>,
    /// The key, value and lease of each access token and invitation.
    pub keys: Vec<(Bytes, Bytes, LeaseId)>,
    pub leases: Vec<(LeaseId, Lease)>,
}
