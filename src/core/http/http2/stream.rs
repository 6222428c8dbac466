//! One HTTP/2 request and its response, with the accounting for their memory.
//!
//! A handler calls `check_limits`, receives the request, and responds with `start`, `send` and
//! `finish`. A stream reserves memory in three budgets:
//!
//! - Its *slot* covers the stream itself and its headers, for as long as it is open.
//! - A [share](solder_base::budget) covers one large message. `stall` aborts a client that keeps a
//!   share without making progress while others need the memory.
//! - A permit from the connection's *queue* covers one frame of the response, until h2 writes it.

use std::borrow::Cow;
use std::cell::RefCell;
use std::future::poll_fn;
use std::rc::Rc;
use std::task::{Poll, ready};

use bytes::Bytes;
use futures_lite::future::or;
use h2::server::SendResponse;
use h2::{Reason, RecvStream, SendStream};
use http::uri::PathAndQuery;
use http::{Method, Response, StatusCode};
use solder_base::budget::BudgetPermit;
use solder_base::signal::returning;

use super::headers::{RequestHeaders, ResponseHeaders};
use super::stall::MessageProgress;
use super::{Chunk, FRAME_BYTES, Http2Session, STREAM_BYTES};
use crate::limits::{BODY_BYTES_EXEMPT, PROGRESS_BYTES_MIN};
use crate::requester::{Headers, Requester};
use crate::{Backpressure, BodyError, Closed};

/// What h2 allocates for each frame in its queue.
const FRAME_OVERHEAD_BYTES: usize = 320;

/// A request has a few hundred bytes of headers, which `STREAM_BYTES` includes.
const USUAL_HEAD_BYTES: usize = 1 << 10;

/// Why the server is too busy for a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LimitError {
    #[error("too many gRPC connections: close some, or raise the server's --max-connections")]
    TooManyConnections,
    #[error(
        "too many open gRPC calls: close some watches, or raise the server's --max-connections"
    )]
    TooManyStreams,
}

/// The handler's interface to one HTTP/2 request. It accounts for the memory that the request and
/// response hold.
pub struct Stream {
    method: Method,
    target: Option<PathAndQuery>,
    headers: RequestHeaders,
    input: RecvStream,
    /// Data received while the request waited for memory. Its flow-control capacity has not been
    /// released yet.
    held: Vec<u8>,
    response: SendResponse<Chunk>,
    /// Set once the response has begun.
    output: Option<SendStream<Chunk>>,
    session: Rc<Http2Session>,
    /// This stream's reservation in the server's budget for open streams. `None`: there are too
    /// many streams, so `check_limits` fails.
    slot: Option<BudgetPermit>,
    /// The memory reservation for a large message.
    share: RefCell<Option<Rc<BudgetPermit>>>,
}

impl Stream {
    pub(super) fn new(
        request: http::Request<RecvStream>,
        response: SendResponse<Chunk>,
        session: Rc<Http2Session>,
    ) -> Stream {
        let (head, input) = request.into_parts();
        let headers = RequestHeaders::new(head.headers);

        let cost = STREAM_BYTES + headers.memory_bytes().saturating_sub(USUAL_HEAD_BYTES);
        let slot = session.shared.http2.streams.try_acquire(cost);

        Stream {
            method: head.method,
            target: head.uri.into_parts().path_and_query,
            headers,
            input,
            held: Vec::new(),
            response,
            output: None,
            session,
            slot,
            share: RefCell::new(None),
        }
    }

    /// Fails with a reason if the server is too busy for this call. Long-lived calls may use only
    /// three quarters of the stream slots, which leaves the rest for short calls.
    pub fn check_limits(&self, is_long: bool) -> Result<(), LimitError> {
        let Http2Session { shared, from, .. } = &*self.session;
        let streams = &shared.http2.streams;
        let is_nearly_full = streams.used() > streams.capacity() / 4 * 3;

        let (topic, error) = if !self.session.admit_call(is_long) {
            ("grpc connections", LimitError::TooManyConnections)
        } else if self.slot.is_none() || (is_long && is_nearly_full) {
            ("grpc streams", LimitError::TooManyStreams)
        } else {
            return Ok(());
        };

        shared.warn(topic, format_args!("refused a gRPC client at {from}: {error}"));
        Err(error)
    }

    pub fn requester(&self) -> Requester<'_> {
        let Http2Session { socket, from, .. } = &*self.session;
        Requester { headers: Headers::Http2(&self.headers), socket, from: *from }
    }

    pub fn method(&self) -> &str {
        self.method.as_str()
    }

    pub fn path(&self) -> &str {
        self.target.as_ref().map_or("", PathAndQuery::path)
    }

    /// Frees the request headers. Call this for a long-lived stream.
    pub fn drop_headers(&mut self) {
        self.headers = RequestHeaders::default();
    }

    /// Returns the back-pressure handle. Wait on it before producing a large response.
    pub fn backpressure(&self) -> Backpressure {
        Backpressure(self.session.shared.clone())
    }

    /// Holds the memory reservation for a large message until `hold_memory` is called again.
    pub fn hold_memory(&self, share: Option<Rc<BudgetPermit>>) {
        self.share.replace(share);
    }

    pub fn is_stopping(&self) -> bool {
        self.session.shared.is_stopping()
    }

    /// Returns when the client cancels this request or disconnects, or when the server stops.
    /// Cancel-safe.
    pub async fn cancelled(&mut self) {
        let cancelled = poll_fn(|cx| match &mut self.output {
            Some(output) => output.poll_reset(cx),
            None => self.response.poll_reset(cx),
        });
        or(async { drop(cancelled.await) }, self.session.shared.stopped()).await;
    }
}

/// Receiving the request.
impl Stream {
    /// Waits until memory is reserved for a large request. Cancel-safe.
    pub async fn reserve_body(&mut self, bytes: usize) -> Result<(), BodyError> {
        self.hold_memory(None);
        if bytes <= BODY_BYTES_EXEMPT {
            return Ok(());
        }

        // Boxed, because most requests are small.
        Box::pin(self.reserve_large_body(bytes)).await
    }

    async fn reserve_large_body(&mut self, bytes: usize) -> Result<(), BodyError> {
        let Stream { input, held, session, .. } = self;

        // Keep receiving during the wait, and record the bytes as held, so that they do not use up
        // the window that all streams of the connection share. This future completes only if the
        // stream fails.
        let collect = poll_fn(|context| {
            loop {
                match ready!(input.poll_data(context)) {
                    Some(Ok(data)) => {
                        session.update_held(0, data.len());
                        held.extend_from_slice(&data);
                    }
                    Some(Err(_)) => return Poll::Ready(Err(BodyError::Closed)),
                    // The whole request has arrived. Keep waiting for the memory.
                    None => return Poll::Pending,
                }
            }
        });

        let share = or(session.shared.reserve_body(bytes), collect).await?;
        self.hold_memory(share.map(Rc::new));
        Ok(())
    }

    /// Shrinks the reservation made by `reserve_body` to what a body of this size needs.
    pub fn shrink_body(&self, bytes: usize) {
        if let Some(share) = self.share.borrow_mut().as_mut().and_then(Rc::get_mut) {
            // Once for the body, and once for the values that are decoded from it.
            share.shrink_to(2 * bytes);
        }
    }

    /// Returns some received bytes. `None`: the client sends no more, or the server is stopping.
    /// Cancel-safe.
    pub async fn receive(&mut self) -> Result<Option<Bytes>, Closed> {
        let bytes = if self.held.is_empty() {
            let stopped = returning(self.session.shared.stopped(), None);
            let data = poll_fn(|cx| self.input.poll_data(cx));
            match or(data, stopped).await {
                Some(Ok(bytes)) => bytes,
                Some(Err(_)) => return Err(Closed),
                None => return Ok(None),
            }
        } else {
            self.session.update_held(self.held.len(), 0);
            std::mem::take(&mut self.held).into()
        };

        self.input.flow_control().release_capacity(bytes.len()).map_err(|_| Closed)?;
        Ok(Some(bytes))
    }

    /// Like `receive`, for the rest of a partial message. Fails if the client stalls while others
    /// need its memory.
    pub async fn receive_rest(
        &mut self,
        progress: &mut MessageProgress,
    ) -> Result<Option<Bytes>, Closed> {
        let session = self.session.clone();
        let share = self.share.borrow().clone();
        let waiting_since = progress.receiving_since(&session.receiving);

        let is_contended = || share.as_deref().is_some_and(BudgetPermit::has_waiters);
        let bytes =
            or(self.receive(), session.receiving.stalled(&session, waiting_since, is_contended))
                .await?;
        progress.record(&session.receiving, bytes.as_ref().map_or(0, Bytes::len));
        Ok(bytes)
    }
}

/// Sending the response.
impl Stream {
    /// Begins the response.
    pub fn start(&mut self, status: u16, headers: ResponseHeaders) -> Result<(), Closed> {
        self.output = Some(self.respond(status, headers, false)?);
        Ok(())
    }

    pub fn is_started(&self) -> bool {
        self.output.is_some()
    }

    /// Sends a response without a body.
    pub fn reply(&mut self, status: u16, headers: ResponseHeaders) -> Result<(), Closed> {
        self.respond(status, headers, true).map(drop)
    }

    fn respond(
        &mut self,
        status: u16,
        headers: ResponseHeaders,
        is_end: bool,
    ) -> Result<SendStream<Chunk>, Closed> {
        let mut response = Response::new(());
        *response.status_mut() = StatusCode::from_u16(status).map_err(|_| Closed)?;
        *response.headers_mut() = headers.0;
        self.response.send_response(response, is_end).map_err(|_| Closed)
    }

    /// Sends a part of the body. Borrowed bytes must be covered by the share that `hold_memory` was
    /// given.
    ///
    /// h2 gets copies of small chunks, so a large message is freed as soon as this returns.
    pub async fn send(&mut self, mut bytes: Cow<'_, [u8]>) -> Result<(), Closed> {
        let session = &*self.session;
        let share = self.share.borrow().clone();
        let length = bytes.len();
        let output = self.output.as_mut().expect("the response has begun");

        // The server also limits the response data that clients have not read, and counts this
        // message until `unsent` is dropped. If a share already accounts for the message, only the
        // copy of one frame counts. `unsent` is `None` for data that is too small to count.
        let unsent_bytes = if share.is_some() { length.min(FRAME_BYTES) } else { length };
        let unsent = session.shared.track_unsent(None, unsent_bytes);

        // Others are waiting for this message's share, or its data counts as unsent while the
        // server has too much.
        let is_contended = || {
            share.as_deref().is_some_and(BudgetPermit::has_waiters)
                || (unsent.is_some() && !session.shared.has_capacity())
        };

        let mut sent = 0;
        let mut progress = MessageProgress::default();
        while sent < length {
            // Each round waits for the client's flow-control window, then for space in the
            // connection's queue, and sends at most one frame.
            let wanted = (length - sent).min(FRAME_BYTES);
            let waiting_since = progress.sending_since();
            output.reserve_capacity(wanted);
            if output.capacity() == 0 {
                // Boxed, because most responses do not wait.
                let stalled =
                    Box::pin(session.sending.stalled(session, waiting_since, is_contended));
                or(wait_for_window(output), stalled).await?;
            }

            let queued_bytes = output.capacity().min(wanted) + FRAME_OVERHEAD_BYTES;
            let queued = session.queue.acquire(queued_bytes).await;

            // The client may have reduced the window during the wait.
            let chunk_bytes = output.capacity().min(queued.bytes() - FRAME_OVERHEAD_BYTES);
            if chunk_bytes == 0 {
                continue;
            }
            // An owned message that fits into one chunk is moved instead of copied.
            let chunk = if chunk_bytes == length {
                std::mem::take(&mut bytes).into_owned()
            } else {
                bytes[sent..sent + chunk_bytes].to_vec()
            };

            sent += chunk.len();
            // Finishing a message counts as progress, however small its last chunk is.
            let progress_bytes = if sent == length { PROGRESS_BYTES_MIN } else { chunk.len() };
            progress.record(&session.sending, progress_bytes);

            output.send_data(Chunk::new(chunk), false).map_err(|_| Closed)?;
            // The session keeps the reservation until h2 has written the chunk.
            session.queued.borrow_mut().push(queued);
        }
        Ok(())
    }

    /// Ends the response with headers that follow its body.
    pub fn finish(&mut self, trailers: ResponseHeaders) -> Result<(), Closed> {
        let output = self.output.as_mut().expect("the response has begun");
        output.send_trailers(trailers.0).map_err(|_| Closed)
    }

    /// Ends a stream whose response the client no longer needs.
    pub fn cancel(&mut self) {
        self.response.send_reset(Reason::CANCEL);
    }

    /// Ends a stream whose request may have been executed. REFUSED_STREAM would make clients repeat
    /// it (RFC 9113, section 8.7).
    pub(super) fn abort(&mut self) {
        self.response.send_reset(Reason::INTERNAL_ERROR);
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        if !self.held.is_empty() {
            self.session.update_held(self.held.len(), 0);
        }
    }
}

/// Waits until the client's flow-control window lets the stream send more data.
async fn wait_for_window(output: &mut SendStream<Chunk>) -> Result<(), Closed> {
    match poll_fn(|cx| output.poll_capacity(cx)).await {
        Some(Ok(_)) => Ok(()),
        Some(Err(_)) | None => Err(Closed),
    }
}
