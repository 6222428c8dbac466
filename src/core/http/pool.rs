//! A pool of reusable I/O buffers, so that idle connections need not hold one.

use std::cell::RefCell;

use super::limits::{BUFFER_BYTES, BUFFERS_MAX};

#[derive(Default)]
pub(super) struct BufferPool {
    buffers: RefCell<Vec<Vec<u8>>>,
}

impl BufferPool {
    /// Returns an empty buffer with a capacity of at least `BUFFER_BYTES`.
    pub(super) fn take(&self) -> Vec<u8> {
        self.buffers.borrow_mut().pop().unwrap_or_else(|| Vec::with_capacity(BUFFER_BYTES))
    }

    /// Takes a buffer back. One that has grown for a large request, or is smaller than usual, is
    /// dropped.
    pub(super) fn put_back(&self, mut buffer: Vec<u8>) {
        let mut buffers = self.buffers.borrow_mut();
        let has_usual_size = (BUFFER_BYTES..=2 * BUFFER_BYTES).contains(&buffer.capacity());
        if has_usual_size && buffers.len() < BUFFERS_MAX {
            buffer.clear();
            buffers.push(buffer);
        }
    }
}
