//! The requests that clients and other members can make to a running member, as methods on `Member` and its handles.

pub(super) mod console;
pub(super) mod follow;
pub(super) mod health;
pub(super) mod hidden_keys;
pub(super) mod key_checksum;
pub(super) mod kv;
pub(super) mod leader_requests;
pub(super) mod leases;
pub(super) mod lost_majority;
pub(super) mod members;
pub(super) mod names;
pub(super) mod own_keys;
mod positions;
pub(super) mod range;
pub(super) mod reach;
pub(super) mod settings;
pub(super) mod snapshots;
pub(super) mod users;
pub(super) mod watches;
