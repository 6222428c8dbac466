//! Writes the response to a unary call. Over HTTP and WebSocket it is one JSON object.
//!
//! A response that fits in one slice is sent with its length. The length of a larger response is unknown until the end,
//! so it is sent in HTTP chunks, or as fragments of one WebSocket message. After the first bytes are sent, the response
//! can no longer become an error. If it cannot be finished, the connection is closed, so that the client does not
//! mistake it for complete.

use solder_base::{budget::Share, types::Error};
use solder_client::rpc::{self, Message, Value};

#[cfg(feature = "grpc")]
use super::grpc::Grpc;
use super::{
    ending::Ending,
    errors::{Code, Fault, HandlerResult, Refusal, status},
};
use crate::{
    api::LARGE_BYTES,
    http::{Closed, Exchange, Head, WebSocket},
};

/// The number of bytes to buffer before sending. The store's slices have the same size.
const SLICE_BYTES: usize = 64 << 10;

/// The limit on the total number of list items in a request. A full transaction has 384. Only nested ones have more.
const ITEMS_MAX: usize = 16_384;

/// Enough for the response to a get of a short value.
const USUAL_BYTES: usize = 512;

pub(crate) const JSON: Head<'static> = Head {
    status: status::OK,
    content_type: "application/json",
    headers: &[("Grpc-Metadata-Content-Type", "application/grpc")],
};

/// The writer of a unary response, for any transport.
pub(crate) struct Answer<'w, 'x> {
    pub(crate) out: Vec<u8>,
    /// The client's timeout and leader requirement, for calls that wait.
    pub(crate) ending: Ending,
    wire: Wire<'w, 'x>,
    begun: bool,
}

enum Wire<'w, 'x> {
    Http(&'w mut Exchange<'x>),
    /// The response is one message.
    Socket(&'w mut WebSocket<'x>),
    #[cfg(feature = "grpc")]
    Grpc(&'w mut Grpc<'x>),
}

/// Why a waiting call can stop waiting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum End {
    /// The client has disconnected.
    Client,
    /// The server is shutting down, so the client has to retry on another member.
    Server,
}

impl<'w, 'x> Answer<'w, 'x> {
    pub(crate) fn http(exchange: &'w mut Exchange<'x>) -> Answer<'w, 'x> {
        let out = Vec::with_capacity(USUAL_BYTES);
        Answer { out, ending: Ending::default(), wire: Wire::Http(exchange), begun: false }
    }

    pub(crate) fn socket(socket: &'w mut WebSocket<'x>) -> Answer<'w, 'x> {
        let out = Vec::with_capacity(USUAL_BYTES);
        Answer { out, ending: Ending::default(), wire: Wire::Socket(socket), begun: false }
    }

    #[cfg(feature = "grpc")]
    pub(crate) fn grpc(grpc: &'w mut Grpc<'x>) -> Answer<'w, 'x> {
        Answer { out: Vec::new(), ending: Ending::default(), wire: Wire::Grpc(grpc), begun: false }
    }

    /// Returns the gRPC call if the client uses gRPC. Handlers that encode by hand must then write protobuf.
    #[cfg(feature = "grpc")]
    pub(crate) fn as_grpc(&mut self) -> Option<&mut Grpc<'x>> {
        match &mut self.wire {
            Wire::Grpc(grpc) => Some(grpc),
            Wire::Http(_) | Wire::Socket(_) => None,
        }
    }

    /// Decodes the request as JSON or protobuf, depending on the transport.
    pub(crate) fn request<M: Message + Value>(&self, body: &[u8]) -> Result<M, Refusal> {
        match &self.wire {
            Wire::Http(_) | Wire::Socket(_) => bounded(|| rpc::decode(body)),
            #[cfg(feature = "grpc")]
            Wire::Grpc(_) => bounded(|| rpc::proto::decode(body)),
        }
    }

    /// Waits until the client disconnects or the server shuts down. Cancel-safe.
    pub(crate) async fn ended(&mut self) -> End {
        let is_stopping = match &mut self.wire {
            Wire::Http(exchange) => {
                exchange.closed().await;
                exchange.is_stopping()
            }
            Wire::Socket(socket) => {
                while let Ok(Some(_)) = socket.receive().await {}
                socket.is_stopping()
            }
            #[cfg(feature = "grpc")]
            Wire::Grpc(grpc) => {
                grpc.stream.ended().await;
                grpc.stream.is_stopping()
            }
        };
        if is_stopping { End::Server } else { End::Client }
    }

    pub(crate) fn message(&mut self, message: &(impl Message + Value)) {
        match &self.wire {
            Wire::Http(_) | Wire::Socket(_) => rpc::encode_into(message, &mut self.out),
            #[cfg(feature = "grpc")]
            Wire::Grpc(_) => self.out = Grpc::message(message),
        }
    }

    /// Sends the buffer if it holds at least one slice. Call this regularly while writing a large response.
    pub(crate) async fn spill(&mut self) -> HandlerResult {
        if self.out.len() < SLICE_BYTES {
            return Ok(());
        }
        let begun = std::mem::replace(&mut self.begun, true);
        let exchange = match &mut self.wire {
            Wire::Http(exchange) => exchange,
            Wire::Socket(socket) => {
                return Ok(socket.send_part(std::mem::take(&mut self.out), !begun, false).await?);
            }
            #[cfg(feature = "grpc")]
            Wire::Grpc(_) => unreachable!("the length of a message in parts was not sent before it"),
        };
        exchange.ensure_started(JSON).await?;
        // Waiting for buffer space also triggers the closing of slow connections, so wait before sending too.
        exchange.room().wait().await;
        exchange.chunk(&self.out).await?;
        self.out.clear();
        exchange.room().wait().await;
        Ok(())
    }

    /// Writes one row. Sends a large value in pieces.
    pub(crate) async fn row(&mut self, row: rpc::KeyValueAt<'_>) -> HandlerResult {
        if row.value.len() < LARGE_BYTES {
            row.write(&mut self.out);
            return Ok(());
        }
        for piece in row.pieces() {
            self.out.extend_from_slice(&piece);
            drop(piece);
            self.spill().await?;
        }
        Ok(())
    }

    /// Holds the memory share of the data that is being written. Call this with `None` before reading more.
    pub(crate) fn keep(&self, share: Option<Share>) {
        match &self.wire {
            Wire::Http(exchange) => exchange.keep(share),
            Wire::Socket(socket) => socket.keep(share),
            #[cfg(feature = "grpc")]
            Wire::Grpc(grpc) => grpc.keep(share),
        }
    }

    /// Sends the rest of the response, or the error if nothing has been sent yet.
    pub(crate) async fn conclude(self, result: HandlerResult) -> Result<(), Closed> {
        let exchange = match self.wire {
            Wire::Http(exchange) => exchange,
            Wire::Socket(socket) => {
                match result {
                    Ok(()) if self.begun => socket.send_part(self.out, false, true).await?,
                    Ok(()) => socket.send(as_text(&self.out)).await?,
                    Err(Fault::Refused(refusal)) if !self.begun => {
                        socket.send(as_text(&refusal.body())).await?;
                    }
                    Err(Fault::Refused(_) | Fault::Closed) => return Err(Closed),
                }
                return socket.close().await;
            }
            #[cfg(feature = "grpc")]
            Wire::Grpc(grpc) => {
                return match result {
                    Ok(()) => {
                        grpc.part(self.out).await?;
                        grpc.end(Ok(()))
                    }
                    Err(Fault::Refused(refusal)) if !grpc.stream.is_started() => grpc.end(Err(&refusal)),
                    Err(Fault::Refused(_) | Fault::Closed) => Err(Closed),
                };
            }
        };
        match result {
            Ok(()) if self.begun => {
                exchange.chunk(&self.out).await?;
                exchange.finish().await
            }
            Ok(()) => exchange.reply(JSON, &self.out).await,
            // Boxed, because most calls succeed.
            Err(Fault::Refused(refusal)) if !self.begun => Box::pin(refuse(exchange, &refusal)).await,
            Err(Fault::Refused(_) | Fault::Closed) => Err(Closed),
        }
    }
}

/// Decodes a request, and stops as soon as it has too many list items. A two-byte item can take 100 bytes in memory.
pub(super) fn bounded<M, E: Into<Refusal>>(decode: impl FnOnce() -> Result<M, E>) -> Result<M, Refusal> {
    rpc::with_item_limit(ITEMS_MAX, decode).ok_or(Error::TooManyOps)?.map_err(Into::into)
}

/// Sends the JSON error response of a unary call.
pub(crate) async fn refuse(exchange: &mut Exchange<'_>, refusal: &Refusal) -> Result<(), Closed> {
    // As in etcd's gateway.
    let asks = [("WWW-Authenticate", &*refusal.message)];
    let headers = if refusal.code == Code::Unauthenticated { &asks[..] } else { &[] };
    reply_refusal(exchange, refusal, Head { headers, ..JSON }, &refusal.body()).await
}

/// Sends an error response with the route's own `head` and `body`. The status and `Retry-After` come from `refusal`.
pub(crate) async fn reply_refusal(
    exchange: &mut Exchange<'_>,
    refusal: &Refusal,
    head: Head<'_>,
    body: &[u8],
) -> Result<(), Closed> {
    let seconds = refusal.retry_after_s.map(|seconds| seconds.to_string());
    let wait = seconds.as_deref().map(|seconds| ("Retry-After", seconds));
    let headers: Vec<(&str, &str)> = head.headers.iter().copied().chain(wait).collect();
    exchange.reply(Head { status: refusal.status(), headers: &headers, ..head }, body).await
}

/// Converts JSON to a string for a WebSocket text frame.
fn as_text(json: &[u8]) -> &str {
    std::str::from_utf8(json).expect("JSON was written from text and base64")
}
