//! Buffers the bytes that a session receives until they form whole frames.
//!
//! ```text
//! | processed | unread | spare |
//!             ^        ^
//!             consumed filled
//! ```

use crate::protocol::{Frame, FrameError, READ_BYTES, READ_SHRINK_BYTES};

/// The read buffer. It grows with the bytes that actually arrive, not with the length that a header
/// claims.
pub(super) struct ReadBuffer {
    bytes: Vec<u8>,
    consumed: usize,
    filled: usize,
}

impl ReadBuffer {
    pub(super) fn new() -> ReadBuffer {
        ReadBuffer { bytes: vec![0; READ_BYTES], consumed: 0, filled: 0 }
    }

    pub(super) fn unread(&self) -> &[u8] {
        &self.bytes[self.consumed..self.filled]
    }

    /// Returns the free part of the buffer, which is never empty after `reserve`.
    pub(super) fn spare(&mut self) -> &mut [u8] {
        &mut self.bytes[self.filled..]
    }

    /// Marks the first `bytes` of `spare` as received.
    pub(super) fn mark_filled(&mut self, bytes: usize) {
        self.filled += bytes;
    }

    /// Marks the first `bytes` of `unread` as processed.
    pub(super) fn consume(&mut self, bytes: usize) {
        self.consumed += bytes;
    }

    /// Makes space for the next read. Moves the unread bytes to the front, shrinks a large buffer
    /// that the next frame does not need, and grows a full buffer to at most twice its size. Fails
    /// if the next frame's header is invalid or announces more than `bytes_max`.
    pub(super) fn reserve(&mut self, bytes_max: u32) -> Result<(), FrameError> {
        self.bytes.copy_within(self.consumed..self.filled, 0);
        self.filled -= self.consumed;
        self.consumed = 0;

        let next_frame_bytes = Frame::length(self.unread(), bytes_max)?;
        let needed = next_frame_bytes.unwrap_or(READ_BYTES).max(READ_BYTES);

        let is_oversized = self.bytes.len() > READ_SHRINK_BYTES && needed <= READ_SHRINK_BYTES;
        if is_oversized && self.filled <= READ_BYTES {
            self.bytes.truncate(READ_BYTES);
            self.bytes.shrink_to_fit();
        }

        if self.filled == self.bytes.len() {
            let bytes = needed.min(2 * self.bytes.len());
            assert!(
                bytes > self.filled,
                "a buffer of {} bytes already fits a frame of {needed} bytes",
                self.filled
            );

            // Optimized for size, `resize` would write the zeros one at a time.
            let mut grown = vec![0; bytes];
            grown[..self.filled].copy_from_slice(&self.bytes);
            self.bytes = grown;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::FRAME_HEADER_BYTES;

    #[test]
    fn the_input_buffer_grows_with_received_bytes_and_shrinks_again() {
        const MAX: u32 = 4 << 20;
        let mut buffer = ReadBuffer::new();

        buffer.bytes[..4].copy_from_slice(&MAX.to_le_bytes());
        buffer.filled = 4;
        buffer.reserve(MAX).expect("allowed");
        assert_eq!(buffer.bytes.len(), READ_BYTES, "a header alone allocates nothing");

        let frame_bytes = FRAME_HEADER_BYTES + MAX as usize;
        while buffer.filled < frame_bytes {
            buffer.reserve(MAX).expect("allowed");
            buffer.filled += buffer.spare().len();
            assert!(buffer.bytes.len() <= 2 * buffer.filled);
        }
        assert_eq!(buffer.bytes.len(), frame_bytes);

        buffer.consumed = buffer.filled;
        buffer.reserve(MAX).expect("allowed");
        assert_eq!(buffer.bytes.len(), READ_BYTES);
        assert_eq!(buffer.bytes.capacity(), READ_BYTES);
    }
}
