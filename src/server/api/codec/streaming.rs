//! The transport of streaming calls: a stream of requests and a stream of responses.
//!
//! Over HTTP, the requests are in the body and each response is one line of JSON. Over a WebSocket,
//! each message is a text frame. Over gRPC, both are gRPC messages. An idle stream holds no
//! buffers.

use solder_client::rpc::{self, Documents, Message, StreamMessage, Value};

use super::deadline::Deadline;
use super::errors::{ApiError, ApiResult, HandlerError, HandlerResult};
#[cfg(feature = "grpc")]
use super::grpc::GrpcCall;
use super::responder::{JSON_HEAD, decode_bounded, send_error_with};
use crate::http::{Backpressure, Closed, Exchange, PartPosition, ResponseHead, WebSocket};

/// The request and response streams of one streaming call, on any transport.
pub(crate) struct StreamingCall<'w, 'x> {
    /// When the client's headers require the stream to end.
    pub(crate) deadline: Deadline,
    transport: StreamTransport<'w, 'x>,
    /// The bytes of the received requests, and how many of them have been decoded.
    received: Vec<u8>,
    decoded_bytes: usize,
}

const NOT_JSON: &str = "a gRPC client never receives JSON";

/// Stops nginx from buffering the messages.
pub(crate) const UNBUFFERED: (&str, &str) = ("X-Accel-Buffering", "no");

const STREAM_HEAD: ResponseHead<'static> = ResponseHead {
    headers: &[("Grpc-Metadata-Content-Type", "application/grpc"), UNBUFFERED],
    ..JSON_HEAD
};

/// Writes a message part that is too large to hold in memory. Over HTTP the part is a single chunk,
/// as clients of etcd's gateway expect.
pub(crate) struct PartWriter<'l, 'w, 'x> {
    call: &'l mut StreamingCall<'w, 'x>,
    position: PartPosition,
    /// Whether any bytes have been sent.
    is_started: bool,
    out: Vec<u8>,
}

/// The number of bytes of a `PartWriter` to buffer before sending. This is the memory cost of a
/// client that stops reading.
const CHUNK_BYTES: usize = 16 << 10;

enum StreamTransport<'w, 'x> {
    Http(&'w mut Exchange<'x>),
    Socket(WebSocket<'w>),
    /// The second field is the request that has been received but not yet decoded.
    #[cfg(feature = "grpc")]
    Grpc(&'w mut GrpcCall<'x>, Option<ApiResult<Vec<u8>>>),
}

impl<'w, 'x> StreamingCall<'w, 'x> {
    fn new(transport: StreamTransport<'w, 'x>, received: Vec<u8>) -> Self {
        Self { deadline: Deadline::default(), transport, received, decoded_bytes: 0 }
    }

    /// `received` is the request body.
    pub(crate) fn http(exchange: &'w mut Exchange<'x>, received: Vec<u8>) -> Self {
        Self::new(StreamTransport::Http(exchange), received)
    }

    /// `received` is the first message.
    pub(crate) fn socket(socket: WebSocket<'w>, received: Vec<u8>) -> Self {
        Self::new(StreamTransport::Socket(socket), received)
    }

    #[cfg(feature = "grpc")]
    pub(crate) fn grpc(grpc: &'w mut GrpcCall<'x>) -> Self {
        Self::new(StreamTransport::Grpc(grpc, None), Vec::new())
    }

    /// Returns the gRPC call if the client uses gRPC. Handlers that encode by hand must then write
    /// protobuf.
    #[cfg(feature = "grpc")]
    pub(crate) fn as_grpc(&mut self) -> Option<&mut GrpcCall<'x>> {
        match &mut self.transport {
            StreamTransport::Grpc(grpc, _) => Some(grpc),
            StreamTransport::Http(_) | StreamTransport::Socket(_) => None,
        }
    }

    /// Decodes the next received request. Anything after an invalid request is discarded.
    pub(crate) fn next_request<M: Message + Value>(&mut self) -> Option<ApiResult<M>> {
        #[cfg(feature = "grpc")]
        if let StreamTransport::Grpc(grpc, received) = &mut self.transport {
            let message = received.take()?;
            // Release the memory share, because the stream may stay open for a long time.
            grpc.hold_share(None);
            return Some(
                message.and_then(|message| decode_bounded(|| rpc::proto::decode(&message))),
            );
        }
        let mut documents = Documents::new(&self.received[self.decoded_bytes..]);
        let request = decode_bounded(|| documents.next().transpose()).transpose();
        self.decoded_bytes = self.received.len() - documents.left();
        if self.decoded_bytes == self.received.len() {
            self.clear_received();
        }
        request
    }

    /// Frees the request buffer, because the stream may stay open for a long time.
    fn clear_received(&mut self) {
        (self.received, self.decoded_bytes) = (Vec::new(), 0);
    }

    pub(crate) fn has_request(&self) -> bool {
        match &self.transport {
            StreamTransport::Http(_) | StreamTransport::Socket(_) => !self.received.is_empty(),
            #[cfg(feature = "grpc")]
            StreamTransport::Grpc(_, received) => received.is_some(),
        }
    }

    /// Returns the single request of a server-streaming call. Anything after it is ignored.
    pub(crate) async fn single_request<M: Message + Value>(&mut self) -> HandlerResult<M> {
        #[cfg(feature = "grpc")]
        if matches!(self.transport, StreamTransport::Grpc(..)) {
            self.receive_more().await?;
        }
        let request = self.next_request().unwrap_or_else(|| Ok(M::default()))?;
        self.clear_received();
        Ok(request)
    }

    pub(crate) async fn respond<M: Message + Value>(&mut self, response: M) -> Result<(), Closed> {
        #[cfg(feature = "grpc")]
        if let StreamTransport::Grpc(grpc, _) = &mut self.transport {
            return grpc.send(GrpcCall::message(&response)).await;
        }
        let json = rpc::encode(&StreamMessage { result: Some(response), error: None });
        self.send_part(json, PartPosition::WHOLE).await
    }

    /// Sends a part of a message. The part must end on a character boundary, and no other message
    /// may come between the parts.
    pub(crate) async fn send_part(
        &mut self,
        mut bytes: Vec<u8>,
        position: PartPosition,
    ) -> Result<(), Closed> {
        match &mut self.transport {
            StreamTransport::Http(exchange) => {
                exchange.ensure_started(STREAM_HEAD).await?;
                if position.is_last {
                    bytes.push(b'\n');
                }
                exchange.chunk(&bytes).await
            }
            StreamTransport::Socket(socket) => socket.send_fragment(bytes, position).await,
            #[cfg(feature = "grpc")]
            StreamTransport::Grpc(..) => unreachable!("{NOT_JSON}"),
        }
    }

    /// Begins a part of this many bytes.
    pub(crate) async fn begin_large_part(
        &mut self,
        bytes: usize,
        position: PartPosition,
    ) -> Result<PartWriter<'_, 'w, 'x>, Closed> {
        if let StreamTransport::Http(exchange) = &mut self.transport {
            exchange.ensure_started(STREAM_HEAD).await?;
            // The last part is one byte longer, for the newline that ends the message.
            exchange.begin_chunk(bytes + usize::from(position.is_last)).await?;
        }
        Ok(PartWriter { call: self, position, is_started: false, out: Vec::new() })
    }

    /// Returns the back-pressure handle. Wait on it before building a large message.
    pub(crate) fn backpressure(&self) -> Backpressure {
        match &self.transport {
            StreamTransport::Http(exchange) => exchange.backpressure(),
            StreamTransport::Socket(socket) => socket.backpressure(),
            #[cfg(feature = "grpc")]
            StreamTransport::Grpc(grpc, _) => grpc.stream.backpressure(),
        }
    }

    /// Waits for more requests, and returns false when the stream is over. Over HTTP the whole
    /// request precedes the response, so this returns only when the client disconnects or the
    /// server stops. Cancel-safe.
    pub(crate) async fn receive(&mut self) -> Result<bool, Closed> {
        match &mut self.transport {
            StreamTransport::Http(exchange) => {
                exchange.closed().await;
                Ok(false)
            }
            StreamTransport::Socket(_) => self.receive_more().await,
            // A client may close its request stream and still wait for responses.
            #[cfg(feature = "grpc")]
            StreamTransport::Grpc(..) => {
                if self.receive_more().await? {
                    return Ok(true);
                }
                if let StreamTransport::Grpc(grpc, _) = &mut self.transport {
                    grpc.stream.cancelled().await;
                }
                Ok(false)
            }
        }
    }

    /// Like `receive`, but returns false as soon as the client has finished sending, even if it is
    /// still connected.
    pub(crate) async fn receive_more(&mut self) -> Result<bool, Closed> {
        let received = match &mut self.transport {
            StreamTransport::Http(_) => None,
            StreamTransport::Socket(socket) => socket.receive().await?,
            #[cfg(feature = "grpc")]
            StreamTransport::Grpc(grpc, received) => {
                *received = match grpc.receive().await {
                    Ok(message) => message.map(Ok),
                    Err(HandlerError::Api(error)) => Some(Err(error)),
                    Err(HandlerError::Closed) => return Err(Closed),
                };
                return Ok(received.is_some());
            }
        };
        let more = received.is_some();
        (self.received, self.decoded_bytes) = (received.unwrap_or_default(), 0);
        Ok(more)
    }

    /// Ends the stream normally.
    pub(crate) async fn finish(&mut self) -> Result<(), Closed> {
        match &mut self.transport {
            StreamTransport::Http(exchange) => {
                exchange.ensure_started(STREAM_HEAD).await?;
                exchange.finish().await
            }
            StreamTransport::Socket(socket) => socket.close().await,
            // etcd clients switch to another member only if the stream ends with this error.
            #[cfg(feature = "grpc")]
            StreamTransport::Grpc(grpc, _) if grpc.stream.is_stopping() => {
                grpc.finish(Err(&ApiError::stopped()))
            }
            #[cfg(feature = "grpc")]
            StreamTransport::Grpc(grpc, _) => grpc.finish(Ok(())),
        }
    }

    /// Ends the stream with an error. It is the whole response if nothing was sent yet, or else the
    /// last message.
    pub(crate) async fn fail(&mut self, error: &ApiError) -> Result<(), Closed> {
        // Boxed, so that a running stream does not reserve memory for this future.
        let failing = async {
            match &mut self.transport {
                StreamTransport::Http(exchange) if !exchange.has_responded() => {
                    let mut line = error.stream_line();
                    line.push(b'\n');
                    send_error_with(
                        exchange,
                        error,
                        ResponseHead { headers: &[], ..JSON_HEAD },
                        &line,
                    )
                    .await
                }
                #[cfg(feature = "grpc")]
                StreamTransport::Grpc(grpc, _) => grpc.finish(Err(error)),
                _ => {
                    self.send_part(error.stream_line(), PartPosition::WHOLE).await?;
                    self.finish().await
                }
            }
        };
        Box::pin(failing).await
    }
}

impl PartWriter<'_, '_, '_> {
    /// `bytes` must end on a character boundary.
    pub(crate) async fn write(&mut self, bytes: &[u8]) -> Result<(), Closed> {
        self.out.extend_from_slice(bytes);
        if self.out.len() < CHUNK_BYTES { Ok(()) } else { self.send(false).await }
    }

    pub(crate) async fn finish(mut self) -> Result<(), Closed> {
        self.send(true).await
    }

    /// Sends the collected bytes. `is_end`: they complete the part.
    async fn send(&mut self, is_end: bool) -> Result<(), Closed> {
        let mut out = std::mem::take(&mut self.out);
        let is_first = !std::mem::replace(&mut self.is_started, true) && self.position.is_first;
        let is_last = is_end && self.position.is_last;
        match &mut self.call.transport {
            StreamTransport::Http(exchange) => {
                out.extend(is_last.then_some(b'\n'));
                exchange.write(&out).await?;
                if is_end { exchange.end_chunk().await } else { Ok(()) }
            }
            StreamTransport::Socket(socket) => {
                socket.send_fragment(out, PartPosition { is_first, is_last }).await
            }
            #[cfg(feature = "grpc")]
            StreamTransport::Grpc(..) => unreachable!("{NOT_JSON}"),
        }
    }
}
