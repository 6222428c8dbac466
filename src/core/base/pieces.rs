//! The interface between code that encodes a large result in pieces, and the server that sends them.

use crate::signal::Boxed;

/// A result that is encoded while it is sent.
pub trait Rows {
    /// Encodes the result. Returns its last piece, and sends any earlier pieces to `sink`.
    fn write<'a>(&'a self, sink: &'a mut dyn Sink) -> Boxed<'a, Result<Vec<u8>, Disconnected>>;
}

/// The client has closed the connection.
#[derive(Debug)]
pub struct Disconnected;

/// Receives the pieces of a result.
pub trait Sink {
    fn send(&mut self, piece: Vec<u8>) -> Boxed<'_, Result<(), Disconnected>>;
}
