//! The HTTP server against real sockets.

mod answers;
mod descriptors;
mod hostile;
mod random;
mod refusals;
mod server;
mod stop;
mod tls;
mod websockets;
