//! The wire format of the peer protocol: greetings, frames and their limits. This module does no
//! I/O.

mod credentials;
mod frame;
mod greeting;
pub(super) mod greeting_check;
mod join;
pub(super) mod join_proof;
mod limits;
mod member_list;
mod rejection;
pub(super) mod version;

pub use self::credentials::StoredCredentials;
pub(super) use self::frame::wire_bytes;
pub use self::frame::{
    CaKey, CloseReason, FRAME_HEADER_BYTES, Frame, FrameError, HttpsCertRequest,
};
pub use self::greeting::{GREETING_BYTES, Greeting, GreetingError, Purpose};
pub(super) use self::greeting::{GREETING_BYTES_MAX, GREETING_HEAD_BYTES};
pub use self::join::{JoinFrame, JoinRequest, JoinResponse, ProofRejection, token_label};
pub use self::limits::Limits;
pub(super) use self::limits::{
    BYE_TIMEOUT, CA_FRAME_BYTES_MAX, CREDENTIALS_BYTES_MAX, GUEST_PROOF_BYTES_MAX, IDLE_TICKS,
    JOIN_BYTES_MAX, JOINERS_MAX, LOOKUP_TIMEOUT, LOOKUPS_MAX, MEMBER_LIST_BYTES_MAX, PROBE_AFTER,
    READ_BYTES, READ_SHRINK_BYTES, SEND_BUFFER_BYTES, STABLE_AFTER, URGENT_BYTES_MAX,
    WARN_INTERVAL, WRITE_BYTES, with_timeout,
};
pub use self::member_list::{ListedMember, MemberList};
pub use self::rejection::PeerRejection;
pub(super) use self::rejection::Refusal;
