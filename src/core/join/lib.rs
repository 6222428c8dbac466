//! How a board becomes a member. This crate is internal, and its API may change at any time.
//!
//! | module | contents |
//! |---|---|
//! | `new_board` | join URLs; finding or founding a cluster, and asking to join it |
//! | `cluster` | [`Joining`], which issues invitations and admits the board |
//! | [`registry`] | what a discovery service stores: the boards that have registered under a token |
//! | [`certificates`] | this board's keys, the cluster's CA, and HTTPS certificates |
//!
//! The protocol between the two sides, with its proof of the secret, is in `exchange/join` and
//! `protocol/join_proof.rs` of `solder_peer`. `docs/internals/architecture/paths.md` follows a join
//! from file to file.

pub mod certificates;
mod cluster;
mod new_board;
pub mod registry;

pub use self::cluster::{
    InvitationInfo, InvitationOptions, InviteError, JoinRole, Joining, NewInvitation,
};
pub use self::new_board::decision::{JoinStep, RegisteredBoard, Registrations, next_step};
pub use self::new_board::discovery_client::registered_boards;
pub use self::new_board::error::{JoinFailure, JoinFileError};
pub use self::new_board::founder::FounderState;
pub use self::new_board::joined_url::JoinedUrl;
pub use self::new_board::origin::KeyOrigin;
pub use self::new_board::registration_id::registration_id;
pub use self::new_board::retry::{JoinOptions, JoinOutcome, join_cluster};
pub use self::new_board::url::{Discovery, JoinUrl, JoinUrlError};
pub use self::new_board::v3_discovery::{V3Discovery, V3DiscoveryError};
