//! Reads a streaming response, which has one JSON document per line.

use std::mem;
use std::sync::Arc;

use super::connection::Connection;
use super::response::to_client_error;
use super::{ClientError, Endpoint};
use crate::rpc::{self, Kind, Message, StreamMessage, Value};
use memchr::memchr;

/// An open streaming call. Dropping it ends the call.
pub struct Stream {
    connection: Connection,
    /// Received bytes after the last line.
    buffer: Vec<u8>,
    /// The number of bytes at the start of `buffer` that were already searched for a newline.
    scanned_bytes: usize,
    /// The body is complete, although `buffer` may still hold lines.
    ended: bool,
    line_bytes_max: usize,
}

impl Stream {
    pub(super) fn new(connection: Connection, line_bytes_max: usize) -> Stream {
        Stream { connection, buffer: Vec::new(), scanned_bytes: 0, ended: false, line_bytes_max }
    }

    /// The next message; `None` at the end. Cancel-safe.
    pub async fn next<M: Message + Value>(&mut self) -> Result<Option<M>, ClientError> {
        let Some(line) = self.read_line().await? else { return Ok(None) };
        let message: StreamMessage<M> = rpc::decode(&line).map_err(|error| self.broken(error))?;

        match message.error {
            Some(failure) => Err(to_client_error(failure)),
            None => Ok(Some(message.result.unwrap_or_default())),
        }
    }

    /// Like `next`, for a stream that should never end. If it does, returns an error with the text
    /// `end_message`.
    pub(super) async fn next_or_fail<M: Message + Value>(
        &mut self,
        end_message: &str,
    ) -> Result<M, ClientError> {
        self.next().await?.ok_or_else(|| self.broken(end_message))
    }

    /// The endpoint that sends the stream.
    pub fn endpoint(&self) -> &Endpoint {
        &self.connection.endpoint
    }

    pub(super) fn shared_endpoint(&self) -> &Arc<Endpoint> {
        &self.connection.endpoint
    }

    /// How much of the next message has arrived.
    pub(super) fn buffered_bytes(&self) -> usize {
        self.buffer.len()
    }

    /// Returns the next non-empty line. The last line may lack its newline.
    async fn read_line(&mut self) -> Result<Option<Vec<u8>>, ClientError> {
        loop {
            while let Some(line) = self.take_line() {
                if !line.trim_ascii().is_empty() {
                    return Ok(Some(line));
                }
            }

            if self.ended {
                return Ok(None);
            }
            if self.buffer.len() > self.line_bytes_max {
                return Err(ClientError::TooLarge { bytes_max: self.line_bytes_max });
            }

            let result = self.connection.read_chunk(&mut self.buffer).await;
            let has_more = result.map_err(|error| self.broken(error))?;
            self.ended = !has_more;
        }
    }

    /// Removes the first line from the buffer, if the line is complete.
    fn take_line(&mut self) -> Option<Vec<u8>> {
        let unscanned = &self.buffer[self.scanned_bytes..];
        let line_end = match memchr(b'\n', unscanned) {
            Some(offset) => self.scanned_bytes + offset + 1,
            None if self.ended && !self.buffer.is_empty() => self.buffer.len(),
            None => {
                self.scanned_bytes = self.buffer.len();
                return None;
            }
        };

        let rest = self.buffer.split_off(line_end);
        let line = mem::replace(&mut self.buffer, rest);
        self.scanned_bytes = 0;
        Some(line)
    }

    pub(super) fn broken(&self, what: impl ToString) -> ClientError {
        self.connection.broken(what.to_string(), Kind::Read)
    }
}
