//! Adapts a client's socket to the tokio I/O traits that h2 requires. The traits do not need the tokio runtime.

use std::{
    io::{self, IoSlice},
    pin::Pin,
    rc::Rc,
    task::{Context, Poll, ready},
};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::{FRAME_BYTES, Session, authority::Repair};
use crate::http::link::Phase;

/// Most requests are short. The buffer is larger only while more data keeps arriving.
const READ_BYTES: usize = 2 << 10;

pub(super) struct Socket {
    session: Rc<Session>,
    input: Vec<u8>,
    /// The range of `input` that h2 may read. Any bytes after it are an incomplete header block.
    ready: std::ops::Range<usize>,
    repair: Repair,
    /// True if the last read emptied the socket. h2 tries to read after each response, and this saves the system call.
    is_drained: bool,
}

impl Socket {
    /// `input` was read before the protocol was known.
    pub(super) fn new(session: Rc<Session>, mut input: Vec<u8>) -> Socket {
        let mut repair = Repair::new();
        Socket { session, ready: 0..repair.scan(&mut input), input, repair, is_drained: false }
    }

    /// Returns the number of new bytes.
    fn poll_fill(&mut self, context: &mut Context<'_>) -> Poll<io::Result<usize>> {
        let Session { link, shared, readable, .. } = &*self.session;
        self.input.drain(..std::mem::take(&mut self.ready).end);
        loop {
            if readable.get() == 0 {
                context.waker().wake_by_ref();
                return Poll::Pending;
            }
            if self.is_drained {
                if self.input.is_empty() {
                    self.input.shrink_to(READ_BYTES);
                }
                ready!(link.poll_readable(context))?;
            }
            self.input.reserve_exact(if self.is_drained { READ_BYTES } else { FRAME_BYTES });
            match link.try_read(&mut self.input) {
                Ok(bytes) => {
                    self.is_drained = self.input.len() < self.input.capacity();
                    self.ready = 0..self.repair.scan(&mut self.input);
                    readable.set(readable.get().saturating_sub(bytes));
                    shared.received(bytes);
                    return Poll::Ready(Ok(bytes));
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => self.is_drained = true,
                Err(error) => return Poll::Ready(Err(error)),
            }
        }
    }

    /// The sweeper closes a connection that stays in `Phase::Write` without progress.
    fn poll_output<T>(
        &self,
        context: &mut Context<'_>,
        write: impl Fn() -> io::Result<T>,
    ) -> Poll<io::Result<T>> {
        loop {
            match write() {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    self.session.shared.enter(&self.session.link, Phase::Write);
                    ready!(self.session.link.poll_writable(context))?;
                }
                result => return Poll::Ready(result),
            }
        }
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        while self.ready.is_empty() && ready!(self.poll_fill(context))? > 0 {}
        let bytes = self.ready.len().min(buffer.remaining());
        buffer.put_slice(&self.input[self.ready.start..][..bytes]);
        self.ready.start += bytes;
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Socket {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let Session { link, shared, .. } = &*self.session;
        self.poll_output(context, || link.try_write(parts).inspect(|bytes| shared.sent(*bytes)))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Session { link, shared, .. } = &*self.session;
        ready!(self.poll_output(context, || link.try_flush()))?;
        if link.phase() == Phase::Write {
            shared.enter(link, Phase::Streams);
        }
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.session.link.end_output();
        Poll::Ready(Ok(()))
    }
}
