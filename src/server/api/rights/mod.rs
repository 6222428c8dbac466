//! Authentication and authorization of requests.
//!
//! ```text
//!   request --identity, permission--> Caller      the client that sent it
//!      |                                 |
//!      '----------- Needs ---------------+--> authorize: all needs are met, or the request is rejected up front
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
