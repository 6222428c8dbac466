//! Finds the end of an HTTP response body: by Content-Length, by chunked encoding, or when the
//! connection closes. It works on byte slices and does no I/O.

use solder_client_base::input::chunked::{BadChunk, ChunkedDecoder};

/// How the end of a body is marked, and how far decoding has progressed.
#[derive(Debug)]
pub(super) enum Framing {
    /// The number of bytes that remain.
    Length(u64),
    Chunked(ChunkedDecoder),
    UntilClosed,
    Done,
}

/// What `Framing::next` found at the start of its input.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Progress {
    /// `bytes` bytes were consumed. The last `data_bytes` of them are body data.
    Consumed { bytes: usize, data_bytes: usize },
    /// More input is needed.
    NeedMore,
    /// The body is complete.
    End,
}

impl Framing {
    /// Decodes the start of `input`. The caller must not pass consumed bytes again.
    pub(super) fn next(&mut self, input: &[u8]) -> Result<Progress, BadChunk> {
        match self {
            Framing::Done | Framing::Length(0) => Ok(Progress::End),
            _ if input.is_empty() => Ok(Progress::NeedMore),
            Framing::Length(remaining) => {
                let bytes = usize::try_from(*remaining).unwrap_or(usize::MAX).min(input.len());
                *remaining -= bytes as u64;
                Ok(Progress::Consumed { bytes, data_bytes: bytes })
            }
            Framing::UntilClosed => {
                Ok(Progress::Consumed { bytes: input.len(), data_bytes: input.len() })
            }
            Framing::Chunked(decoder) => {
                let piece = decoder.decode(input)?;
                if piece.ended {
                    *self = Framing::Done;
                }
                Ok(Progress::Consumed { bytes: piece.consumed, data_bytes: piece.data.len() })
            }
        }
    }

    /// Returns true if the connection can close now without truncating the body.
    pub(super) fn allows_eof(&self) -> bool {
        matches!(self, Framing::UntilClosed | Framing::Done | Framing::Length(0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, PartialEq)]
    enum Failure {
        Truncated,
        BadChunk,
    }

    /// Decodes input that arrives `step` bytes at a time. Returns the body and the number of bytes
    /// after it.
    fn decode(
        mut framing: Framing,
        input: &[u8],
        step: usize,
    ) -> Result<(Vec<u8>, usize), Failure> {
        let mut body = Vec::new();
        let mut consumed = 0;
        let mut received = 0;

        loop {
            match framing.next(&input[consumed..received]).map_err(|BadChunk| Failure::BadChunk)? {
                Progress::Consumed { bytes, data_bytes } => {
                    consumed += bytes;
                    body.extend_from_slice(&input[consumed - data_bytes..consumed]);
                }
                Progress::End => return Ok((body, input.len() - consumed)),
                Progress::NeedMore if received < input.len() => {
                    received = input.len().min(received + step);
                }
                Progress::NeedMore if framing.allows_eof() => return Ok((body, 0)),
                Progress::NeedMore => return Err(Failure::Truncated),
            }
        }
    }

    fn chunked() -> Framing {
        Framing::Chunked(ChunkedDecoder::default())
    }

    #[test]
    fn decodes_input_that_arrives_in_pieces_of_any_size() {
        let chunks = b"3;x=y\r\nabc\r\n0A\r\n0123456789\r\n0\r\nTrailer: 1\r\n\r\nnext";

        for step in 1..chunks.len() {
            let decoded = decode(chunked(), chunks, step);
            assert_eq!(decoded, Ok((b"abc0123456789".to_vec(), 4)), "{step}");

            let decoded = decode(Framing::Length(5), b"hello, next", step);
            assert_eq!(decoded, Ok((b"hello".to_vec(), 6)), "{step}");

            let decoded = decode(Framing::UntilClosed, b"hello", step);
            assert_eq!(decoded, Ok((b"hello".to_vec(), 0)), "{step}");
        }
    }

    #[test]
    fn empty_body_consumes_no_input() {
        assert_eq!(decode(Framing::Length(0), b"x", 1), Ok((vec![], 1)));
    }

    #[test]
    fn detects_truncated_bodies() {
        assert_eq!(decode(Framing::Length(6), b"hello", 9), Err(Failure::Truncated));
        assert_eq!(decode(chunked(), b"3\r\nabc", 9), Err(Failure::Truncated));
    }

    #[test]
    fn rejects_invalid_chunks() {
        assert_eq!(decode(chunked(), b"3\r\nabcd\r\n", 99), Err(Failure::BadChunk));
        assert_eq!(decode(chunked(), b"x\r\n", 9), Err(Failure::BadChunk));
        assert_eq!(decode(chunked(), b"fffffffffffffffff\r\n", 99), Err(Failure::BadChunk));

        let long_trailer = [b"0\r\n".to_vec(), vec![b'a'; 17 << 10]].concat();
        assert_eq!(decode(chunked(), &long_trailer, long_trailer.len()), Err(Failure::BadChunk));
    }
}
