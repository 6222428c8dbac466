//! Which client may do what.
//!
//! ```text
//!   request --identity, permission--> Caller      which client it is from
//!      |                                 |
//!      '----------- Needs ---------------+--> authorize: all of them, or a refusal before anything is done
//! ```

mod cookie;
mod identity;
mod named;
mod needs;
mod passwords;
mod permission;

pub(in crate::api) use self::{
    cookie::{COOKIE, USER_COOKIE},
    named::{client_name, named_client},
    needs::{COMMAND_BYTES_MAX, Needs, OfUsers},
    passwords::Passwords,
    permission::{Caller, authorization, unauthorized},
};
