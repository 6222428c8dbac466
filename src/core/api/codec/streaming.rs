//! The transport of streaming calls: a stream of requests and a stream of responses.
//!
//! Over HTTP, the requests are in the body and each response is one line of JSON. Over a WebSocket,
//! each message is a text frame. Over gRPC, both are gRPC messages. An idle stream holds no
//! buffers.
//!
//! A large JSON message is sent in several parts, so that it never has to be in memory as a whole.
//! A [`PartPosition`] says whether a part begins or ends its message.
//!
//! A handler alternates between two steps: `next_request` decodes what has already arrived, and
//! `receive` waits for more. It sends responses with `respond`, and ends with `finish` or `fail`.

use std::mem;

use solder_base::time_slice::TimeSlice;
use solder_client::rpc::{self, Documents, Message, StreamMessage, Value};
use solder_http::{Backpressure, Closed, Exchange, PartPosition, ResponseHead, WebSocket};

use super::deadline::Deadline;
#[cfg(feature = "grpc")]
use super::errors::HandlerError;
use super::errors::{ApiError, ApiResult, HandlerResult};
#[cfg(feature = "grpc")]
use super::grpc::GrpcCall;
use super::responder::{JSON_HEAD, decode_bounded, send_error_with};

#[cfg(feature = "grpc")]
const NOT_JSON: &str = "a gRPC client never receives JSON";

/// Stops nginx from buffering the messages.
pub const UNBUFFERED: (&str, &str) = ("X-Accel-Buffering", "no");

const STREAM_HEAD: ResponseHead<'static> = ResponseHead {
    headers: &[("Grpc-Metadata-Content-Type", "application/grpc"), UNBUFFERED],
    ..JSON_HEAD
};

/// The number of bytes of a `PartWriter` to buffer before sending. This is the memory cost of a
/// client that stops reading.
const CHUNK_BYTES: usize = 16 << 10;

/// Small gRPC messages are sent together until they reach this size, because each frame costs more
/// than encoding a message.
#[cfg(feature = "grpc")]
const COALESCED_BYTES: usize = 2000;

/// The request and response streams of one streaming call, on any transport.
pub struct StreamingCall<'w, 'x> {
    /// When the client's headers require the stream to end.
    pub(crate) deadline: Deadline,
    /// A response is partly sent, so no error can follow it. A handler that sends a message
    /// without `respond` must set this until the message is complete.
    pub(crate) is_mid_message: bool,
    transport: StreamTransport<'w, 'x>,
    /// The JSON of the received requests.
    received: Vec<u8>,
    /// How much of `received` has been decoded.
    decoded_bytes: usize,
}

/// Writes a message part that is too large to hold in memory. Over HTTP the part is a single chunk,
/// as clients of etcd's gateway expect.
pub(crate) struct PartWriter<'l, 'w, 'x> {
    call: &'l mut StreamingCall<'w, 'x>,
    position: PartPosition,
    /// Whether any bytes have been sent.
    is_started: bool,
    out: Vec<u8>,
}

enum StreamTransport<'w, 'x> {
    Http(&'w mut Exchange<'x>),
    Socket(WebSocket<'w>),
    #[cfg(feature = "grpc")]
    Grpc {
        grpc: &'w mut GrpcCall<'x>,
        /// The request that has been received but not yet decoded.
        received: Option<ApiResult<Vec<u8>>>,
    },
}

impl<'w, 'x> StreamingCall<'w, 'x> {
    fn new(transport: StreamTransport<'w, 'x>, received: Vec<u8>) -> Self {
        Self {
            deadline: Deadline::default(),
            is_mid_message: false,
            transport,
            received,
            decoded_bytes: 0,
        }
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
        Self::new(StreamTransport::Grpc { grpc, received: None }, Vec::new())
    }

    /// Returns the gRPC call if the client uses gRPC. Handlers that encode by hand must then write
    /// protobuf.
    #[cfg(feature = "grpc")]
    pub(crate) fn as_grpc(&mut self) -> Option<&mut GrpcCall<'x>> {
        match &mut self.transport {
            StreamTransport::Grpc { grpc, .. } => Some(grpc),
            StreamTransport::Http(_) | StreamTransport::Socket(_) => None,
        }
    }

    /// Decodes the next received request. Anything after an invalid request is discarded.
    pub(crate) fn next_request<M: Message + Value>(&mut self) -> Option<ApiResult<M>> {
        #[cfg(feature = "grpc")]
        if let StreamTransport::Grpc { grpc, received } = &mut self.transport {
            let message = received.take()?;
            // Release the memory reserved for the request, because the stream may stay open for a
            // long time.
            grpc.hold_share(None);
            let request = message.and_then(|bytes| decode_bounded(|| rpc::proto::decode(&bytes)));
            return Some(request);
        }

        // The buffer can hold several JSON requests in a row. `decode_bounded` limits the list
        // items of a request and needs a `Result`, hence the transposing there and back.
        let mut documents = Documents::new(&self.received[self.decoded_bytes..]);
        let request = decode_bounded(|| documents.next().transpose()).transpose();

        self.decoded_bytes = self.received.len() - documents.left();
        if self.decoded_bytes == self.received.len() {
            self.clear_received();
        }
        request
    }

    /// Frees the request buffer and its reservation, because the stream may stay open for a long
    /// time.
    fn clear_received(&mut self) {
        self.received = Vec::new();
        self.decoded_bytes = 0;
        if let StreamTransport::Http(exchange) = &self.transport {
            exchange.hold_memory(None);
        }
    }

    /// Returns whether received data is waiting for `next_request`.
    pub(crate) fn has_request(&self) -> bool {
        match &self.transport {
            StreamTransport::Http(_) | StreamTransport::Socket(_) => !self.received.is_empty(),
            #[cfg(feature = "grpc")]
            StreamTransport::Grpc { received, .. } => received.is_some(),
        }
    }

    /// Returns the single request of a server-streaming call. Anything after it is ignored.
    pub(crate) async fn single_request<M: Message + Value>(&mut self) -> HandlerResult<M> {
        // On the other transports, the request was received before the call was created.
        #[cfg(feature = "grpc")]
        if matches!(self.transport, StreamTransport::Grpc { .. }) {
            self.receive_more().await?;
        }

        let request = match self.next_request() {
            Some(decoded) => decoded?,
            None => M::default(),
        };
        self.clear_received();
        Ok(request)
    }

    /// Sends one complete response message.
    pub(crate) async fn respond<M: Message + Value>(&mut self, response: M) -> Result<(), Closed> {
        self.is_mid_message = true;
        self.send_message(response).await?;
        self.is_mid_message = false;
        Ok(())
    }

    /// Sends many small response messages.
    pub(crate) async fn respond_all<M: Message + Value>(
        &mut self,
        responses: impl Iterator<Item = M>,
    ) -> Result<(), Closed> {
        #[cfg(feature = "grpc")]
        if let StreamTransport::Grpc { grpc, .. } = &mut self.transport {
            self.is_mid_message = true;
            let mut out = Vec::new();
            for response in responses {
                if out.len() >= COALESCED_BYTES {
                    grpc.send(mem::take(&mut out)).await?;
                }
                out.extend_from_slice(&GrpcCall::message(&response));
            }
            grpc.send(out).await?;
            self.is_mid_message = false;
            return Ok(());
        }

        let mut slice = TimeSlice::start();
        for response in responses {
            self.respond(response).await?;
            slice.yield_if_over().await;
        }
        Ok(())
    }

    async fn send_message<M: Message + Value>(&mut self, response: M) -> Result<(), Closed> {
        #[cfg(feature = "grpc")]
        if let StreamTransport::Grpc { grpc, .. } = &mut self.transport {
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
            StreamTransport::Grpc { .. } => unreachable!("{NOT_JSON}"),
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
            let chunk_bytes = if position.is_last { bytes + 1 } else { bytes };
            exchange.begin_chunk(chunk_bytes).await?;
        }

        Ok(PartWriter { call: self, position, is_started: false, out: Vec::new() })
    }

    /// Returns the back-pressure handle. Wait on it before building a large message.
    pub(crate) fn backpressure(&self) -> Backpressure {
        match &self.transport {
            StreamTransport::Http(exchange) => exchange.backpressure(),
            StreamTransport::Socket(socket) => socket.backpressure(),
            #[cfg(feature = "grpc")]
            StreamTransport::Grpc { grpc, .. } => grpc.stream.backpressure(),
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
            StreamTransport::Grpc { .. } => {
                if self.receive_more().await? {
                    return Ok(true);
                }

                if let StreamTransport::Grpc { grpc, .. } = &mut self.transport {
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
            StreamTransport::Grpc { grpc, received } => {
                *received = match grpc.receive().await {
                    Ok(message) => message.map(Ok),
                    Err(HandlerError::Api(error)) => Some(Err(error)),
                    Err(HandlerError::Closed) => return Err(Closed),
                };
                return Ok(received.is_some());
            }
        };

        let has_more = received.is_some();
        self.received = received.unwrap_or_default();
        self.decoded_bytes = 0;
        Ok(has_more)
    }

    /// Ends the stream normally.
    pub(crate) async fn finish(&mut self) -> Result<(), Closed> {
        // The call may expire while this waits for the client.
        self.is_mid_message = true;

        match &mut self.transport {
            StreamTransport::Http(exchange) => {
                exchange.ensure_started(STREAM_HEAD).await?;
                exchange.finish().await
            }
            StreamTransport::Socket(socket) => socket.close().await,
            // etcd clients switch to another member only if the stream ends with this error.
            #[cfg(feature = "grpc")]
            StreamTransport::Grpc { grpc, .. } if grpc.stream.is_stopping() => {
                grpc.finish(Err(&ApiError::stopped()))
            }
            #[cfg(feature = "grpc")]
            StreamTransport::Grpc { grpc, .. } => grpc.finish(Ok(())),
        }
    }

    /// Ends the stream with an error. It is the whole response if nothing was sent yet, or else the
    /// last message. After a partly sent message the stream is aborted instead, so that the message
    /// does not look complete.
    pub(crate) async fn fail(&mut self, error: &ApiError) -> Result<(), Closed> {
        if self.is_mid_message {
            return Err(Closed);
        }

        // Boxed, so that a running stream does not reserve memory for this future.
        Box::pin(self.send_final_error(error)).await
    }

    async fn send_final_error(&mut self, error: &ApiError) -> Result<(), Closed> {
        match &mut self.transport {
            StreamTransport::Http(exchange) if !exchange.has_responded() => {
                let mut line = error.stream_line();
                line.push(b'\n');
                let head = ResponseHead { headers: &[], ..JSON_HEAD };
                send_error_with(exchange, error, head, &line).await
            }
            #[cfg(feature = "grpc")]
            StreamTransport::Grpc { grpc, .. } => grpc.finish(Err(error)),
            _ => {
                self.send_part(error.stream_line(), PartPosition::WHOLE).await?;
                self.finish().await
            }
        }
    }
}

impl PartWriter<'_, '_, '_> {
    /// Appends `bytes`, which must end on a character boundary, to the part.
    pub(crate) async fn write(&mut self, bytes: &[u8]) -> Result<(), Closed> {
        self.out.extend_from_slice(bytes);
        if self.out.len() >= CHUNK_BYTES {
            self.send(false).await?;
        }
        Ok(())
    }

    pub(crate) async fn finish(mut self) -> Result<(), Closed> {
        self.send(true).await
    }

    /// Sends the buffered bytes.
    async fn send(&mut self, ends_part: bool) -> Result<(), Closed> {
        let mut out = mem::take(&mut self.out);
        let is_first = !self.is_started && self.position.is_first;
        let is_last = ends_part && self.position.is_last;
        self.is_started = true;

        match &mut self.call.transport {
            StreamTransport::Http(exchange) => {
                if is_last {
                    out.push(b'\n');
                }
                exchange.write(&out).await?;
                if ends_part {
                    exchange.end_chunk().await?;
                }
                Ok(())
            }
            StreamTransport::Socket(socket) => {
                socket.send_fragment(out, PartPosition { is_first, is_last }).await
            }
            #[cfg(feature = "grpc")]
            StreamTransport::Grpc { .. } => unreachable!("{NOT_JSON}"),
        }
    }
}
