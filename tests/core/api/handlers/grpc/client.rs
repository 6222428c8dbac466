//! A minimal gRPC client on top of `h2`. Unlike a real client, it can send malformed messages and
//! leave responses unread.
//!
//! Each gRPC message is sent as:
//!
//! ```text
//! | compressed: u8 | length: u32, big-endian | protobuf |
//! ```

use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};

use bytes::{Buf, Bytes, BytesMut};
use futures_lite::{AsyncRead as _, AsyncWrite as _, future};
use h2::client::SendRequest;
use h2::{RecvStream, SendStream};
use http::{HeaderMap, Request};
use smol::LocalExecutor;
use smol::net::TcpStream;
use solder_client::rpc::{self, Message, proto};
use test_support::wait;

use super::requests::{PUT, RANGE, get_request, put_request};
use crate::api::handlers::fixture::ApiFixture;

const PREFIX_BYTES: usize = 5;

/// gRPC's status codes.
pub(super) mod code {
    pub(crate) const OK: i32 = 0;
    pub(crate) const INVALID_ARGUMENT: i32 = 3;
    pub(crate) const DEADLINE_EXCEEDED: i32 = 4;
    pub(crate) const NOT_FOUND: i32 = 5;
    pub(crate) const PERMISSION_DENIED: i32 = 7;
    pub(crate) const RESOURCE_EXHAUSTED: i32 = 8;
    pub(crate) const UNIMPLEMENTED: i32 = 12;
    pub(crate) const INTERNAL: i32 = 13;
    pub(crate) const UNAVAILABLE: i32 = 14;
    pub(crate) const UNAUTHENTICATED: i32 = 16;
    /// Not a gRPC code: the HTTP/2 stream was reset. The message is the reason for the reset.
    pub(crate) const STREAM_RESET: i32 = -1;
}

/// How a call ended.
#[derive(Debug, PartialEq)]
pub(crate) struct Status {
    pub(super) code: i32,
    pub(super) message: String,
}

impl Status {
    pub(super) fn new(code: i32, message: &str) -> Status {
        Status { code, message: message.to_owned() }
    }

    fn from_headers(headers: &HeaderMap) -> Option<Status> {
        let code = headers.get("grpc-status")?.to_str().unwrap().parse().unwrap();
        let message = headers.get("grpc-message").map_or("", |message| message.to_str().unwrap());
        Some(Status::new(code, message))
    }
}

thread_local! {
    /// Drives the test's connections while [`run`] is running.
    static EXECUTOR: LocalExecutor<'static> = const { LocalExecutor::new() };
}

/// Runs the asynchronous part of a test, and fails if it hangs.
pub(crate) fn run(scenario: impl Future<Output = ()>) {
    let timeout = async {
        // A scenario may have thousands of round trips.
        smol::Timer::after(2 * wait::TIMEOUT).await;
        panic!("the scenario timed out");
    };
    EXECUTOR.with(|executor| {
        smol::block_on(executor.run(future::or(scenario, timeout)));
        // Let the canceled tasks close their sockets, so that the server can stop promptly.
        while executor.try_tick() {}
    });
}

/// Runs `task` concurrently with the scenario in [`run`].
pub(super) fn spawn<T: 'static>(task: impl Future<Output = T> + 'static) -> smol::Task<T> {
    EXECUTOR.with(|executor| executor.spawn(task))
}

/// Adds the prefix of an uncompressed message.
pub(crate) fn frame(protobuf: &[u8]) -> Bytes {
    let length = u32::try_from(protobuf.len()).unwrap();
    [&[0], &length.to_be_bytes()[..], protobuf].concat().into()
}

pub(super) fn encode(message: &impl Message) -> Bytes {
    frame(&proto::encode(message))
}

/// One HTTP/2 connection. Clones share the connection.
#[derive(Clone)]
pub(crate) struct GrpcClient {
    pub(crate) http2: SendRequest<Bytes>,
    /// Reads and writes the socket. Dropping the last clone closes the connection.
    _driver: Rc<smol::Task<Result<(), h2::Error>>>,
}

impl GrpcClient {
    pub(super) async fn connect(server: &ApiFixture) -> GrpcClient {
        GrpcClient::connect_to(server.address).await
    }

    pub(crate) async fn connect_to(address: SocketAddr) -> GrpcClient {
        let socket = TcpStream::connect(address).await.unwrap();
        socket.set_nodelay(true).unwrap();

        // As in real gRPC clients, the window is so large that an unread stream does not block
        // others.
        let mut builder = h2::client::Builder::new();
        builder.initial_connection_window_size(16 << 20);
        let (http2, connection) = builder.handshake(TokioAdapter(socket)).await.unwrap();
        GrpcClient { http2, _driver: Rc::new(spawn(connection)) }
    }

    pub(super) async fn put(
        &mut self,
        key: &str,
        value: impl Into<Vec<u8>>,
    ) -> Result<rpc::PutResponse, Status> {
        self.unary(PUT, &put_request(key, value)).await
    }

    pub(super) async fn get(&mut self, key: &str) -> Result<rpc::RangeResponse, Status> {
        self.unary(RANGE, &get_request(key)).await
    }

    pub(super) async fn unary<M: Message>(
        &mut self,
        path: &str,
        request: &impl Message,
    ) -> Result<M, Status> {
        self.unary_raw(path, &[], encode(request)).await
    }

    /// Makes a unary call with extra headers and any bytes as its body.
    pub(crate) async fn unary_raw<M: Message>(
        &mut self,
        path: &str,
        headers: &[(&str, &str)],
        body: Bytes,
    ) -> Result<M, Status> {
        let mut call = self.start_call(path, headers, body, RequestStream::Close).await;
        let response = call.receive().await?;
        assert_eq!(call.receive::<M>().await.err(), Some(Status::new(code::OK, "")), "{path}");
        Ok(response)
    }

    /// Starts a call to which the client can send more requests.
    pub(super) async fn open_stream(&mut self, path: &str, first_request: &impl Message) -> Call {
        self.start_call(path, &[], encode(first_request), RequestStream::KeepOpen).await
    }

    /// Starts a call that has only one request, without reading any response.
    pub(super) async fn send_request(&mut self, path: &str, request: &impl Message) -> Call {
        self.start_call(path, &[], encode(request), RequestStream::Close).await
    }

    /// Like `open_stream`, with a timeout that only the server enforces.
    pub(super) async fn open_with_timeout(
        &mut self,
        path: &str,
        request: &impl Message,
        timeout: &str,
    ) -> Call {
        let headers = [("grpc-timeout", timeout)];
        self.start_call(path, &headers, encode(request), RequestStream::KeepOpen).await
    }

    /// Sends `body`, and waits for the response headers.
    async fn start_call(
        &mut self,
        path: &str,
        headers: &[(&str, &str)],
        body: Bytes,
        then: RequestStream,
    ) -> Call {
        // The server must accept any host name over gRPC.
        let mut request = Request::post(format!("http://another.board{path}"))
            .header("content-type", "application/grpc");
        for (name, value) in headers {
            request = request.header(*name, *value);
        }

        self.wait_until_ready().await;
        let (response, mut requests) =
            self.http2.send_request(request.body(()).unwrap(), false).unwrap();
        send_data(&mut requests, body, then).await;

        let (head, responses) = response.await.unwrap().into_parts();
        assert_eq!(head.status, 200);
        Call { requests, responses, headers: head.headers, buffer: BytesMut::new() }
    }

    /// Waits until the connection can open another stream.
    pub(super) async fn wait_until_ready(&mut self) {
        poll_fn(|cx| self.http2.poll_ready(cx)).await.unwrap();
    }
}

/// What happens to the client's side of a stream after a request.
#[derive(Clone, Copy, PartialEq)]
enum RequestStream {
    KeepOpen,
    Close,
}

/// Sends `data` as flow control permits. Gives up silently if the server resets the stream, which
/// it may do before it has received all of a rejected message.
async fn send_data(stream: &mut SendStream<Bytes>, mut data: Bytes, then: RequestStream) {
    while !data.is_empty() {
        stream.reserve_capacity(data.len());
        while stream.capacity() == 0 {
            let Some(Ok(_)) = poll_fn(|cx| stream.poll_capacity(cx)).await else { return };
        }

        let part = data.split_to(stream.capacity().min(data.len()));
        let end_of_stream = then == RequestStream::Close && data.is_empty();
        if stream.send_data(part, end_of_stream).is_err() {
            return;
        }
    }
}

/// A call in progress.
pub(super) struct Call {
    requests: SendStream<Bytes>,
    responses: RecvStream,
    headers: HeaderMap,
    /// Received bytes that have not been decoded yet.
    buffer: BytesMut,
}

impl Call {
    pub(super) async fn send(&mut self, request: &impl Message) {
        send_data(&mut self.requests, encode(request), RequestStream::KeepOpen).await;
    }

    /// Queues a request in its own DATA frame, without waiting for flow control.
    pub(super) fn queue(&mut self, request: &impl Message) {
        let end_of_stream = false;
        self.requests.send_data(encode(request), end_of_stream).unwrap();
    }

    pub(super) fn close_requests(&mut self) {
        let end_of_stream = true;
        self.requests.send_data(Bytes::new(), end_of_stream).unwrap();
    }

    /// Waits until the server resets the stream, without reading any response.
    pub(super) async fn reset_reason(&mut self) -> h2::Reason {
        poll_fn(|cx| self.requests.poll_reset(cx)).await.unwrap()
    }

    /// Returns the status if the server rejected the call in the response headers.
    pub(super) fn immediate_status(&self) -> Option<Status> {
        Status::from_headers(&self.headers)
    }

    /// Returns the next response. After the last response, returns the status, even if it is OK.
    pub(super) async fn receive<M: Message>(&mut self) -> Result<M, Status> {
        if let Some(status) = self.immediate_status() {
            return Err(status);
        }
        loop {
            if let Some(message) = self.decode_buffered() {
                return Ok(message);
            }
            match self.responses.data().await {
                Some(Ok(data)) => {
                    self.responses.flow_control().release_capacity(data.len()).unwrap();
                    self.buffer.extend_from_slice(&data);
                }
                Some(Err(error)) => {
                    let reason =
                        error.reason().map(|reason| reason.to_string()).unwrap_or_default();
                    return Err(Status::new(code::STREAM_RESET, &reason));
                }
                None => {
                    assert!(self.buffer.is_empty(), "the stream ended within a message");
                    let trailers = self.responses.trailers().await.unwrap().unwrap();
                    return Err(Status::from_headers(&trailers).unwrap());
                }
            }
        }
    }

    fn decode_buffered<M: Message>(&mut self) -> Option<M> {
        let length = self.buffer.get(1..PREFIX_BYTES)?.get_u32() as usize;
        let message = proto::decode(self.buffer.get(PREFIX_BYTES..PREFIX_BYTES + length)?).unwrap();
        self.buffer.advance(PREFIX_BYTES + length);
        Some(message)
    }
}

/// Gives a smol socket the tokio traits that `h2` requires.
struct TokioAdapter(TcpStream);

impl tokio::io::AsyncRead for TokioAdapter {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut tokio::io::ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let read = Pin::new(&mut self.0).poll_read(cx, buffer.initialize_unfilled());
        read.map_ok(|bytes| buffer.advance(bytes))
    }
}

impl tokio::io::AsyncWrite for TokioAdapter {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_close(cx)
    }
}
