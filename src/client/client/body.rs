//! Finds the end of an HTTP response body: by Content-Length, by chunked encoding, or when the
//! connection closes. It works on byte slices and does no I/O.

use solder_base::input::chunked::{BadChunk, ChunkedDecoder};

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
        let (bytes, data_bytes) = match self {
            Framing::Done | Framing::Length(0) => return Ok(Progress::End),
            _ if input.is_empty() => return Ok(Progress::NeedMore),
            Framing::Length(remaining) => {
                let bytes = usize::try_from(*remaining).unwrap_or(usize::MAX).min(input.len());
                *remaining -= bytes as u64;
                (bytes, bytes)
            }
            Framing::UntilClosed => (input.len(), input.len()),
            Framing::Chunked(decoder) => {
                let piece = decoder.decode(input)?;
                if piece.ended {
                    *self = Framing::Done;
                }
                (piece.consumed, piece.data.len())
            }
        };
        Ok(Progress::Consumed { bytes, data_bytes })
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
        bytes: &[u8],
        step: usize,
    ) -> Result<(Vec<u8>, usize), Failure> {
        let (mut body, mut at, mut received) = (Vec::new(), 0, 0);
        loop {
            match framing.next(&bytes[at..received]).map_err(|BadChunk| Failure::BadChunk)? {
                Progress::Consumed { bytes: used, data_bytes } => {
                    at += used;
                    body.extend_from_slice(&bytes[at - data_bytes..at]);
                }
                Progress::End => return Ok((body, bytes.len() - at)),
                Progress::NeedMore if received == bytes.len() && framing.allows_eof() => {
                    return Ok((body, 0));
                }
                Progress::NeedMore if received == bytes.len() => return Err(Failure::Truncated),
                Progress::NeedMore => received = bytes.len().min(received + step),
            }
        }
    }

    #[test]
    fn borders_do_not_matter() {
        let chunked = b"3;x=y\r\nabc\r\n0A\r\n0123456789\r\n0\r\nTrailer: 1\r\n\r\nnext";
        for step in 1..chunked.len() {
            assert_eq!(
                decode(Framing::Chunked(ChunkedDecoder::default()), chunked, step),
                Ok((b"abc0123456789".to_vec(), 4)),
                "{step}"
            );
            assert_eq!(
                decode(Framing::Length(5), b"hello, next", step),
                Ok((b"hello".to_vec(), 6)),
                "{step}"
            );
            assert_eq!(
                decode(Framing::UntilClosed, b"hello", step),
                Ok((b"hello".to_vec(), 0)),
                "{step}"
            );
        }
        assert_eq!(decode(Framing::Length(0), b"x", 1), Ok((vec![], 1)));
    }

    #[test]
    fn what_is_wrong_is_told() {
        assert_eq!(decode(Framing::Length(6), b"hello", 9), Err(Failure::Truncated));
        assert_eq!(
            decode(Framing::Chunked(ChunkedDecoder::default()), b"3\r\nabc", 9),
            Err(Failure::Truncated)
        );
        assert_eq!(
            decode(Framing::Chunked(ChunkedDecoder::default()), b"3\r\nabcd\r\n", 99),
            Err(Failure::BadChunk)
        );
        assert_eq!(
            decode(Framing::Chunked(ChunkedDecoder::default()), b"x\r\n", 9),
            Err(Failure::BadChunk)
        );
        assert_eq!(
            decode(Framing::Chunked(ChunkedDecoder::default()), b"fffffffffffffffff\r\n", 99),
            Err(Failure::BadChunk)
        );
        let endless = [b"0\r\n".to_vec(), vec![b'a'; 17 << 10]].concat();
        assert_eq!(
            decode(Framing::Chunked(ChunkedDecoder::default()), &endless, endless.len()),
            Err(Failure::BadChunk)
        );
    }
}
