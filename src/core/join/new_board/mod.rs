//! The new board's side of joining: `solder serve --discovery URL`.
//!
//! A board without data goes through these steps:
//!
//! 1. It creates a key.
//! 2. It finds a member. An invite URL lists members. With a discovery service, the board that
//!    registered first founds the cluster alone, and the others ask the registered boards.
//!    Registrations made without the URL's secret do not count.
//! 3. The member admits the board, and sends it a certificate and a member ID.
//! 4. The board starts with an empty store, which the leader fills.
//!
//! A board that has data does not join. Its URL only gives hints for finding members.
//!
//! Joining can be interrupted at any point and restarted. The key is created first and identifies
//! the board, so a board never joins as two members. Transient errors are retried, with an
//! occasional warning. A permanent error ends the join with one line that says what to do.
//!
//! - `url`: parsing of join URLs
//! - `discovery_client`: the client for a discovery service
//! - `registration_id`: registration IDs, derived from the secret so that others cannot forge them
//! - `decision`: whether to found the cluster or join it, given the registrations
//! - `retry`: the retry loop that runs until the board has a member ID
//! - `discovery`: joining through a discovery service
//! - `registration`: registering with that service, and detecting a cloned SD card
//! - `search`: join requests to candidate members
//! - `callers`: the addresses of members that try to reach a board that has lost its data
//! - `origin`: the state that a board persists before it is a member
//! - `founder`: the state that the founder persists until it is in the store
//! - `v3_discovery`: etcd's v3 discovery, which instead finds the members of a static cluster
//! - `error`: the errors that end a join

pub(super) mod callers;
pub(super) mod decision;
pub(super) mod discovery;
pub(super) mod discovery_client;
pub(super) mod error;
pub(super) mod founder;
pub(super) mod joined_url;
pub(super) mod origin;
mod registration;
pub(super) mod registration_id;
pub(super) mod retry;
pub(super) mod search;
pub(super) mod url;
pub(super) mod v3_discovery;
