//! Tests of snapshots and store copies. `tests/core/simulation` tests the replica itself.

pub(crate) mod snapshot;
mod transfer;
