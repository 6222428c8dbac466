//! The wire format of the peer protocol: greetings, frames and their limits. This module does no I/O.

pub(super) mod compat;
mod frame;
mod greeting;
pub(super) mod greeting_check;
mod join;
pub(super) mod join_proof;
mod limits;
mod member_list;

pub(super) use self::{
    frame::wire_bytes,
    greeting::{GREETING_BYTES_MAX, GREETING_HEAD_BYTES},
    limits::*,
};
pub use self::{
    frame::{BadFrame, Bye, CaKey, FRAME_HEADER_BYTES, Frame, ListenerRequest},
    greeting::{BadGreeting, GREETING_BYTES, Greeting, Purpose, Refusal},
    join::{JoinAnswer, JoinFrame, JoinRequest, NoProof},
    limits::Limits,
    member_list::{ListedMember, MemberList},
};
