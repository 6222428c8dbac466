//! gRPC framing. A call is an HTTP/2 stream that carries length-prefixed messages in both
//! directions. The status follows the last message, in the trailers.
//!
//! ```text
//!   request                        response
//!   POST /etcdserverpb.KV/Put      :status 200, content-type: application/grpc
//!   0 0 0 0 6 <6 bytes>            0 0 0 0 24 <24 bytes>
//!                                  grpc-status: 0
//! ```
//!
//! The first byte of the prefix says whether the message is compressed. The other four are the
//! length of the message, big-endian.

use std::borrow::Cow;
use std::fmt::Write;
use std::io::Read as _;
use std::mem;
use std::rc::Rc;
use std::sync::LazyLock;
use std::time::Duration;

use bytes::{Buf, Bytes};
use flate2::bufread::MultiGzDecoder;
use solder_base::budget::BudgetPermit;
use solder_base::signal::within;
use solder_client::rpc::Message;
use solder_client::rpc::proto::Writer;
use solder_http::{Closed, MessageProgress, ResponseHeaders, Stream};

use super::errors::{ApiError, ApiResult, Code, HandlerResult, status};

/// The size of the prefix before each message: a compression flag and the length.
const PREFIX_BYTES: usize = 5;

/// Deflate expands data at most this much.
const GZIP_RATIO_MAX: usize = 1032;

/// The name of an encoding is cut to this length, because an error message may repeat it.
const ENCODING_BYTES_MAX: usize = 40;

/// The initial size of a response buffer. Most responses fit.
const RESPONSE_CAPACITY_BYTES: usize = 256;

/// How long a client gets to notice that its deadline has passed. Its timer may fire late, and its
/// clock may be slower than this board's.
const DEADLINE_GRACE: Duration = Duration::from_millis(250);

static RESPONSE_HEADERS: LazyLock<ResponseHeaders> =
    LazyLock::new(|| ResponseHeaders::default().with_static("content-type", "application/grpc"));
static OK_TRAILERS: LazyLock<ResponseHeaders> =
    LazyLock::new(|| ResponseHeaders::default().with_static("grpc-status", "0"));

/// One gRPC call: reads request messages, and writes response messages and the status.
pub struct GrpcCall<'s> {
    pub(crate) stream: &'s mut Stream,
    /// The largest message that is accepted.
    bytes_max: usize,
    /// The header `grpc-encoding`, unless it is `identity`.
    encoding: Option<Box<str>>,
    /// Received bytes that have not been parsed yet.
    unparsed: Bytes,
    /// The prefix of the next message, as far as it has been received.
    prefix: Vec<u8>,
    /// The length of the next message, once its prefix has been accepted.
    length: Option<usize>,
    /// The body of the next message, as far as it has been received.
    message: Vec<u8>,
    /// Detects a client that stalls in the middle of a prefix or a body.
    progress: MessageProgress,
}

impl<'s> GrpcCall<'s> {
    pub(crate) fn new(stream: &'s mut Stream, bytes_max: usize) -> GrpcCall<'s> {
        let encoding = match stream.requester().header("grpc-encoding") {
            None | Some(b"identity") => None,
            Some(name) => {
                let shortened = &name[..name.len().min(ENCODING_BYTES_MAX)];
                Some(String::from_utf8_lossy(shortened).into())
            }
        };

        GrpcCall {
            stream,
            bytes_max,
            encoding,
            unparsed: Bytes::new(),
            prefix: Vec::new(),
            length: None,
            message: Vec::new(),
            progress: MessageProgress::default(),
        }
    }

    /// Holds `share`, a reservation in the server's memory budget, in place of the previous one.
    pub(crate) fn hold_share(&self, share: Option<BudgetPermit>) {
        self.stream.hold_memory(share.map(Rc::new));
    }

    /// Fails if the server has too many gRPC connections or calls. `is_long` marks a call that can
    /// stay open indefinitely, for which the limit is lower.
    pub(crate) fn check_limits(&self, is_long: bool) -> ApiResult {
        self.stream
            .check_limits(is_long)
            .map_err(|error| ApiError::new(Code::ResourceExhausted, error.to_string()))
    }

    /// Receives the next message. Returns `None` if the client sends no more. Cancel-safe.
    pub(crate) async fn receive(&mut self) -> HandlerResult<Option<Vec<u8>>> {
        loop {
            if self.length.is_none() {
                fill_buffer(&mut self.unparsed, &mut self.prefix, PREFIX_BYTES);
                if self.prefix.len() == PREFIX_BYTES {
                    self.begin_message().await?;
                }
            }

            if let Some(length) = self.length {
                fill_buffer(&mut self.unparsed, &mut self.message, length);
                if self.message.len() == length {
                    return Ok(Some(self.take_message()?));
                }
            }

            let is_partial = !self.prefix.is_empty();
            let received = if is_partial {
                Box::pin(self.stream.receive_rest(&mut self.progress)).await?
            } else {
                self.stream.receive().await?
            };
            match received {
                Some(bytes) => self.unparsed = bytes,
                None if is_partial && !self.stream.is_stopping() => {
                    return Err(ApiError::new(Code::Internal, "unexpected EOF").into());
                }
                None => return Ok(None),
            }
        }
    }

    /// Parses the complete prefix, waits until there is memory for the message, and allocates it.
    async fn begin_message(&mut self) -> HandlerResult {
        let length = (&self.prefix[1..]).get_u32() as usize;
        let memory_bytes = self.memory_needed(length)?;
        self.stream.reserve_body(memory_bytes).await?;

        self.length = Some(length);
        self.progress = MessageProgress::default();
        self.message.reserve_exact(length);
        Ok(())
    }

    /// Returns whether the prefix marks its message as compressed.
    fn is_compressed(&self) -> bool {
        self.prefix[0] != 0
    }

    /// Returns the most bytes that the next message can take after decompression. Fails if the
    /// message is too large or its encoding is not supported.
    fn memory_needed(&self, length: usize) -> ApiResult<usize> {
        if length > self.bytes_max {
            return Err(ApiError::too_large(length, self.bytes_max));
        }
        if !self.is_compressed() {
            return Ok(length);
        }

        match self.encoding.as_deref() {
            Some("gzip") => Ok(length.saturating_mul(GZIP_RATIO_MAX).min(self.bytes_max)),
            Some(name) => {
                let message =
                    format!("grpc: Decompressor is not installed for grpc-encoding {name:?}");
                Err(ApiError::new(Code::Unimplemented, message))
            }
            None => Err(ApiError::new(
                Code::Internal,
                "grpc: compressed flag set with identity or empty encoding",
            )),
        }
    }

    /// Returns the complete message, decompressed, and prepares for the next message.
    fn take_message(&mut self) -> ApiResult<Vec<u8>> {
        let is_compressed = self.is_compressed();
        let message = mem::take(&mut self.message);

        self.prefix = Vec::new();
        self.length = None;
        self.progress = MessageProgress::default();
        // An empty slice would keep h2's read buffer alive while the stream is idle.
        if self.unparsed.is_empty() {
            self.unparsed = Bytes::new();
        }

        if is_compressed { self.decompress(&message) } else { Ok(message) }
    }

    /// Decompresses a message, and releases the reserved memory that the result does not need.
    fn decompress(&self, gzip: &[u8]) -> ApiResult<Vec<u8>> {
        let max = self.bytes_max;

        // One byte beyond the limit is enough to detect a message that is too large.
        let mut decoder = MultiGzDecoder::new(gzip).take(max as u64 + 1);
        let mut message = Vec::new();
        if let Err(error) = decoder.read_to_end(&mut message) {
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

    /// Returns a buffer that starts with a blank prefix, for `set_length` to fill in.
    pub(crate) fn new_message() -> Vec<u8> {
        let mut message = Vec::with_capacity(RESPONSE_CAPACITY_BYTES);
        message.resize(PREFIX_BYTES, 0);
        message
    }

    /// Sends a part of a message, after the response headers if it is the first. Waits for the
    /// client's flow-control window. Borrowed bytes must be covered by the share that is held.
    pub(crate) async fn send(&mut self, bytes: impl Into<Cow<'_, [u8]>>) -> Result<(), Closed> {
        if !self.stream.is_started() {
            self.stream.start(status::OK, RESPONSE_HEADERS.clone())?;
        }
        self.stream.send(bytes.into()).await
    }

    /// Ends a call whose deadline has passed in the middle of a message.
    ///
    /// Go's client reports a status after a partial message as `Internal`. All clients report
    /// CANCEL as `DeadlineExceeded`, but only if the deadline has passed on their own clock too.
    pub(crate) async fn cancel_expired(&mut self) {
        self.message = Vec::new();
        self.hold_share(None);

        within(DEADLINE_GRACE, self.stream.cancelled()).await;
        self.stream.cancel();
    }

    /// Ends the call by sending its status.
    pub(crate) fn finish(&mut self, result: Result<(), &ApiError>) -> Result<(), Closed> {
        let trailers = match result {
            Ok(()) => OK_TRAILERS.clone(),
            Err(error) => error_trailers(error),
        };
        if self.stream.is_started() {
            return self.stream.finish(trailers);
        }

        // A response without messages carries its status in the headers ("Trailers-Only").
        self.stream.reply(status::OK, RESPONSE_HEADERS.clone().followed_by(trailers))
    }
}

fn error_trailers(error: &ApiError) -> ResponseHeaders {
    let trailers = ResponseHeaders::default()
        .with("grpc-status", &(error.code as u32).to_string())
        .with("grpc-message", &percent_encode(&error.message));
    match &error.explanation {
        Some(reason) => trailers.with("explanation", &percent_encode(reason)),
        None => trailers,
    }
}

/// Moves bytes from `source` to `buffer` until `buffer` has `length` bytes or `source` is empty.
fn fill_buffer(source: &mut Bytes, buffer: &mut Vec<u8>, length: usize) {
    let count = source.len().min(length - buffer.len());
    buffer.extend_from_slice(&source[..count]);
    source.advance(count);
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
