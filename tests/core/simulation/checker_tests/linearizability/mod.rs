//! Tests the linearizability checker in two ways.
//!
//! - `reads`, `writes`, `deletes` and `compaction` check small hand-written histories, using the
//!   builder in `scenario`.
//! - `random` checks thousands of valid histories from `generator`, and then checks them again
//!   after `mutations` has injected a bug.

mod compaction;
mod deletes;
mod generator;
mod model_store;
mod mutations;
mod random;
mod reads;
mod scenario;
mod writes;
