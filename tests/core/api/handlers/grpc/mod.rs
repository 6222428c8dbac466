//! The gRPC API, which etcd's own clients use.

pub(super) mod client;
mod deadlines;
mod errors;
mod etcd_clients;
mod limits;
mod load;
mod passwords;
mod range_stream;
mod requests;
mod same_as_json;
mod streams;
mod tokens;
