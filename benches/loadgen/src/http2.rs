//! Unary gRPC calls over HTTP/2 (RFC 9113).
//!
//! ```text
//! frame:    | length (3) | type (1) | flags (1) | stream (4) | payload |
//! request:  HEADERS, DATA...
//! response: HEADERS, DATA..., HEADERS with grpc-status    (an error may be only the last frame)
//! ```

use std::collections::VecDeque;
use std::mem;
use std::time::Duration;

use crate::hpack::{Decoder, Encoder};
use crate::request::Request;
use crate::socket::{Outcome, Protocol};
use crate::{Result, TIMEOUT};

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const PUSH_PROMISE: u8 = 5;
const PING: u8 = 6;
const GOAWAY: u8 = 7;
const WINDOW_UPDATE: u8 = 8;
const CONTINUATION: u8 = 9;

const END_STREAM: u8 = 0x01;
const ACK: u8 = 0x01;
const END_HEADERS: u8 = 0x04;
const PADDED: u8 = 0x08;
const PRIORITY: u8 = 0x20;

const HEADER_TABLE_SIZE: u8 = 1;
const ENABLE_PUSH: u8 = 2;
const MAX_CONCURRENT_STREAMS: u8 = 3;
const INITIAL_WINDOW_SIZE: u8 = 4;

const NO_ERROR: u32 = 0;
const CANCEL: u32 = 8;

const STREAM_ID_MAX: u32 = u32::MAX >> 1;
/// Every server accepts frames of this size.
const FRAME_BYTES: usize = 16_384;
const DEFAULT_WINDOW_BYTES: u32 = 65_535;
/// Large enough that the server never waits for a window update.
const RECEIVE_WINDOW_BYTES: u32 = 16 << 20;

struct Call {
    client: usize,
    path: &'static str,
    body: Vec<u8>,
}

struct Stream {
    id: u32,
    call: Call,
    sent_bytes: usize,
    send_window: i64,
    receive_window: ReceiveWindow,
    has_message: bool,
}

#[derive(Default)]
struct ReceiveWindow {
    used_bytes: u32,
}

impl ReceiveWindow {
    /// Refills the window when half of it is used.
    fn consume(&mut self, bytes: usize, stream: u32, output: &mut Vec<u8>) {
        self.used_bytes += bytes as u32;
        if self.used_bytes >= RECEIVE_WINDOW_BYTES / 2 {
            write_frame(
                output,
                WINDOW_UPDATE,
                0,
                stream,
                &mem::take(&mut self.used_bytes).to_be_bytes(),
            );
        }
    }
}

/// The server's settings.
struct Settings {
    streams_max: usize,
    stream_window: i64,
}

#[derive(PartialEq)]
enum Phase {
    Unconnected,
    /// Calls wait for the server's settings.
    Connecting,
    Open,
    /// Open streams finish, and new calls wait for the next connection.
    Draining,
}

/// A header block that may continue in the next frame.
#[derive(Default)]
struct HeaderBlock {
    bytes: Vec<u8>,
    ends_stream: bool,
}

pub struct Http2 {
    authority: String,
    phase: Phase,
    settings: Settings,
    /// Calls that have no stream yet. There is at most one call for each client.
    queue: VecDeque<Call>,
    /// Ordered by ID.
    streams: VecDeque<Stream>,
    next_id: u32,
    send_window: i64,
    receive_window: ReceiveWindow,
    /// Acknowledgements and window updates to send.
    control: Vec<u8>,
    block: HeaderBlock,
    encoder: Encoder,
    decoder: Decoder,
}

impl Protocol for Http2 {
    fn new(endpoint: &str) -> Http2 {
        Http2 {
            authority: endpoint.to_owned(),
            phase: Phase::Unconnected,
            settings: Settings {
                streams_max: usize::MAX,
                stream_window: DEFAULT_WINDOW_BYTES.into(),
            },
            queue: VecDeque::new(),
            streams: VecDeque::new(),
            next_id: 1,
            send_window: DEFAULT_WINDOW_BYTES.into(),
            receive_window: ReceiveWindow::default(),
            control: Vec::new(),
            block: HeaderBlock::default(),
            encoder: Encoder::new(),
            decoder: Decoder::new(),
        }
    }

    fn request(&mut self, client: usize, request: &Request) {
        let (path, body) = request.grpc();
        self.queue.push_back(Call { client, path, body });
    }

    fn send(&mut self, output: &mut Vec<u8>) {
        if self.phase == Phase::Unconnected && !self.queue.is_empty() {
            write_preface(output);
            self.phase = Phase::Connecting;
        }
        output.append(&mut self.control);
        for stream in &mut self.streams {
            stream.send_body(&mut self.send_window, output);
        }
        while self.phase == Phase::Open && self.streams.len() < self.settings.streams_max {
            let Some(call) = self.queue.pop_front() else { break };
            self.open_stream(call, output);
        }
    }

    fn receive(&mut self, input: &[u8], outcomes: &mut Vec<Outcome>) -> Result<usize> {
        let mut rest = input;
        while let Some((frame, next)) = Frame::parse(rest) {
            self.on_frame(&frame, outcomes)?;
            rest = next;
        }
        Ok(input.len() - rest.len())
    }

    fn is_drained(&self) -> bool {
        self.phase == Phase::Draining && self.streams.is_empty()
    }

    fn reset(&mut self) -> Vec<usize> {
        let mut old = mem::replace(self, Http2::new(&self.authority));
        if old.phase == Phase::Draining {
            self.queue = mem::take(&mut old.queue);
        }
        old.streams
            .iter()
            .map(|stream| &stream.call)
            .chain(&old.queue)
            .map(|call| call.client)
            .collect()
    }
}

impl Http2 {
    fn open_stream(&mut self, call: Call, output: &mut Vec<u8>) {
        let id = self.next_id;
        self.next_id += 2;
        if self.next_id > STREAM_ID_MAX {
            self.phase = Phase::Draining;
        }
        // Real clients send the time that remains until their deadline, which differs in each call.
        let timeout = TIMEOUT - Duration::from_micros(u64::from(id % 1000));
        let headers = self.encoder.encode(&self.authority, call.path, timeout);
        write_frame(output, HEADERS, END_HEADERS, id, headers);
        let mut stream = Stream {
            id,
            call,
            sent_bytes: 0,
            send_window: self.settings.stream_window,
            receive_window: ReceiveWindow::default(),
            has_message: false,
        };
        stream.send_body(&mut self.send_window, output);
        self.streams.push_back(stream);
    }

    fn position(&self, id: u32) -> Option<usize> {
        self.streams.binary_search_by_key(&id, |stream| stream.id).ok()
    }

    fn on_frame(&mut self, frame: &Frame, outcomes: &mut Vec<Outcome>) -> Result<()> {
        match frame.kind {
            DATA => self.on_data(frame, outcomes)?,
            HEADERS | CONTINUATION => self.on_headers(frame, outcomes)?,
            RST_STREAM => {
                let code = frame.word(0)?;
                if let Some(stream) =
                    self.position(frame.stream).and_then(|at| self.streams.remove(at))
                {
                    outcomes
                        .push((stream.call.client, Some(format!("stream reset with code {code}"))));
                }
            }
            SETTINGS if !frame.has(ACK) => self.on_settings(frame)?,
            PING if !frame.has(ACK) => write_frame(&mut self.control, PING, ACK, 0, frame.payload),
            GOAWAY => self.on_goaway(frame)?,
            WINDOW_UPDATE => {
                let bytes = i64::from(frame.word(0)? & STREAM_ID_MAX);
                if frame.stream == 0 {
                    self.send_window += bytes;
                } else if let Some(at) = self.position(frame.stream) {
                    self.streams[at].send_window += bytes;
                }
            }
            PUSH_PROMISE => {
                return Err("the server sent PUSH_PROMISE, although push is disabled".into());
            }
            _ => {}
        }
        Ok(())
    }

    fn on_data(&mut self, frame: &Frame, outcomes: &mut Vec<Outcome>) -> Result<()> {
        self.receive_window.consume(frame.payload.len(), 0, &mut self.control);
        let Some(at) = self.position(frame.stream) else { return Ok(()) };
        if frame.has(END_STREAM) {
            self.finish(at, Some("the response has no trailers".into()), outcomes);
        } else {
            let stream = &mut self.streams[at];
            stream.has_message |= !frame.content()?.is_empty();
            stream.receive_window.consume(frame.payload.len(), stream.id, &mut self.control);
        }
        Ok(())
    }

    fn on_headers(&mut self, frame: &Frame, outcomes: &mut Vec<Outcome>) -> Result<()> {
        if frame.kind == HEADERS {
            self.block.bytes.clear();
            self.block.ends_stream = frame.has(END_STREAM);
        }
        self.block.bytes.extend_from_slice(frame.content()?);
        if !frame.has(END_HEADERS) {
            return Ok(());
        }
        // Every block can change the dynamic table, so blocks of closed streams are decoded too.
        let (mut status, mut message) = (None::<u32>, String::new());
        self.decoder.decode(&self.block.bytes, |name, value| match name {
            b"grpc-status" => {
                status = std::str::from_utf8(value).ok().and_then(|text| text.parse().ok())
            }
            b"grpc-message" => message = String::from_utf8_lossy(value).into_owned(),
            _ => {}
        })?;
        if let Some(at) = self.position(frame.stream).filter(|_| self.block.ends_stream) {
            let error = match status {
                Some(0) if self.streams[at].has_message => None,
                Some(0) => Some("the response has no message".into()),
                Some(code) => Some(format!("grpc-status {code}: {message}")),
                None => Some("the response has no grpc-status".into()),
            };
            self.finish(at, error, outcomes);
        }
        Ok(())
    }

    fn finish(&mut self, at: usize, error: Option<String>, outcomes: &mut Vec<Outcome>) {
        let Some(stream) = self.streams.remove(at) else { return };
        if stream.sent_bytes < stream.call.body.len() {
            write_frame(&mut self.control, RST_STREAM, 0, stream.id, &CANCEL.to_be_bytes());
        }
        outcomes.push((stream.call.client, error));
    }

    fn on_settings(&mut self, frame: &Frame) -> Result<()> {
        for at in (0..frame.payload.len()).step_by(6) {
            let value = frame.word(at + 2)?;
            match frame.payload[at..at + 2] {
                [0, HEADER_TABLE_SIZE] => self.encoder.limit_table(value),
                [0, MAX_CONCURRENT_STREAMS] => self.settings.streams_max = value as usize,
                [0, INITIAL_WINDOW_SIZE] => {
                    let change = i64::from(value)
                        - mem::replace(&mut self.settings.stream_window, value.into());
                    self.streams.iter_mut().for_each(|stream| stream.send_window += change);
                }
                _ => {}
            }
        }
        write_frame(&mut self.control, SETTINGS, ACK, 0, &[]);
        if self.phase == Phase::Connecting {
            self.phase = Phase::Open;
        }
        Ok(())
    }

    fn on_goaway(&mut self, frame: &Frame) -> Result<()> {
        let (last_id, code) = (frame.word(0)? & STREAM_ID_MAX, frame.word(4)?);
        // A server that accepts no stream at all would make the client reconnect forever.
        if code != NO_ERROR || last_id == 0 {
            return Err(format!(
                "GOAWAY with code {code}: {}",
                String::from_utf8_lossy(&frame.payload[8..])
            )
            .into());
        }
        self.phase = Phase::Draining;
        // The server has ignored the later streams, so it is safe to send their calls again.
        let accepted = self.streams.partition_point(|stream| stream.id <= last_id);
        self.queue.extend(self.streams.drain(accepted..).map(|stream| stream.call));
        Ok(())
    }
}

impl Stream {
    /// Sends as much of the body as both windows allow.
    fn send_body(&mut self, connection_window: &mut i64, output: &mut Vec<u8>) {
        loop {
            let rest = &self.call.body[self.sent_bytes..];
            let window = self.send_window.min(*connection_window).clamp(0, FRAME_BYTES as i64);
            let count = rest.len().min(window as usize);
            if count == 0 {
                return;
            }
            write_frame(
                output,
                DATA,
                if count == rest.len() { END_STREAM } else { 0 },
                self.id,
                &rest[..count],
            );
            self.sent_bytes += count;
            self.send_window -= count as i64;
            *connection_window -= count as i64;
        }
    }
}

struct Frame<'a> {
    kind: u8,
    flags: u8,
    stream: u32,
    payload: &'a [u8],
}

impl<'a> Frame<'a> {
    /// Returns the first frame and the bytes after it, or `None` if the frame is incomplete.
    fn parse(input: &'a [u8]) -> Option<(Frame<'a>, &'a [u8])> {
        let (&[l0, l1, l2, kind, flags, stream @ ..], rest) = input.split_first_chunk::<9>()?;
        let (payload, rest) = rest.split_at_checked(u32::from_be_bytes([0, l0, l1, l2]) as usize)?;
        Some((
            Frame { kind, flags, stream: u32::from_be_bytes(stream) & STREAM_ID_MAX, payload },
            rest,
        ))
    }

    fn has(&self, flag: u8) -> bool {
        self.flags & flag != 0
    }

    fn word(&self, at: usize) -> Result<u32> {
        let bytes =
            self.payload.get(at..).and_then(<[u8]>::first_chunk).ok_or("a frame is too short")?;
        Ok(u32::from_be_bytes(*bytes))
    }

    /// The payload without padding and priority.
    fn content(&self) -> Result<&'a [u8]> {
        let is_padded = self.kind != CONTINUATION && self.has(PADDED);
        let padding =
            self.payload.first().filter(|_| is_padded).map_or(0, |bytes| usize::from(*bytes));
        let start =
            usize::from(is_padded) + if self.kind == HEADERS && self.has(PRIORITY) { 5 } else { 0 };
        let content =
            self.payload.len().checked_sub(padding).and_then(|end| self.payload.get(start..end));
        Ok(content.ok_or("a frame is shorter than its padding")?)
    }
}

fn write_frame(output: &mut Vec<u8>, kind: u8, flags: u8, stream: u32, payload: &[u8]) {
    output.extend_from_slice(&(payload.len() as u32).to_be_bytes()[1..]);
    output.extend([kind, flags]);
    output.extend(stream.to_be_bytes());
    output.extend_from_slice(payload);
}

fn setting(id: u8, value: u32) -> Vec<u8> {
    [&[0, id][..], &value.to_be_bytes()].concat()
}

fn write_preface(output: &mut Vec<u8>) {
    output.extend_from_slice(PREFACE);
    let settings = [setting(ENABLE_PUSH, 0), setting(INITIAL_WINDOW_SIZE, RECEIVE_WINDOW_BYTES)];
    write_frame(output, SETTINGS, 0, 0, &settings.concat());
    write_frame(
        output,
        WINDOW_UPDATE,
        0,
        0,
        &(RECEIVE_WINDOW_BYTES - DEFAULT_WINDOW_BYTES).to_be_bytes(),
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    const STATUS_200: &[u8] = b"\x88";
    const TRAILERS: u8 = END_HEADERS | END_STREAM;

    /// A client that has queued calls with bodies of these sizes, and has received the server's
    /// settings.
    fn connected(settings: &[u8], bodies: &[usize]) -> Http2 {
        let mut http2 = Http2::new("host");
        let calls = bodies.iter().enumerate();
        http2.queue.extend(calls.map(|(client, bytes)| Call {
            client,
            path: "/path",
            body: vec![0; *bytes],
        }));
        http2.send(&mut Vec::new());
        receive(&mut http2, SETTINGS, 0, 0, settings);
        http2
    }

    fn receive(
        http2: &mut Http2,
        kind: u8,
        flags: u8,
        stream: u32,
        payload: &[u8],
    ) -> Vec<Outcome> {
        let (mut input, mut outcomes) = (Vec::new(), Vec::new());
        write_frame(&mut input, kind, flags, stream, payload);
        assert_eq!(http2.receive(&input[..input.len() - 1], &mut outcomes).unwrap(), 0);
        assert_eq!(http2.receive(&input, &mut outcomes).unwrap(), input.len());
        outcomes
    }

    fn respond(http2: &mut Http2, stream: u32, trailers: &[u8]) -> Vec<Outcome> {
        receive(http2, HEADERS, END_HEADERS, stream, STATUS_200);
        receive(http2, DATA, 0, stream, &[0; 5]);
        receive(http2, HEADERS, TRAILERS, stream, trailers)
    }

    /// The stream and the length of each frame of one type that the client sends now.
    fn sent(http2: &mut Http2, kind: u8) -> Vec<(u32, usize)> {
        let (mut output, mut frames) = (Vec::new(), Vec::new());
        http2.send(&mut output);
        let mut rest = output.as_slice();
        while let Some((frame, next)) = Frame::parse(rest) {
            frames.extend((frame.kind == kind).then_some((frame.stream, frame.payload.len())));
            rest = next;
        }
        frames
    }

    #[test]
    fn only_a_message_with_status_0_is_a_success() {
        let mut http2 = connected(&[], &[5; 7]);
        assert_eq!(sent(&mut http2, HEADERS).len(), 7);
        let failed = |client, error: &str| [(client, Some(error.to_owned()))];
        assert_eq!(respond(&mut http2, 1, b"\x40\x0bgrpc-status\x010"), [(0, None)]);
        assert_eq!(respond(&mut http2, 3, b"\x7e\x018"), failed(1, "grpc-status 8: "));
        // The dynamic table now has status 8 at index 62, and status 0 at index 63.
        assert_eq!(respond(&mut http2, 5, b"\xbe"), failed(2, "grpc-status 8: "));
        assert_eq!(respond(&mut http2, 7, b"\xbf"), [(3, None)]);
        assert_eq!(respond(&mut http2, 9, b""), failed(4, "the response has no grpc-status"));
        assert_eq!(receive(&mut http2, HEADERS, END_STREAM | PADDED, 11, b"\x01\x88\x00"), []);
        let outcomes = receive(&mut http2, CONTINUATION, END_HEADERS, 11, b"\xbf");
        assert_eq!(outcomes, failed(5, "the response has no message"));
        assert_eq!(
            receive(&mut http2, RST_STREAM, 0, 13, &[0, 0, 0, 7]),
            failed(6, "stream reset with code 7")
        );
    }

    #[test]
    fn a_body_waits_for_both_windows() {
        let mut http2 = connected(&setting(INITIAL_WINDOW_SIZE, 10), &[70_000]);
        assert_eq!(sent(&mut http2, DATA), [(1, 10)]);
        receive(&mut http2, WINDOW_UPDATE, 0, 1, &5u32.to_be_bytes());
        assert_eq!(sent(&mut http2, DATA), [(1, 5)]);
        receive(&mut http2, SETTINGS, 0, 0, &setting(INITIAL_WINDOW_SIZE, 100_000));
        assert_eq!(sent(&mut http2, DATA), [(1, 16_384), (1, 16_384), (1, 16_384), (1, 16_368)]);
        receive(&mut http2, WINDOW_UPDATE, 0, 0, &100_000u32.to_be_bytes());
        assert_eq!(sent(&mut http2, DATA), [(1, 70_000 - 65_535)]);
    }

    #[test]
    fn pings_and_data_are_acknowledged() {
        let mut http2 = connected(&[], &[5]);
        assert_eq!(sent(&mut http2, SETTINGS), [(0, 0)]);
        receive(&mut http2, PING, 0, 0, &[1; 8]);
        assert_eq!(sent(&mut http2, PING), [(0, 8)]);
        for _ in 0..RECEIVE_WINDOW_BYTES as usize / 2 / FRAME_BYTES {
            receive(&mut http2, DATA, 0, 1, &[0; FRAME_BYTES]);
        }
        assert_eq!(sent(&mut http2, WINDOW_UPDATE), [(0, 4), (1, 4)]);
    }

    #[test]
    fn calls_that_a_goaway_excludes_move_to_the_next_connection() {
        let mut http2 = connected(&setting(MAX_CONCURRENT_STREAMS, 2), &[5, 6, 7]);
        assert_eq!(sent(&mut http2, DATA), [(1, 5), (3, 6)]);
        receive(&mut http2, GOAWAY, 0, 0, &[0, 0, 0, 1, 0, 0, 0, 0]);
        assert!(sent(&mut http2, DATA).is_empty() && !http2.is_drained());
        assert_eq!(respond(&mut http2, 1, b"\x00\x0bgrpc-status\x010"), [(0, None)]);
        assert!(http2.is_drained() && http2.reset().is_empty());
        http2.send(&mut Vec::new());
        receive(&mut http2, SETTINGS, 0, 0, &[]);
        assert_eq!(sent(&mut http2, DATA), [(1, 7), (3, 6)]);
        assert_eq!(http2.reset(), [2, 1]);
    }
}
