//! Reads and writes single greetings and frames. Established sessions use buffered I/O instead: see `session`.

use std::{fmt, io};

use futures_lite::io::AsyncReadExt;

use crate::peer::{
    protocol::{
        BadGreeting, FRAME_HEADER_BYTES, Frame, GREETING_BYTES_MAX, GREETING_HEAD_BYTES, Greeting,
        MEMBER_LIST_BYTES_MAX, Purpose, greeting_check,
    },
    tls::{Stream, stream::send},
};

pub(crate) async fn read_greeting(stream: &mut Stream) -> io::Result<Greeting> {
    let bad = |error: BadGreeting| io::Error::new(io::ErrorKind::InvalidData, error);
    let mut bytes = [0; GREETING_BYTES_MAX];
    stream.read_exact(&mut bytes[..GREETING_HEAD_BYTES]).await?;
    let length = Greeting::length(&bytes).map_err(bad)?;
    stream.read_exact(&mut bytes[GREETING_HEAD_BYTES..length]).await?;
    Greeting::decode(&bytes[..length]).map_err(bad)
}

pub(crate) async fn write_greeting(stream: &mut Stream, greeting: &Greeting) -> io::Result<()> {
    send(stream, &greeting.encode()).await
}

/// Reads exactly one frame, without reading ahead.
pub(crate) async fn read_frame(stream: &mut Stream, bytes_max: u32) -> io::Result<Frame> {
    let bad = |what: &dyn fmt::Display| io::Error::other(format!("its answer cannot be read: {what}"));
    let mut bytes = vec![0; FRAME_HEADER_BYTES];
    stream.read_exact(&mut bytes).await?;
    let length = Frame::length(&bytes, bytes_max).map_err(|error| bad(&error))?;
    bytes.resize(length.unwrap_or(FRAME_HEADER_BYTES), 0);
    stream.read_exact(&mut bytes[FRAME_HEADER_BYTES..]).await?;
    match Frame::decode(&bytes, bytes_max) {
        Ok(Some((frame, _))) => Ok(frame),
        Ok(None) => Err(bad(&"it is shorter than it says")),
        Err(error) => Err(bad(&error)),
    }
}

pub(crate) async fn write_frame(stream: &mut Stream, frame: &Frame, bytes_max: u32) -> io::Result<()> {
    let mut bytes = Vec::new();
    frame.encode(&mut bytes, bytes_max).map_err(io::Error::other)?;
    send(stream, &bytes).await
}

/// Exchanges greetings as a non-member. Returns the other side's greeting, or its reason for rejecting.
pub(crate) async fn greet_as_nobody(
    stream: &mut Stream,
    purpose: Purpose,
) -> io::Result<Result<Greeting, String>> {
    let mine = Greeting::anonymous(purpose, MEMBER_LIST_BYTES_MAX);
    write_greeting(stream, &mine).await?;
    let theirs = read_greeting(stream).await.map_err(|error| match error.kind() {
        io::ErrorKind::UnexpectedEof => {
            io::Error::other("the connection was closed without an answer: is its build older than this?")
        }
        _ => error,
    })?;
    let refusal = greeting_check::of_asking(&mine, &theirs);
    Ok(refusal.map_or(Ok(theirs), |reason| Err(reason.explain(&mine, &theirs))))
}
