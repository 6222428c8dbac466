//! Authentication and authorization of requests.
//!
//! ```text
//!   request --identity, permission--> Caller      the client that sent it
//!      |                                 |
//!      '-------- Requirements -----------+--> authorize: all needs are met, or the request is rejected up front
//! ```

mod cookie;
mod identity;
mod passwords;
mod permission;
mod requirements;

pub(crate) use self::cookie::{ACCESS_COOKIE, USER_COOKIE};
pub(crate) use self::passwords::PasswordChecker;
pub(crate) use self::permission::{Caller, authorization, describe_range, send_unauthorized};
pub(crate) use self::requirements::{LeaseAccess, Needs, UserRule};
