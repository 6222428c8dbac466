//! Tests of the HTTP/1.1 server alone. A small test handler takes the place of Solder's API.

mod descriptors;
mod fixture;
mod fuzz;
mod handler;
mod limits;
mod malformed_requests;
mod origins;
mod responses;
mod shutdown;
mod timeouts;
mod tls;
mod websockets;
