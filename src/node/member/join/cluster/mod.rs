//! The cluster's side of joining: invitations and their tokens, admission, founding a cluster,
//! address changes, and replacing a dead board.

pub(crate) mod address_changes;
pub(crate) mod admission;
mod announcement;
pub(crate) mod formation;
pub(crate) mod invitations;
pub(crate) mod replacement;
pub(crate) mod tokens;
