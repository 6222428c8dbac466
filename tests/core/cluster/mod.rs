//! Real servers as members of a cluster: startup, membership, storage and faults.
//!
//! In `joining`, clusters form from a URL. Elsewhere, members get their peers from
//! `--initial-cluster` and `member add`, as in etcd.

mod auto_compaction;
mod faults;
pub(crate) mod helpers;
mod idle;
pub(crate) mod joining;
mod large_requests;
mod members;
mod real_time;
mod startup;
mod storage;

pub(crate) use self::storage::damage::card::Card;
