//! An incremental decoder for chunked HTTP bodies (RFC 9112 section 7.1). It does no I/O.
//!
//! ```text
//!   4;name=value\r\n      size in hex, extensions (ignored)
//!   Wiki\r\n              that many bytes
//!   0\r\n                 the last chunk
//!   Trailer: x\r\n        dropped
//!   \r\n
//! ```
//!
//! Line ends must be CR LF. Everything that is not data is bounded, so that a body of one-byte
//! chunks with long extensions costs its sender more than the board.

use std::ops::Range;

/// The most hex digits in a chunk size. This is far more than any body needs, and cannot overflow.
const SIZE_DIGITS_MAX: u8 = 15;

/// The most bytes of extensions and trailers in a whole body.
const IGNORED_BYTES_MAX: u32 = 16 * 1024;

/// What the decoder is reading. A name that ends in `Cr` or `Lf` means that this byte of a line end
/// must come next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// Reading the chunk size. Holds the number of hex digits so far.
    Size(u8),
    Extension,
    SizeLf,
    Data,
    DataCr,
    DataLf,
    TrailerStart,
    Trailer,
    TrailerLf,
    LastLf,
    Ended,
}

/// Reads a chunked body.
#[derive(Clone, Debug)]
pub struct ChunkedDecoder {
    state: State,
    /// The size of the current chunk as far as it is read, then the bytes that are left of it.
    remaining: u64,
    ignored_bytes: u32,
}

/// The bytes are not a valid chunked body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BadChunk;

/// The result of one call to `decode`.
pub struct Decoded {
    /// Bytes of the input that are processed, data included.
    pub consumed: usize,
    /// Where in the input the data is.
    pub data: Range<usize>,
    /// The body is complete. What follows belongs to the next request.
    pub ended: bool,
}

impl Default for ChunkedDecoder {
    fn default() -> ChunkedDecoder {
        ChunkedDecoder { state: State::Size(0), remaining: 0, ignored_bytes: 0 }
    }
}

impl ChunkedDecoder {
    /// Decodes until the end of the first run of data, the end of the body, or the end of the
    /// input.
    pub fn decode(&mut self, input: &[u8]) -> Result<Decoded, BadChunk> {
        let mut consumed = 0;
        while self.state != State::Ended && consumed < input.len() {
            if self.state == State::Data {
                let available = (input.len() - consumed) as u64;
                let data_bytes = self.remaining.min(available);
                self.consume_data(data_bytes);

                let end = consumed + data_bytes as usize;
                return Ok(Decoded { consumed: end, data: consumed..end, ended: false });
            }

            self.state = self.step(input[consumed])?;
            consumed += 1;
        }

        Ok(Decoded { consumed, data: consumed..consumed, ended: self.state == State::Ended })
    }

    /// The number of data bytes that come next. The caller may read them directly and report it
    /// with [`ChunkedDecoder::consume_data`].
    pub fn pending_data(&self) -> u64 {
        if self.state == State::Data { self.remaining } else { 0 }
    }

    /// Tells the decoder that the caller has read this many data bytes directly.
    pub fn consume_data(&mut self, bytes: u64) {
        assert!(
            self.state == State::Data && bytes <= self.remaining,
            "took {bytes} bytes of data: {self:?}"
        );

        self.remaining -= bytes;
        if self.remaining == 0 {
            self.state = State::DataCr;
        }
    }

    /// Processes one byte that is not data, and returns the next state.
    fn step(&mut self, byte: u8) -> Result<State, BadChunk> {
        match (self.state, byte) {
            (State::Size(digits), _) => self.step_size(digits, byte),
            (State::Extension, b'\r') => Ok(State::SizeLf),
            (State::Extension, _) => self.ignore(byte, State::Extension),
            (State::SizeLf, b'\n') if self.remaining == 0 => Ok(State::TrailerStart),
            (State::SizeLf, b'\n') => Ok(State::Data),

            (State::DataCr, b'\r') => Ok(State::DataLf),
            (State::DataLf, b'\n') => Ok(State::Size(0)),

            (State::TrailerStart, b'\r') => Ok(State::LastLf),
            (State::TrailerStart, b' ' | b'\t' | b':') => Err(BadChunk),
            (State::Trailer, b'\r') => Ok(State::TrailerLf),
            (State::TrailerStart | State::Trailer, _) => self.ignore(byte, State::Trailer),
            (State::TrailerLf, b'\n') => Ok(State::TrailerStart),
            (State::LastLf, b'\n') => Ok(State::Ended),

            _ => Err(BadChunk),
        }
    }

    fn step_size(&mut self, digits: u8, byte: u8) -> Result<State, BadChunk> {
        let digit = match byte {
            b';' if digits > 0 => return Ok(State::Extension),
            b'\r' if digits > 0 => return Ok(State::SizeLf),
            _ => char::from(byte).to_digit(16).ok_or(BadChunk)?,
        };
        if digits >= SIZE_DIGITS_MAX {
            return Err(BadChunk);
        }

        // `remaining` is 0 before the first digit, because the previous chunk was read completely.
        self.remaining = self.remaining * 16 + u64::from(digit);
        Ok(State::Size(digits + 1))
    }

    /// Skips a byte of an extension or trailer, and continues in `state`.
    fn ignore(&mut self, byte: u8, state: State) -> Result<State, BadChunk> {
        self.ignored_bytes += 1;

        let is_text = byte == b'\t' || !byte.is_ascii_control();
        if !is_text || self.ignored_bytes > IGNORED_BYTES_MAX {
            return Err(BadChunk);
        }
        Ok(state)
    }
}
