//! Serves an HTTP/2 connection, which carries gRPC. The h2 crate implements the protocol. This
//! module drives h2, spawns a task for each request (*stream*), and bounds their memory.
//!
//! - `transport` connects h2 to the socket, and lets `authority` repair invalid headers.
//! - `stream` is the handler's interface to one request, with the types in `headers`.
//! - `windows` bounds the incoming data, and `stall` detects clients that stop in mid-message.
//!
//! A `Budget` is a semaphore that counts bytes or connections. A `BudgetPermit` is a part of a
//! budget, and returns to the budget when it is dropped.
//!
//! h2 buffers whatever the socket does not accept. So a stream needs a permit from its connection's
//! `queue` for each chunk that it hands to h2. `accept_streams` drops the permits once the chunks
//! are written.

mod authority;
mod headers;
mod stall;
mod stream;
mod transport;
mod windows;

use std::cell::{Cell, RefCell};
use std::future::{pending, poll_fn};
use std::io::Cursor;
use std::net::IpAddr;
use std::pin::pin;
use std::rc::Rc;
use std::task::{Poll, Waker};
use std::time::Duration;

use async_io::Timer;
use futures_lite::future::or;
use h2::server::Builder;
use smol::LocalExecutor;
use solder_base::budget::{Budget, BudgetPermit};
use solder_base::signal::within;

pub use self::authority::AuthorityRewriter;
pub(crate) use self::headers::RequestHeaders;
pub use self::headers::ResponseHeaders;
use self::stall::ConnectionProgress;
pub use self::stall::MessageProgress;
pub use self::stream::{LimitError, Stream};
use self::transport::Http2Transport;
use self::windows::{STREAM_WINDOW, StreamWindow};
use super::connection::Connection;
use super::shared::ServerState;
use super::socket::{ClientSocket, Phase};
use super::{Handler, Limits, RequestClass};

/// The streams that a client may have open on one connection. Clients queue further calls.
const STREAMS_MAX: u32 = 1024;

/// One connection in this many is reserved for HTTP/1.1, so that gRPC clients cannot lock out
/// the web UI and `solder watch`.
const RESERVED_CONNECTIONS_DIVISOR: usize = 64;

/// One connection in this many gets large buffers. An idle connection takes about 20 KB, but a
/// board does not have the memory to fill large buffers on all connections.
const LARGE_BUFFERS_DIVISOR: usize = 4;

/// The memory cost of an idle stream. The server allows `STREAMS_PER_CONNECTION * connections_max`
/// streams in total, but at least twice `STREAMS_MAX`.
const STREAM_BYTES: usize = 4 << 10;
const STREAMS_PER_CONNECTION: usize = 16;

/// The bytes that h2 may queue for a connection with large buffers, and the payload of one frame.
/// Other connections queue one frame.
const QUEUED_BYTES_MAX: usize = 128 << 10;
const FRAME_BYTES: usize = 16 << 10;

/// The size limit for the headers of one request. Tracing metadata can take tens of kilobytes.
const HEAD_BYTES_MAX: u32 = 64 << 10;

/// The bytes that one connection reads before other tasks get a turn.
const READ_QUOTA_BYTES: usize = 64 << 10;

/// A part of a response that h2 has yet to write. `Bytes` would need a second allocation.
type Chunk = Cursor<Vec<u8>>;

/// What all HTTP/2 connections of a server share.
pub(super) struct Http2Budgets {
    connections: Rc<Budget>,
    /// The connections that have large buffers.
    large_buffers: Rc<Budget>,
    /// Open streams, with their headers.
    streams: Rc<Budget>,
    /// The bytes that requests have received while they wait for memory.
    held: Cell<usize>,
}

impl Http2Budgets {
    pub(super) fn new(limits: &Limits) -> Http2Budgets {
        let connections = limits.connections_max;
        let reserved = connections.div_ceil(RESERVED_CONNECTIONS_DIVISOR);
        let streams = (connections * STREAMS_PER_CONNECTION).max(2 * STREAMS_MAX as usize);

        Http2Budgets {
            connections: Budget::new((connections - reserved).max(1)),
            large_buffers: Budget::new(connections.div_ceil(LARGE_BUFFERS_DIVISOR)),
            streams: Budget::new(streams.saturating_mul(STREAM_BYTES)),
            held: Cell::new(0),
        }
    }
}

/// What the streams of one connection share.
struct Http2Session {
    shared: Rc<ServerState>,
    socket: Rc<ClientSocket>,
    from: IpAddr,
    /// This connection's place in `Http2Budgets::connections`. `None`: there are too many
    /// connections, so every call is rejected.
    slot: Option<BudgetPermit>,
    /// The connection's ID, if it is a spare connection. It then serves only short calls.
    spare_id: Option<u64>,
    /// `None`: this connection has a small `queue` and a small flow-control window.
    large_buffers: Option<BudgetPermit>,
    /// This connection's part of `Http2Budgets::held`.
    held: Cell<usize>,
    /// Wakes the connection's task when `held` changes.
    waker: Cell<Option<Waker>>,
    /// What is left of `READ_QUOTA_BYTES`.
    read_quota: Cell<usize>,
    /// Limits the response data that waits inside h2.
    queue: Rc<Budget>,
    /// The permits from `queue` for the chunks that h2 has not written yet.
    queued: RefCell<Vec<BudgetPermit>>,
    /// When data last moved in each direction. Streams use this to detect a stalled client.
    sending: ConnectionProgress,
    receiving: ConnectionProgress,
}

impl Http2Session {
    fn new(connection: &Connection) -> Http2Session {
        let large_buffers = connection.shared.http2.large_buffers.try_acquire(1);
        let queue_bytes = if large_buffers.is_some() { QUEUED_BYTES_MAX } else { FRAME_BYTES };

        Http2Session {
            shared: connection.shared.clone(),
            socket: connection.socket.clone(),
            from: connection.addresses.peer,
            slot: connection.shared.http2.connections.try_acquire(1),
            spare_id: (!connection.try_make_regular()).then_some(connection.id),
            large_buffers,
            held: Cell::new(0),
            waker: Cell::new(None),
            read_quota: Cell::new(READ_QUOTA_BYTES),
            queue: Budget::new(queue_bytes),
            queued: RefCell::default(),
            sending: ConnectionProgress::new(),
            receiving: ConnectionProgress::new(),
        }
    }

    /// Returns whether the connection may stay open after its first call.
    fn is_admitted(&self) -> bool {
        self.slot.is_some() && self.spare_id.is_none()
    }

    /// Returns whether the limits on connections allow a call on this connection.
    fn admit_call(&self, is_long: bool) -> bool {
        let class = if is_long { RequestClass::LongWait } else { RequestClass::Ordinary };
        self.slot.is_some() && self.spare_id.is_none_or(|id| self.shared.reserve.admit(id, class))
    }
}

/// The state of the GOAWAY frame, which tells the client to start no more calls on a connection.
#[derive(Clone, Copy, PartialEq, Eq)]
enum GoAway {
    NotDue,
    Due,
    Sent,
}

/// Serves a connection whose client has sent the preface.
pub(super) async fn run<H: Handler>(
    mut connection: Connection,
    handler: Rc<H>,
    executor: Rc<LocalExecutor<'static>>,
) {
    let session = Rc::new(Http2Session::new(&connection));
    let Http2Session { shared, from, .. } = &*session;

    let transport = Http2Transport::new(session.clone(), connection.take_input());
    let spawn = |mut stream| {
        let handler = handler.clone();
        // The stream is borrowed, because the future of an `async fn` stores its arguments twice.
        executor.spawn(async move { serve_stream(&mut stream, &*handler).await }).detach();
    };
    let serving = accept_streams(&session, transport, spawn);
    let result = if session.is_admitted() {
        serving.await
    } else {
        // The client gets GOAWAY within one `head_timeout`, and another in which to disconnect.
        let timeout = 2 * shared.limits.head_timeout;
        within(timeout, Box::pin(serving)).await.unwrap_or(Ok(()))
    };
    session.queued.take();

    match result {
        Err(error) if error.is_go_away() => {
            shared.warn(
                "goaway",
                format_args!("gRPC connection from {from} ended with GOAWAY: {error}"),
            );
        }
        Err(error) => log::debug!("gRPC connection from {from} ended: {error}"),
        Ok(()) => {}
    }
}

/// Drives the connection, and spawns a task for each request. Sends GOAWAY when the server stops.
///
/// A connection that is not admitted gets GOAWAY after its first request or after `head_timeout`.
async fn accept_streams(
    session: &Rc<Http2Session>,
    transport: Http2Transport,
    spawn: impl Fn(Stream),
) -> Result<(), h2::Error> {
    let shared = &session.shared;
    let is_admitted = session.is_admitted();

    // Boxed, so that the handshake's memory is not held for the life of the connection.
    let mut h2 = Box::pin(builder(session.connection_window()).handshake(transport)).await?;
    shared.set_phase(&session.socket, Phase::Streams);

    let mut closing = pin!(or(shared.stopped(), async {
        if is_admitted {
            pending().await
        } else {
            Timer::after(shared.limits.head_timeout).await;
        }
    }));

    let mut window = StreamWindow::Normal;
    let mut go_away = GoAway::NotDue;
    poll_fn(|context| {
        session.waker.set(Some(context.waker().clone()));
        if go_away == GoAway::NotDue && closing.as_mut().poll(context).is_ready() {
            go_away = GoAway::Due;
        }

        loop {
            if go_away == GoAway::Due {
                let reason =
                    if is_admitted { "the server is stopping" } else { "too many connections" };
                log::debug!("sending GOAWAY to the gRPC client at {}: {reason}", session.from);
                go_away = GoAway::Sent;
                h2.graceful_shutdown();
            }

            session.adjust_windows(&mut h2, &mut window);
            match h2.poll_accept(context)? {
                Poll::Ready(Some((request, mut response))) => {
                    // A call that was cancelled before it was accepted needs no work.
                    if response.poll_reset(context).is_pending() {
                        spawn(Stream::new(request, response, session.clone()));
                    }
                    // The client's next call then gets a new connection, for which there may be a
                    // slot.
                    if !is_admitted && go_away == GoAway::NotDue {
                        go_away = GoAway::Due;
                    }
                }
                Poll::Ready(None) => return Poll::Ready(Ok(())),
                Poll::Pending => break,
            }
        }

        // This task now yields to the others, so it may read again at its next poll.
        session.read_quota.set(READ_QUOTA_BYTES);
        // `Phase::Write` means that the socket is full. Otherwise h2 has written all queued chunks,
        // so drop their permits.
        if session.socket.phase() != Phase::Write {
            session.queued.take();
        }
        Poll::Pending
    })
    .await
}

async fn serve_stream<H: Handler>(stream: &mut Stream, handler: &H) {
    stream.backpressure().wait_if_exhausted().await;
    if handler.handle_stream(stream).await.is_err() {
        stream.abort();
    }
}

/// Sets every limit of h2, because its defaults end connections that etcd's clients use normally.
fn builder(connection_window: u32) -> Builder {
    let mut builder = Builder::new();
    builder
        .max_concurrent_streams(STREAMS_MAX)
        .initial_window_size(STREAM_WINDOW)
        .initial_connection_window_size(connection_window)
        .max_frame_size(FRAME_BYTES as u32)
        .max_send_buffer_size(STREAM_WINDOW as usize)
        .max_header_list_size(HEAD_BYTES_MAX)
        // h2 ends a connection with too many calls that were cancelled before they were accepted.
        // All calls are accepted after each read quota, and a cancelled call takes at least 25
        // bytes. Allow twice as many as fit into a quota.
        .max_pending_accept_reset_streams(2 * READ_QUOTA_BYTES / 25)
        // h2 charges up to 256 bytes for each unread frame. The whole window may be filled with
        // keep-alives of 8 bytes.
        .data_frame_budget(connection_window as usize / 8 * 256)
        // This counts over the life of a connection. It includes calls that were sent before the
        // client knew `STREAMS_MAX`.
        .max_local_error_reset_streams(Some(64 * STREAMS_MAX as usize))
        // Late frames are ignored for this many streams that the server has ended, and for this
        // long.
        .max_concurrent_reset_streams(STREAMS_MAX as usize)
        .reset_stream_duration(Duration::from_secs(10));
    builder
}
