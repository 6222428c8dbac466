//! Adapts a client's socket to the tokio I/O traits that h2 requires. The traits do not need the
//! tokio runtime.
//!
//! Output goes straight to the socket. Input is buffered, so that `AuthorityRewriter` can repair an
//! invalid `:authority` header before h2 sees it. The rewriter needs all headers of a request
//! together, so an incomplete header block is withheld:
//!
//! ```text
//!   input:   read by h2 | ready: scanned, for h2 to read | incomplete, scanned again later
//! ```

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::authority::AuthorityRewriter;
use super::{FRAME_BYTES, Http2Session};
use crate::socket::Phase;

/// Most requests are short. The buffer is larger only while more data keeps arriving.
const READ_BYTES: usize = 2 << 10;

pub(super) struct Http2Transport {
    session: Rc<Http2Session>,
    input: Vec<u8>,
    /// The range of `input` that h2 may read. Any bytes after it are an incomplete header block.
    ready: std::ops::Range<usize>,
    rewriter: AuthorityRewriter,
    /// True if the last read emptied the socket. h2 tries to read after each response, and this
    /// saves the system call.
    is_drained: bool,
}

impl Http2Transport {
    /// `input` was read before the protocol was known.
    pub(super) fn new(session: Rc<Http2Session>, mut input: Vec<u8>) -> Http2Transport {
        let mut rewriter = AuthorityRewriter::new();
        let ready = 0..rewriter.scan(&mut input);
        Self { session, input, ready, rewriter, is_drained: false }
    }

    /// Reads from the socket, and updates `ready`. Returns the number of bytes read, which is 0 at
    /// the end of input.
    fn poll_fill(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        let Http2Session { socket, shared, read_quota, .. } = &*self.session;
        self.input.drain(..self.ready.end);
        self.ready = 0..0;

        loop {
            // A fast client must not starve other tasks. Yield, and ask to be polled again. The
            // connection's task renews the quota in between.
            if read_quota.get() == 0 {
                cx.waker().wake_by_ref();
                return Poll::Pending;
            }

            if self.is_drained {
                if self.input.is_empty() {
                    self.input.shrink_to(READ_BYTES);
                }
                ready!(socket.poll_readable(cx))?;
            }

            self.input.reserve_exact(if self.is_drained { READ_BYTES } else { FRAME_BYTES });
            match socket.try_read(&mut self.input) {
                Ok(bytes) => {
                    self.is_drained = self.input.len() < self.input.capacity();
                    self.ready = 0..self.rewriter.scan(&mut self.input);
                    read_quota.set(read_quota.get().saturating_sub(bytes));
                    shared.count_received(bytes);
                    return Poll::Ready(Ok(bytes));
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => self.is_drained = true,
                Err(error) => return Poll::Ready(Err(error)),
            }
        }
    }
}

impl AsyncRead for Http2Transport {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        while self.ready.is_empty() {
            let received = ready!(self.poll_fill(cx))?;
            if received == 0 {
                break;
            }
        }

        let bytes = self.ready.len().min(buf.remaining());
        buf.put_slice(&self.input[self.ready.start..][..bytes]);
        self.ready.start += bytes;
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Http2Transport {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let Http2Session { socket, shared, .. } = &*self.session;
        shared.poll_output(socket, cx, || {
            let bytes = socket.try_write(parts)?;
            shared.count_sent(bytes);
            Ok(bytes)
        })
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Http2Session { socket, shared, .. } = &*self.session;
        ready!(shared.poll_output(socket, cx, || socket.try_flush()))?;
        // `poll_output` enters `Phase::Write`, which has a timeout, when the socket is full.
        // Everything is sent now, so leave that phase.
        if socket.phase() == Phase::Write {
            shared.set_phase(socket, Phase::Streams);
        }
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.session.socket.shutdown_write();
        Poll::Ready(Ok(()))
    }
}
