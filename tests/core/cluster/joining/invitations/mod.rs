//! Boards that join an existing cluster with a URL from `solder invite`.
//!
//! The URL holds the members' addresses, a secret, and the fingerprint of the cluster's CA. The
//! invitation is the cluster's record of that secret, with its lifetime and its number of uses. A
//! new board passes the URL to `solder serve --discovery`.

mod admission;
mod basics;
mod creating;
mod join_requests;
mod lifetime;
mod names;
mod urls;
mod waiting;
