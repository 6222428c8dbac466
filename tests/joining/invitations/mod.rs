//! Boards that join an existing cluster with a URL from `solder invite`.

mod admission;
mod basics;
mod creating;
mod join_requests;
mod lifetime;
mod names;
mod urls;
mod waiting;
