//! The transport of streaming calls: a stream of requests and a stream of responses.
//!
//! Over HTTP, the requests are in the body and each response is one line of JSON. Over a WebSocket, each message is a
//! text frame. Over gRPC, both are gRPC messages. An idle stream holds no buffers.

use solder_client::rpc::{self, Documents, Message, StreamMessage, Value};

#[cfg(feature = "grpc")]
use super::grpc::Grpc;
use super::{
    answer::{JSON, bounded, reply_refusal},
    ending::Ending,
    errors::{Fault, HandlerResult, Refusal},
};
use crate::http::{Closed, Exchange, Head, Room, WebSocket};

/// The request and response streams of one streaming call, on any transport.
pub(crate) struct Lines<'w, 'x> {
    /// When the client's headers require the stream to end.
    pub(crate) ending: Ending,
    wire: Wire<'w, 'x>,
    /// The bytes of the received requests, and how many of them have been decoded.
    arrived: Vec<u8>,
    taken: usize,
}

const NOT_JSON: &str = "a client of gRPC gets no JSON";

/// Stops nginx from buffering the messages.
pub(crate) const UNBUFFERED: (&str, &str) = ("X-Accel-Buffering", "no");

const STREAM: Head<'static> =
    Head { headers: &[("Grpc-Metadata-Content-Type", "application/grpc"), UNBUFFERED], ..JSON };

/// The position of a part within its message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Place {
    First,
    Middle,
    Last,
    /// The part is the whole message.
    Whole,
}

impl Place {
    fn is_first(self) -> bool {
        matches!(self, Place::First | Place::Whole)
    }

    fn is_last(self) -> bool {
        matches!(self, Place::Last | Place::Whole)
    }
}

/// Writes a message part that is too large to hold in memory. Over HTTP the part is a single chunk, as clients of
/// etcd's gateway expect.
pub(crate) struct Long<'l, 'w, 'x> {
    lines: &'l mut Lines<'w, 'x>,
    place: Place,
    /// Whether any bytes have been sent.
    begun: bool,
    out: Vec<u8>,
}

/// The number of bytes of a `Long` to buffer before sending. This is the memory cost of a client that stops reading.
const PIECE_BYTES: usize = 16 << 10;

enum Wire<'w, 'x> {
    Http(&'w mut Exchange<'x>),
    Socket(WebSocket<'w>),
    /// The second field is the request that has been received but not yet decoded.
    #[cfg(feature = "grpc")]
    Grpc(&'w mut Grpc<'x>, Option<Result<Vec<u8>, Refusal>>),
}

impl<'w, 'x> Lines<'w, 'x> {
    /// `arrived` is the request body.
    pub(crate) fn http(exchange: &'w mut Exchange<'x>, arrived: Vec<u8>) -> Lines<'w, 'x> {
        Lines { ending: Ending::default(), wire: Wire::Http(exchange), arrived, taken: 0 }
    }

    /// `arrived` is the first message.
    pub(crate) fn socket(socket: WebSocket<'w>, arrived: Vec<u8>) -> Lines<'w, 'x> {
        Lines { ending: Ending::default(), wire: Wire::Socket(socket), arrived, taken: 0 }
    }

    #[cfg(feature = "grpc")]
    pub(crate) fn grpc(grpc: &'w mut Grpc<'x>) -> Lines<'w, 'x> {
        Lines { ending: Ending::default(), wire: Wire::Grpc(grpc, None), arrived: Vec::new(), taken: 0 }
    }

    /// Returns the gRPC call if the client uses gRPC. Handlers that encode by hand must then write protobuf.
    #[cfg(feature = "grpc")]
    pub(crate) fn as_grpc(&mut self) -> Option<&mut Grpc<'x>> {
        match &mut self.wire {
            Wire::Grpc(grpc, _) => Some(grpc),
            Wire::Http(_) | Wire::Socket(_) => None,
        }
    }

    /// Decodes the next received request. Anything after an invalid request is discarded.
    pub(crate) fn request<M: Message + Value>(&mut self) -> Option<Result<M, Refusal>> {
        #[cfg(feature = "grpc")]
        if let Wire::Grpc(grpc, arrived) = &mut self.wire {
            let message = arrived.take()?;
            // Release the memory share, because the stream may stay open for a long time.
            grpc.keep(None);
            return Some(message.and_then(|message| bounded(|| rpc::proto::decode(&message))));
        }
        let mut documents = Documents::new(&self.arrived[self.taken..]);
        let request = bounded(|| documents.next().transpose()).transpose();
        self.taken = self.arrived.len() - documents.left();
        if self.taken == self.arrived.len() {
            self.take_all();
        }
        request
    }

    /// Frees the request buffer, because the stream may stay open for a long time.
    fn take_all(&mut self) {
        (self.arrived, self.taken) = (Vec::new(), 0);
    }

    pub(crate) fn has_request(&self) -> bool {
        match &self.wire {
            Wire::Http(_) | Wire::Socket(_) => !self.arrived.is_empty(),
            #[cfg(feature = "grpc")]
            Wire::Grpc(_, arrived) => arrived.is_some(),
        }
    }

    /// Returns the single request of a server-streaming call. Anything after it is ignored.
    pub(crate) async fn only_request<M: Message + Value>(&mut self) -> HandlerResult<M> {
        #[cfg(feature = "grpc")]
        if matches!(self.wire, Wire::Grpc(..)) {
            self.receive_more().await?;
        }
        let request = self.request().unwrap_or_else(|| Ok(M::default()))?;
        self.take_all();
        Ok(request)
    }

    pub(crate) async fn respond<M: Message + Value>(&mut self, response: M) -> Result<(), Closed> {
        #[cfg(feature = "grpc")]
        if let Wire::Grpc(grpc, _) = &mut self.wire {
            return grpc.part(Grpc::message(&response)).await;
        }
        self.part(rpc::encode(&StreamMessage { result: Some(response), error: None }), Place::Whole).await
    }

    /// Sends a part of a message. The part must end on a character boundary, and no other message may come between
    /// the parts.
    pub(crate) async fn part(&mut self, mut bytes: Vec<u8>, place: Place) -> Result<(), Closed> {
        match &mut self.wire {
            Wire::Http(exchange) => {
                exchange.ensure_started(STREAM).await?;
                if place.is_last() {
                    bytes.push(b'\n');
                }
                exchange.chunk(&bytes).await
            }
            Wire::Socket(socket) => socket.send_part(bytes, place.is_first(), place.is_last()).await,
            #[cfg(feature = "grpc")]
            Wire::Grpc(..) => unreachable!("{NOT_JSON}"),
        }
    }

    /// Begins a part of this many bytes.
    pub(crate) async fn long(&mut self, bytes: usize, place: Place) -> Result<Long<'_, 'w, 'x>, Closed> {
        if let Wire::Http(exchange) = &mut self.wire {
            exchange.ensure_started(STREAM).await?;
            exchange.begin_chunk(bytes + usize::from(place.is_last())).await?;
        }
        Ok(Long { lines: self, place, begun: false, out: Vec::new() })
    }

    /// Returns the back-pressure handle. Wait on it before building a large message.
    pub(crate) fn room(&self) -> Room {
        match &self.wire {
            Wire::Http(exchange) => exchange.room(),
            Wire::Socket(socket) => socket.room(),
            #[cfg(feature = "grpc")]
            Wire::Grpc(grpc, _) => grpc.stream.room(),
        }
    }

    /// Waits for more requests, and returns false when the stream is over. Over HTTP the whole request precedes the
    /// response, so this returns only when the client disconnects or the server stops. Cancel-safe.
    pub(crate) async fn receive(&mut self) -> Result<bool, Closed> {
        match &mut self.wire {
            Wire::Http(exchange) => {
                exchange.closed().await;
                Ok(false)
            }
            Wire::Socket(_) => self.receive_more().await,
            // A client may close its request stream and still wait for responses.
            #[cfg(feature = "grpc")]
            Wire::Grpc(..) => {
                if self.receive_more().await? {
                    return Ok(true);
                }
                if let Wire::Grpc(grpc, _) = &mut self.wire {
                    grpc.stream.ended().await;
                }
                Ok(false)
            }
        }
    }

    /// Like `receive`, but returns false as soon as the client has finished sending, even if it is still connected.
    pub(crate) async fn receive_more(&mut self) -> Result<bool, Closed> {
        let arrived = match &mut self.wire {
            Wire::Http(_) => None,
            Wire::Socket(socket) => socket.receive().await?,
            #[cfg(feature = "grpc")]
            Wire::Grpc(grpc, arrived) => {
                *arrived = match grpc.receive().await {
                    Ok(message) => message.map(Ok),
                    Err(Fault::Refused(refusal)) => Some(Err(refusal)),
                    Err(Fault::Closed) => return Err(Closed),
                };
                return Ok(arrived.is_some());
            }
        };
        let more = arrived.is_some();
        (self.arrived, self.taken) = (arrived.unwrap_or_default(), 0);
        Ok(more)
    }

    /// Ends the stream normally.
    pub(crate) async fn end(&mut self) -> Result<(), Closed> {
        match &mut self.wire {
            Wire::Http(exchange) => {
                exchange.ensure_started(STREAM).await?;
                exchange.finish().await
            }
            Wire::Socket(socket) => socket.close().await,
            // etcd clients switch to another member only if the stream ends with this error.
            #[cfg(feature = "grpc")]
            Wire::Grpc(grpc, _) if grpc.stream.is_stopping() => grpc.end(Err(&Refusal::STOPPED)),
            #[cfg(feature = "grpc")]
            Wire::Grpc(grpc, _) => grpc.end(Ok(())),
        }
    }

    /// Ends the stream with an error. It is the whole response if nothing was sent yet, or else the last message.
    pub(crate) async fn fail(&mut self, refusal: &Refusal) -> Result<(), Closed> {
        // Boxed, so that a running stream does not reserve memory for this future.
        let failing = async {
            match &mut self.wire {
                Wire::Http(exchange) if !exchange.is_answered() => {
                    let mut line = refusal.line();
                    line.push(b'\n');
                    reply_refusal(exchange, refusal, Head { headers: &[], ..JSON }, &line).await
                }
                #[cfg(feature = "grpc")]
                Wire::Grpc(grpc, _) => grpc.end(Err(refusal)),
                _ => {
                    self.part(refusal.line(), Place::Whole).await?;
                    self.end().await
                }
            }
        };
        Box::pin(failing).await
    }
}

impl Long<'_, '_, '_> {
    /// `bytes` must end on a character boundary.
    pub(crate) async fn write(&mut self, bytes: &[u8]) -> Result<(), Closed> {
        self.out.extend_from_slice(bytes);
        if self.out.len() < PIECE_BYTES { Ok(()) } else { self.send(false).await }
    }

    pub(crate) async fn end(mut self) -> Result<(), Closed> {
        self.send(true).await
    }

    /// Sends the collected bytes. `is_end`: they complete the part.
    async fn send(&mut self, is_end: bool) -> Result<(), Closed> {
        let mut out = std::mem::take(&mut self.out);
        let is_first = !std::mem::replace(&mut self.begun, true) && self.place.is_first();
        let is_last = is_end && self.place.is_last();
        match &mut self.lines.wire {
            Wire::Http(exchange) => {
                out.extend(is_last.then_some(b'\n'));
                exchange.write(&out).await?;
                if is_end { exchange.end_chunk().await } else { Ok(()) }
            }
            Wire::Socket(socket) => socket.send_part(out, is_first, is_last).await,
            #[cfg(feature = "grpc")]
            Wire::Grpc(..) => unreachable!("{NOT_JSON}"),
        }
    }
}
