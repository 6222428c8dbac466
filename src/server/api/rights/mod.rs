//! Authentication and authorization of requests.
//!
//! ```text
//!   request --identity, permission--> Caller      the client that sent it
//!      |                                 |
//!      '-------- Requirements -----------+--> authorize: all needs are met, or the request is rejected up front
//! ```

mod cookie;
mod identity;
mod needs;
mod passwords;
mod permission;

pub(crate) use self::{
    cookie::{COOKIE, USER_COOKIE},
    needs::{Needs, OfUsers},
    passwords::Passwords,
    permission::{Caller, authorization, describe_range, unauthorized},
};
