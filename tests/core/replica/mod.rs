//! Tests of snapshots. `tests/core/simulation` tests the replica itself.

pub(crate) mod snapshot;
