//! Responses, and the writer that sends a large result in pieces.
//!
//! A result can be many times larger than the catalog. So it is encoded row by row, and the server
//! decides how much of it to hold in memory.

use std::mem;

use futures_lite::future::yield_now;
use serde::Serialize;
use solder_base::pieces::{Disconnected, Rows, Sink};

use super::filter::Filter;
use crate::Status;

/// The size at which the buffer is sent. A client that stops reading costs about this much memory.
const PIECE_BYTES: usize = 6 << 10;

/// How many rows a filter examines before other tasks get a turn.
const ROWS_PER_TURN: usize = 32;

pub struct Response {
    pub outcome: Outcome,
    pub content_type: &'static str,
    pub headers: Vec<(&'static str, String)>,
    pub body: Body,
}

/// Decides the HTTP status, from which load balancers read a service's health.
#[derive(Clone, Copy)]
pub enum Outcome {
    Success,
    Health(Status),
    NotFound,
}

pub enum Body {
    Complete(Vec<u8>),
    Streamed(Box<dyn Rows>),
}

impl Response {
    pub(super) fn new(body: Body) -> Response {
        let content_type = "application/json";
        Response { outcome: Outcome::Success, content_type, headers: Vec::new(), body }
    }

    pub(super) fn json(value: &impl Serialize) -> Response {
        Response::new(Body::Complete(encode(value)))
    }

    pub(super) fn text(text: &str) -> Response {
        let content_type = "text/plain; charset=utf-8";
        Response { content_type, ..Response::new(Body::Complete(text.into())) }
    }
}

pub(super) fn encode(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("strings and numbers always serialize")
}

/// Writes the rows of one JSON array or object.
pub(super) struct RowWriter<'a> {
    sink: &'a mut dyn Sink,
    filter: &'a Filter,
    buffer: Vec<u8>,
    has_rows: bool,
    examined_rows: usize,
}

impl<'a> RowWriter<'a> {
    pub(super) fn new(sink: &'a mut dyn Sink, filter: &'a Filter) -> RowWriter<'a> {
        RowWriter { sink, filter, buffer: Vec::new(), has_rows: false, examined_rows: 0 }
    }

    /// Writes the JSON before or after the rows.
    pub(super) fn raw(&mut self, json: &[u8]) {
        self.buffer.extend_from_slice(json);
    }

    /// Applies the request's filter to a row.
    pub(super) async fn accepts(&mut self, row: &[u8]) -> bool {
        if self.filter.is_empty() {
            return true;
        }

        self.examined_rows += 1;
        if self.examined_rows == ROWS_PER_TURN {
            self.examined_rows = 0;
            yield_now().await;
        }
        self.filter.accepts(row)
    }

    /// Writes a row if the filter accepts it. The rows of an object have a key.
    pub(super) async fn row(
        &mut self,
        key: Option<&str>,
        row: Vec<u8>,
    ) -> Result<(), Disconnected> {
        if self.accepts(&row).await { self.unfiltered_row(key, row).await } else { Ok(()) }
    }

    pub(super) async fn unfiltered_row(
        &mut self,
        key: Option<&str>,
        row: Vec<u8>,
    ) -> Result<(), Disconnected> {
        if mem::replace(&mut self.has_rows, true) {
            self.raw(b",");
        }
        if let Some(key) = key {
            self.raw(&encode(&key));
            self.raw(b":");
        }
        self.buffer.extend(row);

        if self.buffer.len() >= PIECE_BYTES {
            self.buffer.shrink_to_fit();
            self.sink.send(mem::take(&mut self.buffer)).await?;
            yield_now().await;
        }
        Ok(())
    }

    /// Returns the last piece, which the sink has not received.
    pub(super) fn finish(self) -> Vec<u8> {
        self.buffer
    }
}

#[derive(Serialize)]
pub(super) struct EmptyObject {}
