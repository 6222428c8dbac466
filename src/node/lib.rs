//! One cluster member: its storage threads, its connections to peers, and joining. This crate is
//! internal, and its API may change at any time.

pub mod auth;
pub mod clock;
pub mod mdns;
pub mod member;
pub mod peer;
pub mod recipes;
