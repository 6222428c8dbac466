//! The cluster's side of joining: invitations and their tokens, admission, founding a cluster, address changes, and
//! replacing a dead board.

pub(super) mod admission;
pub(super) mod formation;
pub(super) mod invitations;
pub(super) mod relocation;
pub(super) mod replacement;
pub(super) mod tokens;
