//! How a board becomes a member.
//!
//! `new_board` finds or founds a cluster and asks to join it. `cluster` issues invitations and
//! admits the board. The protocol between them, with its proof of the secret, is in
//! `exchange/join` and `protocol/join_proof.rs` of `solder_peer`.

mod cluster;
mod new_board;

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
