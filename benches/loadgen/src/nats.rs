//! Puts and gets in the key-value bucket "bench" of a NATS server.
//!
//! As in NATS's own clients, a request is a message whose reply subject is new each time, and one
//! wildcard subscription receives all replies.

use std::collections::BTreeSet;
use std::io::Write;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::Result;
use crate::request::{Op, Request};
use crate::socket::{Outcome, Protocol};

const CONNECT: &str = r#"CONNECT {"verbose":false,"headers":true,"no_responders":true}"#;

pub struct Nats {
    /// The prefix of this connection's reply subjects.
    inbox: String,
    is_connected: bool,
    requests: u64,
    unsent: Vec<u8>,
    /// The clients that wait for a reply.
    waiting: BTreeSet<usize>,
}

impl Protocol for Nats {
    fn new(_endpoint: &str) -> Nats {
        static CONNECTIONS: AtomicU64 = AtomicU64::new(0);
        Nats {
            inbox: format!("_INBOX.{}", CONNECTIONS.fetch_add(1, Ordering::Relaxed)),
            is_connected: false,
            requests: 0,
            unsent: Vec::new(),
            waiting: BTreeSet::new(),
        }
    }

    fn request(&mut self, client: usize, request: &Request) {
        let inbox = &self.inbox;
        if !self.is_connected {
            self.unsent.extend(format!("{CONNECT}\r\nSUB {inbox}.* 1\r\n").bytes());
            self.is_connected = true;
        }

        let (api, payload) = match request.op {
            Op::Get => ("$JS.API.DIRECT.GET.KV_bench.", &[][..]),
            _ => ("", request.value.bytes()),
        };
        let (key, length) = (String::from_utf8_lossy(request.key), payload.len());
        self.requests += 1;
        let number = self.requests;
        write!(self.unsent, "PUB {api}$KV.bench.{key} {inbox}.{number}-{client} {length}\r\n")
            .expect("a Vec accepts every write");
        self.unsent.extend_from_slice(payload);
        self.unsent.extend_from_slice(b"\r\n");
        self.waiting.insert(client);
    }

    fn send(&mut self, output: &mut Vec<u8>) {
        output.append(&mut self.unsent);
    }

    fn receive(&mut self, input: &[u8], outcomes: &mut Vec<Outcome>) -> Result<usize> {
        let mut used = 0;
        while let Some(length) = self.receive_one(&input[used..], outcomes)? {
            used += length;
        }
        Ok(used)
    }

    fn is_drained(&self) -> bool {
        false
    }

    fn reset(&mut self) -> Vec<usize> {
        self.is_connected = false;
        self.unsent.clear();
        std::mem::take(&mut self.waiting).into_iter().collect()
    }
}

impl Nats {
    /// Handles the first message of `input` and returns its length, unless it is incomplete.
    fn receive_one(&mut self, input: &[u8], outcomes: &mut Vec<Outcome>) -> Result<Option<usize>> {
        let Some(newline) = input.iter().position(|byte| *byte == b'\n') else { return Ok(None) };
        let line = std::str::from_utf8(&input[..newline])?;
        let body_start = newline + 1;

        match line.split_whitespace().collect::<Vec<_>>()[..] {
            ["INFO", ..] => {}
            ["PING"] => self.unsent.extend_from_slice(b"PONG\r\n"),
            ["MSG" | "HMSG", subject, .., length] => {
                let end = body_start + length.parse::<usize>()? + "\r\n".len();
                let Some(body) = input.get(body_start..end) else { return Ok(None) };
                let (_, client) = subject.rsplit_once('-').ok_or("an unknown reply subject")?;
                let client = client.parse()?;
                self.waiting.remove(&client);
                outcomes.push((client, error_in(body)));
                return Ok(Some(end));
            }
            _ => return Err(format!("unexpected message: {line}").into()),
        }
        Ok(Some(body_start))
    }
}

/// A successful put returns its stream's name, and a successful get has headers without a status.
fn error_in(body: &[u8]) -> Option<String> {
    let is_success = body.starts_with(br#"{"stream""#) || body.starts_with(b"NATS/1.0\r\n");
    (!is_success).then(|| String::from_utf8_lossy(body).into_owned())
}
