//! Writes the response to a unary call. Over HTTP and WebSocket it is one JSON object.
//!
//! A response that fits in one slice (64 KiB) is sent with its length. The length of a larger
//! response is unknown until the end, so it is sent in HTTP chunks, or as fragments of one
//! WebSocket message. After the first bytes are sent, the response can no longer become an error.
//! If it cannot be finished, the connection is closed, so that the client does not mistake it for
//! complete.

use std::mem;

use solder_base::budget::BudgetPermit;
use solder_base::types::Error;
use solder_client::internal::{ErrorClass, with_item_limit};
use solder_client::rpc::{self, Message, Value};
use solder_http::{Closed, Exchange, PartPosition, ResponseHead, WebSocket};

use super::deadline::Deadline;
use super::errors::{ApiError, ApiResult, Code, HandlerError, HandlerResult, status};
#[cfg(feature = "grpc")]
use super::grpc::GrpcCall;
use crate::LARGE_VALUE_BYTES;

/// The number of bytes to buffer before sending. The store's slices have the same size.
const SLICE_BYTES: usize = 64 << 10;

/// The limit on the total number of list items in a request. By default, a full transaction has
/// 384. Only nested ones have more.
const ITEMS_MAX: usize = 16_384;

/// Enough for the response to a get of a short value.
const INITIAL_CAPACITY: usize = 512;

pub(crate) const JSON_HEAD: ResponseHead<'static> = ResponseHead {
    status: status::OK,
    content_type: "application/json",
    headers: &[("Grpc-Metadata-Content-Type", "application/grpc")],
};

/// The writer of a unary response, for any transport.
pub struct Responder<'w, 'x> {
    /// The encoded part of the response that has not been sent yet.
    pub(crate) out: Vec<u8>,
    /// The client's timeout and leader requirement, for calls that wait.
    pub(crate) deadline: Deadline,
    transport: UnaryTransport<'w, 'x>,
    /// Whether a slice has been sent over HTTP or the WebSocket.
    is_started: bool,
}

enum UnaryTransport<'w, 'x> {
    Http(&'w mut Exchange<'x>),
    /// The response is one message.
    Socket(&'w mut WebSocket<'x>),
    #[cfg(feature = "grpc")]
    Grpc(&'w mut GrpcCall<'x>),
}

/// Why a waiting call can stop waiting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Interruption {
    /// The client has disconnected.
    Disconnect,
    /// The server is shutting down, so the client has to retry on another member.
    Shutdown,
}

impl<'w, 'x> Responder<'w, 'x> {
    fn new(transport: UnaryTransport<'w, 'x>, capacity: usize) -> Self {
        let out = Vec::with_capacity(capacity);
        Self { out, deadline: Deadline::default(), transport, is_started: false }
    }

    pub(crate) fn http(exchange: &'w mut Exchange<'x>) -> Self {
        Self::new(UnaryTransport::Http(exchange), INITIAL_CAPACITY)
    }

    pub(crate) fn socket(socket: &'w mut WebSocket<'x>) -> Self {
        Self::new(UnaryTransport::Socket(socket), INITIAL_CAPACITY)
    }

    #[cfg(feature = "grpc")]
    pub(crate) fn grpc(grpc: &'w mut GrpcCall<'x>) -> Self {
        Self::new(UnaryTransport::Grpc(grpc), 0)
    }

    /// Returns the gRPC call if the client uses gRPC. Handlers that encode by hand must then write
    /// protobuf.
    #[cfg(feature = "grpc")]
    pub(crate) fn as_grpc(&mut self) -> Option<&mut GrpcCall<'x>> {
        match &mut self.transport {
            UnaryTransport::Grpc(grpc) => Some(grpc),
            UnaryTransport::Http(_) | UnaryTransport::Socket(_) => None,
        }
    }

    /// Decodes the request as JSON or protobuf, depending on the transport.
    pub(crate) fn decode_request<M: Message + Value>(
        &self,
        body: &[u8],
        txn_ops_max: usize,
    ) -> ApiResult<M> {
        // A transaction has three lists.
        let items_max = ITEMS_MAX.max(3 * txn_ops_max);

        match &self.transport {
            UnaryTransport::Http(_) | UnaryTransport::Socket(_) => {
                decode_within(items_max, || rpc::decode(body))
            }
            #[cfg(feature = "grpc")]
            UnaryTransport::Grpc(_) => decode_within(items_max, || rpc::proto::decode(body)),
        }
    }

    /// Waits until the client disconnects or the server shuts down. Cancel-safe.
    pub(crate) async fn interrupted(&mut self) -> Interruption {
        let is_stopping = match &mut self.transport {
            UnaryTransport::Http(exchange) => {
                exchange.closed().await;
                exchange.is_stopping()
            }
            UnaryTransport::Socket(socket) => {
                // Discard further messages until the socket closes.
                while let Ok(Some(_)) = socket.receive().await {}
                socket.is_stopping()
            }
            #[cfg(feature = "grpc")]
            UnaryTransport::Grpc(grpc) => {
                grpc.stream.cancelled().await;
                grpc.stream.is_stopping()
            }
        };

        if is_stopping { Interruption::Shutdown } else { Interruption::Disconnect }
    }

    pub(crate) fn write_message(&mut self, message: &(impl Message + Value)) {
        match &self.transport {
            UnaryTransport::Http(_) | UnaryTransport::Socket(_) => {
                rpc::encode_into(message, &mut self.out)
            }
            #[cfg(feature = "grpc")]
            UnaryTransport::Grpc(_) => self.out = GrpcCall::message(message),
        }
    }

    /// Sends the buffer if it holds at least one slice. Call this regularly while writing a large
    /// JSON response. It must not be used for gRPC, which sends a message's length first.
    pub(crate) async fn flush_if_full(&mut self) -> HandlerResult {
        if self.out.len() < SLICE_BYTES {
            return Ok(());
        }

        let is_first = !self.is_started;
        self.is_started = true;

        match &mut self.transport {
            UnaryTransport::Http(exchange) => {
                exchange.ensure_started(JSON_HEAD).await?;
                // Waiting for buffer space also triggers the closing of slow connections, so wait
                // before sending too.
                exchange.backpressure().wait().await;
                exchange.chunk(&self.out).await?;
                // No share covers the buffer during the wait for the next slice.
                self.out = Vec::new();
                exchange.backpressure().wait().await;
            }
            UnaryTransport::Socket(socket) => {
                let position = PartPosition { is_first, is_last: false };
                socket.send_fragment(mem::take(&mut self.out), position).await?;
            }
            #[cfg(feature = "grpc")]
            UnaryTransport::Grpc(_) => {
                unreachable!("the length of a message in parts was not sent before it")
            }
        }
        Ok(())
    }

    /// Writes one key-value pair as JSON. Sends a large value in pieces.
    pub(crate) async fn write_row(&mut self, row: rpc::KeyValueAt<'_>) -> HandlerResult {
        if row.value.len() < LARGE_VALUE_BYTES {
            row.write(&mut self.out);
            return Ok(());
        }

        for chunk in row.pieces() {
            self.out.extend_from_slice(&chunk);
            // Free the piece before waiting for the client.
            drop(chunk);
            self.flush_if_full().await?;
        }
        Ok(())
    }

    /// Holds the memory share of the data that is being written. Call this with `None` before
    /// reading more. A share is a reservation in the server's memory budget for large requests and
    /// responses.
    pub(crate) fn hold_share(&self, share: Option<BudgetPermit>) {
        match &self.transport {
            UnaryTransport::Http(exchange) => exchange.hold_memory(share),
            UnaryTransport::Socket(socket) => socket.hold_memory(share),
            #[cfg(feature = "grpc")]
            UnaryTransport::Grpc(grpc) => grpc.hold_share(share),
        }
    }

    /// Sends the rest of the response, or the error if nothing has been sent yet.
    pub(crate) async fn finish(self, result: HandlerResult) -> Result<(), Closed> {
        match self.transport {
            UnaryTransport::Http(exchange) => match result {
                Ok(()) if self.is_started => {
                    exchange.chunk(&self.out).await?;
                    exchange.finish().await
                }
                Ok(()) => exchange.reply(JSON_HEAD, &self.out).await,
                // Boxed, because most calls succeed.
                Err(HandlerError::Api(error)) if !self.is_started => {
                    Box::pin(send_error(exchange, &error)).await
                }
                Err(HandlerError::Api(_) | HandlerError::Closed) => Err(Closed),
            },

            UnaryTransport::Socket(socket) => {
                match result {
                    Ok(()) if self.is_started => {
                        let position = PartPosition { is_first: false, is_last: true };
                        socket.send_fragment(self.out, position).await?;
                    }
                    Ok(()) => socket.send(as_text(&self.out)).await?,
                    Err(HandlerError::Api(error)) if !self.is_started => {
                        socket.send(as_text(&error.body())).await?;
                    }
                    Err(HandlerError::Api(_) | HandlerError::Closed) => return Err(Closed),
                }
                socket.close().await
            }

            #[cfg(feature = "grpc")]
            UnaryTransport::Grpc(grpc) => match result {
                Ok(()) => {
                    grpc.send(self.out).await?;
                    grpc.finish(Ok(()))
                }
                Err(HandlerError::Api(error)) if !grpc.stream.is_started() => {
                    grpc.finish(Err(&error))
                }
                Err(HandlerError::Api(_) | HandlerError::Closed) => Err(Closed),
            },
        }
    }
}

/// Decodes a request, and stops as soon as it has too many list items. A two-byte item can take 100
/// bytes in memory.
pub(super) fn decode_bounded<M, E: Into<ApiError>>(
    decode: impl FnOnce() -> Result<M, E>,
) -> ApiResult<M> {
    decode_within(ITEMS_MAX, decode)
}

fn decode_within<M, E: Into<ApiError>>(
    items_max: usize,
    decode: impl FnOnce() -> Result<M, E>,
) -> ApiResult<M> {
    match with_item_limit(items_max, decode) {
        Some(decoded) => decoded.map_err(Into::into),
        None => Err(Error::TooManyOps.into()),
    }
}

/// Sends the JSON error response of a unary call.
pub async fn send_error(exchange: &mut Exchange<'_>, error: &ApiError) -> Result<(), Closed> {
    // etcd's gateway repeats the message of an authentication error in this header.
    let challenge = [("WWW-Authenticate", &*error.message)];
    let headers = if error.code == Code::Unauthenticated { &challenge[..] } else { &[] };

    send_error_with(exchange, error, ResponseHead { headers, ..JSON_HEAD }, &error.body()).await
}

/// Sends an error response with the route's own `head` and `body`. The status, the class and
/// `Retry-After` come from `error`.
pub async fn send_error_with(
    exchange: &mut Exchange<'_>,
    error: &ApiError,
    head: ResponseHead<'_>,
    body: &[u8],
) -> Result<(), Closed> {
    let retry_after = error.retry_after_s.map(|seconds| seconds.to_string());
    let mut headers = head.headers.to_vec();
    headers.push((ErrorClass::HEADER, error.class().name()));
    if let Some(seconds) = &retry_after {
        headers.push(("Retry-After", seconds));
    }

    exchange.reply(ResponseHead { status: error.status(), headers: &headers, ..head }, body).await
}

/// Converts JSON to a string for a WebSocket text frame.
fn as_text(json: &[u8]) -> &str {
    str::from_utf8(json).expect("JSON was written from text and base64")
}
