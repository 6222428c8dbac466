//! Reads a complete HTTP/1 request body into memory.
//!
//! The *input* is the connection's read buffer: `fill` adds to it, `unread` returns its contents,
//! and `consume` removes from it. The reads have no timers. Setting `Phase::Body` tells the
//! server's sweeper task which timeout applies, and that task closes a stalled connection.

use std::io;

use solder_base::input::chunked::ChunkedDecoder;

use super::BodyError;
use super::connection::Connection;
use super::limits::{BODY_BYTES_EXEMPT, BUFFER_BYTES};
use super::socket::Phase;

/// Memory for a body is allocated as its bytes arrive: a large Content-Length alone costs nothing.
const GROWTH_BYTES_MIN: usize = 4 * BUFFER_BYTES;

impl Connection {
    /// Reads a body of known length. The caller has checked the length against its limit, so it
    /// fits in a `usize`.
    pub(super) async fn read_sized(&mut self, length: usize) -> Result<Vec<u8>, BodyError> {
        let buffered = self.unread().len().min(length);
        let mut body = self.unread()[..buffered].to_vec();
        self.consume(buffered);

        self.read_into(&mut body, length - buffered).await?;
        Ok(body)
    }

    pub(super) async fn read_chunked(&mut self, bytes_max: usize) -> Result<Vec<u8>, BodyError> {
        let mut body = Vec::new();
        let mut has_share = false;
        let mut chunked = ChunkedDecoder::default();

        loop {
            let piece = chunked.decode(self.unread()).map_err(|_| BodyError::Malformed)?;
            let incoming_bytes = piece.data.len() as u64 + chunked.pending_data();
            if incoming_bytes > (bytes_max - body.len()) as u64 {
                return Err(BodyError::TooLarge { bytes_max });
            }

            // All but small bodies must wait for a share of the server's memory budget. The total
            // length is unknown, so reserve enough for the largest allowed body.
            let known_bytes = body.len() + incoming_bytes as usize;
            if !has_share && known_bytes > BODY_BYTES_EXEMPT {
                Box::pin(self.reserve_body(bytes_max)).await?;
                has_share = true;
            }

            body.extend_from_slice(&self.unread()[piece.data]);
            self.consume(piece.consumed);
            if piece.ended {
                return Ok(body);
            }

            if self.unread().is_empty() {
                self.read_more(&mut body, &mut chunked).await?;
            }
        }
    }

    /// Reads the rest of a large chunk directly into the body, and anything else into the input.
    async fn read_more(
        &mut self,
        body: &mut Vec<u8>,
        chunked: &mut ChunkedDecoder,
    ) -> Result<(), BodyError> {
        if let Ok(remaining) = usize::try_from(chunked.pending_data())
            && remaining >= BUFFER_BYTES
        {
            self.read_into(body, remaining).await?;
            chunked.consume_data(remaining as u64);
            return Ok(());
        }

        self.set_phase(Phase::Body);
        match self.fill().await {
            Ok(0) | Err(_) => Err(BodyError::Closed),
            Ok(_) => Ok(()),
        }
    }

    /// Reads and appends `bytes` more, none of which are in the input yet.
    async fn read_into(&mut self, body: &mut Vec<u8>, bytes: usize) -> Result<(), BodyError> {
        let length = body.len() + bytes;
        while body.len() < length {
            if body.len() == body.capacity() {
                let step = (length - body.len()).min(body.len().max(GROWTH_BYTES_MIN));
                body.reserve_exact(step);
            }

            match self.socket.try_read(body) {
                Ok(0) => return Err(BodyError::Closed),
                Ok(read) => self.shared.count_received(read),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    self.set_phase(Phase::Body);
                    self.socket.readable().await.map_err(|_| BodyError::Closed)?;
                }
                Err(_) => return Err(BodyError::Closed),
            }
        }

        // The vector's capacity may exceed the body's length, so the read may include bytes of the
        // next request.
        self.put_back(&body[length..]);
        body.truncate(length);
        Ok(())
    }
}
