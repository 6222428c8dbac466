//! Reads and writes a single [`Greeting`] or [`Frame`].
//!
//! These functions never read ahead, so the stream can be handed on afterwards. Established
//! sessions use buffered I/O instead: see `session`.

use std::{fmt, io};

use futures_lite::io::AsyncReadExt;

use crate::protocol::{
    FRAME_HEADER_BYTES, Frame, GREETING_BYTES_MAX, GREETING_HEAD_BYTES, Greeting, GreetingError,
    MEMBER_LIST_BYTES_MAX, Purpose, Refusal, greeting_check,
};
use crate::tls::PeerStream;
use crate::tls::stream::send;

pub(crate) async fn read_greeting(stream: &mut PeerStream) -> io::Result<Greeting> {
    let invalid = |error: GreetingError| io::Error::new(io::ErrorKind::InvalidData, error);

    let mut bytes = [0; GREETING_BYTES_MAX];
    stream.read_exact(&mut bytes[..GREETING_HEAD_BYTES]).await?;
    let length = Greeting::length(&bytes).map_err(invalid)?;

    stream.read_exact(&mut bytes[GREETING_HEAD_BYTES..length]).await?;
    Greeting::decode(&bytes[..length]).map_err(invalid)
}

pub(crate) async fn write_greeting(stream: &mut PeerStream, greeting: &Greeting) -> io::Result<()> {
    send(stream, &greeting.encode()).await
}

/// Reads exactly one frame, without reading ahead.
pub(crate) async fn read_frame(stream: &mut PeerStream, bytes_max: u32) -> io::Result<Frame> {
    let mut bytes = vec![0; FRAME_HEADER_BYTES];
    stream.read_exact(&mut bytes).await?;
    let length = Frame::length(&bytes, bytes_max).map_err(invalid_frame)?;

    bytes.resize(length.unwrap_or(FRAME_HEADER_BYTES), 0);
    stream.read_exact(&mut bytes[FRAME_HEADER_BYTES..]).await?;

    match Frame::decode(&bytes, bytes_max).map_err(invalid_frame)? {
        Some((frame, _length)) => Ok(frame),
        None => Err(invalid_frame("the frame is truncated")),
    }
}

fn invalid_frame(problem: impl fmt::Display) -> io::Error {
    io::Error::other(format!("cannot read the peer's message: {problem}"))
}

pub(crate) async fn write_frame(
    stream: &mut PeerStream,
    frame: &Frame,
    bytes_max: u32,
) -> io::Result<()> {
    let mut bytes = Vec::new();
    frame.encode(&mut bytes, bytes_max).map_err(io::Error::other)?;
    send(stream, &bytes).await
}

/// Exchanges greetings as a non-member. Returns the other side's greeting, or its reason for
/// rejecting.
pub(crate) async fn greet_anonymously(
    stream: &mut PeerStream,
    purpose: Purpose,
) -> io::Result<Result<Greeting, Refusal>> {
    let ours = Greeting::anonymous(purpose, MEMBER_LIST_BYTES_MAX);
    write_greeting(stream, &ours).await?;

    let theirs = read_greeting(stream).await.map_err(|error| match error.kind() {
        io::ErrorKind::UnexpectedEof => {
            io::Error::other("the peer closed the connection without a response")
        }
        _ => error,
    })?;

    match greeting_check::check_anonymous(&ours, &theirs) {
        Some(reason) => Ok(Err(Refusal::new(reason, &ours, &theirs))),
        None => Ok(Ok(theirs)),
    }
}
