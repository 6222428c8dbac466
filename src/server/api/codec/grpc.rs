//! gRPC framing. A call is an HTTP/2 stream that carries length-prefixed messages in both
//! directions. The status follows the last message, in the trailers.
//!
//! ```text
//!   POST /etcdserverpb.KV/Put          :status 200, content-type: application/grpc
//!   0 0 0 0 6 <6 bytes>                0 0 0 0 24 <24 bytes>        compressed or not, the length, a message
//!                                      grpc-status: 0
//! ```

use std::borrow::Cow;
use std::fmt::Write;
use std::io::Read as _;
use std::rc::Rc;

use bytes::{Buf, Bytes};
use flate2::bufread::MultiGzDecoder;
use solder_base::budget::BudgetPermit;
use solder_client::rpc::Message;
use solder_client::rpc::proto::Writer;

use super::errors::{ApiError, ApiResult, Code, HandlerError, HandlerResult, status};
use crate::http::{Closed, MessageProgress, Stream};

/// The size of the prefix before each message: a compression flag and the length.
const PREFIX_BYTES: usize = 5;

/// Deflate expands data at most this much.
const GZIP_RATIO_MAX: usize = 1032;

const CONTENT_TYPE: (&str, &str) = ("content-type", "application/grpc");

/// One gRPC call: reads request messages, and writes response messages and the status.
pub(crate) struct GrpcCall<'s> {
    pub(crate) stream: &'s mut Stream,
    /// The largest message that is accepted.
    bytes_max: usize,
    /// The header `grpc-encoding`, unless it is `identity`.
    encoding: Option<Box<str>>,
    /// Received bytes that have not been parsed yet.
    unparsed: Bytes,
    /// The partly received next message: first its prefix, then its length and its body.
    prefix: Vec<u8>,
    length: Option<usize>,
    message: Vec<u8>,
    pace: MessageProgress,
}

impl<'s> GrpcCall<'s> {
    pub(crate) fn new(stream: &'s mut Stream, bytes_max: usize) -> GrpcCall<'s> {
        let (unparsed, prefix, length, message, pace) = Default::default();
        let encoding =
            stream.requester().header("grpc-encoding").filter(|name| *name != b"identity");
        let encoding =
            encoding.map(|name| String::from_utf8_lossy(&name[..name.len().min(40)]).into());
        GrpcCall { stream, bytes_max, encoding, unparsed, prefix, length, message, pace }
    }

    pub(crate) fn hold_share(&self, share: Option<BudgetPermit>) {
        self.stream.hold_memory(share.map(Rc::new));
    }

    /// See [`Stream::check_limits`].
    pub(crate) fn check_limits(&self, is_long: bool) -> ApiResult {
        self.stream
            .check_limits(is_long)
            .map_err(|error| ApiError::new(Code::ResourceExhausted, error.to_string()))
    }

    /// Receives the next message. Returns `None` if the client sends no more. Cancel-safe.
    pub(crate) async fn receive(&mut self) -> HandlerResult<Option<Vec<u8>>> {
        loop {
            if self.length.is_none()
                && move_bytes(&mut self.unparsed, &mut self.prefix, PREFIX_BYTES)
            {
                // Boxed, because most streams only wait for a message to begin.
                let length = Box::pin(self.parse_prefix()).await?;
                (self.length, self.pace) = (Some(length), MessageProgress::default());
                self.message.reserve_exact(length);
            }
            if let Some(length) = self.length
                && move_bytes(&mut self.unparsed, &mut self.message, length)
            {
                (self.length, self.pace) = (None, MessageProgress::default());
                let (prefix, message) =
                    (std::mem::take(&mut self.prefix), std::mem::take(&mut self.message));
                // An empty slice would keep h2's read buffer alive while the stream is idle.
                if self.unparsed.is_empty() {
                    self.unparsed = Bytes::new();
                }
                return Ok(Some(if prefix[0] == 0 { message } else { self.inflate(&message)? }));
            }
            let is_partial = !self.prefix.is_empty();
            let received = if is_partial {
                Box::pin(self.stream.receive_rest(&mut self.pace)).await?
            } else {
                self.stream.receive().await?
            };
            match received {
                Some(bytes) => self.unparsed = bytes,
                None if is_partial && !self.stream.is_stopping() => {
                    return Err(HandlerError::Api(ApiError::new(Code::Internal, "unexpected EOF")));
                }
                None => return Ok(None),
            }
        }
    }

    /// Parses the prefix, waits until there is memory for the message, and returns its length.
    async fn parse_prefix(&mut self) -> HandlerResult<usize> {
        let length =
            self.prefix[1..].iter().fold(0, |length, &byte| length << 8 | usize::from(byte));
        let memory = match (self.prefix[0], self.encoding.as_deref()) {
            _ if length > self.bytes_max => Err(ApiError::too_large(length, self.bytes_max)),
            (0, _) => Ok(length),
            (_, Some("gzip")) => Ok(length.saturating_mul(GZIP_RATIO_MAX).min(self.bytes_max)),
            (_, Some(name)) => {
                let message =
                    format!("grpc: Decompressor is not installed for grpc-encoding {name:?}");
                Err(ApiError::new(Code::Unimplemented, message))
            }
            (_, None) => Err(ApiError::new(
                Code::Internal,
                "grpc: compressed flag set with identity or empty encoding",
            )),
        };
        self.stream.reserve_body(memory?).await?;
        Ok(length)
    }

    fn inflate(&self, gzip: &[u8]) -> ApiResult<Vec<u8>> {
        let (mut message, max) = (Vec::new(), self.bytes_max);
        if let Err(error) = MultiGzDecoder::new(gzip).take(max as u64 + 1).read_to_end(&mut message)
        {
            let text = format!("grpc: failed to decompress the received message: {error}");
            return Err(ApiError::new(Code::Internal, text));
        }
        if message.len() > max {
            let text = format!(
                "grpc: received message after decompression larger than max ({} vs. {max})",
                max + 1
            );
            return Err(ApiError::new(Code::ResourceExhausted, text));
        }
        self.stream.shrink_body(message.len());
        Ok(message)
    }

    /// Encodes a message with its prefix.
    pub(crate) fn message(message: &impl Message) -> Vec<u8> {
        let mut writer = Writer::after(GrpcCall::new_message());
        message.put_fields(&mut writer);
        let length = writer.out.len() - PREFIX_BYTES;
        GrpcCall::set_length(&mut writer.out, length);
        writer.out
    }

    /// Writes the message length into the prefix at the start of `message`.
    pub(crate) fn set_length(message: &mut [u8], bytes: usize) {
        let length = u32::try_from(bytes).expect("a response is smaller than 4 GiB");
        message[1..PREFIX_BYTES].copy_from_slice(&length.to_be_bytes());
    }

    /// Returns a buffer with space for the prefix. Most responses fit in its capacity.
    pub(crate) fn new_message() -> Vec<u8> {
        let mut message = Vec::with_capacity(256);
        message.resize(PREFIX_BYTES, 0);
        message
    }

    /// Sends a part of a message. See [`Stream::send`].
    pub(crate) async fn send(&mut self, bytes: impl Into<Cow<'_, [u8]>>) -> Result<(), Closed> {
        if !self.stream.is_started() {
            self.stream.start(status::OK, &[CONTENT_TYPE])?;
        }
        self.stream.send(bytes.into()).await
    }

    /// Ends the call.
    pub(crate) fn finish(&mut self, result: Result<(), &ApiError>) -> Result<(), Closed> {
        let code = result.map_or_else(|error| error.code, |()| Code::Ok) as u32;
        let code = code.to_string();
        let mut trailers = vec![("grpc-status", &*code)];
        let (message, explanation);
        if let Err(error) = result {
            message = percent_encode(&error.message);
            trailers.push(("grpc-message", &message));
            if let Some(reason) = &error.explanation {
                explanation = percent_encode(reason);
                trailers.push(("explanation", &explanation));
            }
        }
        if self.stream.is_started() {
            return self.stream.finish(&trailers);
        }
        trailers.insert(0, CONTENT_TYPE);
        self.stream.reply(status::OK, &trailers)
    }
}

/// Moves bytes until `to` has the length `bytes`. Returns false if `from` runs out first.
fn move_bytes(from: &mut Bytes, to: &mut Vec<u8>, bytes: usize) -> bool {
    let moved = from.len().min(bytes - to.len());
    to.extend_from_slice(&from[..moved]);
    from.advance(moved);
    to.len() == bytes
}

/// Encodes text for a gRPC header: everything except printable ASCII is percent-encoded.
fn percent_encode(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for byte in text.bytes() {
        match byte {
            b' '..=b'~' if byte != b'%' => out.push(char::from(byte)),
            _ => write!(out, "%{byte:02X}").expect("writing to a String cannot fail"),
        }
    }
    out
}
